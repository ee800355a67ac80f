//! The majority rule of 0.1.3, which holds while epochs are off: in a cluster with earlier releases, or with members without the rule.
//!
//! It refuses keys in gaps instead of guessing. A spare copy counts only once the node has reached a majority after the write, and any
//! copy only once it has reached one under its present ring. So each acknowledged write is on the large side of a partition, or that side
//! knows that it lacks the key.

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::Moving;
use crate::replica::outages::gaps::OutageReport;
use crate::replica::stored::Stored;
use crate::replica::stored::past::Coverage;
use crate::replica::stored::view::ClusterView;

#[derive(Debug, Default)]
pub(super) struct Majority {
    /// When the node was last known to reach a majority. `None`: the rule is off.
    confirmed_at: Option<Instant>,
    /// Whether callers wait for a later confirmation.
    needs_confirmation: bool,
    ring_changed_at: Instant,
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
}

impl<W> Moving<W> {
    /// Notes when the node was last known to reach a majority. The first call turns the rule on.
    pub(crate) fn note_majority(&mut self, confirmed_at: Instant) {
        self.majority.confirmed_at = Some(confirmed_at);
    }

    /// If the node has lost its majority since the last view, the other side may have taken its keys over, so it has to
    /// claim them again. It does not always hear that it was removed: the record with which it has given up its keys
    /// overrides that news.
    pub(super) fn follow_majority(&mut self, stored: &mut Stored<W>, view: &ClusterView) {
        let Some(majority) = &view.majority else { return };
        self.note_majority(majority.confirmed_at);
        if majority.lapses != self.view.as_deref().map_or(0, ClusterView::lapses) {
            self.claims.stop_serving(&mut stored.serving);
            self.claims.forget_given();
        }
    }

    /// Whether operations that depend on the value of a key have to be refused.
    pub(crate) fn refuses(&self, stored: &Stored<W>, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        self.majority.is_on() && self.may_lack(stored, key_hash, key, copies)
    }

    /// With the rule: the HLC time at which the node was last known to reach a majority.
    pub(super) fn majority_time(&self, now: Instant, stored: &Stored<W>) -> Option<u64> {
        self.majority.confirmed_at.map(|at| stored.time(now).saturating_sub(now.since(at).as_nanos() as u64))
    }

    /// Whether callers have begun to wait for a later confirmation of the majority.
    pub(crate) fn poll_needs_majority(&mut self) -> bool {
        std::mem::take(&mut self.majority.needs_confirmation)
    }

    /// Called when the store begins to serve, and has heard of no other that does. Absent voters may be cut off, and have any key.
    /// A store that saves its values knows more from its files.
    pub(super) fn lose_absent_voters(&mut self, now: Instant, stored: &Stored<W>) {
        let knows_more = stored.past.coverage.is_some_and(|coverage| coverage != Coverage::ALL);
        if knows_more {
            return;
        }
        let Some(view) = &self.view else { return };
        let voters = view.majority.iter().flat_map(|majority| &majority.absent_voters);
        let absent = voters.filter(|node| self.peers.get(node).is_none_or(|peer| peer.joins));
        let outages = absent.map(|node| OutageReport::of_unknown_member(*node)).collect();
        self.outages.hear(now, &view.ring, outages);
    }
}
