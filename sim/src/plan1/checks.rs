//! The oracles: each checks one property, from the events of production telemetry and from what the world knows.
//!
//! Every check is counted, so that a sweep shows oracles that never checked anything.

use serde::{Deserialize, Serialize};
use swimring::proto::control::ControlEvent;
use swimring_membership::wire::{Header, Message};
use swimring_membership::{Instant, NodeId, Preset};

use crate::network::Network;
use crate::world::host::Host;
use crate::world::table::Table;

mod boots_do_not_run_out;
mod clusters_stay_apart;
mod digests_tell_views_apart;
mod evidence_is_monotone;
mod heal_keeps_the_healthy;
mod incarnations_are_minted_by_their_subject;
mod incarnations_never_regress;
mod news_moves_up;
mod no_phantoms;
pub(crate) mod probe_coverage;
mod property;
mod records_are_immutable;
pub(crate) mod recovery;
mod refutation_is_synchronous;
pub(crate) mod rings;
mod the_dead_stay_dead;
mod troubled_observers_accuse_few;
pub(crate) mod values;

pub use property::{Counts, Property};

/// How far one claim by another node may raise a boot number. No simulated node restarts this often, so higher numbers are lies.
const BOOT_LEAP_MAX: u32 = 1 << 12;
/// How far any claim may raise a boot number, without a rate limit.
const BOOT_STEP_MAX: u32 = 16;

/// In worlds of up to this many hosts oracles compare whole views often; larger worlds are sampled less.
const OFTEN_MAX: usize = 64;

/// How long after a process has ended its messages may still have effects.
const LATELY: std::time::Duration = std::time::Duration::from_secs(60);

/// What the world knows, as oracles see it.
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Facts<'a> {
    /// World time.
    pub now: Instant,
    /// Every machine.
    pub hosts: &'a [Host],
    /// The machines that have, or had, each name.
    pub named: &'a Named,
    /// The network.
    pub network: &'a Network,
    /// How many machines are seeds. They are the first ones.
    pub seeds: usize,
    /// Whether nodes know the seeds by one shared address, behind which any of them answers.
    pub balanced: bool,
    /// The preset with which all nodes run.
    pub preset: Preset,
}

impl Facts<'_> {
    fn name(&self, host: usize) -> String {
        self.hosts[host].name.to_string()
    }

    /// By what factor whole views are checked less often than in a small world: larger worlds have more views, and longer ones.
    pub(crate) fn crowd(&self) -> u64 {
        self.hosts.len().div_ceil(OFTEN_MAX) as u64
    }

    fn seeds(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().take(self.seeds)
    }

    /// The machines on which this node runs or has run within the last minute. Usually it is one.
    fn recent_with_id(&self, id: NodeId) -> impl Iterator<Item = &Host> {
        let lately = |at: Instant| self.now.since(at) <= LATELY;
        self.with_id(id).filter(move |host| host.is_up() || host.ended.is_some_and(lately))
    }

    /// All machines on which this node has ever run.
    fn with_id(&self, id: NodeId) -> impl Iterator<Item = &Host> {
        self.named.get(&id).into_iter().flatten().map(|host| &self.hosts[*host])
    }
}

/// Machines by the ids of their nodes.
pub type Named = Table<NodeId, Vec<usize>>;

/// A property that did not hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The property.
    pub oracle: Property,
    /// World time in milliseconds.
    pub at_ms: u64,
    /// The nodes involved, the observer first. Empty if the violation concerns the whole cluster.
    pub nodes: Vec<String>,
    /// The machines of these nodes, because a name may have run on several.
    #[serde(skip)]
    pub(crate) hosts: Vec<usize>,
    /// What was seen.
    pub message: String,
}

impl Violation {
    /// The time and the nodes involved, as text.
    pub(crate) fn location(&self) -> String {
        let nodes = if self.nodes.is_empty() { String::new() } else { format!(", {}", self.nodes.join(" ")) };
        format!("at {} ms{nodes}", self.at_ms)
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}: {}", self.oracle, self.location(), self.message)
    }
}

/// What the oracles have found.
#[derive(Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Findings {
    /// How often each property was checked.
    pub checks: Counts,
    /// The first hundred violations, in order.
    pub violations: Vec<Violation>,
}

const VIOLATIONS_MAX: usize = 100;

impl Findings {
    /// Counts a check of `oracle`, and records a violation if it does not hold.
    pub fn check(
        &mut self,
        facts: &Facts<'_>,
        oracle: Property,
        nodes: &[usize],
        holds: bool,
        message: impl FnOnce() -> String,
    ) {
        self.checks.count(oracle);
        if !holds && self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(Violation {
                oracle,
                at_ms: facts.now.as_millis(),
                nodes: nodes.iter().map(|host| facts.name(*host)).collect(),
                hosts: nodes.to_vec(),
                message: message(),
            });
        }
    }
}

/// Watches one property.
pub trait Oracle: Send {
    /// A process has started.
    fn on_start(&mut self, _facts: &Facts<'_>, _host: usize, _out: &mut Findings) {}

    /// A process has reported an event.
    fn on_event(&mut self, _facts: &Facts<'_>, _host: usize, _event: &ControlEvent, _out: &mut Findings) {}

    /// A process has handled a message. `header` is the gossip that the message carried, if any.
    fn after_message(&mut self, _facts: &Facts<'_>, _host: usize, _header: Option<&Header>, _out: &mut Findings) {}
}

/// The gossip header of a message, if its kind has one.
pub(crate) fn header(bytes: &[u8]) -> Option<Header> {
    match Message::decode(bytes).ok()?? {
        Message::Ping { header, .. }
        | Message::Ack { header, .. }
        | Message::PingReq { header, .. }
        | Message::Reached { header, .. }
        | Message::Nack { header, .. }
        | Message::Rumours { header } => Some(header),
        _ => None,
    }
}

/// Every oracle of membership.
pub fn all() -> Vec<Box<dyn Oracle>> {
    vec![
        Box::new(incarnations_never_regress::Watch::default()),
        Box::new(news_moves_up::Watch),
        Box::new(incarnations_are_minted_by_their_subject::Watch::default()),
        Box::new(the_dead_stay_dead::Watch::default()),
        Box::new(evidence_is_monotone::Watch),
        Box::new(no_phantoms::Watch),
        Box::new(clusters_stay_apart::Watch),
        Box::new(boots_do_not_run_out::Watch::default()),
        Box::new(records_are_immutable::Watch::default()),
        Box::new(digests_tell_views_apart::Watch::default()),
        Box::new(refutation_is_synchronous::Watch),
        Box::new(heal_keeps_the_healthy::Watch),
        Box::new(troubled_observers_accuse_few::Watch::default()),
    ]
}
