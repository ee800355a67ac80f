//! Builds the history of one key without running nodes.
//!
//! Each write is a letter, and a value lists its writes: `update(N1, "ab")` finds `a` and appends `b`. The key's holders
//! are the first two members in a node's view.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::incident::checks::check;
use crate::incident::findings::{Findings, Property, Rule};
use crate::incident::history::{
    DiskLoss, Found, History, Key, Links, NEVER, NodeState, Nodes, Operation, Outcome, Period, PlayedStep, Process,
    Run, Served, SetAside, Snapshot, Status, Task,
};
use crate::incident::known_faults::KnownFault;
use crate::incident::script::{Kind, Script, Verb, Way};
use crate::incident::settings::Settings;

pub(super) const N1: usize = 0;
pub(super) const N2: usize = 1;
pub(super) const N3: usize = 2;
pub(super) const N4: usize = 3;
pub(super) const N5: usize = 4;

const EVENT_TAKES: Duration = Duration::from_millis(10);
const EVENT_EVERY: Duration = Duration::from_millis(100);
const KEY: usize = 0;
const INBOX: usize = 1;

#[derive(Clone)]
pub(super) struct Story {
    settings: Settings,
    history: History,
    cluster: Snapshot,
    now: Duration,
    writes: BTreeMap<char, usize>,
}

impl Story {
    /// A settled cluster with the nodes and options of these statements. Its key is a list.
    pub(super) fn of(statements: &str) -> Self {
        let script = Script::parse(&format!("plan 2\n{statements}")).unwrap();
        let keys =
            vec![Key { name: "key".into(), kind: Some(Kind::List) }, Key { name: "inbox-key".into(), kind: None }];
        let history = History { first: 1, zones: vec![None; script.nodes.len()], keys, ..History::default() };
        let mut cluster = Snapshot::default();
        for machine in &script.nodes {
            let process = if machine.is_founder() { Process::Running } else { Process::Spare };
            cluster.nodes.push(NodeState { process, ..NodeState::default() });
        }
        Self { settings: Settings::of(&script), history, cluster, now: Duration::ZERO, writes: BTreeMap::new() }
            .settle()
    }

    pub(super) fn kind(mut self, kind: Kind) -> Self {
        self.history.keys[KEY].kind = Some(kind);
        self
    }

    pub(super) fn at(mut self, second: u64) -> Self {
        assert!(self.now <= Duration::from_secs(second), "a story is told in order");
        self.now = Duration::from_secs(second);
        self
    }

    /// The next event is concurrent with the last one.
    pub(super) fn meanwhile(mut self) -> Self {
        self.now -= EVENT_EVERY;
        self
    }

    fn next_period(&mut self) -> Period {
        let start = self.now;
        self.now += EVENT_EVERY;
        start..start + EVENT_TAKES
    }

    pub(super) fn findings(mut self) -> Findings {
        self.history.end = self.now;
        check(&mut self.history, self.settings)
    }

    #[track_caller]
    pub(super) fn assert_allowed_by(self, rule: Rule) {
        let findings = self.findings();
        assert!(findings.violations.is_empty() && findings.rules.contains_key(&rule), "{findings:?}");
    }

    /// It violates a property, and this fault explains all its violations.
    #[track_caller]
    pub(super) fn assert_shows(self, fault: KnownFault) {
        let findings = self.findings();
        assert!(
            findings.known_faults() == [fault].into() && findings.new_violations().next().is_none(),
            "{findings:?}"
        );
    }

    /// No known fault explains that it violates this property.
    #[track_caller]
    pub(super) fn assert_is_new(self, property: Property) {
        let findings = self.findings();
        assert!(findings.new_violations().any(|violation| violation.oracle == property), "{findings:?}");
    }

    #[track_caller]
    pub(super) fn assert_violates(self, property: Property) {
        let findings = self.findings();
        assert!(findings.broken.contains_key(&property), "{findings:?}");
    }
}

/// What happens to the cluster.
impl Story {
    fn observe(mut self, is_settled: bool) -> Self {
        self.cluster.at = self.next_period().start;
        self.cluster.is_settled = is_settled;
        self.history.add_snapshot(self.cluster.clone());
        self
    }

    pub(super) fn change(mut self, nodes: &[usize], change: impl Fn(&mut NodeState)) -> Self {
        for node in nodes {
            change(&mut self.cluster.nodes[*node]);
        }
        self.observe(false)
    }

    fn replace_processes(self, nodes: &[usize], process: Process) -> Self {
        self.change(nodes, |node| {
            *node = NodeState { process, links: node.links.clone(), volume: node.volume, ..NodeState::default() }
        })
    }

    pub(super) fn crash(self, nodes: &[usize]) -> Self {
        self.replace_processes(nodes, Process::Crashed)
    }

    pub(super) fn leave(self, nodes: &[usize]) -> Self {
        self.replace_processes(nodes, Process::Left)
    }

    pub(super) fn start(self, nodes: &[usize]) -> Self {
        self.replace_processes(nodes, Process::Running)
    }

    /// A whole episode: the nodes crash and start, and the cluster settles.
    pub(super) fn restart(self, nodes: &[usize]) -> Self {
        self.crash(nodes).start(nodes).settle()
    }

    /// Cuts the links between these nodes and all others. No view changes yet.
    pub(super) fn cut(mut self, side: &[usize]) -> Self {
        let side = Nodes::from_iter(side.iter().copied());
        let others = &self.history.all_nodes() - &side;
        for (number, node) in self.cluster.nodes.iter_mut().enumerate() {
            let unreachable = if side.contains(&number) { &others } else { &side };
            node.links.without_gossip.extend(unreachable);
            node.links.without_calls.extend(unreachable);
        }
        self.observe(false)
    }

    /// These nodes are ready, and consider all others dead.
    pub(super) fn serve_alone(mut self, side: &[usize]) -> Self {
        self.agree(&side.iter().copied().collect());
        self.observe(false)
    }

    /// The epoch of all nodes gives the key to these holders, whatever their views say.
    pub(super) fn with_epoch_of(mut self, holders: &[usize]) -> Self {
        let ring = self.history.rings.len();
        self.history.rings.push(vec![holders.to_vec(); self.history.keys.len()]);
        for node in &mut self.cluster.nodes {
            node.ring_of_epoch = Some(ring);
        }
        self.observe(false)
    }

    /// A cut after which both sides serve.
    pub(super) fn partition(self, one: &[usize], other: &[usize]) -> Self {
        self.cut(one).serve_alone(one).serve_alone(other)
    }

    /// All links heal, and the running nodes agree.
    pub(super) fn settle(mut self) -> Self {
        for node in &mut self.cluster.nodes {
            node.links = Links::default();
        }
        self.agree(&self.cluster.nodes_with(|node| node.process.exists()));
        self.observe(true)
    }

    /// In a settled cluster.
    pub(super) fn count_voters(mut self, nodes: &[usize], voters: usize) -> Self {
        for node in nodes {
            self.cluster.nodes[*node].voters = voters;
        }
        self.observe(true)
    }

    /// In a settled cluster.
    pub(super) fn fill(mut self, nodes: &[usize]) -> Self {
        for node in nodes {
            self.cluster.nodes[*node].is_nearly_full = true;
        }
        self.observe(true)
    }

    fn agree(&mut self, members: &Nodes) {
        for member in members {
            let node = &mut self.cluster.nodes[*member];
            node.is_ready = true;
            node.era = node.era.or(self.settings.has_majority_rule.then_some(0));
            node.has_vote = true;
            node.voters = if self.settings.has_majority_rule { members.len() } else { 0 };
            node.present = members.clone();
            node.ring = Some(self.history.rings.len());
            node.public_ring = node.ring;
        }
        let holders = Vec::from_iter(members.iter().copied().take(2));
        self.history.rings.push(vec![holders; self.history.keys.len()]);
    }

    pub(super) fn spoil_files(mut self, nodes: &[usize]) -> Self {
        let at = self.next_period().start;
        self.history.disk_losses.extend(nodes.iter().map(|&node| DiskLoss { node, at, kept: [].into() }));
        self
    }

    /// The node reports files with these writes.
    pub(super) fn set_aside(mut self, node: usize, writes: &str) -> Self {
        let time = self.next_period().start..NEVER;
        let kept = writes.chars().map(|write| self.writes[&write]).collect();
        self.history.set_aside.push(SetAside { node, path: "files".into(), time, kept });
        self
    }

    pub(super) fn remove_those_files(mut self) -> Self {
        self.history.set_aside.last_mut().unwrap().time.end = self.now;
        self
    }

    /// A step of a plan that snapshots do not show.
    pub(super) fn step(mut self, text: &str, nodes: &[usize]) -> Self {
        let periods = vec![self.next_period()];
        let nodes = nodes.iter().copied().collect();
        self.history.steps.push(PlayedStep { text: text.into(), periods, nodes, is_fault: true, has_hit: true });
        self
    }

    pub(super) fn with_waiting_messages(mut self) -> Self {
        self.history.has_waiting_messages = true;
        self
    }

    pub(super) fn count_lost_writes(mut self, keys: u64) -> Self {
        self.cluster.reported_lost_writes += keys;
        self.observe(false)
    }

    pub(super) fn status(mut self, problems: &[&str]) -> Self {
        let time = self.next_period();
        let problems = problems.iter().map(|kind| kind.to_string()).collect();
        self.history.statuses.push(Status { node: N1, time, summary: String::new(), problems, is_probe: true });
        self
    }

    /// The front door lets the applications of these nodes handle the key, one after the other.
    pub(super) fn serve(mut self, nodes: &[usize]) -> Self {
        for node in nodes {
            let at = self.next_period().start;
            self.history.served.push(Served { node: *node, key: KEY, via: Way::FrontDoor, at });
        }
        self
    }

    /// The task runs until the end of the story.
    pub(super) fn begin(mut self, node: usize, task: Task) -> Self {
        let time = self.next_period().start..NEVER;
        self.history.runs.push(Run { task, node, time });
        self
    }
}

/// What clients do.
impl Story {
    fn answer(mut self, node: usize, verb: Verb, found: Option<Found>) -> Self {
        let operation = Operation::new(node, Some(KEY), verb, self.next_period());
        self.history.operations.push(Operation { outcome: Outcome::Done, found, ..operation });
        self
    }

    fn amend(mut self, change: impl FnOnce(&mut Operation)) -> Self {
        change(self.history.operations.last_mut().unwrap());
        self
    }

    fn found(&self, value: &str) -> Found {
        match self.history.keys[KEY].kind {
            Some(Kind::Counter | Kind::Stock) => Found::Count(value.len() as u64),
            _ => Found::Writes(value.chars().map(|write| self.writes[&write]).collect()),
        }
    }

    pub(super) fn read(self, node: usize, value: &str) -> Self {
        let found = self.found(value);
        self.answer(node, Verb::Read, Some(found))
    }

    pub(super) fn read_half_of(self, node: usize, write: char) -> Self {
        let found = Found::HalfOf(self.writes[&write]);
        self.answer(node, Verb::Read, Some(found))
    }

    pub(super) fn read_inbox(self, node: usize, value: &str) -> Self {
        self.read(node, value).amend(|read| read.key = Some(INBOX))
    }

    pub(super) fn update(mut self, node: usize, new_value: &str) -> Self {
        let mut letters = new_value.chars();
        self.writes.insert(letters.next_back().unwrap(), self.history.operations.len());
        let found = self.found(letters.as_str());
        self.answer(node, Verb::Update, Some(found))
    }

    /// An update whose effect runs.
    pub(super) fn order(self, node: usize, new_value: &str) -> Self {
        let effect = Task::Effect(self.history.operations.len());
        self.update(node, new_value).begin(node, effect)
    }

    pub(super) fn put(mut self, node: usize, write: char) -> Self {
        self.writes.insert(write, self.history.operations.len());
        self.answer(node, Verb::Put, None)
    }

    /// A full store refuses only the second write of the transaction `a`.
    pub(super) fn tear(mut self, node: usize) -> Self {
        self.writes.insert('a', self.history.operations.len());
        let found = Found::HalfOf(self.history.operations.len());
        self.answer(node, Verb::Update, Some(found)).amend(|update| update.outcome = Outcome::Full)
    }

    pub(super) fn delete(self, node: usize) -> Self {
        self.answer(node, Verb::Delete, None)
    }

    pub(super) fn fail(self, node: usize, outcome: Outcome) -> Self {
        self.answer(node, Verb::Update, None).amend(|update| update.outcome = outcome)
    }

    /// The last operation has had this outcome instead.
    pub(super) fn but(self, outcome: Outcome) -> Self {
        self.amend(|operation| *operation = Operation { outcome, found: None, ..operation.clone() })
    }

    /// The simulator's own read.
    pub(super) fn audit(self, node: usize, value: &str) -> Self {
        self.read(node, value).amend(|read| read.is_probe = true)
    }

    /// The simulator's own read fails.
    pub(super) fn audit_fails(self, node: usize, outcome: Outcome) -> Self {
        self.answer(node, Verb::Read, None).amend(|read| *read = Operation { outcome, is_probe: true, ..read.clone() })
    }

    /// An update that gets no answer by its deadline.
    pub(super) fn time_out(self, node: usize) -> Self {
        let deadline = self.settings.deadline;
        self.fail(node, Outcome::Unknown).amend(|update| update.time.end = update.time.start + deadline)
    }

    /// The client of the last operation has given up, and its node has worked on it until this second.
    pub(super) fn unanswered_until(self, second: u64) -> Self {
        self.amend(|operation| {
            operation.outcome = Outcome::Unknown;
            operation.unanswered_until = Some(Duration::from_secs(second));
        })
    }

    /// Copies all operations so far to another key with the same holders.
    pub(super) fn likewise_on_a_second_key(mut self) -> Self {
        let key = Some(self.history.keys.len());
        self.history.keys.push(Key { name: "second".into(), kind: self.history.keys[KEY].kind });
        for ring in &mut self.history.rings {
            ring.push(ring[KEY].clone());
        }
        let offset = self.history.operations.len();
        for mut operation in self.history.operations.clone() {
            if let Some(writes) = operation.found_writes() {
                operation.found = Some(Found::Writes(writes.iter().map(|write| write + offset).collect()));
            }
            self.history.operations.push(Operation { key, ..operation });
        }
        self
    }

    /// A node has reported a gap for the key during the last operation.
    pub(super) fn in_gap(self) -> Self {
        self.amend(|operation| operation.is_in_gap = true)
    }
}
