//! Counts the acknowledged writes that lose in a merge, because the other side of a partition has written the same key.
//!
//! The owner of a key counts, also what the receivers of its copies report, and each key counts once for each partition.
//! A value that is merely older than another is no conflict.

use std::collections::BTreeSet;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::entries::PeerId;
use super::guesses::{is_guess, written_at};
use super::message::Item;
use super::{Access, Replica, Sent};

/// Most keys that wait for the log. The count includes further ones.
const UNLOGGED_MAX: usize = 10_000;

/// The process that an entry comes from.
#[derive(Copy, Clone, Debug, Default)]
pub(super) struct Source {
    /// `None` if it may not have the entry any more.
    pub(super) holder: Option<PeerId>,
    /// See [`Peer::apart_since`](super::peer::Peer::apart_since).
    pub(super) apart_since: Option<u64>,
}

impl Source {
    fn is_apart(self, version: u64) -> bool {
        self.apart_since.is_some_and(|since| written_at(version) > since)
    }
}

/// The writes that have lost at one store.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct LostWrites {
    pub(crate) count: u64,
    pub(crate) last: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Conflicts {
    lost: LostWrites,
    /// The numbers of the keys whose sides have met since the last barrier. The other side sends a key once for each copy.
    compared: BTreeSet<u64>,
    unlogged: Vec<KeyHash>,
}

impl Conflicts {
    pub(super) fn forget_compared(&mut self) {
        self.compared.clear();
    }
}

impl<W> Replica<W> {
    /// Whether this item and what this node has were written apart, so that one of them is lost. Called before the item is merged.
    pub(super) fn is_conflict(&self, item: &Item<'_>, source: Source) -> bool {
        if self.barrier.is_passed() || !self.gaps.has_losses() && source.apart_since.is_none() {
            return false;
        }
        let Some(held) = self.entries.find(KeyHash(item.place), item.key.0) else { return false };
        let overlooks = |guess: u64, real: u64| is_guess(guess) && !is_guess(real) && real < written_at(guess);
        let are_apart = source.is_apart(held.version()) && source.is_apart(item.version);
        let loses_guess = overlooks(held.version(), item.version) && !item.is_deleted
            || overlooks(item.version, held.version()) && !held.is_deleted();
        let differ = || held.is_deleted() != item.is_deleted || *held.whole() != *item.value.0;
        (are_apart || loses_guess) && held.version() != item.version && differ()
    }

    /// Notes that the owner has got a version of a key from the other side. Later versions here may build on it.
    pub(super) fn note_compared(&mut self, item: &Item<'_>, source: Source) {
        if source.is_apart(item.version) && self.access(KeyHash(item.place)) != Access::Elsewhere {
            self.conflicts.compared.insert(self.entries.key_number(item.key.0));
        }
    }

    /// Counts a conflict of the key with this number, if this node owns it and has not compared its sides yet.
    pub(super) fn note_conflict(&mut self, now: Instant, place: KeyHash, key: u64) {
        if self.access(place) == Access::Elsewhere || !self.conflicts.compared.insert(key) {
            return;
        }
        let conflicts = &mut self.conflicts;
        conflicts.lost = LostWrites { count: conflicts.lost.count + 1, last: now };
        if conflicts.unlogged.len() < UNLOGGED_MAX {
            conflicts.unlogged.push(place);
        }
    }

    /// Counts the conflicts that the receiver of copies has found. `numbers` are their positions in the request.
    pub(super) fn note_reported_conflicts(&mut self, now: Instant, sent: &Sent, numbers: &[u32]) {
        for copy in numbers.iter().filter_map(|number| sent.entries.get(*number as usize)) {
            if let Some(entry) = self.entries.get_by_number(copy.group.into(), copy.key) {
                self.note_conflict(now, entry.place(), copy.key);
            }
        }
    }

    pub(crate) fn lost_writes(&self) -> LostWrites {
        self.conflicts.lost
    }

    /// Takes the key hashes of the writes that have lost since the last call.
    pub(crate) fn poll_lost_writes(&mut self) -> Vec<KeyHash> {
        std::mem::take(&mut self.conflicts.unlogged)
    }
}
