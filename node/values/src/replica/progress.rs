//! What a store is still busy with.

use swimring_membership::Instant;
use swimring_proto::report::DataCounts;

use super::peer::{Kind, Peer};
use super::{Replica, StoreView};

/// What a store is still busy with.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Progress {
    /// The groups of keys that this node owns and does not serve completely.
    pub claiming: usize,
    /// The changes and groups that other nodes have to copy.
    pub copying: usize,
    /// The groups of which other nodes lack copies. Unlike [`copying`](Self::copying), it does not count changes on their way.
    pub repairing: usize,
    /// The groups that this node has of other owners, and has to offer to them.
    pub offering: usize,
    /// The groups that are not checked yet since the members have changed, or since a value was merged with that of another node.
    /// One more until this store has heard that all others have finished.
    pub checking: usize,
}

impl<W> Replica<W> {
    /// Whether this node serves all keys that it owns, and has sent all copies that others should have, except of recent changes.
    pub fn is_complete(&self) -> bool {
        let repairs = || self.requests.in_flight().any(|sent| sent.kind == Kind::Repair);
        let is_copied = || {
            self.checks.unchecked().is_empty() && self.peers.values().all(|peer| peer.repairs.is_empty()) && !repairs()
        };
        self.claims.is_empty() && (self.entries.is_empty() || is_copied())
    }

    /// How many entries other nodes still have to take over from this one, tombstones included. 0 if no node could.
    pub fn leftovers(&self) -> usize {
        let can_take = |view: &StoreView| {
            !view.ring.members().is_empty()
                || !view.down.is_empty()
                || view.others.iter().any(|(_, is_joining)| *is_joining)
        };
        let held = self.entries.len() + self.entries.deleted();
        if self.view.as_ref().is_some_and(can_take) { held } else { 0 }
    }

    /// What moves, and what is missing.
    pub fn progress(&self) -> Progress {
        let own = self.own_progress();
        Progress { checking: own.checking + usize::from(!self.barrier.is_passed() && !self.saving.has_files()), ..own }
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

    /// What a node tells others of its values, if each has so many `copies`.
    pub fn counts(&self, now: Instant, copies: u8) -> DataCounts {
        let limits = self.entries.limits();
        let progress = self.progress();
        DataCounts {
            entries: self.entries.len(),
            bytes: self.entries.bytes(),
            entries_max: limits.entries_max,
            bytes_max: limits.bytes_max,
            claiming: progress.claiming,
            copying: progress.copying,
            repairing: progress.repairing,
            offering: progress.offering,
            checking: progress.checking,
            missing_copies: self.missing_copies(),
            toll: self.toll(now, copies),
            evicts: self.evictions.is_on(),
            evicted: self.evicted(),
            saving: None,
        }
    }
}
