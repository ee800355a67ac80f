//! Which members a store has lost, and since when. The [gaps](super::gaps) and the count of [conflicts](super::conflicts) follow from that.

use std::ops::Range;
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};

use super::gaps::{Lost, OutageReport};
use super::saving::Coverage;
use super::{Replica, StoreView};

/// About how long after a crash or a cut the first member is suspected.
const SUSPECTED_AFTER: Duration = Duration::from_millis(1_500);
/// About how long after a write its copy is sent, at the latest.
const COPIED_WITHIN: Duration = Duration::from_millis(10);

/// The first sign of the present crashes and cuts.
#[derive(Debug, Default)]
pub(super) struct Trouble {
    has_suspects: bool,
    /// The HLC time at which they began.
    since: Option<u64>,
    /// When the store had last heard any peer by the first suspicion. For a lone node, that is the time of the cut.
    heard_at: u64,
    /// The HLC time of the first suspicion, or of the oldest write whose copy had no answer by then.
    unanswered_since: u64,
    /// From that time to the last loss of a member. This store's writes did not reach the lost members meanwhile.
    unanswered: Range<u64>,
}

impl Trouble {
    /// Since when this store's writes have not reached a member that was last heard at `heard_at`. That is earlier if a
    /// cut blocks one direction, because the member's requests still arrive.
    pub(super) fn unreached_since(&self, heard_at: u64) -> u64 {
        if self.unanswered.contains(&heard_at) { self.unanswered.start } else { heard_at }
    }

    /// Forgets trouble that is over. The store calls this late: a node that was cut off may learn of its removal only after it has
    /// reached the others again.
    pub(super) fn end(&mut self) {
        if !self.has_suspects {
            self.since = None;
        }
    }
}

impl<W> Replica<W> {
    /// Notes whether the view suspects any member. To be called after [`observe`](Self::observe).
    pub(crate) fn observe_suspects(&mut self, now: Instant, has_suspects: bool) {
        if has_suspects && !self.trouble.has_suspects {
            self.trouble.since = Some(self.trouble_began(now));
            self.trouble.heard_at = self.peers.values().map(|peer| peer.heard_at).max().unwrap_or(0);
            let waited = self.requests.longest_wait_of_changes(now) + COPIED_WITHIN;
            self.trouble.unanswered_since = self.time(now).saturating_sub(waited.as_nanos() as u64);
        }
        self.trouble.has_suspects = has_suspects;
    }

    fn trouble_began(&self, now: Instant) -> u64 {
        self.time(now).saturating_sub(SUSPECTED_AFTER.as_nanos() as u64)
    }

    /// Adds the processes that are gone without having left to the gaps, and a new ring. Called before the store follows a view.
    pub(super) fn note_losses(&mut self, now: Instant, view: &StoreView) {
        let lost_at = match self.trouble.since {
            Some(since) if self.trouble.has_suspects => since,
            _ => self.trouble_began(now),
        };
        let successors = view.others.iter().map(|(process, _)| process);
        let is_replaced =
            |process: &&Instance| self.peers.get(&process.node).is_some_and(|peer| peer.process != **process);
        let crashed = view.down.iter().chain(successors.filter(is_replaced)).map(|process| process.node);
        // A member that leaves while no member owns keys hands nothing over. If this store has entries, the whole cluster is stopping.
        let is_in_vain = view.ring.members().is_empty() && self.entries.is_empty();
        let has_left = |node: &NodeId| is_in_vain && view.others.iter().all(|(process, _)| process.node != *node);
        for node in crashed.chain(self.peers.nodes().filter(has_left)) {
            if let Some(peer) = self.peers.get(&node) {
                let lost =
                    Lost { name: peer.name.clone(), life: peer.process.life, heard_at: peer.heard_at.max(lost_at) };
                self.gaps.note_lost(now, node, &lost);
                if self.trouble.has_suspects {
                    self.trouble.unanswered = self.trouble.unanswered_since..self.time(now);
                }
            }
        }
        let is_new = self.view.as_ref().is_none_or(|before| before.ring.digest() != view.ring.digest());
        // A node without keys may see a ring of dead members only, under which nothing is ever written.
        let owns_keys = view.ring.members().iter().any(|member| member.id == self.config.me);
        if is_new && (owns_keys || !self.gaps.has_ring()) {
            self.gaps.note_ring(now, &view.ring);
        }
    }

    /// Called when the store begins to serve, and has heard of no other that does. Absent voters may be cut off, and have any key.
    /// A store that saves its values knows more from its files.
    pub(super) fn lose_absent_voters(&mut self, now: Instant) {
        let knows_more = self.saving.coverage().is_some_and(|coverage| coverage != Coverage::ALL);
        if knows_more {
            return;
        }
        let Some(view) = &self.view else { return };
        let absent =
            self.majority.absent_voters().iter().filter(|node| self.peers.get(node).is_none_or(|peer| peer.joins));
        let outages = absent.map(|node| OutageReport::of_unknown_member(*node)).collect();
        self.gaps.hear(now, &view.ring, outages);
    }

    /// Notes which peers were on another side of a partition. Called once the peers are those of the new view, and the ring is not yet.
    pub(super) fn note_returns(&mut self, retaken: bool) {
        let obeys_majority = self.majority.is_on();
        let has_stopped = obeys_majority && !self.owns_keys();
        for peer in self.peers.values_mut().filter(|peer| peer.apart_since.is_none()) {
            let lost_at = self.gaps.heard_at(peer.process);
            // What a side without a majority has written alone, it has not acknowledged.
            if !obeys_majority {
                let cut_at = self.trouble.since.map_or(peer.heard_at, |since| since.max(self.trouble.heard_at));
                peer.apart_since = lost_at.or(retaken.then_some(cut_at));
            }
            // The side that has gone on knows better which of its members have handed over.
            if has_stopped && lost_at.is_some() && !peer.joins {
                self.gaps.forget_outages_with(peer.process);
            }
        }
    }
}
