//! A plan: the cluster of a run, its network, its load, and which faults happen when. Knows nothing about how a plan is run.
//!
//! Plans are written in a small language (version 1), which `sim/README.md` describes. Printing a plan and parsing the text
//! gives the same plan.

use std::fmt;
use std::time::Duration;

use swimring_membership::Preset;

mod action;
mod named;
mod orderly;
pub(crate) mod parse;
mod print;
pub mod profile;
mod whole;

pub use self::action::{Action, Bursts, Carried, Cut, Memory};

/// A mistake in the text of a plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct PlanError {
    /// The line, counted from 1.
    pub line: usize,
    /// What is wrong on that line.
    pub problem: String,
}

/// What happens in a run, except for the random choices, which the seed makes.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Plan {
    /// The cluster at the start.
    pub world: WorldSpec,
    /// How packets travel. Later rules override earlier ones.
    pub links: Vec<LinkRule>,
    /// The keyed calls that nodes make, if any.
    pub load: Option<Load>,
    /// The operations on values that nodes keep, if any.
    pub data: Option<DataLoad>,
    /// The faults and other actions, ordered by time.
    pub steps: Vec<Step>,
    /// When and how the faults end. See [`Plan::calm`] for the default.
    pub quiet: Option<Quiet>,
    /// What must hold after that.
    pub expect: Expect,
}

/// The cluster at the start of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct WorldSpec {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of zones. Nodes are assigned to them in turn.
    pub zones: usize,
    /// How many of the nodes are seeds. They are the first ones.
    pub seeds: usize,
    /// The membership settings of all nodes.
    pub preset: Preset,
    /// The number of arcs of the ring, as its log2.
    pub arcs: u32,
    /// Nodes know no seed by its own address, but one shared address behind which any seed may answer.
    pub balanced: bool,
    /// The nodes already form a cluster when the run starts.
    pub formed: bool,
    /// The resource limits of the processes.
    pub limits: Limits,
    /// The largest number of members that form a full mesh, in which each node probes all others.
    pub mesh: usize,
    /// The number of tags of each node. With five or more a member record is too long for a datagram.
    pub tags: usize,
    /// How many earlier processes each node name has had.
    pub boots: u32,
}

/// The limits of a process for connections, dials, the age of a connection, and calls.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Limits {
    /// Limits so low that they are reached within minutes.
    Tight,
    /// The limits that ship, except for a smaller maximum body that the simulated network can carry.
    Shipped,
}

/// A distribution of one-way latency.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Latency {
    /// Always the same.
    Const(Duration),
    /// Uniform between the two values.
    Uniform(Duration, Duration),
    /// Exponential with this mean, cut off at ten times the mean.
    Exp(Duration),
    /// The first value, or the second for a share of the packets, in millionths.
    Bimodal(Duration, Duration, u32),
}

impl Latency {
    /// The highest value of the distribution.
    pub fn longest(self) -> Duration {
        match self {
            Self::Const(most) | Self::Uniform(_, most) => most,
            Self::Exp(mean) => mean * 10,
            Self::Bimodal(usual, rare, _) => usual.max(rare),
        }
    }

    /// The largest difference between the latencies of two packets.
    pub fn spread(self) -> Duration {
        let shortest = match self {
            Self::Const(value) => value,
            Self::Uniform(least, most) => least.min(most),
            Self::Exp(_) => Duration::ZERO,
            Self::Bimodal(usual, rare, _) => usual.min(rare),
        };
        self.longest() - shortest
    }
}

/// How packets travel between some pairs of nodes.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct LinkRule {
    /// One-way latency.
    pub latency: Latency,
    /// The probability that a packet is lost, in millionths.
    pub loss: u32,
    /// The probability that a datagram arrives twice, in millionths.
    pub dup: u32,
    /// The probability that a datagram is corrupted, in millionths. QUIC discards such a datagram.
    pub corrupt: u32,
    /// The longest additional random delay, which reorders packets.
    pub reorder: Duration,
    /// The pairs of nodes to which the rule applies.
    pub pairs: Pairs,
}

/// The pairs of nodes to which a link rule applies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Pairs {
    /// All pairs.
    All,
    /// Both directions between two sides.
    Between(Side, Side),
    /// Only from the first side to the second.
    From(Side, Side),
}

/// A fixed node or zone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Side {
    /// One node, counted from 1.
    Node(usize),
    /// A zone, by its letter.
    Zone(char),
}

/// Some nodes, fixed or chosen when the step begins.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Select {
    /// One node, or all nodes of a zone.
    Side(Side),
    /// The listed nodes.
    Nodes(Vec<usize>),
    /// This many running nodes, chosen at random.
    Random(usize),
    /// The node that owns the key in most views.
    Owner(String),
}

/// The keyed calls that nodes make.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Load {
    /// Calls per second, of all nodes together.
    pub rate: u32,
    /// The distribution of the keys.
    pub keys: Keys,
    /// The time from the start of a call to its deadline.
    pub deadline: Duration,
    /// The share of idempotent calls, in millionths.
    pub idempotent: u32,
    /// How long a handler runs.
    pub handler: Latency,
    /// The size of a call's body in bytes.
    pub body: usize,
}

/// The operations on values that nodes keep.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct DataLoad {
    /// Operations per second, of all nodes together.
    pub rate: u32,
    /// The number of keys.
    pub keys: u32,
    /// How many other nodes keep a copy of each value.
    pub copies: u8,
}

/// The distribution of the keys of calls.
#[derive(Copy, Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Keys {
    /// Uniform over this many keys.
    Uniform(u32),
    /// Zipf with this exponent (in thousandths) over this many keys.
    Zipf(u32, u32),
}

/// A fault or another action at a certain time.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Step {
    /// When it begins.
    pub at: Duration,
    /// What happens.
    pub action: Action,
    /// How long it lasts. Zero for actions without a duration.
    pub lasts: Duration,
}

/// The end of the faults: a random core of the nodes is healed, and the other nodes stay failed.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Quiet {
    /// When the faults end.
    pub at: Duration,
    /// The size of the core.
    pub core: Core,
    /// The final state of the nodes outside the core.
    pub rest: Rest,
}

/// How many nodes are healed when the faults end.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Core {
    /// At least this share of the nodes, in percent.
    Share(u32),
    /// Exactly this many nodes.
    Exactly(usize),
}

impl Core {
    /// All nodes.
    pub const ALL: Self = Self::Share(100);
}

impl fmt::Display for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Share(percent) => write!(f, "{percent}%"),
            Self::Exactly(nodes) => write!(f, "{nodes}"),
        }
    }
}

/// The final state of the nodes outside the core, once the faults end. Their earlier faults stay in place.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Rest {
    /// Their processes end.
    Gone,
    /// Their processes are paused.
    Paused,
    /// Nothing passes between them and the core.
    Cut,
    /// They receive nothing from the core.
    Deaf,
    /// The core receives nothing from them.
    Mute,
}

/// What must hold after the faults end, and during measured periods.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Expect {
    /// Within which time the core must agree on one view.
    pub converged: Duration,
    /// Whether all calls of the core must be answered after that.
    pub served: bool,
    /// How often running nodes may be declared down in a measured period, counting each observer.
    pub false_downs: Option<u64>,
    /// The highest average number of bytes per second that a node may send in a measured period.
    pub sent: Option<u64>,
    /// The highest average number of handshakes per hour that a node may begin in a measured period.
    pub handshakes: Option<u64>,
}

impl Default for Expect {
    fn default() -> Self {
        let converged = Duration::from_secs(30);
        Self { converged, served: true, false_downs: None, sent: None, handshakes: None }
    }
}

/// How long after the last step the faults end if the plan does not say when. In this time nodes can detect the last failures.
const CALM_AFTER: Duration = Duration::from_secs(10);

impl Plan {
    /// Parses a plan.
    ///
    /// # Errors
    /// If the text is no valid plan. The error names the line.
    pub fn parse(text: &str) -> Result<Self, PlanError> {
        parse::plan(text)
    }

    /// Whether packets have random delays or losses even without faults.
    pub fn links_vary(&self) -> bool {
        let varies = |rule: &LinkRule| {
            let rates = rule.loss + rule.dup + rule.corrupt;
            rates > 0 || !rule.reorder.is_zero() || !matches!(rule.latency, Latency::Const(_))
        };
        self.links.is_empty() || self.links.iter().any(varies)
    }

    /// When the faults end: at the time in the `quiet` statement, or else 10 s after the last step has ended.
    pub fn calm(&self) -> Duration {
        let last = self.steps.iter().map(|step| step.at + step.lasts + restart_after(&step.action)).max();
        self.quiet.map_or(last.unwrap_or_default() + CALM_AFTER, |quiet| quiet.at)
    }

    /// The latest end of the run, with the time that the core has to agree.
    pub fn end(&self) -> Duration {
        self.calm() + self.expect.converged + Duration::from_secs(5)
    }
}

fn restart_after(action: &Action) -> Duration {
    match action {
        Action::Crash(_, Some((after, _))) => *after,
        Action::Join(_, over) => *over,
        _ => Duration::ZERO,
    }
}

/// Parses a time as written in plans, such as `250ms`, `10s` or `5m`.
///
/// # Errors
/// A description of the mistake, if the text is no valid time.
pub fn duration(text: &str) -> Result<Duration, String> {
    parse::duration(text)
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        print::plan(self, f)
    }
}

#[cfg(test)]
mod tests;
