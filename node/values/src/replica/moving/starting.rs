//! What changes for claims and gaps when this store or another one starts with saved values.

use swimring_membership::codec::Slice;
use swimring_membership::{Instance, Instant, NodeId};

use super::Moving;
use crate::replica::outages::Losses;
use crate::replica::stored::Stored;
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entries::{Change, SavedEntry};
use crate::replica::stored::log::Checkpoint;
use crate::replica::stored::past::Coverage;
use crate::replica::stored::versions::written_at;

impl<W> Moving<W> {
    /// Notes that a process starts with files that end with this checkpoint. `is_waiting`: it lacks those of other nodes.
    pub(crate) fn note_starting(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        process: Instance,
        checkpoint: &Checkpoint,
        coverage: Coverage,
        is_waiting: bool,
    ) {
        self.outages.note_starting(now, process);
        if !self.barrier.is_passed() && !self.majority.is_on() {
            let coverage = Coverage { until: checkpoint.complete_until, ..coverage };
            self.outages.note_files(process, coverage);
        }
        stored.versions.unsettle_after(checkpoint.complete_until);
        let owners = self.view.as_ref().map_or(0, |view| view.ring.members().len());
        // This node has lost its files, and has started before the others. A cluster that serves values of its own continues.
        let began_without = !stored.past.history.covers(checkpoint) && (owners == 1 || stored.entries.is_empty());
        if !began_without {
            return;
        }
        let Some(peer) = self.peers.get_mut(&process.node) else { return };
        self.awaits_files |= is_waiting;
        if !std::mem::replace(&mut peer.has_earlier_values, true) {
            self.claims.stop_serving(&mut stored.serving);
            self.renew_claims(now, stored, None);
        }
    }

    /// Whether the keys of this node cannot be served until more nodes with saved values are there.
    pub(crate) fn awaits_files(&mut self) -> bool {
        self.awaits_files &= !self.claims.is_empty();
        self.awaits_files
    }

    pub(crate) fn take_saved_entry(&mut self, now: Instant, stored: &mut Stored<W>, saved: SavedEntry) {
        stored.versions.raise_to(written_at(saved.change.version));
        let Some(change) = stored.entries.adopt_if_large(saved) else { return };
        if stored.entries.find(change.place, change.content.key()).is_none() {
            return stored.entries.replace(change);
        }
        let Change { place: key_hash, ref content, version, expires, writes, copies, is_deleted } = change;
        let key = Slice(content.key());
        let value = Slice(content.value());
        let ttl_ms = expires.map(|at| at.since(now).as_millis() as u64);
        let item = Item { place: key_hash.0, version, writes, copies, is_deleted, ttl_ms, key, value };
        if self.merge(now, stored, &item, Default::default()).is_err()
            && stored.entries.find(key_hash, key.0).is_some_and(|held| held.version() < version)
        {
            stored.entries.replace(change);
        }
    }

    /// A digest of the ring and of all processes that this store knows.
    pub(crate) fn members(&self) -> u128 {
        self.barrier.members()
    }

    /// Continues the outages that files and other stores tell of. `lacking`: the nodes whose files are not there.
    pub(crate) fn continue_outages(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        losses: Losses,
        lacking: impl Iterator<Item = NodeId>,
    ) {
        self.outages.hear_missing(now, losses.missing);
        if let Some(view) = &self.view {
            self.outages.hear(now, &view.ring, losses.outages);
        }
        self.outages.continue_refusals(&losses.refused);
        for node in lacking {
            self.outages.note_lacking(now, node);
        }
        self.begin_barrier(now, stored);
    }

    /// Compares all entries with the ring, because they or their deadlines have changed behind its back.
    pub(crate) fn check_all(&mut self, now: Instant) {
        self.checks.begin_all(now);
    }
}
