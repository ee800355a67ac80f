//! What a store does differently under the majority rule.
//!
//! It refuses keys in gaps instead of guessing. And it makes a spare copy only once it has reached a majority after the write. So each
//! acknowledged write is on the large side of a partition, or that side knows that it lacks the key.

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::Replica;

impl<W> Replica<W> {
    /// Notes when the node was last known to reach a majority. The first call turns the rule on.
    pub(crate) fn note_majority(&mut self, confirmed_at: Instant) {
        self.majority_at = Some(confirmed_at);
    }

    /// False if [`refuses`](Self::refuses) is false for all keys.
    pub(crate) fn may_refuse(&self) -> bool {
        self.majority_at.is_some() && self.gaps.has_losses()
    }

    /// Whether operations that depend on the value of a key have to be refused.
    pub(crate) fn refuses(&self, place: KeyHash, key: &[u8], copies: u8) -> bool {
        self.may_refuse() && self.may_lack(place, key, copies)
    }

    /// Whether other nodes than its holders may get a change that was sent at this time.
    pub(super) fn may_spread(&self, sent: Instant) -> bool {
        self.majority_at.is_none_or(|confirmed_at| sent <= confirmed_at)
    }

    /// Whether callers have begun to wait for a later confirmation of the majority.
    pub(crate) fn poll_needs_majority(&mut self) -> bool {
        std::mem::take(&mut self.needs_majority)
    }
}
