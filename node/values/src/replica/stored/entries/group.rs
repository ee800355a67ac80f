//! The entries of neighbouring key hashes, with an index by key.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use swimring_membership::Instant;

use super::{Entry, NEVER};

/// Neighbouring entries.
#[derive(Debug)]
pub(super) struct Group {
    /// Positions in `entries`, found by the hash of the key.
    index: HashTable<u32>,
    pub(super) entries: Vec<Entry>,
    /// No entry expires before this time.
    pub(super) next_expiry: Instant,
}

impl Default for Group {
    fn default() -> Self {
        Self { index: HashTable::new(), entries: Vec::new(), next_expiry: NEVER }
    }
}

impl Group {
    /// The entry that a key with this number most likely has. Its key is not compared.
    pub(super) fn candidate(&self, number: u64) -> Option<&Entry> {
        self.entries.get(*self.index.find(number, |_| true)? as usize)
    }

    /// The position of a key with this `hash`.
    pub(super) fn position(&self, hash: u64, key: &[u8]) -> Option<usize> {
        let is_it = |at: &u32| self.entries[*at as usize].content.key() == key;
        self.index.find(hash, is_it).map(|at| *at as usize)
    }

    /// The position of the key with this number, see [`Entries::key_number`](super::Entries::key_number).
    pub(super) fn position_of(&self, number: u64, hasher: &FixedState) -> Option<usize> {
        let is_it = |at: &u32| hasher.hash_one(self.entries[*at as usize].content.key()) == number;
        self.index.find(number, is_it).map(|at| *at as usize)
    }

    pub(super) fn push(&mut self, entry: Entry, hasher: &FixedState) {
        if self.entries.len() == self.entries.capacity() {
            // By a quarter, not double: free room costs memory in every group.
            self.entries.reserve_exact((self.entries.len() / 4).max(4));
        }
        let hash = hasher.hash_one(entry.content.key());
        let at = self.entries.len() as u32;
        self.next_expiry = self.next_expiry.min(entry.expires);
        self.entries.push(entry);
        let entries = &self.entries;
        self.index.insert_unique(hash, at, |at| hasher.hash_one(entries[*at as usize].content.key()));
    }

    /// Removes the entry at a position. The last entry takes its place.
    pub(super) fn remove(&mut self, at: usize, hasher: &FixedState) -> Entry {
        let hash = |at: usize| hasher.hash_one(self.entries[at].content.key());
        let last = self.entries.len() - 1;
        let removed = hash(at);
        let moved = hash(last);
        if let Ok(slot) = self.index.find_entry(removed, |held| *held as usize == at) {
            slot.remove();
        }
        if let Some(held) = self.index.find_mut(moved, |held| *held as usize == last) {
            *held = at as u32;
        }
        self.entries.swap_remove(at)
    }

    /// Gives memory back once most entries are gone.
    pub(super) fn shrink(&mut self, hasher: &FixedState) {
        if self.entries.capacity() > self.entries.len() * 2 {
            self.entries.shrink_to_fit();
            let entries = &self.entries;
            self.index.shrink_to_fit(|at| hasher.hash_one(entries[*at as usize].content.key()));
        }
    }
}
