//! The one record of a run. Checks, impact and page read nothing else. Times count from the beginning of the plan, and
//! nodes, keys and operations are named by their indexes.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_runtime::host::CALL_TIMEOUT;

use super::script::{Kind, Verb, Way, Who};
use super::traffic::Reading;

pub type Nodes = BTreeSet<usize>;
pub type Period = Range<Duration>;

/// The end of what has not ended.
pub const NEVER: Duration = Duration::from_secs(u32::MAX as u64);
/// One for each arc of the simulator's rings.
pub const SAMPLED_HASHES: u64 = 1_024;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// The number in the name of the first node.
    pub first: usize,
    /// The zone of each node.
    pub zones: Vec<Option<String>>,
    pub keys: Vec<Key>,
    /// In the order of their beginnings, like all lists with times.
    pub steps: Vec<PlayedStep>,
    pub operations: Vec<Operation>,
    /// One after each change.
    pub snapshots: Vec<Snapshot>,
    /// For each ring that a node has had: the owner of each key, and the nodes with its copies.
    pub rings: Vec<Vec<Vec<usize>>>,
    /// For each of these rings: the owners of [`SAMPLED_HASHES`] evenly spaced key hashes. Traces before 0.1.7 have none.
    pub sampled_owners: Vec<Vec<Option<usize>>>,
    pub disk_losses: Vec<DiskLoss>,
    pub set_aside: Vec<SetAside>,
    pub runs: Vec<Run>,
    pub served: Vec<Served>,
    pub statuses: Vec<Status>,
    /// If the plan has sizes: one at its beginning, before each step, and at its end.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub traffic: Vec<Reading>,
    /// The lost writes that all processes have counted.
    pub reported_lost_writes: u64,
    /// Whether effects or messages were still waiting when the run ended.
    pub has_waiting_messages: bool,
    /// If the plan has two clusters: the first thing of each kind that has passed between them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub crossings: Vec<Crossing>,
    /// Why the second cluster was not settled when the run ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub second_cluster_problem: Option<String>,
    pub end: Duration,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Key {
    pub name: String,
    /// `None`: the checks of values leave it out.
    pub kind: Option<Kind>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PlayedStep {
    pub text: String,
    /// One for each repetition.
    pub periods: Vec<Period>,
    pub nodes: Nodes,
    pub is_fault: bool,
    pub has_hit: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Operation {
    /// The node of the caller.
    pub node: usize,
    /// `None` for a plain call.
    pub key: Option<usize>,
    pub verb: Verb,
    pub time: Period,
    pub outcome: Outcome,
    /// If its node has ended, or its Redis client has given up or lost its connection: until when its node worked on it. A
    /// refusal that has arrived by then counts as its outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unanswered_until: Option<Duration>,
    /// The value that it has read or built on, if its caller was told.
    pub found: Option<Found>,
    /// Whether a node reported that the key was in a gap.
    pub is_in_gap: bool,
    /// Whether the simulator made it, to fill or to audit the keys.
    pub is_probe: bool,
    /// Whether it has missed an earlier write. The checks set this and the next fields.
    pub is_stale: bool,
    /// When this acknowledged write was found to be gone.
    pub lost_at: Option<Duration>,
    /// When the last read of the run was refused, so that this acknowledged write stays out of reach. It may not be lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable_at: Option<Duration>,
    /// The rule that allows its failure, staleness or loss.
    pub rule: Option<String>,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Done,
    /// Refused, because the key is in a gap.
    MayBeMissing,
    /// Refused by a full store.
    Full,
    NotExecuted,
    /// It may have run.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Found {
    /// The operations that the value consists of, the oldest first. Empty: the key is absent.
    Writes(Vec<usize>),
    /// Only half of this transaction.
    HalfOf(usize),
    /// How many updates a number has had.
    Count(u64),
}

/// The cluster from a time on.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Snapshot {
    pub at: Duration,
    /// Whether no fault lasts, the running nodes are ready and agree, and no values move.
    pub is_settled: bool,
    pub nodes: Vec<NodeState>,
    /// See [`History::reported_lost_writes`].
    pub reported_lost_writes: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeState {
    pub process: Process,
    pub links: Links,
    pub is_ready: bool,
    /// The code of the reason why it is not ready, as in `status --json`.
    pub reason: Option<String>,
    /// Under the majority rule: whether it holds the requests for its keys, for lack of a lease.
    pub holds_requests: bool,
    pub is_cordoned: bool,
    pub is_ejected: bool,
    /// Whether it is meant to have no keys: it has no weight or no room, or could not follow epochs.
    pub is_bystander: bool,
    /// The members that it considers neither dead nor ejected, itself included.
    pub present: Nodes,
    /// Those of them that it suspects.
    pub suspects: Nodes,
    /// An index of [`History::rings`].
    pub ring: Option<usize>,
    /// Likewise. Services, routers and the front door follow this ring, which keeps dead members until their leases end.
    pub public_ring: Option<usize>,
    /// Likewise. Under the majority rule, this ring places the values, and the other one routes the calls.
    pub ring_of_epoch: Option<usize>,
    /// How many replicas that epoch has. After a crash, it has one less than the ring lists, while the last holder fills.
    pub copies_of_epoch: Option<u8>,
    /// Under the majority rule: how many voters it knows of, and whether it is one of them.
    pub voters: usize,
    pub has_vote: bool,
    /// Whether it runs without the majority rule. It may then be a voter, but does not tell.
    pub lacks_rule: bool,
    pub has_gap: bool,
    pub reports_lost_values: bool,
    /// Whether it waits for nodes with saved values.
    pub awaits_nodes: bool,
    pub has_dropped_tombstones: bool,
    /// Whether its store has two thirds of what clients may add. A few connections and values can then fill a small store.
    pub is_nearly_full: bool,
    /// The era of its epochs. Clusters that were founded separately have different ones.
    pub era: Option<u64>,
    pub volume: Volume,
    /// How long each sync of its disk takes.
    pub sync_time: Duration,
}

/// Whether a node has its real directories, or others that were empty at first.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Volume {
    #[default]
    Mounted,
    ValuesAbsent,
    /// It lacks both its state and its values.
    Absent,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Process {
    /// It has never run.
    #[default]
    Spare,
    Running,
    Paused,
    Stuck,
    Leaving,
    Left,
    Crashed,
}

/// The receivers to which the packets of a node do not travel well.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Links {
    pub without_gossip: Nodes,
    pub without_calls: Nodes,
    /// Lossy or slow.
    pub poor: Nodes,
}

/// The saved files of a node may lack writes from before this time.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct DiskLoss {
    pub node: usize,
    pub at: Duration,
    /// The writes that the files still have.
    pub kept: BTreeSet<usize>,
}

/// Files that a node has reported as set aside.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct SetAside {
    pub node: usize,
    pub path: String,
    /// Until the node runs and no longer reports them.
    pub time: Period,
    /// The writes that the files have.
    pub kept: BTreeSet<usize>,
}

/// Code of the application that a node has run on its own.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Run {
    pub task: Task,
    pub node: usize,
    pub time: Period,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    Shard {
        work: String,
        number: u32,
    },
    Job {
        name: String,
        due_s: u64,
    },
    Timer,
    /// The task of this key.
    Key(String),
    /// The effect that this operation has asked for.
    Effect(usize),
}

/// The application of a node has handled a request for a key.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Served {
    pub node: usize,
    pub key: usize,
    pub via: Way,
    pub at: Duration,
}

/// A node was found with something of the other cluster.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Crossing {
    pub node: usize,
    pub at: Duration,
    pub what: Crossed,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Crossed {
    /// It lists a process as a member.
    Name,
    /// It serves under the voters.
    Vote,
    /// It returns a value.
    Value,
}

/// What `swimring status` has said.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Status {
    pub node: usize,
    pub time: Period,
    pub summary: String,
    /// The kinds of its errors and warnings.
    pub problems: Vec<String>,
    /// Whether the simulator has asked, instead of a step.
    pub is_probe: bool,
}

/// Whether two periods have an instant in common, their ends included.
pub fn overlap(one: &Period, other: &Period) -> bool {
    one.start <= other.end && other.start <= one.end
}

/// How a value names one of its writes, so that it can be found in a saved file.
pub fn mark(write: usize) -> String {
    format!("<write {write}>")
}

/// The writes whose [`mark`]s are in these bytes.
pub fn marks_in(bytes: &[u8]) -> Vec<usize> {
    let text = String::from_utf8_lossy(bytes);
    text.split("<write ").skip(1).filter_map(|rest| rest.split_once('>')?.0.parse().ok()).collect()
}

impl History {
    pub fn name(&self, node: usize) -> String {
        format!("n{}", self.first + node)
    }

    pub fn all_nodes(&self) -> Nodes {
        (0..self.zones.len()).collect()
    }

    /// The nodes that a selection may mean, whatever the seed.
    pub fn select(&self, who: &Who) -> Nodes {
        let is_meant = |node: &usize| match who {
            Who::Zone(zone) => self.zones[*node].as_ref() == Some(zone),
            Who::Nodes(numbers) => numbers.contains(&(self.first + node)),
            _ => true,
        };
        (0..self.zones.len()).filter(is_meant).collect()
    }

    /// The snapshots that hold at some time of a period.
    pub fn during(&self, period: &Period) -> &[Snapshot] {
        let first = self.snapshots.partition_point(|snapshot| snapshot.at < period.start).saturating_sub(1);
        let end = self.snapshots.partition_point(|snapshot| snapshot.at <= period.end);
        &self.snapshots[first..end.max(first)]
    }

    /// The longest periods in which an aspect of the snapshots stays the same.
    pub fn periods<T: PartialEq>(&self, aspect: impl Fn(&Snapshot) -> T) -> Vec<(Period, T)> {
        let mut periods: Vec<(Period, T)> = Vec::new();
        for snapshot in &self.snapshots {
            let value = aspect(snapshot);
            match periods.last_mut() {
                Some((_, last)) if *last == value => continue,
                Some((period, _)) => period.end = snapshot.at,
                None => {}
            }
            periods.push((snapshot.at..self.end, value));
        }
        periods
    }

    pub fn add_snapshot(&mut self, snapshot: Snapshot) {
        let is_same = |last: &Snapshot| {
            last.is_settled == snapshot.is_settled
                && last.reported_lost_writes == snapshot.reported_lost_writes
                && last.nodes == snapshot.nodes
        };
        if !self.snapshots.last().is_some_and(is_same) {
            self.snapshots.push(snapshot);
        }
    }

    /// One operation, for people.
    pub fn describe(&self, number: usize) -> String {
        let operation = &self.operations[number];
        let what =
            operation.key.map_or("call".into(), |key| format!("{} of {}", operation.verb.word(), self.keys[key].name));
        let result = match (operation.outcome, &operation.found) {
            (Outcome::Done, None) => "done".into(),
            (Outcome::Done, Some(found)) => format!("found {found}"),
            (Outcome::MayBeMissing, _) => "refused in a gap".into(),
            (Outcome::Full, _) => "refused by a full store".into(),
            (Outcome::NotExecuted, _) => "not executed".into(),
            (Outcome::Unknown, _) if operation.unanswered_until.is_some() => "no answer, may have run".into(),
            (Outcome::Unknown, _) => "may have run".into(),
        };
        let began = operation.time.start.as_secs_f64();
        let ended = operation.time.end.as_secs_f64();
        format!("#{number} ({what} at {}, {began:.3} to {ended:.3} s, {result})", self.name(operation.node))
    }
}

impl Operation {
    /// An operation that has begun. Unless it gets an outcome, it may have run by the end of `time`.
    pub fn new(node: usize, key: Option<usize>, verb: Verb, time: Period) -> Self {
        Self {
            node,
            key,
            verb,
            time,
            outcome: Outcome::Unknown,
            unanswered_until: None,
            found: None,
            is_in_gap: false,
            is_probe: false,
            is_stale: false,
            lost_at: None,
            unreachable_at: None,
            rule: None,
        }
    }

    pub fn is_done(&self) -> bool {
        self.outcome == Outcome::Done
    }

    /// When it may have taken effect. A node continues with a command whose client has gone, and a call that may have run
    /// can still arrive until its own deadline.
    pub fn time_in_flight(&self) -> Period {
        let may_arrive_for = if self.outcome == Outcome::Unknown { CALL_TIMEOUT } else { Duration::ZERO };
        let end = self.time.end.max(self.unanswered_until.unwrap_or_default());
        self.time.start..end.max(self.time.start + may_arrive_for)
    }

    pub fn may_have_written(&self) -> bool {
        self.verb != Verb::Read && matches!(self.outcome, Outcome::Done | Outcome::Unknown)
    }

    pub fn found_writes(&self) -> Option<&[usize]> {
        match &self.found {
            Some(Found::Writes(writes)) => Some(writes),
            _ => None,
        }
    }
}

impl std::fmt::Display for Found {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Writes(writes) => match writes[..] {
                [] => write!(f, "nothing"),
                [only] => write!(f, "#{only}"),
                [first, .., last] => write!(f, "{} writes from #{first} to #{last}", writes.len()),
            },
            Self::HalfOf(transaction) => write!(f, "half of #{transaction}"),
            Self::Count(count) => write!(f, "{count} updates"),
        }
    }
}

impl Process {
    pub fn is_stalled(self) -> bool {
        matches!(self, Self::Paused | Self::Stuck)
    }

    /// Whether it has its memory.
    pub fn exists(self) -> bool {
        matches!(self, Self::Running | Self::Paused | Self::Stuck | Self::Leaving)
    }
}

impl NodeState {
    pub fn lacks_volume(&self) -> bool {
        self.volume != Volume::Mounted
    }
}

impl Snapshot {
    pub fn nodes_with(&self, holds: impl Fn(&NodeState) -> bool) -> Nodes {
        (0..self.nodes.len()).filter(|node| holds(&self.nodes[*node])).collect()
    }
}
