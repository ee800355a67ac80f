//! What a large group knows about each *section*, a run of positions, so that a search can skip most of its entries.

use std::ops::Range;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use swimring_membership::Instant;

use super::{COPIES_MAX, Entries, Entry, NEVER, PeerId};

/// As many as an ordinary group has in a store with a million entries.
pub(super) const SECTION_ENTRIES: usize = 256;

/// The positions of a section in a group of `len` entries.
pub(super) fn positions(section: usize, len: usize) -> Range<usize> {
    len.min(section * SECTION_ENTRIES)..len.min((section + 1) * SECTION_ENTRIES)
}

#[derive(Debug)]
pub(super) struct Section {
    /// No entry expires before this time, except lapsed ones.
    pub(super) next_expiry: Instant,
    /// Whether it may have *lapsed* values: expired ones that a sweep has left for their owner to remove.
    pub(super) has_lapsed: bool,
    /// Processes that have all its entries. Atomic because a search notes them through a shared reference.
    known_at: [AtomicU32; COPIES_MAX],
}

impl Default for Section {
    fn default() -> Self {
        Self { next_expiry: NEVER, has_lapsed: false, known_at: Default::default() }
    }
}

impl Section {
    /// For entries of which only the next expiry of their group is known.
    pub(super) fn unswept(next_expiry: Instant) -> Self {
        Self { next_expiry, has_lapsed: true, ..Self::default() }
    }

    pub(super) fn forget_peers(&mut self) {
        self.known_at = Default::default();
    }

    /// Whether a process has all `entries`, which are those of this section.
    fn is_at(&self, peer: PeerId, entries: &[Entry]) -> bool {
        if self.known_at.iter().any(|known| known.load(Relaxed) == peer.0) {
            return true;
        }
        let has_all = entries.iter().all(|entry| entry.is_at(peer));
        if has_all {
            let [latest, earlier] = &self.known_at;
            earlier.store(latest.swap(peer.0, Relaxed), Relaxed);
        }
        has_all
    }
}

impl Entries {
    /// The entries of a group that another process is not known to have.
    pub(crate) fn unknown_at(&self, group: usize, peer: PeerId) -> impl Iterator<Item = &Entry> {
        let group = &self.groups[group];
        let candidates = group.sections().flat_map(move |section| {
            let entries = group.entries_of(section);
            let has_all = group.summary(section).is_some_and(|summary| summary.is_at(peer, entries));
            if has_all { &[] } else { entries }
        });
        candidates.filter(move |entry| !entry.is_at(peer))
    }
}
