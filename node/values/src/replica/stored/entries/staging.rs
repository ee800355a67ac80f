//! How transfers take entries out of a table.

use std::hash::BuildHasher;

use super::content::Content;
use super::{Change, Entries, Entry, KeyValue};

impl Entry {
    /// A copy. Of an open collection, its value has only the kind.
    pub(super) fn head(&self) -> Change {
        let Self { key_hash: place, version, writes, copies, is_deleted, .. } = *self;
        Change { place, content: self.content().clone(), version, expires: self.expires(), writes, copies, is_deleted }
    }

    pub(crate) fn into_change(self) -> Change {
        let expires = self.expires();
        let Self { key_hash, version, writes, copies, is_deleted, .. } = self;
        let content = match self.content {
            Content::Flat(content) => content,
            Content::Patched(patched) => patched.content,
            Content::Open(_) => KeyValue::new(self.content.key(), &self.whole()),
        };
        Change { place: key_hash, content, version, expires, writes, copies, is_deleted }
    }
}

impl Entries {
    /// Only for a table that is not saved.
    pub(crate) fn take_by_number(&mut self, group: usize, number: u64) -> Option<Entry> {
        let held = &mut self.groups[group];
        let taken = held.remove(held.position_of(number, &self.hasher)?, &self.hasher);
        if held.entries.is_empty() {
            held.shrink(&self.hasher);
        }
        self.sums.count(&taken, -1);
        Some(taken)
    }

    /// Removes the candidates in a group, unless the numbers of their keys stay. Logs that even at a node without keys.
    pub(crate) fn remove_logged(
        &mut self,
        group: usize,
        is_candidate: impl Fn(&Entry) -> bool,
        stays: impl Fn(u64) -> bool,
    ) {
        let hasher = self.hasher.clone();
        let omits_removals = std::mem::take(&mut self.log.omits_removals);
        self.retain(group, |entry| !is_candidate(entry) || stays(hasher.hash_one(entry.content.key())));
        self.log.omits_removals = omits_removals;
    }
}
