//! Carries out the steps of a scenario with saved values, as their clients and their operator.

use std::time::Duration;

use swimring::test_kit::{DiskFault, Sim};
use swimring::{Eviction, Map, Store, StoreLimits};
use swimring_membership::Rng;
use tokio::time::sleep;

use super::faults::{self, Files};
use super::model::{Model, Read, Written};
use super::{Fault, Scenario, Setup, Step};
use crate::scenarios::cluster::Cluster;
use crate::scenarios::report::{Property, Report};
use crate::scenarios::{SECOND, percent};

const KEYS: usize = 60;
/// Room for all keys at one node, and for a few more.
const EVICTING: StoreLimits = StoreLimits { entries_max: 80, bytes_max: 1 << 20 };
/// Sessions outlive every scenario, and locks expire during most outages.
const SESSION_LASTS: Duration = Duration::from_secs(3_600);
const LOCK_LASTS: Duration = Duration::from_secs(8);
/// How exact an expiry has to be.
const EXPIRY_MARGIN: Duration = Duration::from_secs(1);
/// How long the operator lets a cluster wait. It goes on by itself after 10 s if nothing is missing.
const OPERATOR_WAITS: Duration = Duration::from_secs(15);
/// How long a cluster may take to serve after that. A node waits 20 s for its seeds.
const SERVES_WITHIN: Duration = Duration::from_secs(60);

struct Run<'a> {
    setup: Setup,
    sim: Sim,
    cluster: Cluster,
    random: Rng,
    report: &'a mut Report,
    model: Model,
    backups: Vec<Files>,
    has_had_outage: bool,
    /// Numbers the values, so that each is unique.
    writes: u64,
}

pub(in crate::scenarios) async fn run(scenario: &Scenario, sim: Sim, report: &mut Report) {
    let setup = scenario.setup;
    report.note_step(sim.elapsed(), &setup);
    let cluster = Cluster::new(sim.clone());
    let equipped = cluster.clone();
    sim.launch(setup.nodes, move |node, builder| equipped.equip(node, builder, store(setup))).await;
    sim.settled().await;
    // Until then, a node may still be writing its first files.
    sleep(4 * SECOND).await;
    let random = sim.random();
    let mut run = Run {
        setup,
        sim,
        cluster,
        random,
        report,
        model: Model::default(),
        backups: Vec::new(),
        has_had_outage: false,
        writes: 0,
    };
    for step in &scenario.steps {
        if !run.report.violations.is_empty() {
            break;
        }
        run.report.note_step(run.sim.elapsed(), step);
        run.take(step).await;
    }
}

fn store(setup: Setup) -> Store {
    let store =
        if setup.evicts { Store::with_limits(EVICTING).evicting(Eviction::VolatileLru) } else { Store::default() };
    store.saved_in("/values").expecting(setup.nodes)
}

impl Run<'_> {
    async fn take(&mut self, step: &Step) {
        match step {
            Step::Write { at, percent } => self.write(*at, *percent).await,
            Step::Churn { at } => self.churn(*at).await,
            Step::Backup => self.backups = (0..self.setup.nodes).map(|node| self.sim.saved_files(node)).collect(),
            Step::FillDisk(node) => self.sim.fail_disk(*node, Some(DiskFault::Full)),
            Step::Cut(nodes) => self.cut(nodes),
            Step::Redeploy(node) => self.redeploy(*node).await,
            Step::PowerCut(nodes) => self.cut_power(nodes).await,
            Step::Spoil(node, fault) => self.spoil(*node, *fault),
            Step::SetClock { node, ahead_s } => self.set_clock(*node, *ahead_s),
            Step::Start(node) => self.start(*node).await,
            Step::Wait(time) => sleep(*time).await,
            Step::Settle => self.sim.settled().await,
            Step::ReadEarly => self.read_all(false).await,
            Step::Check => self.check().await,
        }
    }

    fn map(&self, node: usize) -> Map<str, String> {
        self.sim.node(node).map("values")
    }

    /// Writes a few keys at a time, so that the files get several blocks.
    async fn write(&mut self, node: usize, share: u32) {
        let has_values = self.writes > 0;
        for number in 0..KEYS {
            if percent(&mut self.random, share) {
                let deletes = has_values && percent(&mut self.random, 50);
                self.write_key(node, number, deletes).await;
            }
            if number % 10 == 9 {
                sleep(SECOND / 5).await;
            }
        }
        sleep(SECOND).await;
    }

    async fn write_key(&mut self, node: usize, number: usize, deletes: bool) {
        let key = format!("k{number}");
        self.writes += 1;
        let value = (!deletes).then(|| format!("<write {}>", self.writes));
        // A store that evicts may drop any value that expires.
        let may_expire = !self.setup.evicts && !deletes;
        let ttl = match number % 10 {
            0 | 1 if may_expire => Some(SESSION_LASTS),
            2 if may_expire => Some(LOCK_LASTS),
            _ => None,
        };
        let mut map = self.map(node);
        if let Some(ttl) = ttl {
            map = map.expires_after(ttl);
        }
        let result = match &value {
            Some(value) => map.put(&key, value).await.map(drop),
            None => map.delete(&key).await.map(drop),
        };
        self.report.check(Property::Recovers, result.is_ok(), || format!("a write of {key} ends as {result:?}"));
        let now = self.sim.elapsed();
        let expires = ttl.map(|ttl| now + ttl - EXPIRY_MARGIN..now + ttl + EXPIRY_MARGIN);
        let holders = self.holders(node, &key);
        self.model.on_write(key, Written::new(now, value, expires, holders));
    }

    /// The owner of a key and the node with its copy, as one node sees them.
    fn holders(&self, node: usize, key: &str) -> Vec<usize> {
        let node = self.sim.node(node);
        let view = node.view();
        let owners = view.ring().owners(node.hash(key.as_bytes()), 2);
        let is_holder = |other: &usize| owners.iter().any(|owner| owner.id == self.sim.node(*other).id());
        self.sim.numbers().into_iter().filter(is_holder).collect()
    }

    async fn churn(&mut self, node: usize) {
        let cache = self.map(node).expires_after(SESSION_LASTS);
        let keys: Vec<String> = (0..60 * self.setup.nodes).map(|number| format!("c{}.{number}", self.writes)).collect();
        self.writes += 1;
        let value = String::new();
        for keys in keys.chunks(20) {
            cache.put_many(keys.iter().map(|key| (key.as_str(), &value))).await;
        }
        // Longer than a busy store remembers evictions.
        sleep(7 * SECOND).await;
    }

    fn cut(&self, nodes: &[usize]) {
        let others: Vec<usize> = (0..self.setup.nodes).filter(|node| !nodes.contains(node)).collect();
        self.sim.partition(nodes, &others);
    }

    async fn redeploy(&self, node: usize) {
        self.sim.leave(node).await;
        self.sim.restart(node).await;
    }

    async fn cut_power(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.sim.pause(*node);
        }
        for node in nodes {
            self.sim.kill(*node).await;
            self.sim.fail_disk(*node, None);
        }
        self.sim.heal();
        if !self.has_had_outage {
            self.has_had_outage = true;
            self.model.on_first_outage(&self.sim.numbers());
        }
        self.report.count("power cuts", 1);
    }

    fn spoil(&mut self, node: usize, fault: Fault) {
        let files = faults::spoil(self.sim.saved_files(node), fault, &self.backups[node], &mut self.random);
        self.sim.replace_saved_files(node, files);
        if fault != Fault::CopiedTwice {
            self.model.on_fault(node);
        }
        self.report.count("faults of directories", 1);
    }

    fn set_clock(&mut self, node: usize, ahead_s: i64) {
        self.sim.set_clock_ahead(node, ahead_s * 1_000);
        self.model.on_wrong_clock();
    }

    async fn start(&mut self, node: usize) {
        self.model.on_start(node, &self.sim.saved_files(node));
        self.sim.restart(node).await;
    }

    async fn check(&mut self) {
        let cluster = self.cluster.clone();
        let is_serving = || cluster.unready().is_empty() && !cluster.stores().iter().any(Store::is_awaiting_nodes);
        if !cluster.wait_until(OPERATOR_WAITS, is_serving).await {
            let is_resumed = cluster.stores().iter().any(|store| store.is_awaiting_nodes() && store.resume());
            self.report.count("starts that an operator resumed", usize::from(is_resumed));
        }
        let serves = cluster.wait_until(SERVES_WITHIN, is_serving).await;
        self.report.check(Property::Recovers, serves, || format!("the nodes {:?} are not ready", cluster.unready()));
        if serves {
            self.sim.settled().await;
            self.read_all(true).await;
        }
    }

    /// Reads all keys at once, each at a random node.
    async fn read_all(&mut self, is_settled: bool) {
        let running = self.sim.numbers();
        let had_gap = !self.cluster.gap_members().is_empty();
        let overfull = self.cluster.nodes_that_dropped_tombstones();
        if !overfull.is_empty() {
            self.report.count("rounds of reads after the limit of tombstones was reported", 1);
            self.model.on_dropped_tombstones(self.sim.elapsed(), &overfull);
        }
        let begun = self.sim.elapsed();
        let mut reads = Vec::new();
        for key in self.model.keys() {
            let node = running[self.random.index(running.len())];
            let map = self.map(node);
            let cluster = self.cluster.clone();
            reads.push(tokio::spawn(async move {
                let found =
                    map.get(&key).await.map_err(|error| format!("a read of {key} at n{node} fails: {error}"))?;
                let has_gap = had_gap || !cluster.gap_members().is_empty();
                Ok::<_, String>(Read { key, found, time: begun..cluster.sim.elapsed(), has_gap, is_settled })
            }));
        }
        for read in reads {
            match read.await.expect("a read does not panic") {
                Ok(read) => self.model.check(&read, &running, self.report),
                Err(failure) => self.report.check(Property::Recovers, !is_settled, || failure),
            }
        }
    }
}
