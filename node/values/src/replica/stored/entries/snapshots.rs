//! The values of one key hash as they were at one moment, for an export that reads them in pages.
//!
//! A snapshot copies only the keys. It gets a value when that is about to change.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::open::Assembled;
use super::{Entries, Entry};
use crate::replica::stored::budget::allocated;

/// How long a snapshot is kept after its last use. A large collection may take that long to reach its file.
pub const SNAPSHOT_KEPT_FOR: Duration = Duration::from_secs(120);
/// Each export reads one at a time. A further one displaces the one that was not used for longest.
const SNAPSHOTS_MAX: usize = 8;

/// A stored key.
type Key = Box<[u8]>;

#[derive(Debug, Default)]
pub(super) struct Snapshots(Vec<Snapshot>);

#[derive(Debug)]
struct Snapshot {
    id: u64,
    key_hash: KeyHash,
    /// `None` while the export sorts them.
    keys: Option<Vec<Key>>,
    /// The export has so many of the keys for certain.
    done: usize,
    /// The entries that have changed since.
    originals: BTreeMap<Key, Entry>,
    /// About.
    memory: usize,
    used_at: Instant,
}

impl Snapshot {
    fn needs(&self, entry: &Entry) -> bool {
        let key = entry.content.key();
        let is_among = |keys: &Vec<Key>| keys[self.done..].binary_search_by(|listed| (**listed).cmp(key)).is_ok();
        entry.key_hash == self.key_hash
            && !entry.is_deleted
            && !self.originals.contains_key(key)
            && self.keys.as_ref().is_none_or(is_among)
    }
}

impl Snapshots {
    /// Call it before an entry changes or goes.
    pub(super) fn preserve(&mut self, entry: &Entry) {
        for snapshot in self.0.iter_mut().filter(|snapshot| snapshot.needs(entry)) {
            let original = copy_of(entry);
            // A collection shares its leaves with the one that changes.
            snapshot.memory += size_of::<Entry>() + allocated(original.content.bytes());
            snapshot.originals.insert(entry.content.key().into(), original);
        }
    }

    fn get_mut(&mut self, id: u64) -> Option<&mut Snapshot> {
        self.0.iter_mut().find(|snapshot| snapshot.id == id)
    }
}

fn copy_of(entry: &Entry) -> Entry {
    let head = entry.head();
    match entry.collection() {
        Some(collection) => Assembled::of(collection.clone()).into_entry(head),
        None => Entry::of(head),
    }
}

impl Entries {
    /// Returns the keys. Sort them without the store's lock, and pass them to [`set_snapshot_keys`](Self::set_snapshot_keys).
    #[doc(hidden)]
    pub fn begin_snapshot(&mut self, now: Instant, id: u64, key_hash: KeyHash) -> Vec<Key> {
        let snapshots = &mut self.sums.snapshots.0;
        snapshots.sort_by_key(|snapshot| std::cmp::Reverse(snapshot.used_at));
        snapshots.truncate(SNAPSHOTS_MAX - 1);
        let originals = BTreeMap::new();
        snapshots.push(Snapshot { id, key_hash, keys: None, done: 0, originals, memory: 0, used_at: now });
        let group = self.group(self.group_of(key_hash)).iter();
        let values = group.filter(|entry| entry.key_hash == key_hash && entry.is_live(now));
        values.map(|entry| entry.content.key().into()).collect()
    }

    #[doc(hidden)]
    pub fn set_snapshot_keys(&mut self, id: u64, sorted: Vec<Key>) {
        let Some(snapshot) = self.sums.snapshots.get_mut(id) else { return };
        snapshot.memory += sorted.iter().map(|key| size_of::<Key>() + allocated(key.len())).sum::<usize>();
        snapshot.keys = Some(sorted);
    }

    /// Notes that the export has all keys below `from`.
    #[doc(hidden)]
    pub fn advance_snapshot(&mut self, now: Instant, id: u64, from: &[u8]) {
        let Some(snapshot) = self.sums.snapshots.get_mut(id) else { return };
        let below = snapshot.keys.as_ref().map_or(0, |keys| keys.partition_point(|key| **key < *from));
        snapshot.done = snapshot.done.max(below);
        snapshot.used_at = now;
    }

    /// The entries of a snapshot from a key on. `None` if it is gone, or has passed that key.
    #[doc(hidden)]
    pub fn snapshot(&self, id: u64, from: &[u8]) -> Option<impl Iterator<Item = &Entry> + use<'_>> {
        let snapshot = self.sums.snapshots.0.iter().find(|snapshot| snapshot.id == id)?;
        let keys = snapshot.keys.as_ref()?;
        let first = Some(keys.partition_point(|key| **key < *from)).filter(|first| *first >= snapshot.done)?;
        let entry_of = |key: &Key| snapshot.originals.get(key).or_else(|| self.find(snapshot.key_hash, key));
        Some(keys[first..].iter().filter_map(entry_of))
    }

    /// Drops the snapshots that were not used for [`SNAPSHOT_KEPT_FOR`].
    #[doc(hidden)]
    pub fn drop_idle_snapshots(&mut self, now: Instant) {
        self.sums.snapshots.0.retain(|snapshot| now < snapshot.used_at + SNAPSHOT_KEPT_FOR);
    }

    pub(crate) fn snapshot_memory(&self) -> usize {
        self.sums.snapshots.0.iter().map(|snapshot| snapshot.memory).sum()
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec::Slice;

    use super::super::{Change, Edited, KeyValue, StoreLimits};
    use super::*;
    use crate::replica::stored::cells::Layout;
    use crate::replica::stored::collection::{Collection, Edit, Kind, encode_edits};

    const KEY_HASH: KeyHash = KeyHash(7);
    const NOW: Instant = Instant::ORIGIN;

    fn put(entries: &mut Entries, key: &[u8], value: &[u8]) {
        let content = KeyValue::new(key, value);
        let change =
            Change { place: KEY_HASH, content, version: 1, expires: None, writes: 1, copies: 0, is_deleted: false };
        entries.replace(change);
    }

    #[test]
    fn a_snapshot_has_the_values_of_its_moment_until_it_is_idle() {
        let mut entries = Entries::new(Layout::new(1, 1), StoreLimits::default(), 0);
        let list = Collection::new(Kind::List).encode();
        for (key, value) in [(b"d", &list[..]), (b"c", b"kept"), (b"b", b"removed"), (b"a", b"replaced")] {
            put(&mut entries, key, value);
        }
        let mut keys = entries.begin_snapshot(NOW, 1, KEY_HASH);
        put(&mut entries, b"a", b"once");
        keys.sort_unstable();
        entries.set_snapshot_keys(1, keys);
        put(&mut entries, b"a", b"twice");
        put(&mut entries, b"bb", b"new");
        entries.remove_by_number(0, entries.key_number(b"b"));
        let edits = encode_edits([Edit::Insert(0, Slice(b"job"))]);
        let edited =
            Edited { key_hash: KEY_HASH, key: b"d", edits: &edits, version: 2, expires: None, writes: 2, copies: 0 };
        entries.edit(edited).unwrap();

        let values = Vec::from_iter(entries.snapshot(1, b"").unwrap().map(Entry::whole));
        assert_eq!(values, [&b"replaced"[..], b"removed", b"kept", &list]);
        entries.drop_idle_snapshots(NOW + SNAPSHOT_KEPT_FOR);
        assert!(entries.snapshot(1, b"").is_none());
    }
}
