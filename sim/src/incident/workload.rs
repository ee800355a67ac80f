//! The clients of an incident. They fill all keys, keep the nodes busy, and read all keys whenever the cluster has settled.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swimring::Map;
use swimring::test_kit::incident::player::Stage;
use swimring_membership::Rng;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::anomalies::SETTLED_AFTER;
use super::application::{Application, TASKS, TICK, inbox_of};
use super::client::{StoredAccess, verbs};
use super::history::{Key, Nodes, Operation, Outcome, Process, Snapshot};
use super::script::{Kind, Load, Script, Verb, Work};
use super::settings::Settings;
use super::stored::StoredValues;

mod recording;
mod two_clusters;

const POLL_EVERY: Duration = Duration::from_millis(100);
/// Between the first writes and the script, so that these are saved and shards run.
const WARM_UP: Duration = Duration::from_secs(4);
/// How long the load continues in the settled cluster after the last step.
const TAIL: Duration = Duration::from_secs(3);
const GAPS_CLOSE_WITHIN: Duration = Duration::from_secs(30);
/// Longer than the longest pause between two attempts of an effect or a message.
const OUTBOXES_EMPTY_WITHIN: Duration = Duration::from_secs(90);
const STATUS_EVERY: Duration = Duration::from_secs(10);
const COMMAND_EVERY: Duration = Duration::from_millis(500);
/// Longer than a save, and the waits of a new owner.
const TASKS_START_WITHIN: Duration = Duration::from_secs(12);
const PROBES_AT_ONCE: usize = 100;
/// The connections of more clients would fill a small store.
const PROBES_AT_ONCE_IN_SMALL_STORES: usize = 3;
/// Limits the probes that carry whole stored values.
const PROBE_BYTES_AT_ONCE: usize = 1 << 20;

/// Why an operation runs.
#[derive(Copy, Clone, PartialEq, Eq)]
enum Purpose {
    Load,
    Probe,
    /// A probe that writes or reads all bytes of a stored value.
    BulkProbe,
}

#[derive(Clone)]
struct Clients {
    stage: Stage,
    application: Application,
    settings: Settings,
    /// For each key of the load, what they do with it. The first verb fills it.
    verbs: Arc<[&'static [Verb]]>,
    stored: StoredValues,
}

pub(super) async fn run(stage: Stage, script: &Script) {
    let clients = Clients::start(stage.clone(), script).await;
    clients.fill(script).await;
    if script.has_second_cluster() {
        clients.mark_clusters().await;
    }
    for work in &script.work {
        if let Work::Tasks { keys, .. } = work {
            tokio::spawn(clients.clone().keep_commanding(*keys));
        }
    }
    sleep(WARM_UP).await;
    let tasks = [
        tokio::spawn(clients.clone().keep_busy(script.data.rate)),
        tokio::spawn(clients.clone().keep_churning()),
        tokio::spawn(clients.clone().keep_auditing()),
        tokio::spawn(clients.clone().keep_asking()),
    ];
    stage.play(script).await;
    stage.wait_until(clients.settings.recovery(), || clients.holds(|now| now.is_settled)).await;
    sleep(TAIL).await;
    for task in tasks {
        task.abort();
    }
    if script.has_second_cluster() {
        clients.compare_clusters().await;
    }
    clients.finish(script).await;
}

impl Clients {
    async fn start(stage: Stage, script: &Script) -> Self {
        let settings = Settings::of(script);
        let kinds = &script.data.kinds;
        let mut all_verbs = Vec::new();
        let mut inboxes = Vec::new();
        for (index, kind) in kinds.iter().cycle().take(script.data.keys).enumerate() {
            let name = format!("{}{index}", kind.word().trim_end_matches('s'));
            if *kind == Kind::Order {
                inboxes.push(Key { name: inbox_of(&name), kind: None });
            }
            all_verbs.push(verbs(*kind, (index / kinds.len()).is_multiple_of(2)));
            stage.history().keys.push(Key { name, kind: Some(*kind) });
        }
        stage.history().keys.extend(inboxes);
        let stored =
            script.stored.map(|stored| StoredValues::add(stored, &mut stage.history().keys)).unwrap_or_default();

        let application = Application::new(stage.clone(), script.work.clone(), settings.copies);
        let of_starts = application.clone();
        stage.start(script, move |node, builder| of_starts.clone().start(node, builder)).await;
        Self { stage, application, settings, verbs: all_verbs.into(), stored }
    }

    fn holds(&self, condition: impl Fn(&Snapshot) -> bool) -> bool {
        self.stage.history().snapshots.last().is_some_and(condition)
    }

    fn any_node(&self, random: &mut Rng) -> Option<usize> {
        self.any_node_with(random, |process| process == Process::Running)
    }

    fn any_node_with(&self, random: &mut Rng, holds: impl Fn(Process) -> bool) -> Option<usize> {
        let nodes = Vec::from_iter(self.stage.nodes_with(holds));
        (!nodes.is_empty()).then(|| nodes[random.index(nodes.len())])
    }

    async fn fill(&self, script: &Script) {
        self.probe(self.verbs.iter().map(|verbs| verbs[0]).enumerate().collect(), Purpose::Probe).await;
        self.probe_stored(Verb::Put).await;
        let timers: Map<str, u64> = self.stage.sim.node(0).map("timers");
        for work in &script.work {
            let Work::Timers(count) = work else { continue };
            for number in 0..*count {
                timers.call(TICK, &format!("timer{number}"), &()).await.expect("the stores have room for the timers");
            }
        }
    }

    async fn probe_stored(&self, verb: Verb) {
        if !self.stored.keys.is_empty() {
            self.probe(self.stored.keys.clone().map(|key| (key, verb)).collect(), Purpose::BulkProbe).await;
        }
    }

    /// Runs one verb on each of these keys.
    async fn probe(&self, probes: Vec<(usize, Verb)>, purpose: Purpose) {
        let most = if self.settings.has_small_stores { PROBES_AT_ONCE_IN_SMALL_STORES } else { PROBES_AT_ONCE };
        let at_once = match purpose {
            Purpose::BulkProbe => most.min(PROBE_BYTES_AT_ONCE.div_ceil(self.stored.value_bytes)),
            _ => most,
        };
        let mut random = self.stage.sim.random();
        for batch in probes.chunks(at_once) {
            let begin = |&(key, verb)| self.begin(self.any_node(&mut random), key, verb, purpose);
            let tasks = Vec::from_iter(batch.iter().filter_map(begin));
            self.stage.wait_until(2 * self.settings.deadline, || tasks.iter().all(JoinHandle::is_finished)).await;
        }
    }

    /// Begins an operation, and records it. Without a node, it fails at once.
    fn begin(&self, node: Option<usize>, key: usize, verb: Verb, purpose: Purpose) -> Option<JoinHandle<()>> {
        let is_probe = purpose != Purpose::Load;
        let access = StoredAccess { value_bytes: self.stored.value_bytes, reads_whole: purpose == Purpose::BulkProbe };
        let stored = self.stored.keys.contains(&key).then_some(access);
        let now = self.stage.now();
        let mut history = self.stage.history();
        let number = history.operations.len();
        let caller = node.unwrap_or(number % history.zones.len().max(1));
        let waits = if node.is_some() { self.settings.deadline } else { Duration::ZERO };
        let operation = Operation::new(caller, Some(key), verb, now..now + waits);
        history.operations.push(Operation { outcome: Outcome::NotExecuted, is_probe, ..operation });
        Some(self.stage.sim.spawn_on(node?, self.clone().run_and_record(number, stored)))
    }

    async fn keep_busy(self, first_rate: u32) {
        let mut random = self.stage.sim.random();
        let mut next = Instant::now();
        loop {
            let (load, writers) =
                self.stage.load().unwrap_or_else(|| (Load::at_rate(first_rate), self.stage.nodes_with(|_| true)));
            if load.rate > 0 {
                self.begin_any(&load, &writers, &mut random);
            }
            next += Duration::from_secs(1).checked_div(load.rate).unwrap_or(POLL_EVERY);
            sleep_until(next).await;
        }
    }

    fn begin_any(&self, load: &Load, writers: &Nodes, random: &mut Rng) {
        // Clients cannot tell that a node is stalled, or not ready.
        let node = self.any_node_with(random, |process| process.exists() && process != Process::Leaving);
        let key = random.index(self.verbs.len());
        let (key, verbs) = self.stored.draw(random).unwrap_or((key, self.verbs[key]));
        let allowed = Vec::from_iter(verbs.iter().filter(|verb| load.verbs.contains(verb)));
        let drawn = allowed.get(random.index(allowed.len().max(1)));
        let verb = drawn.filter(|_| node.is_none_or(|node| writers.contains(&node)));
        self.begin(node, key, verb.map_or(Verb::Read, |verb| **verb), Purpose::Load);
    }

    /// Sends commands to the task of each key. The history has the tasks, and not these commands.
    async fn keep_commanding(self, keys: usize) {
        let mut random = self.stage.sim.random();
        loop {
            for key in 0..keys {
                let Some(number) = self.any_node(&mut random) else { break };
                let node = self.stage.sim.node(number);
                self.stage.sim.spawn_on(number, async move { node.live(TASKS).call(&format!("task{key}"), &()).await });
            }
            sleep(COMMAND_EVERY).await;
        }
    }

    /// These writes only take room, so the history does not have them.
    async fn keep_churning(self) {
        let mut random = self.stage.sim.random();
        let mut next = Instant::now();
        for number in 0_u64.. {
            let rate = self.stage.load().map_or(0, |(load, _)| load.churn);
            if let Some(node) = self.any_node(&mut random).filter(|_| rate > 0) {
                let cache: Map<str, u64> =
                    self.stage.sim.node(node).map("cache").expires_after(Duration::from_secs(3_600));
                self.stage.sim.spawn_on(node, async move { cache.put(&number.to_string(), &number).await });
            }
            next += Duration::from_secs(1).checked_div(rate).unwrap_or(POLL_EVERY);
            sleep_until(next).await;
        }
    }

    /// Finds losses before overwrites hide them.
    async fn keep_auditing(self) {
        let mut audited = Duration::ZERO;
        loop {
            sleep(POLL_EVERY).await;
            let now = self.stage.now();
            let is_settled_since =
                |since| self.stage.history().during(&(since..now)).iter().all(|snapshot| snapshot.is_settled);
            if is_settled_since(now.saturating_sub(SETTLED_AFTER)) && !is_settled_since(audited) {
                audited = now;
                self.audit().await;
            }
        }
    }

    async fn audit(&self) {
        self.probe(self.audited_keys().into_iter().map(|key| (key, Verb::Read)).collect(), Purpose::Probe).await;
        self.ask_status().await;
    }

    /// Stored values that the load has not written are left to the end, because reading them all would take the links.
    fn audited_keys(&self) -> BTreeSet<usize> {
        let history = self.stage.history();
        let of_load = (0..history.keys.len()).filter(|key| !self.stored.keys.contains(key));
        let writes = history.operations.iter().filter(|operation| !operation.is_probe && operation.verb != Verb::Read);
        of_load.chain(writes.filter_map(|write| write.key)).collect()
    }

    async fn ask_status(&self) {
        if let Some(node) = self.any_node(&mut self.stage.sim.random()) {
            self.stage.ask_status(node, true).await;
        }
    }

    async fn keep_asking(self) {
        loop {
            sleep(STATUS_EVERY).await;
            if !self.holds(|now| now.is_settled) {
                self.ask_status().await;
            }
        }
    }

    async fn finish(&self, script: &Script) {
        let pending = self.stage.history().operations.iter().map(|operation| operation.time.end).max();
        sleep(pending.unwrap_or_default().saturating_sub(self.stage.now())).await;
        self.stage.wait_until(GAPS_CLOSE_WITHIN, || self.holds(|now| now.nodes.iter().all(|node| !node.has_gap))).await;
        if script.data.kinds.contains(&Kind::Order) {
            self.stage.wait_until(OUTBOXES_EMPTY_WITHIN, || self.stage.are_outboxes_empty()).await;
            let are_empty = self.stage.are_outboxes_empty();
            self.stage.history().has_waiting_messages = !are_empty;
        }
        if script.work.iter().any(|work| matches!(work, Work::Tasks { .. })) {
            sleep(TASKS_START_WITHIN).await;
        }
        self.stage.end_metering();
        self.probe_stored(Verb::Read).await;
        self.audit().await;
        self.stage.observe();
    }
}
