//! Counts the acknowledged writes that lose in a merge, because the other side of a partition has written the same key.
//!
//! The owner of a key counts, and each key counts once for each partition. A value that is merely older than another is no conflict.

use std::collections::BTreeSet;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::entries::PeerId;
use super::guesses::{is_guess, written_at};
use super::message::Item;
use super::{Access, Replica};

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
    /// Whether merging this item is the first meeting of two writes that were made apart. Called before it is merged.
    pub(super) fn is_conflict(&mut self, item: &Item<'_>, source: Source) -> bool {
        let place = KeyHash(item.place);
        if self.barrier.is_passed() || !self.gaps.has_losses() && source.apart_since.is_none() {
            return false;
        }
        let is_apart = |version: u64| source.apart_since.is_some_and(|since| written_at(version) > since);
        let overlooks = |guess: u64, real: u64| is_guess(guess) && !is_guess(real) && real < written_at(guess);
        let is_conflict = self.entries.find(place, item.key.0).is_some_and(|held| {
            let are_apart = is_apart(held.version()) && is_apart(item.version);
            let loses_guess = overlooks(held.version(), item.version) && !item.is_deleted
                || overlooks(item.version, held.version()) && !held.is_deleted();
            let differ = || held.is_deleted() != item.is_deleted || *held.whole() != *item.value.0;
            (are_apart || loses_guess) && held.version() != item.version && differ()
        });
        let is_news = is_conflict || is_apart(item.version);
        is_news
            && self.access(place) != Access::Elsewhere
            && self.conflicts.compared.insert(self.entries.key_number(item.key.0))
            && is_conflict
    }

    pub(super) fn note_lost_write(&mut self, now: Instant, place: KeyHash) {
        let conflicts = &mut self.conflicts;
        conflicts.lost = LostWrites { count: conflicts.lost.count + 1, last: now };
        if conflicts.unlogged.len() < UNLOGGED_MAX {
            conflicts.unlogged.push(place);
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
