//! Under the majority rule, a node that has lost a peer starts no shard and no task for a key until it has reached a majority again.
//!
//! A node that has just been cut off still has its lease. It may take a member for dead that has refuted, and still runs its tasks.
//! Or the other side may not have heard that it offers the work.

use std::time::Duration;

use swimring_membership::{Instant, NodeId, Phase, State};

use super::worker::{MAJORITY_CHECK_EVERY, SPREADS_WITHIN};
use crate::leases::RIVALS_END_WITHIN;
use crate::view::View;

#[derive(Debug, Default)]
pub(super) struct Confirmation {
    /// The node has to reach a majority at this time or later.
    counts_from: Option<Instant>,
    /// Likewise after its own offer, even if no member is dead.
    offer_known_from: Option<Instant>,
    checked_at: Instant,
}

impl Confirmation {
    /// Follows a change of the peers that list the work. `present` is sorted.
    pub(super) fn follow_peers(&mut self, now: Instant, view: &View, earlier: &[NodeId], present: &[NodeId]) {
        let obeys_rule = view.agreement().is_some();
        if obeys_rule {
            let former = earlier.iter().filter(|peer| present.binary_search(peer).is_err());
            let doubts_end = former.filter_map(|peer| doubt_after(view, *peer)).map(|doubt| now + doubt);
            self.counts_from = doubts_end.chain(self.counts_from).max();
        }
    }

    pub(super) fn note_offer(&mut self, now: Instant, view: &View) {
        self.offer_known_from = view.agreement().map(|_| now + SPREADS_WITHIN);
    }

    /// `majority_at`: when the node last reached a majority.
    pub(super) fn follow_majority(&mut self, now: Instant, view: &View, majority_at: Instant) {
        let has_dead = || view.members().any(|member| member.state == State::Down);
        self.counts_from.take_if(|from| *from <= majority_at || !has_dead());
        self.offer_known_from.take_if(|from| *from <= majority_at);
        self.checked_at = now;
    }

    fn due_at(&self) -> Option<Instant> {
        self.counts_from.max(self.offer_known_from)
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.due_at().is_some()
    }

    /// Whether a majority would count now.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.due_at().is_some_and(|from| from <= now)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.due_at().map(|from| from.max(self.checked_at + MAJORITY_CHECK_EVERY))
    }
}

/// For how long after the loss of this peer a majority proves nothing. `None` if it has withdrawn its offer.
fn doubt_after(view: &View, peer: NodeId) -> Option<Duration> {
    let peer = view.member(peer)?;
    let may_have_restarted = peer.is_in_service() && peer.record.phase() == Phase::Joining;
    if may_have_restarted {
        // It has forgotten whether it has renewed the lease of a member that counts as dead here.
        return Some(RIVALS_END_WITHIN);
    }
    (peer.state == State::Down).then_some(SPREADS_WITHIN)
}
