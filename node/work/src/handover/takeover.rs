//! When the next owner of a task may start it: one rule for shards, jobs, actors and external work.
//!
//! A node asks the members that it knows whether they still run the task. It waits for those that it cannot ask. `TAKEOVER.md` has
//! the invariant, and for each wait the history that fails without it.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instant, NodeId, State};
use swimring_proto::leases::SPREADS_WITHIN;
use swimring_proto::member_report::TakeoverReport;
use swimring_proto::view::View;

use self::orphans::Orphans;
pub(super) use self::tenure::Interruption;
pub use self::tenure::Liveness;
use self::tenure::Tenure;

mod orphans;
mod tenure;
#[cfg(test)]
mod tests;

/// How long nodes that begin at the same time may take to hear of each other.
const MEET_WITHIN: Duration = Duration::from_secs(2);
/// No view announces a renewed lease.
const MAJORITY_CHECK_EVERY: Duration = Duration::from_millis(100);

/// Why a node starts no task.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Wait {
    /// Another node may have made its first offer at the same time.
    NewOffer,
    /// This node may have been cut off before its offer could spread.
    UnconfirmedOffer,
    /// A voter may still have a lease from an earlier majority.
    AbsentVoter,
    /// The processes of a crashed node may still run.
    Orphans,
}

impl Wait {
    /// Whether it ends only when a majority has answered a poll from its end or later.
    fn needs_majority(self) -> bool {
        self == Self::UnconfirmedOffer
    }

    fn code(self) -> &'static str {
        match self {
            Self::NewOffer => "new_offer",
            Self::UnconfirmedOffer => "unconfirmed_offer",
            Self::AbsentVoter => "absent_voter",
            Self::Orphans => "orphans",
        }
    }
}

/// When a node may start a task that none of its peers runs.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Start {
    Now,
    NotBefore { at: Instant, reason: Wait },
}

/// The peers whose answers would reveal another node that has made an offer at the same time.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Witnesses {
    None,
    /// A joining member is about to make its offer, and is not asked.
    Some,
    All,
}

/// One node's right to start and to keep the tasks of one name.
#[derive(Debug, Default)]
pub(super) struct Takeover {
    /// The earliest end of each wait that is not over.
    waits: BTreeMap<Wait, Instant>,
    /// The other members that may run such tasks. Sorted.
    peers: Vec<NodeId>,
    /// Whether one of them is down, and a verdict that clears it may be on its way.
    awaits_verdict: bool,
    tenure: Tenure,
    /// `None` if the tasks end with their node.
    orphans: Option<Orphans>,
    /// When the node last reached a majority.
    majority_at: Instant,
    advanced_at: Instant,
}

impl Takeover {
    /// The tasks run in other processes, which may outlive their node.
    pub(super) fn expect_orphans(&mut self) {
        self.orphans = Some(Orphans::default());
    }

    pub(super) fn start(&self) -> Start {
        match self.waits.iter().max_by_key(|(_, at)| **at) {
            Some((&reason, &at)) => Start::NotBefore { at, reason },
            None => Start::Now,
        }
    }

    /// The term of the liveness lease within which tasks may run.
    pub(super) fn term(&self) -> Option<u64> {
        self.tenure.liveness.term
    }

    /// Whether the node has listened for long enough to be the witness of another one.
    pub(super) fn may_answer(&self) -> bool {
        !self.waits.contains_key(&Wait::NewOffer)
    }

    /// Whether the node has to withhold its consent. The member that asks may be the one that a late verdict will clear.
    pub(super) fn awaits_verdict(&self) -> bool {
        self.awaits_verdict
    }

    /// The node's record now lists the work.
    pub(super) fn note_offer(&mut self, now: Instant, view: &View, witnesses: Witnesses) {
        if witnesses == Witnesses::None {
            self.wait(Wait::NewOffer, now + MEET_WITHIN);
        }
        if witnesses != Witnesses::All && view.agreement().is_some() {
            self.wait(Wait::UnconfirmedOffer, now + SPREADS_WITHIN);
        }
        // The node has not followed the crashes before its offer, so it waits as if one had just happened.
        if self.orphans.is_some() {
            self.wait(Wait::Orphans, now + Orphans::lifetime(view));
        }
    }

    pub(super) fn note_majority(&mut self, at: Instant) {
        self.majority_at = at;
    }

    /// Follows a view, in which `peers` may run such tasks. They are sorted. Returns what has to happen to the tasks that run.
    pub(super) fn follow(
        &mut self,
        now: Instant,
        view: &View,
        peers: &[NodeId],
        mut liveness: Liveness,
    ) -> Option<Interruption> {
        let meets_more = peers.iter().any(|peer| self.peers.binary_search(peer).is_err());
        let is_down = |peer: &NodeId| view.member(*peer).is_some_and(|member| member.state == State::Down);
        self.awaits_verdict = view.trusts_voters() && peers.iter().any(is_down);
        self.peers = peers.to_vec();
        if let Some(killed_at) = self.orphans.as_mut().and_then(|orphans| orphans.follow(now, view, peers)) {
            self.wait(Wait::Orphans, killed_at);
        }
        self.waits.remove(&Wait::AbsentVoter);
        if let Some(lease_ends) = view.rivals_until() {
            self.wait(Wait::AbsentVoter, lease_ends);
            // The voter may still start tasks, so a claim made now would have too low a fence.
            liveness.term = None;
        }
        self.advance(now);
        let interruption = self.tenure.follow(now, liveness, meets_more);
        interruption.filter(|interruption| *interruption == Interruption::Abort || !view.trusts_voters())
    }

    fn wait(&mut self, reason: Wait, until: Instant) {
        let end = self.waits.entry(reason).or_default();
        *end = until.max(*end);
    }

    /// Ends the waits that are over.
    pub(super) fn advance(&mut self, now: Instant) {
        self.advanced_at = now;
        self.waits.retain(|reason, end| if reason.needs_majority() { self.majority_at < *end } else { now < *end });
    }

    /// Whether a wait would end if the node renewed its majority lease now.
    pub(super) fn awaits_majority(&self, now: Instant) -> bool {
        self.waits.iter().any(|(reason, end)| reason.needs_majority() && self.majority_at < *end && *end <= now)
    }

    /// When [`advance`](Self::advance) has to be called.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let next_check = self.advanced_at + MAJORITY_CHECK_EVERY;
        self.waits.iter().map(|(reason, &end)| if reason.needs_majority() { end.max(next_check) } else { end }).min()
    }

    pub(super) fn report(&self, now: Instant) -> Option<TakeoverReport> {
        let Start::NotBefore { at, reason } = self.start() else { return None };
        Some(TakeoverReport { reason: reason.code().into(), left_ms: at.since(now).as_millis() as u64 })
    }
}
