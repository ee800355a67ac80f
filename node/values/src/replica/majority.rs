//! What a store does differently under the majority rule.
//!
//! It refuses keys in gaps instead of guessing. A spare copy counts only once the node has reached a majority after the write, and any
//! copy only once it has reached one under its present ring. So each acknowledged write is on the large side of a partition, or that side
//! knows that it lacks the key.

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::Replica;

impl<W> Replica<W> {
    /// Notes when the node was last known to reach a majority. The first call turns the rule on.
    pub(crate) fn note_majority(&mut self, confirmed_at: Instant) {
        self.majority_at = Some(confirmed_at);
    }

    /// Notes that the node has lost its majority. The other side may take its keys over, so it has to claim them again.
    ///
    /// It does not always hear that it was removed: the record with which it has given up its keys overrides that news.
    pub(crate) fn note_majority_lost(&mut self) {
        self.stop_serving();
        self.given.clear();
    }

    /// With the rule: whether the ring has changed since the node last reached a majority. The large side may not know that ring.
    pub(super) fn is_ring_unconfirmed(&self) -> bool {
        self.majority_at.is_some_and(|at| at < self.ring_changed_at)
    }

    /// Whether operations that depend on the value of a key have to be refused.
    pub fn refuses(&self, place: KeyHash, key: &[u8], copies: u8) -> bool {
        self.majority_at.is_some() && self.may_lack(place, key, copies)
    }

    /// With the rule: the store time at which the node was last known to reach a majority.
    pub(super) fn majority_time(&self, now: Instant) -> Option<u64> {
        self.majority_at.map(|at| self.time(now).saturating_sub(now.since(at).as_nanos() as u64))
    }

    /// Whether callers have begun to wait for a later confirmation of the majority.
    pub(crate) fn poll_needs_majority(&mut self) -> bool {
        std::mem::take(&mut self.needs_majority)
    }
}
