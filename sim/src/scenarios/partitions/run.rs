//! Carries out the steps of a scenario with partitions, and records what its clients see.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swimring::Store;
use swimring::test_kit::Sim;
use swimring_membership::Rng;
use swimring_runtime::lock::Lock;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::history::{Action, History, Key, KeyHistory, Kind, Operation, Outcome, Partition, Sighting, Value};
use super::{Cut, Load, Mode, Scenario, Setup, Shape, Step, checks, client, majority};
use crate::scenarios::cluster::Cluster;
use crate::scenarios::report::{Property, Report};
use crate::scenarios::{MILLISECOND, SECOND, percent, pick};

/// The pause between two operations of all clients together.
const OPERATION_EVERY: Duration = Duration::from_millis(40);
/// How long a settled cluster may take to be ready and to close its gaps.
const RECOVERS_WITHIN: Duration = Duration::from_secs(30);

/// The clients at all nodes. Clones share their history.
#[derive(Clone)]
struct Clients {
    sim: Sim,
    history: Arc<Lock<History>>,
    last_number: Arc<Lock<u64>>,
}

struct Run<'a> {
    setup: Setup,
    cluster: Cluster,
    clients: Clients,
    report: &'a mut Report,
    load: Option<JoinHandle<()>>,
    /// The values when the round began.
    before: BTreeMap<Key, Value>,
    /// The count of lost writes when the round began.
    lost_before: u64,
}

pub(in crate::scenarios) async fn run(scenario: &Scenario, sim: Sim, report: &mut Report) {
    let setup = scenario.setup;
    report.note_step(sim.elapsed(), &setup);
    let clients = Clients { sim: sim.clone(), history: Arc::default(), last_number: Arc::default() };
    let cluster = Cluster::new(sim.clone());
    let mut run = Run { setup, cluster, clients, report, load: None, before: BTreeMap::new(), lost_before: 0 };
    run.launch(setup.nodes).await;
    run.settle().await;
    if setup.has_timers {
        client::start_timers(&sim.node(0)).await;
    }
    for step in &scenario.steps {
        if !run.report.violations.is_empty() {
            break;
        }
        run.report.note_step(sim.elapsed(), step);
        run.take(step).await;
    }
}

impl Run<'_> {
    async fn take(&mut self, step: &Step) {
        let sim = self.cluster.sim.clone();
        match step {
            Step::Fill => self.fill().await,
            Step::Load(load) => self.set_load(Some(load.clone())),
            Step::Wait(time) => sleep(*time).await,
            Step::Cut(cut) => self.cut(cut),
            Step::Heal => self.heal(),
            Step::Join => self.launch(1).await,
            Step::Leave(node) => sim.leave(*node).await,
            Step::Kill(node) => sim.kill(*node).await,
            Step::Restart(node) => _ = sim.restart(*node).await,
            Step::RestartWithEmptyDisk(node) => _ = sim.restart_without_state(*node).await,
            Step::Settle => self.settle().await,
            Step::Check => self.check().await,
        }
    }

    async fn launch(&self, count: usize) {
        let setup = self.setup;
        let cluster = self.cluster.clone();
        let clients = self.clients.clone();
        let app = move |node, builder| {
            let builder = cluster.equip(node, builder, Store::default());
            let builder = if setup.mode == Mode::Majority { builder.majority(setup.nodes) } else { builder };
            let clients = clients.clone();
            client::app(builder, move || {
                clients.history.lock().timers.push(Sighting { node, at: clients.sim.elapsed() })
            })
        };
        self.cluster.sim.launch(count, app).await;
    }

    async fn settle(&mut self) {
        let cluster = &self.cluster;
        cluster.sim.settled().await;
        let is_ready = cluster.wait_until(RECOVERS_WITHIN, || cluster.unready().is_empty()).await;
        self.report.check(Property::Recovers, is_ready, || format!("the nodes {:?} are not ready", cluster.unready()));
        cluster.sim.settled().await;
    }

    async fn fill(&mut self) {
        let mut random = self.cluster.sim.random();
        let is_absent = |key: &Key| self.before.get(key).is_none_or(Vec::is_empty);
        let keys = Key::all().filter(|key| is_absent(key) && percent(&mut random, 85));
        let writes: Vec<_> = keys.map(|key| self.clients.begin(0, key, Action::Append)).collect();
        for write in writes {
            write.await.expect("n0 runs");
        }
        self.before = self.read_all().await;
        self.lost_before = self.cluster.lost_writes();
        *self.clients.history.lock() = History::default();
    }

    async fn read_all(&mut self) -> BTreeMap<Key, Value> {
        let sim = &self.cluster.sim;
        let node = sim.node(pick(&mut sim.random(), &sim.numbers()));
        let mut values = BTreeMap::new();
        for key in Key::all() {
            let value = client::read(&node, key).await;
            self.report.check(Property::Recovers, value.is_ok(), || format!("a read of {key:?} ends as {value:?}"));
            if let Ok(value) = value {
                values.insert(key, value);
            }
        }
        values
    }

    fn set_load(&mut self, load: Option<Load>) {
        if let Some(earlier) = self.load.take() {
            earlier.abort();
        }
        self.load = load.map(|load| tokio::spawn(self.clients.clone().keep_busy(load)));
    }

    fn cut(&mut self, cut: &Cut) {
        let sim = &self.cluster.sim;
        let first = &cut.sides[0].nodes;
        let second = &cut.sides[1].nodes;
        if cut.shape == Shape::OneWay {
            for from in first {
                for to in second {
                    sim.cut_one_way(*from, *to);
                }
            }
        } else {
            sim.partition(first, second);
        }
        if cut.shape == Shape::Complete
            && let Some(third) = cut.sides.get(2)
        {
            sim.partition(first, &third.nodes);
            sim.partition(second, &third.nodes);
        }
        self.clients.history.lock().partitions.push(Partition { cut: cut.clone(), time: sim.elapsed()..Duration::MAX });
        self.report.count("cuts", 1);
    }

    fn heal(&mut self) {
        self.report.count("cuts with gaps", usize::from(!self.cluster.gap_members().is_empty()));
        self.cluster.sim.heal();
        let mut history = self.clients.history.lock();
        history.partitions.last_mut().expect("a cut comes first").time.end = self.cluster.sim.elapsed();
    }

    async fn check(&mut self) {
        self.set_load(None);
        sleep(2 * client::TIMEOUT).await;
        self.settle().await;
        let cluster = &self.cluster;
        let is_whole = cluster.wait_until(RECOVERS_WITHIN, || cluster.gap_members().is_empty()).await;
        self.report.check(Property::GapsClose, is_whole, || format!("{:?} are still awaited", cluster.gap_members()));
        let after = self.read_all().await;
        let history = std::mem::take(&mut *self.clients.history.lock());
        let of_key = |key| {
            let writes = history.operations.iter().filter(|write| write.key == key && write.may_have_written());
            Some(KeyHistory { key, before: self.before.get(&key)?, after: after.get(&key)?, writes: writes.collect() })
        };
        let keys: Vec<KeyHistory<'_>> = Key::all().filter_map(of_key).collect();
        if self.setup.mode == Mode::Majority {
            majority::check(&history, &keys, self.report);
        }
        checks::check_values(&history, &keys, self.report);
        let counted = (self.cluster.lost_writes() - self.lost_before) as usize;
        checks::check_losses_are_counted(self.setup.mode, &history, &keys, counted, self.report);
        if !self.setup.has_timers {
            checks::check_no_false_loss(&history, &keys, counted, self.report);
        }
        self.before = after;
    }
}

impl Clients {
    /// Begins an operation at a node, and records it.
    fn begin(&self, node: usize, key: Key, action: Action) -> JoinHandle<()> {
        let number = self.next_number();
        let now = self.sim.elapsed();
        let time = now..now + 2 * client::TIMEOUT;
        self.history.lock().operations.push(Operation { number, node, action, key, time, outcome: Outcome::Unknown });
        let clients = self.clone();
        let process = self.sim.node(node);
        self.sim.spawn_on(node, async move {
            let outcome = client::run(&process, key, action, number).await;
            let mut history = clients.history.lock();
            if let Some(operation) = history.operations.iter_mut().rfind(|operation| operation.number == number) {
                operation.time.end = clients.sim.elapsed() + MILLISECOND;
                operation.outcome = outcome;
            }
        })
    }

    fn next_number(&self) -> u64 {
        let mut last = self.last_number.lock();
        *last += 1;
        *last
    }

    /// Begins random operations, and records which nodes are ready.
    async fn keep_busy(self, load: Load) {
        let mut random = self.sim.random();
        let keys: Vec<Key> = Key::all().collect();
        // With less load, more keys stay untouched on one side.
        let pause = OPERATION_EVERY * pick(&mut random, &[1, 1, 2, 4]);
        // If overwrites end early, none of them hides what the merge has done.
        let overwrites_end = self.sim.elapsed() + SECOND * pick(&mut random, &[15, 3_600]);
        loop {
            let at = self.sim.elapsed();
            let nodes = self.sim.numbers();
            let ready = nodes.iter().filter(|node| self.sim.node(**node).is_ready());
            let sightings: Vec<Sighting> = ready.map(|node| Sighting { node: *node, at }).collect();
            self.history.lock().ready.extend(sightings);
            let node = pick(&mut random, &nodes);
            let key = pick(&mut random, &keys);
            let is_spared = at > overwrites_end && key.is_overwritten();
            let action = if is_spared { Action::Read } else { draw_action(&mut random, &load, node, key) };
            self.begin(node, key, action);
            sleep(pause).await;
        }
    }
}

fn draw_action(random: &mut Rng, load: &Load, node: usize, key: Key) -> Action {
    use Action::{Append, Delete, Put, Read};
    let choices: &[Action] = match load {
        Load::Everywhere if !key.is_overwritten() => &[Read, Append, Append],
        Load::Everywhere if key.kind == Kind::Plain => &[Read, Read, Put, Put, Append, Delete],
        Load::Everywhere => &[Read, Read, Read, Append, Delete],
        Load::OverwritesAt(nodes) if !nodes.contains(&node) || !key.is_overwritten() => &[Read],
        Load::OverwritesAt(_) if key.kind == Kind::Plain => &[Put, Delete],
        Load::OverwritesAt(_) => &[Delete],
        Load::Reads => &[Read],
    };
    pick(random, choices)
}
