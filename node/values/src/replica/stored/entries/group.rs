//! The entries of neighbouring key hashes, with an index by key.

use std::hash::BuildHasher;
use std::ops::Range;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::large::{Large, ORDINARY_ENTRIES_MAX};
use super::sections::{self, SECTION_ENTRIES, Section};
use super::{Entry, NEVER};
use crate::replica::stored::budget::allocated;

/// mimalloc puts allocations up to this size into pages with others.
const SHARES_PAGES_UP_TO_BYTES: usize = 512 << 10;

/// Neighbouring entries.
#[derive(Debug)]
pub(super) struct Group {
    /// Positions in `entries`, found by the hash of the key.
    index: HashTable<u32>,
    pub(super) entries: Vec<Entry>,
    /// No entry expires before this time.
    pub(super) next_expiry: Instant,
    pub(super) large: Option<Box<Large>>,
}

impl Default for Group {
    fn default() -> Self {
        Self { index: HashTable::new(), entries: Vec::new(), next_expiry: NEVER, large: None }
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
        if self.is_at_capacity() {
            self.grow();
        }
        let hash = hasher.hash_one(entry.content.key());
        let at = self.entries.len() as u32;
        self.entries.push(entry);
        if self.entries.len() > ORDINARY_ENTRIES_MAX && self.large.is_none() {
            self.large = Some(Box::new(Large::new(self.entries.len(), self.next_expiry)));
        }
        self.note_change(at as usize);
        let entries = &self.entries;
        self.index.insert_unique(hash, at, |at| hasher.hash_one(entries[*at as usize].content.key()));
    }

    pub(super) fn is_at_capacity(&self) -> bool {
        self.entries.len() == self.entries.capacity()
    }

    /// To the allocator's next size, not double: spare capacity costs memory in every group.
    fn grow(&mut self) {
        let len = self.entries.len();
        let least = len + (len / 8).max(4);
        let capacity = allocated(least * size_of::<Entry>()) / size_of::<Entry>();
        self.entries.reserve_exact(capacity - len);
    }

    /// Moves the entries into a new allocation of the same size, unless they have their own pages.
    pub(super) fn relocate(&mut self) {
        if self.entries.capacity() * size_of::<Entry>() <= SHARES_PAGES_UP_TO_BYTES {
            let mut entries = Vec::with_capacity(self.entries.capacity());
            entries.append(&mut self.entries);
            self.entries = entries;
        }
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
        if let Some(large) = &mut self.large {
            large.note_removal(&self.entries, at);
        }
        self.entries.swap_remove(at)
    }

    /// Notes that the entry at a position is new or has changed.
    pub(super) fn note_change(&mut self, at: usize) {
        self.next_expiry = self.next_expiry.min(self.entries[at].expires);
        if let Some(large) = &mut self.large {
            large.note_change(&self.entries, at);
        }
    }

    /// An entry, to change what is known of its copies.
    pub(super) fn entry_mut(&mut self, at: usize) -> &mut Entry {
        if let Some(large) = &mut self.large {
            large.section_at(at).forget_peers();
        }
        &mut self.entries[at]
    }

    /// All entries, to change what is known of their copies.
    pub(super) fn entries_mut(&mut self) -> &mut [Entry] {
        if let Some(large) = &mut self.large {
            for section in &mut large.sections {
                section.forget_peers();
            }
        }
        &mut self.entries
    }

    pub(super) fn may_have_version(&mut self, key_hash: KeyHash, version: u64) -> bool {
        match &mut self.large {
            Some(large) => large.may_have_version(&self.entries, version),
            None => self.entries.iter().any(|entry| entry.version == version && entry.key_hash == key_hash),
        }
    }

    /// The numbers of its sections. An ordinary group is one section.
    pub(super) fn sections(&self) -> Range<usize> {
        0..self.large.as_ref().map_or(1, |large| large.sections.len())
    }

    /// `None` in an ordinary group.
    pub(super) fn summary(&self, section: usize) -> Option<&Section> {
        self.large.as_ref().map(|large| &large.sections[section])
    }

    pub(super) fn positions(&self, section: usize) -> Range<usize> {
        let len = self.entries.len();
        if self.large.is_some() { sections::positions(section, len) } else { 0..len }
    }

    pub(super) fn entries_of(&self, section: usize) -> &[Entry] {
        &self.entries[self.positions(section)]
    }

    /// Forgets the expiries of a section. The sweep has to note each entry that stays.
    pub(super) fn begin_sweep(&mut self, section: usize) {
        match &mut self.large {
            Some(large) => large.sections[section] = Section::default(),
            None => self.next_expiry = NEVER,
        }
    }

    pub(super) fn note_expiry(&mut self, at: usize) {
        let next_expiry = match &mut self.large {
            Some(large) => &mut large.section_at(at).next_expiry,
            None => &mut self.next_expiry,
        };
        *next_expiry = self.entries[at].expires.min(*next_expiry);
    }

    pub(super) fn note_lapsed(&mut self, at: usize) {
        if let Some(large) = &mut self.large {
            large.section_at(at).has_lapsed = true;
        }
    }

    pub(super) fn end_sweep(&mut self, hasher: &FixedState) {
        if let Some(large) = &self.large {
            self.next_expiry = large.sections.iter().map(|section| section.next_expiry).min().unwrap_or(NEVER);
        }
        self.shrink(hasher);
    }

    /// Brings all summaries up to date, after any of the entries may have changed or gone.
    pub(super) fn summarize(&mut self, hasher: &FixedState) {
        if let Some(large) = &mut self.large {
            large.sections.truncate(self.entries.len().div_ceil(SECTION_ENTRIES));
        }
        for section in self.sections() {
            self.begin_sweep(section);
        }
        for at in 0..self.entries.len() {
            self.note_expiry(at);
        }
        self.end_sweep(hasher);
    }

    /// Moves an ordinary group into allocations without spare capacity.
    pub(super) fn repack(&mut self, hasher: &FixedState) {
        if self.large.is_none() {
            let mut entries = Vec::with_capacity(self.entries.len());
            entries.append(&mut self.entries);
            self.index.shrink_to_fit(|at| hasher.hash_one(entries[*at as usize].content.key()));
            self.index = self.index.clone();
            self.entries = entries;
        }
    }

    /// Gives memory back once most entries are gone.
    pub(super) fn shrink(&mut self, hasher: &FixedState) {
        if self.entries.len() <= ORDINARY_ENTRIES_MAX / 2 {
            self.large = None;
        }
        if self.entries.capacity() > self.entries.len() * 2 {
            self.entries.shrink_to_fit();
            let entries = &self.entries;
            self.index.shrink_to_fit(|at| hasher.hash_one(entries[*at as usize].content.key()));
        }
    }
}
