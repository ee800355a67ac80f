//! A plan of version 2, as a value. `docs/incidents.md` describes its text. Printing and parsing gives the same script.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Formats;

pub use self::options::{Options, Overrides};
pub use self::parse::ScriptError;
pub use self::sizes::{Bandwidth, Stored};
use crate::test_kit::DiskFault;

mod options;
mod parse;
mod print;
mod sizes;
mod validate;
mod version_1;
pub mod words;

/// A share of 100 %, in millionths.
pub const CERTAIN: u32 = 1_000_000;

/// An enum whose variants are words of the plan language.
macro_rules! keywords {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)+ }) => {
        #[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        $(#[$meta])*
        pub enum $name {
            $($(#[$doc])* #[serde(rename = $word)] $variant,)+
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl std::str::FromStr for $name {
            type Err = String;

            fn from_str(word: &str) -> Result<Self, String> {
                let known = Self::ALL.iter().find(|known| known.word() == word);
                known.copied().ok_or_else(|| words::unknown(word, &[$($word),+]))
            }
        }
    };
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Script {
    /// Whether the first node is `n0`, as in tests, instead of `n1`.
    pub counts_from_zero: bool,
    /// Empty: a test has started its own.
    pub nodes: Vec<Machine>,
    pub options: Options,
    /// Whether the seeds are all running nodes, instead of the first three.
    pub discovers_seeds: bool,
    /// `None`: each machine has one interface, and its node listens on that.
    pub vpn: Option<Advertised>,
    /// How packets travel without a fault.
    pub links: Vec<Link>,
    pub bandwidth: Bandwidth,
    pub data: Data,
    pub stored: Option<Stored>,
    pub work: Vec<Work>,
    pub steps: Vec<Step>,
    pub limits: Vec<Limit>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Machine {
    pub zone: Option<String>,
    /// Whether it is off until a step starts it.
    pub is_spare: bool,
    /// The one whose seeds it has at first.
    pub cluster: Cluster,
    /// Whether it has the name of the node at the same position in the first cluster.
    pub is_namesake: bool,
    pub release: Release,
    pub overrides: Overrides,
}

keywords! {
    /// Both have the same token. The workload and the history are those of the first one.
    #[derive(Default)]
    Cluster {
        #[default]
        First = "first",
        Second = "second",
    }
}

keywords! {
    /// What `--advertise` names, at a node that listens on all addresses and reaches the others only over a VPN.
    Advertised {
        Address = "address",
        Interface = "interface",
        Network = "network",
        /// Nothing, so the node takes its address from the route to its seeds.
        Route = "route",
    }
}

impl Machine {
    /// Whether it starts with the first cluster.
    pub fn is_founder(&self) -> bool {
        !self.is_spare && self.cluster == Cluster::First
    }
}

impl Cluster {
    pub fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }
}

keywords! {
    /// Which formats a process publishes. All processes run the same code, and use their fallbacks for an earlier release.
    #[derive(Default)]
    Release {
        /// Plans also call it `older`.
        Of014 = "0.1.4",
        Of015 = "0.1.5",
        Of016 = "0.1.6",
        #[default]
        Current = "current",
    }
}

impl Release {
    /// `None`: it hides none.
    pub fn formats(self) -> Option<Formats> {
        match self {
            Self::Of014 => Some(Formats::OF_0_1_4),
            Self::Of015 => Some(Formats::OF_0_1_5),
            Self::Of016 => Some(Formats::OF_0_1_6),
            Self::Current => None,
        }
    }

    /// What `rollback` installs on a node that has begun with this release.
    pub fn after_rollback(self) -> Self {
        if self == Self::Current { Self::Of014 } else { self }
    }
}

/// The keys of the workload, and its first rate.
#[derive(Clone, PartialEq, Debug)]
pub struct Data {
    pub rate: u32,
    pub keys: usize,
    /// Keys get these in turn.
    pub kinds: Vec<Kind>,
    pub deadline: Duration,
}

keywords! {
    /// What clients keep under a key.
    Kind {
        /// A value of a map, with `get`, `put`, `put_if` and `delete`.
        Register = "registers",
        /// A value of a map that expires after 13 hours.
        Session = "sessions",
        /// A value of a map that a method appends to.
        Booking = "bookings",
        /// A Redis list.
        List = "lists",
        /// `SET NX PX`.
        Lock = "locks",
        /// A number that `put_if` decrements, so two sides can compute equal bytes.
        Stock = "stocks",
        /// `INCR`, which adds up the two sides of a partition.
        Counter = "counters",
        /// Three Redis lists with one tag. A transaction changes two of them.
        Transfer = "transfers",
        /// A method that also asks for an effect and sends a message.
        Order = "orders",
        /// Two Redis lists with one tag. Clients push jobs to one, and blocked workers move them to the other.
        Queue = "queues",
        /// A Redis list of jobs. A transaction or a pipeline pushes a job, and stores its data at another key hash.
        Job = "jobs",
        /// A Redis string that expires after 13 hours. Each write gives it another length, as in a cache.
        Page = "pages",
    }
}

impl Kind {
    /// What `all` stands for in a plan. Queues and jobs need the majority rule, and pages came after its release.
    pub fn of_every_mode() -> Vec<Self> {
        Self::ALL.iter().copied().filter(|kind| !matches!(kind, Self::Queue | Self::Job | Self::Page)).collect()
    }
}

keywords! {
    /// What an operation does.
    Verb {
        Read = "read",
        /// Builds on the value, or begins one.
        Update = "update",
        /// Replaces any value.
        Put = "put",
        Delete = "delete",
    }
}

/// What clients do from a step on.
#[derive(Clone, PartialEq, Debug)]
pub struct Load {
    pub rate: u32,
    pub verbs: Vec<Verb>,
    /// The clients at other nodes only read.
    pub writers: Who,
    /// Further writes a second, of new keys that expire. They make stores evict.
    pub churn: u32,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Work {
    Shards {
        name: String,
        count: u32,
    },
    Job {
        name: String,
        period: Duration,
    },
    Timers(usize),
    /// A task for each of so many keys, and how long each takes to save.
    Tasks {
        keys: usize,
        save: Duration,
    },
    /// Each node sends requests for the first so many keys, which have to run at their owners.
    Routed {
        keys: usize,
        via: Way,
    },
}

keywords! {
    /// How a request reaches the owner of its key.
    Way {
        Service = "service",
        Router = "router",
        FrontDoor = "front",
    }
}

/// Some nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Who {
    All,
    /// All nodes that are not on the other side of the same step.
    Others,
    Zone(String),
    /// By the numbers in their names.
    Nodes(Vec<usize>),
    /// So many running nodes, chosen by the seed.
    Random(usize),
    Owner(String),
}

#[derive(Clone, PartialEq, Debug)]
pub struct Link {
    pub quality: Quality,
    pub from: Who,
    pub to: Who,
    pub is_one_way: bool,
}

/// What happens to packets. What is `None` stays as it is.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Quality {
    /// In millionths.
    pub loss: Option<u32>,
    pub latency: Option<Range<Duration>>,
    /// The share of packets that arrive twice, in millionths.
    pub duplicates: Option<u32>,
    /// Longer packets are lost.
    pub mtu: Option<usize>,
    /// Whether the receiver's machine answers lost packets with "port unreachable".
    pub rejects: bool,
    /// Only packets to this port are affected.
    pub port: Option<Port>,
}

keywords! {
    Port {
        Gossip = "gossip",
        Calls = "calls",
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct Step {
    pub start: Start,
    pub action: Action,
    /// After this time the action is undone.
    pub lasts: Option<Duration>,
    pub repeat: Option<Repeat>,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Start {
    At(Duration),
    /// So long after the previous step has ended.
    Then(Duration),
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Repeat {
    pub every: Duration,
    pub times: u32,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Action {
    Link(Link),
    Process(ProcessAction, Who),
    Disk(DiskAction, Who),
    SlowDisk {
        who: Who,
        sync_time: Duration,
    },
    Clock {
        who: Who,
        ahead_ms: i64,
    },
    /// All clocks of these machines run too fast by so many millionths, or too slow.
    Drift {
        who: Who,
        ppm: i32,
    },
    /// The VPN interface of these machines vanishes, with its address and its route.
    VpnDown(Who),
    Run(Command, Who),
    Load(Load),
    /// Ends the faults that have no duration.
    Heal,
    Settle,
}

keywords! {
    ProcessAction {
        /// The machine vanishes with its process.
        Crash = "crash",
        /// Only the process ends, and its machine answers "port unreachable".
        Kill = "kill",
        /// A crash in the middle of a write to the disk.
        PowerCut = "power-cut",
        Leave = "leave",
        Start = "start",
        /// One node after the other leaves and starts again.
        Deploy = "deploy",
        Pause = "pause",
        /// The application blocks all workers of its runtime. Gossip continues.
        Stuck = "stuck",
        Cordon = "cordon",
        /// A deploy of [`Release::Current`].
        Upgrade = "upgrade",
        /// A deploy of [`Release::after_rollback`].
        Rollback = "rollback",
        /// A stopped node gets the seeds of the other cluster, and keeps its directories.
        Move = "move",
        /// Two stopped nodes get each other's addresses. Their host names follow.
        SwapAddresses = "swap-addresses",
    }
}

keywords! {
    DiskAction {
        Full = "full",
        ReadOnly = "read-only",
        Backup = "backup",
        /// The state directory is gone too.
        Wiped = "wiped",
        Empty = "empty",
        /// The backup replaces the saved values.
        Old = "old",
        /// The files of the backup lie beside the present ones.
        CopiedTwice = "copied-twice",
        Damaged = "damaged",
        FileRemoved = "file-removed",
        /// Copies the state directory and the saved values.
        Snapshot = "snapshot",
        /// The snapshot replaces both.
        Restored = "restored",
        /// Both directories are empty until the volume is mounted.
        Unmounted = "unmounted",
        ValuesUnmounted = "values-unmounted",
        Mounted = "mounted",
    }
}

keywords! {
    /// A command of `swimring`.
    Command {
        Status = "status",
        Resume = "data resume",
        GiveUp = "data give-up",
        ResetMajority = "majority reset",
    }
}

/// An `expect` statement.
#[derive(Clone, PartialEq, Debug)]
pub struct Limit {
    pub measure: Measure,
    /// A count, or milliseconds. The least number of operations, and the most of all else.
    pub bound: u64,
    pub callers: Who,
}

keywords! {
    Measure {
        Operations = "operations",
        Failed = "failed",
        Stale = "stale",
        Lost = "lost",
        Unreachable = "unreachable",
        Unavailable = "unavailable",
        Slowest = "slowest",
    }
}

impl Script {
    /// The number in the name of the first node.
    pub fn first(&self) -> usize {
        usize::from(!self.counts_from_zero)
    }

    pub fn options_of(&self, machine: &Machine) -> Options {
        self.options.with(&machine.overrides)
    }

    /// The earliest release that a node may run.
    pub fn oldest_release(&self) -> Release {
        let is_rollback = |step: &Step| matches!(step.action, Action::Process(ProcessAction::Rollback, _));
        let has_rollback = self.steps.iter().any(is_rollback);
        let oldest_of =
            |machine: &Machine| if has_rollback { machine.release.after_rollback() } else { machine.release };
        self.nodes.iter().map(oldest_of).min().unwrap_or_default()
    }

    /// By how many millionths a clock drifts at most.
    pub fn drift_ppm_max(&self) -> u32 {
        let drift_of = |step: &Step| if let Action::Drift { ppm, .. } = step.action { ppm.unsigned_abs() } else { 0 };
        self.steps.iter().map(drift_of).max().unwrap_or(0)
    }

    /// The indexes of the nodes that begin in a cluster.
    pub fn nodes_of(&self, cluster: Cluster) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(move |node| self.nodes[*node].cluster == cluster)
    }

    pub fn has_second_cluster(&self) -> bool {
        self.nodes_of(Cluster::Second).next().is_some()
    }

    /// The index of the node whose name a node has.
    pub fn named_after(&self, node: usize) -> usize {
        let is_namesake = self.nodes.get(node).is_some_and(|machine| machine.is_namesake);
        if is_namesake { node - self.nodes_of(Cluster::First).count() } else { node }
    }

    pub fn has_stuck_runtimes(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Process(ProcessAction::Stuck, _)))
    }
}

impl Default for Data {
    fn default() -> Self {
        let kinds = vec![Kind::Register, Kind::Booking, Kind::List];
        Self { rate: 20, keys: 100, kinds, deadline: Duration::from_secs(5) }
    }
}

impl Load {
    pub fn at_rate(rate: u32) -> Self {
        Self { rate, verbs: Verb::ALL.into(), writers: Who::All, churn: 0 }
    }
}

impl Link {
    pub fn cut(from: Who, to: Who) -> Self {
        Self { quality: Quality::cut(), from, to, is_one_way: false }
    }

    pub fn rejected(from: Who, to: Who) -> Self {
        Self { quality: Quality { rejects: true, ..Quality::cut() }, from, to, is_one_way: true }
    }

    pub fn firewall(who: Who, port: Port) -> Self {
        Self { quality: Quality { port: Some(port), ..Quality::cut() }, from: Who::All, to: who, is_one_way: true }
    }
}

impl Quality {
    /// From this loss or latency on, or below this MTU, calls may miss their deadlines.
    const POOR_LOSS: u32 = CERTAIN / 20;
    const POOR_LATENCY: Duration = Duration::from_millis(200);
    const QUIC_MTU: usize = 1_228;

    pub fn cut() -> Self {
        Self { loss: Some(CERTAIN), ..Self::default() }
    }

    pub fn drops_all(&self) -> bool {
        self.loss == Some(CERTAIN)
    }

    pub fn is_poor(&self) -> bool {
        self.loss >= Some(Self::POOR_LOSS)
            || self.latency.as_ref().is_some_and(|latency| latency.end >= Self::POOR_LATENCY)
            || self.mtu.is_some_and(|mtu| mtu < Self::QUIC_MTU)
    }
}

impl Step {
    pub fn new(start: Start, action: Action, lasts: Option<Duration>) -> Self {
        Self { start, action, lasts, repeat: None }
    }
}

impl Action {
    /// Whether it lasts until `heal`, if it has no duration.
    pub fn is_healed(&self) -> bool {
        match self {
            Self::Link(_) | Self::Process(ProcessAction::Pause | ProcessAction::Stuck, _) => true,
            Self::SlowDisk { .. } | Self::VpnDown(_) => true,
            Self::Disk(action, _) => action.fault().is_some(),
            _ => false,
        }
    }

    pub fn may_last(&self) -> bool {
        use ProcessAction::{Cordon, Crash, Kill, Leave, PowerCut};
        self.is_healed()
            || matches!(
                self,
                Self::Process(Crash | Kill | PowerCut | Leave | Cordon, _) | Self::Clock { .. } | Self::Drift { .. }
            )
    }

    /// Whether callers may notice it.
    pub fn is_fault(&self) -> bool {
        let only_looks =
            matches!(self, Self::Run(Command::Status, _) | Self::Disk(DiskAction::Backup | DiskAction::Snapshot, _));
        !only_looks && !matches!(self, Self::Load(_) | Self::Heal | Self::Settle)
    }

    /// Whether it is part of the routine operation of a healthy cluster.
    pub fn is_planned(&self) -> bool {
        use ProcessAction::{Cordon, Deploy, Leave, Rollback, Start, Upgrade};
        !self.is_fault() || matches!(self, Self::Process(Leave | Start | Deploy | Upgrade | Rollback | Cordon, _))
    }

    pub fn selections(&mut self) -> Vec<&mut Who> {
        match self {
            Self::Link(link) => vec![&mut link.from, &mut link.to],
            Self::Process(_, who) | Self::Disk(_, who) | Self::Clock { who, .. } | Self::Run(_, who) => vec![who],
            Self::SlowDisk { who, .. } | Self::Drift { who, .. } | Self::VpnDown(who) => vec![who],
            Self::Load(load) => vec![&mut load.writers],
            Self::Heal | Self::Settle => Vec::new(),
        }
    }
}

impl DiskAction {
    pub fn fault(self) -> Option<DiskFault> {
        match self {
            Self::Full => Some(DiskFault::Full),
            Self::ReadOnly => Some(DiskFault::ReadOnly),
            _ => None,
        }
    }
}

impl Measure {
    pub fn is_time(self) -> bool {
        matches!(self, Self::Unavailable | Self::Slowest)
    }

    pub fn relation(self) -> &'static str {
        if self == Self::Operations { ">=" } else { "<=" }
    }
}
