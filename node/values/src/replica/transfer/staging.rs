//! The entries that a store has pulled, and that its mode has not taken yet. They are neither served nor saved.

use swimring_ring::KeyHash;

use super::manifest::{Named, Scope, fingerprint};
use crate::replica::stored::entries::{Entries, Entry, Room};
use crate::replica::stored::{StoreConfig, Stored, VersionRef};

/// Its keys have the same numbers as in the store.
#[derive(Debug, Default)]
pub(crate) struct Staging(Option<Box<Entries>>);

impl Staging {
    pub(super) fn put<W>(&mut self, stored: &Stored<W>, entry: Entry) -> Named {
        let StoreConfig { layout, limits, seed, .. } = stored.config;
        let staged = self.0.get_or_insert_with(|| Box::new(Entries::new(layout, limits, seed)));
        let named = Named::of(stored, &entry);
        let VersionRef { group, key, .. } = named.version;
        staged.replace_by(entry);
        // Most entries of a bucket that differs are unchanged, and need not be saved again.
        if let Some(held) = stored.entries.get_by_number(group.into(), key)
            && self.get(named.version).map(fingerprint) == Some(fingerprint(held))
        {
            self.take(named.version);
        }
        named
    }

    pub(super) fn find(&self, key_hash: KeyHash, key: &[u8]) -> Option<&Entry> {
        self.0.as_ref()?.find(key_hash, key)
    }

    /// Whichever version of this key is staged.
    pub(crate) fn get(&self, of: VersionRef) -> Option<&Entry> {
        self.0.as_ref()?.get_by_number(of.group.into(), of.key)
    }

    pub(crate) fn take(&mut self, of: VersionRef) -> Option<Entry> {
        self.0.as_mut()?.take_by_number(of.group.into(), of.key)
    }

    pub(crate) fn group(&self, group: u16) -> &[Entry] {
        self.0.as_ref().map_or(&[], |staged| staged.group(group.into()))
    }

    pub(crate) fn retain(&mut self, group: u16, mut keeps: impl FnMut(&Entry) -> bool) {
        if let Some(staged) = &mut self.0 {
            staged.retain(group.into(), |entry| keeps(entry));
        }
    }

    pub(super) fn size(&self) -> Room {
        self.0.as_ref().map_or_else(Room::default, |staged| Room { entries: staged.len(), bytes: staged.bytes() })
    }

    pub(crate) fn memory(&self) -> usize {
        self.0.as_ref().map_or(0, |staged| staged.sums.memory())
    }

    /// The entries in a scope. A staged one hides the stored one of its key.
    pub(super) fn over_stored<'a, W>(
        &'a self,
        stored: &'a Stored<W>,
        scope: &Scope,
    ) -> impl Iterator<Item = &'a Entry> {
        let staged = self.group(scope.group);
        let hiding = self.0.as_ref().filter(|_| !staged.is_empty());
        let is_visible = move |entry: &&Entry| {
            hiding.is_none_or(|staged| staged.find(entry.key_hash(), entry.content().key()).is_none())
        };
        scope.entries(stored).filter(is_visible).chain(staged.iter().filter(|entry| scope.covers(stored, entry)))
    }

    /// The checksum of what these keys have now, staged or else stored.
    pub(super) fn checksum<W>(&self, stored: &Stored<W>, named: &[Named]) -> u64 {
        let entry_of = |Named { version, .. }: &Named| {
            self.get(*version).or_else(|| stored.entries.get_by_number(version.group.into(), version.key))
        };
        let values = named.iter().filter_map(entry_of).filter(|entry| !entry.is_deleted());
        values.map(fingerprint).fold(0, u64::wrapping_add)
    }
}
