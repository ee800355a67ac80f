//! How a node that gossips, but serves no calls, takes itself out of service, and when it returns.
//!
//! The data plane sends a [`Heartbeat`] each second. If none comes, the runtime is stuck. A heartbeat names the
//! witnesses that do not answer on the port for calls. If these say by gossip that their own calls work, the port is
//! blocked. Only the node itself decides, and tells the others in its record.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swimring_membership::{Fault, Impairment, Instant, NodeId};

pub(crate) use self::message::Message;
pub(crate) use self::quota::Cluster;
pub use self::witnesses::{HEARTBEAT_EVERY, Heartbeat, Witnesses};
use crate::eligibility::{Cause, Probation};

mod message;
mod quota;
mod witnesses;

/// A heartbeat that takes longer is late. The node then lacks CPU time, and cannot judge the silence of others.
const HEARTBEAT_LATE_AFTER: Duration = Duration::from_millis(1_500);
/// The least patience, in heartbeats, with a silent witness. A runtime gets twice as many.
const PATIENCE_MIN: u32 = 4;
/// How much more patient an overloaded node is.
const OVERLOAD_FACTOR: u32 = 8;
/// With fewer accusers, the fault may be theirs.
const ACCUSERS_MIN: usize = 2;
/// An accusation outlasts one lost message.
const ACCUSATION_LASTS: Duration = Duration::from_millis(2_500);

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
enum Stage {
    #[default]
    InService,
    /// It keeps its keys, because too few members would remain.
    Impaired(Fault),
    /// It waits for the end of its liveness lease. Meanwhile, nodes that fail together hear of each other.
    Yielding { fault: Fault, until: Instant },
    /// It returns when its probation is over.
    Ejected(Fault),
}

/// How often in a row a silent witness has said that its own calls work.
#[derive(Copy, Clone, Debug, Default)]
struct Accusations {
    count: u32,
    last: Instant,
}

/// Decides whether this node is in service. It does nothing before the first heartbeat.
#[derive(Debug, Default)]
pub(crate) struct Ejection {
    stage: Stage,
    /// `None` while the next one is late.
    heartbeat: Option<Heartbeat>,
    heartbeat_due: Option<Instant>,
    /// The heartbeats that were missed since the runtime last made progress. A pause of the process adds only one.
    missed: u32,
    accusations: BTreeMap<NodeId, Accusations>,
    /// The number of the last heartbeat. Only answers to its questions count, so none that a partition has held up.
    round: u32,
    outbox: VecDeque<(NodeId, Message)>,
}

impl Ejection {
    /// What the node's record has to say.
    pub(crate) fn impairment(&self) -> Option<Impairment> {
        match self.stage {
            Stage::InService => None,
            Stage::Impaired(fault) | Stage::Yielding { fault, .. } => Some(Impairment::new(fault, false)),
            Stage::Ejected(fault) => Some(Impairment::new(fault, true)),
        }
    }

    /// Whether the data plane has ever sent a heartbeat.
    pub(crate) fn has_begun(&self) -> bool {
        self.heartbeat_due.is_some()
    }

    /// Whether the node may renew its liveness lease.
    pub(crate) fn may_serve(&self) -> bool {
        matches!(self.stage, Stage::InService | Stage::Impaired(_))
    }

    pub(crate) fn handle_heartbeat(
        &mut self,
        now: Instant,
        cluster: &impl Cluster,
        probation: &mut Probation,
        heartbeat: Heartbeat,
    ) {
        self.missed = 0;
        self.heartbeat_due = Some(now + HEARTBEAT_LATE_AFTER);
        self.round = self.round.wrapping_add(1);
        self.accusations.retain(|witness, accusations| {
            heartbeat.silent.contains(witness) && now.since(accusations.last) < ACCUSATION_LASTS
        });
        if heartbeat.silent.len() >= ACCUSERS_MIN {
            self.outbox.extend(heartbeat.silent.iter().map(|witness| (*witness, Message::Ask { round: self.round })));
        }
        self.heartbeat = Some(heartbeat);
        self.advance(now, cluster, probation);
    }

    /// The runtime has run some tasks, so it is at most overloaded.
    pub(crate) fn note_progress(&mut self) {
        self.missed = 0;
    }

    pub(crate) fn handle_message(
        &mut self,
        now: Instant,
        cluster: &impl Cluster,
        probation: &mut Probation,
        from: NodeId,
        message: Message,
    ) {
        let Some(heartbeat) = &self.heartbeat else { return };
        match message {
            Message::Ask { round } if heartbeat.answering.iter().any(|witness| *witness != from) => {
                self.outbox.push_back((from, Message::Accuse { round }));
            }
            Message::Accuse { round } if round == self.round && heartbeat.silent.contains(&from) => {
                let accusations = self.accusations.entry(from).or_default();
                *accusations = Accusations { count: accusations.count.saturating_add(1), last: now };
                self.advance(now, cluster, probation);
            }
            Message::Ask { .. } | Message::Accuse { .. } => {}
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        match self.stage {
            Stage::Yielding { until, .. } => self.heartbeat_due.min(Some(until)),
            _ => self.heartbeat_due,
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant, cluster: &impl Cluster, probation: &mut Probation) {
        if self.poll_timeout().is_none_or(|due| now < due) {
            return;
        }
        if self.heartbeat_due <= Some(now) {
            self.missed = self.missed.saturating_add(1);
            self.heartbeat = None;
            self.heartbeat_due = Some(now + HEARTBEAT_EVERY);
            self.accusations.clear();
        }
        self.advance(now, cluster, probation);
    }

    pub(crate) fn poll_transmit(&mut self) -> Option<(NodeId, Message)> {
        self.outbox.pop_front()
    }

    fn diagnose(&self, cluster: &impl Cluster) -> Option<Fault> {
        let factor = if cluster.is_overloaded() { OVERLOAD_FACTOR } else { 1 };
        let patience = PATIENCE_MIN.max(cluster.lease().as_secs() as u32).saturating_mul(factor);
        let Some(heartbeat) = &self.heartbeat else {
            return (self.missed / 2 >= patience).then_some(Fault::StuckRuntime);
        };
        let accusers = self.accusations.values().filter(|accusations| accusations.count >= patience).count();
        // If two groups cannot call each other, the smaller one yields.
        (accusers >= ACCUSERS_MIN + heartbeat.answering.len()).then_some(Fault::BlockedPort)
    }

    fn advance(&mut self, now: Instant, cluster: &impl Cluster, probation: &mut Probation) {
        let found = self.diagnose(cluster);
        self.stage = match (self.stage, found) {
            (Stage::Ejected(fault), _) => self.stay_or_return(now, cluster, probation, found.unwrap_or(fault)),
            (_, None) => Stage::InService,
            (_, Some(fault)) if !cluster.can_do_without_me() => Stage::Impaired(fault),
            (Stage::Yielding { until, .. }, Some(fault)) if now < until => Stage::Yielding { fault, until },
            (Stage::Yielding { .. }, Some(fault)) => {
                probation.begin(now, Cause::Ejection, Duration::ZERO);
                Stage::Ejected(fault)
            }
            (_, Some(fault)) => Stage::Yielding { fault, until: now + cluster.lease() },
        };
        debug_assert!(self.may_serve() || cluster.can_do_without_me(), "at most half of the members are out");
    }

    fn stay_or_return(&self, now: Instant, cluster: &impl Cluster, probation: &mut Probation, fault: Fault) -> Stage {
        let works = self.heartbeat.as_ref().is_some_and(Heartbeat::works);
        if !works {
            probation.note_trouble(now);
        }
        if !cluster.can_do_without_me() {
            probation.waive();
        }
        probation.end_if_served(now);
        if probation.cause().is_some() {
            return Stage::Ejected(fault);
        }
        if works { Stage::InService } else { Stage::Impaired(fault) }
    }
}

#[cfg(test)]
mod tests;
