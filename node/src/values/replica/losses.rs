//! Which members a store has lost, and since when. The [gaps](super::gaps) and the count of [conflicts](super::conflicts) follow from that.

use std::time::Duration;

use swimring_membership::{Instance, Instant};

use super::gaps::Lost;
use super::{Replica, Surroundings};

/// About how long after a crash or a cut the first member is suspected.
const SUSPECTED_AFTER: Duration = Duration::from_millis(1_500);

/// The first sign of the present crashes and cuts.
#[derive(Debug, Default)]
pub(super) struct Trouble {
    has_suspects: bool,
    /// The store time at which they began.
    since: Option<u64>,
}

impl Trouble {
    /// Forgets trouble that is over. Not at once: a node that was cut off may hear that it was removed after it has heard the others again.
    pub(super) fn end(&mut self) {
        self.since = self.since.filter(|_| self.has_suspects);
    }
}

impl<W> Replica<W> {
    /// Notes whether the view suspects any member. To be called after [`observe`](Self::observe).
    pub(crate) fn observe_suspects(&mut self, now: Instant, has_suspects: bool) {
        if has_suspects && !self.trouble.has_suspects {
            self.trouble.since = Some(self.trouble_began(now));
        }
        self.trouble.has_suspects = has_suspects;
    }

    fn trouble_began(&self, now: Instant) -> u64 {
        self.time(now).saturating_sub(SUSPECTED_AFTER.as_nanos() as u64)
    }

    /// Adds the processes that are gone without having left to the gaps, and a new ring. Called before the store follows a view.
    pub(super) fn note_losses(&mut self, now: Instant, seen: &Surroundings) {
        let lost_at = self.trouble.since.filter(|_| self.trouble.has_suspects).unwrap_or(self.trouble_began(now));
        let successors = seen.others.iter().map(|(process, _)| process);
        let is_replaced =
            |process: &&Instance| self.peers.get(&process.node).is_some_and(|peer| peer.process != **process);
        for node in seen.down.iter().chain(successors.filter(is_replaced)).map(|process| process.node) {
            if let Some(peer) = self.peers.get(&node) {
                let lost =
                    Lost { name: peer.name.clone(), life: peer.process.life, heard_at: peer.heard_at.max(lost_at) };
                self.gaps.note_lost(now, node, &lost);
            }
        }
        let is_new = self.surroundings.as_ref().is_none_or(|before| before.ring.digest() != seen.ring.digest());
        // A node without keys may see a ring of dead members only, under which nothing is ever written.
        let owns_keys = seen.ring.members().iter().any(|member| member.id == self.config.me);
        if is_new && (owns_keys || !self.gaps.has_ring()) {
            self.gaps.note_ring(now, &seen.ring);
        }
    }

    /// Notes which peers were on another side of a partition. Called once the peers are those of the new view, and the ring is not yet.
    pub(super) fn note_returns(&mut self, retaken: bool) {
        let obeys_majority = self.majority_at.is_some();
        let has_stopped = obeys_majority && !self.owns_keys();
        for peer in self.peers.values_mut().filter(|peer| peer.apart_since.is_none()) {
            let lost_at = self.gaps.heard_at(peer.process);
            // What a side without a majority has written alone, it has not acknowledged.
            let have_both_served = !obeys_majority || !has_stopped && !peer.joins;
            if have_both_served {
                peer.apart_since = lost_at.or(retaken.then(|| self.trouble.since.unwrap_or(peer.heard_at)));
            }
            // The side that has gone on knows better which of its members have handed over.
            if has_stopped && lost_at.is_some() && !peer.joins {
                self.gaps.forget_outages_with(peer.process);
            }
        }
    }
}
