//! The state that this node publishes. Its changes are numbered, so a subscriber costs only a [`Cursor`], however slow it is.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use swimring_membership::codec::Blob;

use super::{BATCH_BYTES, Batch, ENTRY_BYTES, KEY_BYTES_MAX, STATE_BYTES_MAX, VALUE_BYTES_MAX, WATCHES_MAX, path_of};

/// The memory for tombstones. A subscriber that has missed a forgotten one gets a new snapshot.
const TOMBSTONE_BYTES_MAX: usize = 256 << 10;

/// Why a value was not published, or a watch has not begun. Nothing has changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The key has more than 512 bytes.
    #[error("the key has {0} bytes, and published state allows {KEY_BYTES_MAX}")]
    KeyTooLong(usize),
    /// The encoded value has more than 64 KiB.
    #[error("the value takes {0} bytes, and published state allows 64 KiB: divide it among several keys")]
    ValueTooLong(usize),
    /// The node would publish more than 4 MiB under all names together. Each entry counts 160 bytes besides its name, key and value.
    #[error("this node would publish more than 4 MiB: remove some keys, or keep the data in a map")]
    Full,
    /// The node has 128 watches.
    #[error("this node has {WATCHES_MAX} watches of published state: share one with a shorter prefix")]
    TooManyWatches,
    /// The value cannot be encoded, or its type cannot read it again.
    #[error("{0}")]
    Unencodable(String),
}

type Version = u64;

#[derive(Debug)]
struct Entry {
    version: Version,
    /// Since when the key has had a value without a break.
    created: Version,
    /// `None`: a tombstone.
    value: Option<Vec<u8>>,
}

/// All that one node publishes, by path.
#[derive(Debug, Default)]
pub struct Book {
    entries: BTreeMap<Arc<str>, Entry>,
    by_version: BTreeMap<Version, Arc<str>>,
    tombstones: BTreeSet<Version>,
    latest: Version,
    /// The version of the last tombstone that was dropped.
    forgotten: Version,
    value_bytes: usize,
    tombstone_bytes: usize,
}

/// How far one subscriber is.
#[derive(Debug)]
pub struct Cursor {
    prefix: String,
    /// It has all changes up to this version, or gets them with its snapshot. `None` before the first one.
    sent: Option<Version>,
    /// The path with which its snapshot continues.
    snapshot_from: Option<Arc<str>>,
    is_behind: bool,
}

impl Cursor {
    pub fn new(prefix: String) -> Self {
        Self { prefix, sent: None, snapshot_from: None, is_behind: false }
    }

    /// Whether the last batch may have left something for the next one.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }
}

fn memory_of(path: &str, value: Option<&[u8]>) -> usize {
    ENTRY_BYTES + path.len() + value.map_or(0, <[u8]>::len)
}

impl Book {
    /// Returns whether that is a change.
    pub fn set(&mut self, name: &str, key: &str, value: &[u8]) -> Result<bool, PublishError> {
        if key.len() > KEY_BYTES_MAX {
            return Err(PublishError::KeyTooLong(key.len()));
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(PublishError::ValueTooLong(value.len()));
        }
        let path = path_of(name, key);
        let before = self.value_at(&path);
        if before == Some(value) {
            return Ok(false);
        }
        let freed = before.map_or(0, |before| memory_of(&path, Some(before)));
        if self.value_bytes - freed + memory_of(&path, Some(value)) > STATE_BYTES_MAX {
            return Err(PublishError::Full);
        }
        self.write(&path, Some(value));
        Ok(true)
    }

    /// Returns whether the key had a value.
    pub fn remove(&mut self, name: &str, key: &str) -> bool {
        let path = path_of(name, key);
        let had_value = self.value_at(&path).is_some();
        if had_value {
            self.write(&path, None);
            self.forget_old_tombstones();
        }
        had_value
    }

    pub fn memory(&self) -> usize {
        self.value_bytes + self.tombstone_bytes
    }

    fn value_at(&self, path: &str) -> Option<&[u8]> {
        self.entries.get(path)?.value.as_deref()
    }

    fn write(&mut self, path: &str, value: Option<&[u8]>) {
        self.latest += 1;
        let existing = self.entries.get(path).filter(|entry| entry.value.is_some());
        let created = existing.map_or(self.latest, |entry| entry.created);
        self.erase(path);
        if value.is_some() {
            self.value_bytes += memory_of(path, value);
        } else {
            self.tombstone_bytes += memory_of(path, None);
            self.tombstones.insert(self.latest);
        }
        let path: Arc<str> = path.into();
        self.by_version.insert(self.latest, Arc::clone(&path));
        self.entries.insert(path, Entry { version: self.latest, created, value: value.map(Vec::from) });
        debug_assert_eq!(self.entries.len(), self.by_version.len());
    }

    fn erase(&mut self, path: &str) {
        let Some(Entry { version, value, .. }) = self.entries.remove(path) else { return };
        self.by_version.remove(&version);
        if self.tombstones.remove(&version) {
            self.tombstone_bytes -= memory_of(path, None);
        } else {
            self.value_bytes -= memory_of(path, value.as_deref());
        }
    }

    fn forget_old_tombstones(&mut self) {
        while self.tombstone_bytes > TOMBSTONE_BYTES_MAX
            && let Some(&oldest) = self.tombstones.first()
        {
            let path = Arc::clone(&self.by_version[&oldest]);
            self.erase(&path);
            self.forgotten = oldest;
        }
    }

    /// What a subscriber needs next. A snapshot always comes to its end, even if the next one has to follow at once.
    pub fn next_batch(&self, cursor: &mut Cursor) -> Option<Batch> {
        let batch = match (cursor.sent, cursor.snapshot_from.take()) {
            (Some(began), Some(from)) => self.part_of_snapshot(cursor, began, &from),
            (Some(sent), None) if self.forgotten <= sent => self.changes_after(cursor, sent),
            _ => {
                cursor.sent = Some(self.latest);
                let from = cursor.prefix.clone();
                Batch { begins_snapshot: true, ..self.part_of_snapshot(cursor, self.latest, &from) }
            }
        };
        cursor.is_behind = cursor.snapshot_from.is_some() || cursor.sent < Some(self.latest);
        (batch != Batch::default()).then_some(batch)
    }

    /// The present values of the keys that have existed since `began`. With newer keys, it could continue for ever.
    fn part_of_snapshot(&self, cursor: &mut Cursor, began: Version, from: &str) -> Batch {
        let mut batch = Batch::default();
        let mut bytes = 0;
        for (path, entry) in self.entries.range::<str, _>((Bound::Included(from), Bound::Unbounded)) {
            let Some(key) = path.strip_prefix(&cursor.prefix) else { break };
            if bytes >= BATCH_BYTES {
                cursor.snapshot_from = Some(Arc::clone(path));
                return batch;
            }
            if entry.value.is_some() && entry.created <= began {
                bytes += batch.add(key, entry.value.as_deref());
            }
        }
        Batch { ends_snapshot: true, ..batch }
    }

    /// The present value of each key that has changed, the oldest change first.
    fn changes_after(&self, cursor: &mut Cursor, sent: Version) -> Batch {
        let mut batch = Batch::default();
        let mut bytes = 0;
        for (&version, path) in self.by_version.range(sent + 1..) {
            if bytes >= BATCH_BYTES {
                return batch;
            }
            cursor.sent = Some(version);
            if let Some(key) = path.strip_prefix(&cursor.prefix) {
                bytes += batch.add(key, self.entries[path].value.as_deref());
            }
        }
        debug_assert_eq!(cursor.sent, Some(self.latest), "the latest change is never forgotten");
        batch
    }
}

impl Batch {
    /// Returns what the change counts.
    fn add(&mut self, key: &str, value: Option<&[u8]>) -> usize {
        self.changes.push((key.into(), value.map(|value| Blob(value.into()))));
        memory_of(key, value)
    }
}
