//! What a store is still busy with.

use std::collections::BTreeSet;

use super::Moving;
use super::peer::{Kind, Peer};
use crate::replica::stored::Stored;
use crate::replica::stored::requests::Progress;

/// Most entries that are looked at to estimate how many copies are missing. The store is locked meanwhile: for 1 ms with five
/// members, and for 50 ms with a thousand.
const SAMPLE_ENTRIES: usize = 2_000;

impl<W> Moving<W> {
    /// Whether this node serves all keys that it owns, and has sent all copies that others should have, except of recent changes.
    pub(crate) fn is_complete(&self, stored: &Stored<W>) -> bool {
        let repairs = || self.requests.in_flight().any(|sent| sent.kind == Kind::Repair);
        let is_copied = || {
            self.checks.unchecked().is_empty() && self.peers.values().all(|peer| peer.repairs.is_empty()) && !repairs()
        };
        self.claims.is_empty() && (stored.entries.is_empty() || is_copied())
    }

    /// What moves, and what is missing.
    pub(crate) fn progress(&self, stored: &Stored<W>) -> Progress {
        let own = self.own_progress();
        Progress { checking: own.checking + usize::from(!self.barrier.is_passed() && !stored.past.has_files), ..own }
    }

    /// Whether the changes up to this version are at their holders, no entry belongs elsewhere, and no member is missing.
    pub(crate) fn has_delivered(&self, stored: &Stored<W>, version: u64) -> bool {
        let has_all_members = self.outages.missing().nodes().all(|node| self.peers.contains(&node));
        let is_queued = self.peers.values().any(|peer| peer.changes.has_up_to(version));
        let is_in_flight = self.requests.in_flight().flat_map(|sent| &sent.entries).any(|sent| sent.version <= version);
        let Progress { claiming, repairing, offering, checking, .. } = self.own_progress();
        let is_at_rest =
            claiming + repairing + offering + checking == 0 && self.barrier.is_passed() && !stored.past.has_files;
        is_at_rest && has_all_members && !self.outages.gaps().has_losses() && !is_queued && !is_in_flight
    }

    /// Like [`progress`](Self::progress), without the wait for other stores.
    pub(super) fn own_progress(&self) -> Progress {
        let sum = |count: fn(&Peer) -> usize| self.peers.values().map(count).sum::<usize>();
        let in_flight = |kind| self.requests.in_flight().filter(|sent| sent.kind == kind).count();
        Progress {
            claiming: self.claims.len(),
            copying: sum(|peer| peer.changes.len() + peer.repairs.len() + peer.sent.len()),
            repairing: sum(|peer| peer.repairs.len()) + in_flight(Kind::Repair),
            offering: sum(|peer| peer.offers.len()) + in_flight(Kind::Offer),
            checking: self.checks.backlog(),
        }
    }

    /// About how many copies of this node's values other nodes still lack.
    pub(crate) fn missing_copies(&self, stored: &Stored<W>) -> usize {
        let repairs = self.requests.in_flight().filter(|sent| sent.kind == Kind::Repair).flat_map(|sent| &sent.groups);
        let repairs =
            repairs.chain(self.peers.values().flat_map(|peer| &peer.repairs)).map(|group| usize::from(*group));
        let groups: BTreeSet<usize> = repairs.chain(self.checks.unchecked()).collect();
        let mut looked_at = 0;
        let mut missing = 0;
        for (done, group) in groups.iter().enumerate() {
            if looked_at >= SAMPLE_ENTRIES {
                return missing * groups.len() / done;
            }
            let entries = stored.entries.group(*group);
            looked_at += entries.len();
            for entry in entries.iter().filter(|entry| !entry.is_deleted()) {
                if self.owner(entry.key_hash()) == Some(self.config.me) {
                    let holders = self.holders(entry.key_hash(), entry.copies());
                    missing += holders.iter().filter(|node| !entry.is_at(self.peers[*node].id)).count();
                }
            }
        }
        missing
    }
}
