//! What a store does differently under the majority rule.
//!
//! It refuses keys in gaps instead of guessing. A spare copy counts only once the node has reached a majority after the write, and any
//! copy only once it has reached one under its present ring. So each acknowledged write is on the large side of a partition, or that side
//! knows that it lacks the key.

use swimring_membership::{Instant, NodeId};
use swimring_ring::KeyHash;

use super::Replica;

#[derive(Debug, Default)]
pub(super) struct Majority {
    /// When the node was last known to reach a majority. `None`: the rule is off.
    confirmed_at: Option<Instant>,
    /// Whether callers wait for a later confirmation.
    needs_confirmation: bool,
    ring_changed_at: Instant,
    /// The voters that were absent when the node first had a majority.
    absent_voters: Vec<NodeId>,
}

impl Majority {
    pub(super) fn is_on(&self) -> bool {
        self.confirmed_at.is_some()
    }

    pub(super) fn note_new_ring(&mut self, now: Instant) {
        self.ring_changed_at = now;
        self.needs_confirmation = self.is_on();
    }

    /// With the rule: whether the ring has changed since the node last reached a majority. The large side may not know that ring.
    pub(super) fn is_ring_unconfirmed(&self) -> bool {
        self.confirmed_at.is_some_and(|at| at < self.ring_changed_at)
    }

    pub(super) fn ask_for_confirmation(&mut self) {
        self.needs_confirmation = true;
    }

    pub(super) fn absent_voters(&self) -> &[NodeId] {
        &self.absent_voters
    }
}

impl<W> Replica<W> {
    /// Notes the voters that were absent when the node first had a majority.
    pub(crate) fn note_absent_voters(&mut self, absent: &[NodeId]) {
        self.majority.absent_voters = absent.to_vec();
    }

    /// Notes when the node was last known to reach a majority. The first call turns the rule on.
    pub(crate) fn note_majority(&mut self, confirmed_at: Instant) {
        self.majority.confirmed_at = Some(confirmed_at);
    }

    /// Notes that the node has lost its majority. The other side may take its keys over, so it has to claim them again.
    ///
    /// It does not always hear that it was removed: the record with which it has given up its keys overrides that news.
    pub(crate) fn note_majority_lost(&mut self) {
        self.claims.stop_serving();
        self.claims.forget_given();
    }

    /// Whether operations that depend on the value of a key have to be refused.
    #[doc(hidden)]
    pub fn refuses(&self, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        self.majority.is_on() && self.may_lack(key_hash, key, copies)
    }

    /// With the rule: the HLC time at which the node was last known to reach a majority.
    pub(super) fn majority_time(&self, now: Instant) -> Option<u64> {
        self.majority.confirmed_at.map(|at| self.time(now).saturating_sub(now.since(at).as_nanos() as u64))
    }

    /// Whether callers have begun to wait for a later confirmation of the majority.
    pub(crate) fn poll_needs_majority(&mut self) -> bool {
        std::mem::take(&mut self.majority.needs_confirmation)
    }
}
