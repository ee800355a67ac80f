//! Three instances of the application: how they start, get requests, and stop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use swimring::stopping::{Stop, StopPolicy};
use swimring::test_kit::Sim;
use swimring::{Builder, Eviction, StartError, Store, StoreLimits, Swimring};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::column::Column;
use super::events::Event;
use super::requests::{Client, Requests};
use super::rows::{self, Row};
use crate::majority::SECOND;

pub(super) const NODES: usize = 3;
pub(super) const STORE_BYTES: usize = 512 << 10;
/// Of each row at each node.
const REQUEST_EVERY: Duration = Duration::from_millis(500);
const LINGER: Duration = Duration::from_millis(300);
const GRACE: Duration = Duration::from_secs(15);
/// No request or task of the application takes more than a second.
const STOPS_WITHIN: Duration = Duration::from_secs(5);

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    /// With `--save`.
    Default,
    /// With `--save-sync`.
    Majority,
}

/// One process of the application.
#[derive(Clone)]
pub(super) struct Instance {
    pub(super) node: Swimring,
    /// Cancelled at SIGTERM.
    pub(super) stopping: CancellationToken,
    /// The requests and workers that the shutdown waits for.
    pub(super) tasks: TaskTracker,
    /// What the shutdown awaits after those.
    pub(super) drains: Arc<Lock<Vec<BoxFuture<'static, ()>>>>,
    /// For each row.
    clients: Vec<Option<Client>>,
}

/// The number of a node in the test kit.
pub(super) fn number_of(node: &Swimring) -> usize {
    node.name().as_str()[1..].parse().expect("the kit names its nodes n0, n1 and so on")
}

pub(super) struct Cluster {
    pub(super) sim: Sim,
    pub(super) mode: Mode,
    eviction: Eviction,
    rows: Vec<(Arc<dyn Row>, Arc<Requests>)>,
    instances: Lock<BTreeMap<usize, Instance>>,
    has_load: AtomicBool,
    bad_stops: Lock<Vec<String>>,
}

impl Cluster {
    pub(super) async fn start(sim: &Sim, mode: Mode, event: Event) -> Arc<Self> {
        let cluster = Arc::new(Self {
            sim: sim.clone(),
            mode,
            eviction: if event == Event::Eviction { Eviction::AllKeysLru } else { Eviction::None },
            rows: rows::all(sim).into_iter().map(|row| (row, Requests::new(sim))).collect(),
            instances: Lock::default(),
            has_load: AtomicBool::new(false),
            bad_stops: Lock::default(),
        });
        let of_stops = Arc::clone(&cluster);
        sim.on_shutdown(move |number, _| Arc::clone(&of_stops).stop_instance(number));
        let of_starts = Arc::clone(&cluster);
        sim.start_with(NODES, move |builder| Arc::clone(&of_starts).start_instance(builder)).await;
        cluster
    }

    async fn start_instance(self: Arc<Self>, builder: Builder) -> Result<Swimring, StartError> {
        let limits = StoreLimits { bytes_max: STORE_BYTES, ..StoreLimits::default() };
        let store = Store::with_limits(limits).evicting(self.eviction).saved_in("/values");
        let mut builder = match self.mode {
            Mode::Default => builder.store(store).expected_members(NODES),
            Mode::Majority => builder.store(store.synced()).majority(NODES),
        };
        let mut starts = Vec::new();
        for (row, _) in &self.rows {
            let (with_row, start) = Arc::clone(row).register(builder);
            builder = with_row;
            starts.push(start);
        }
        let node = builder.start().await?;
        let mut instance = Instance {
            node: node.clone(),
            stopping: CancellationToken::new(),
            tasks: TaskTracker::new(),
            drains: Arc::default(),
            clients: Vec::new(),
        };
        instance.clients = starts.into_iter().map(|start| start(&instance)).collect();
        self.instances.lock().insert(number_of(&node), instance.clone());
        tokio::spawn(instance.stopping.clone().run_until_cancelled_owned(self.keep_sending(instance)));
        Ok(node)
    }

    /// A load balancer sends requests from the first readiness until SIGTERM.
    async fn keep_sending(self: Arc<Self>, instance: Instance) {
        instance.node.ready().await.expect("the node runs");
        let mut random = self.sim.random();
        loop {
            if self.has_load.load(Relaxed) {
                self.send_to_each_row(&instance, random.below(rows::KEYS));
            }
            sleep(random.span(Duration::ZERO, 2 * REQUEST_EVERY)).await;
        }
    }

    fn send_to_each_row(&self, instance: &Instance, key: u64) {
        for ((_, requests), client) in self.rows.iter().zip(&instance.clients) {
            if let Some(client) = client {
                instance.tasks.spawn(Arc::clone(requests).send(instance.node.clone(), Arc::clone(client), key));
            }
        }
    }

    /// Sends this many requests for one key to each row, all at once. No network spreads them out: they enter at its owner.
    pub(super) fn send_burst(self: &Arc<Self>, count: usize) {
        let cluster = Arc::clone(self);
        let owner = self.sim.owner("0");
        let instance = self.instances.lock()[&owner].clone();
        self.sim.spawn_on(owner, async move {
            for _ in 0..count {
                cluster.send_to_each_row(&instance, 0);
            }
        });
    }

    pub(super) fn set_load(&self, has_load: bool) {
        self.has_load.store(has_load, Relaxed);
    }

    async fn stop_instance(self: Arc<Self>, number: usize) {
        let instance = self.instances.lock()[&number].clone();
        let began = self.sim.elapsed();
        let finish_requests = Box::pin(async {
            instance.stopping.cancel();
            instance.tasks.close();
            tokio::join!(instance.tasks.wait(), sleep(LINGER));
            let drains = std::mem::take(&mut *instance.drains.lock());
            join_all(drains).await;
        });
        let stopped = Stop { finish_requests, ..Stop::new(StopPolicy::after_values(GRACE)) }.run(&instance.node).await;
        let took = self.sim.elapsed() - began;
        if !stopped.is_handed_over || !stopped.unfinished.is_over() || took > STOPS_WITHIN {
            self.bad_stops.lock().push(format!("the shutdown of n{number} took {took:?}: {stopped:?}"));
        }
    }

    pub(super) async fn check(&self, column: &Column) -> Vec<String> {
        self.set_load(false);
        sleep(rows::TIMER_AFTER + 3 * SECOND).await;
        let mut complaints = std::mem::take(&mut *self.bad_stops.lock());
        for (row, requests) in &self.rows {
            let mut verdicts = row.check(column, &requests.acknowledged()).await;
            verdicts.extend(requests.check(column, row.needs_store()));
            let texts = verdicts.into_iter().filter_map(Result::err);
            complaints.extend(texts.map(|text| format!("{}: {text}", row.name())));
        }
        complaints
    }
}
