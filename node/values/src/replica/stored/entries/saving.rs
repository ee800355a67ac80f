//! How entries get into the log, and out of what was read from files.

use std::ops::Range;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::group::Group;
use super::{Assembled, Change, Entries, Entry, LARGE_BYTES_MIN};
use crate::replica::stored::collection::Collection;
use crate::replica::stored::encoding::bytes_of;
use crate::replica::stored::log::Draft;

impl Entries {
    /// Adds the entries of a group to the log, by their key hashes.
    pub(crate) fn log_group(&mut self, group: usize, is_meant: impl Fn(KeyHash) -> bool) {
        for entry in self.groups[group].entries.iter().filter(|entry| is_meant(entry.key_hash)) {
            self.log.put(entry);
        }
    }

    /// The positions of about so many `bytes` of a group, which end before a position or with the group.
    pub(crate) fn piece_before(&self, group: usize, end: Option<usize>, mut bytes: usize) -> Range<usize> {
        let entries = self.group(group);
        let end = end.map_or(entries.len(), |end| end.min(entries.len()));
        let mut start = end;
        while start > 0 && bytes > 0 {
            start -= 1;
            bytes = bytes.saturating_sub(bytes_of(&entries[start]));
        }
        start..end
    }

    /// Adds the entries at these positions of a group to the log.
    pub(crate) fn log_piece(&mut self, group: usize, positions: impl Iterator<Item = usize>) {
        for at in positions {
            self.log.put(&self.groups[group].entries[at]);
        }
    }

    /// Logs what the key with this number has by now.
    pub(crate) fn finish_draft(&mut self, group: usize, number: u64, draft: &Draft) {
        let group = &self.groups[group];
        if let Some(at) = group.position_of(number, &self.hasher) {
            self.log.finish_draft(draft, &group.entries[at]);
        }
    }

    /// Logs [deferred](crate::replica::stored::log::Log::defers) entries as they are now, about so many bytes of them.
    pub(crate) fn log_deferred(&mut self, bytes: usize) {
        let until = self.log.len().saturating_add(bytes);
        self.log.is_rewriting = true;
        while self.log.len() < until
            && let Some((key_hash, key)) = self.log.deferred.pop_front()
        {
            let group = &self.groups[self.group_of(key_hash)];
            if let Some(at) = group.position(self.key_number(&key), &key) {
                self.log.put(&group.entries[at]);
            }
        }
        self.log.is_rewriting = false;
    }

    /// Logs the removal of the entries that have moved to other nodes at least `age` ago, and have not come back.
    pub(crate) fn log_removal_of_moved(&mut self, now: Instant, age: Duration) {
        while let Some(moved) = self.log.poll_moved(now, age) {
            for entry in moved {
                if self.is_gone(&entry) {
                    self.log.remove(entry.key_hash, entry.content.key());
                }
            }
        }
    }

    /// Adds the entries to the log that have moved, and whose removal is not logged yet.
    pub(crate) fn log_moved(&mut self, now: Instant) {
        let moved = self.log.take_moved(now);
        for entry in moved.iter().flat_map(|(_, entries)| entries) {
            if self.is_gone(entry) {
                self.log.put(entry);
            }
        }
        self.log.keep_moved(moved);
    }

    fn is_gone(&self, entry: &Entry) -> bool {
        self.find(entry.key_hash, entry.content.key()).is_none()
    }

    /// Removes and returns all entries of a group.
    pub(crate) fn take_group(&mut self, group: usize) -> Vec<SavedEntry> {
        let Group { entries, next_expiry, .. } = std::mem::take(&mut self.groups[group]);
        self.schedule(group, next_expiry);
        let take = |entry: Entry| {
            self.sums.count(&entry, -1);
            SavedEntry::of(entry)
        };
        entries.into_iter().map(take).collect()
    }

    /// Stores a large collection as it is if its key has no entry. Returns any other entry with its whole value.
    pub(crate) fn adopt_if_large(&mut self, SavedEntry { change, large }: SavedEntry) -> Option<Change> {
        let Some(collection) = large else { return Some(change) };
        let is_new = self.find(change.place, change.content.key()).is_none();
        let entry = Assembled::of(collection).into_entry(change);
        if !is_new {
            return Some(entry.into_change());
        }
        self.replace_by(entry);
        None
    }
}

/// An entry on its way from the files into a store.
pub(crate) struct SavedEntry {
    pub(crate) change: Change,
    /// It stays in its leaves, because its whole value would take twice its memory again. `change` then has only its kind.
    large: Option<Collection>,
}

impl SavedEntry {
    fn of(entry: Entry) -> Self {
        let Some(collection) = entry.collection().filter(|collection| collection.whole_bytes() >= LARGE_BYTES_MIN)
        else {
            return Self { change: entry.into_change(), large: None };
        };
        Self { change: entry.head(), large: Some(collection.clone()) }
    }
}
