//! The state that this node publishes. Its changes are numbered, so a subscriber costs only a [`Cursor`], however slow it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swimring_membership::codec::Blob;

use super::{BATCH_BYTES, Batch, ENTRY_BYTES, KEY_BYTES_MAX, STATE_BYTES_MAX, VALUE_BYTES_MAX, path_of};

/// The memory for tombstones. A subscriber that has missed a forgotten one gets a new snapshot.
const TOMBSTONE_BYTES_MAX: usize = 256 << 10;

/// Why a value was not published. The node's state is unchanged.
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
    /// The value cannot be encoded, or its type cannot read it again.
    #[error("{0}")]
    Unencodable(String),
}

type Version = u64;

#[derive(Debug)]
struct Entry {
    version: Version,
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
    /// It has all changes up to this version.
    sent: Version,
    /// The latest version when its last snapshot began. It needs no earlier tombstone. `None` before the first one.
    snapshot_at: Option<Version>,
    is_in_snapshot: bool,
    is_behind: bool,
}

impl Cursor {
    pub fn new(prefix: String) -> Self {
        Self { prefix, sent: 0, snapshot_at: None, is_in_snapshot: false, is_behind: false }
    }

    /// Whether the last batch was full, and has left changes for the next one.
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
        self.erase(path);
        self.latest += 1;
        if value.is_some() {
            self.value_bytes += memory_of(path, value);
        } else {
            self.tombstone_bytes += memory_of(path, None);
            self.tombstones.insert(self.latest);
        }
        let path: Arc<str> = path.into();
        self.by_version.insert(self.latest, Arc::clone(&path));
        self.entries.insert(path, Entry { version: self.latest, value: value.map(Vec::from) });
        debug_assert_eq!(self.entries.len(), self.by_version.len());
    }

    fn erase(&mut self, path: &str) {
        let Some(Entry { version, value }) = self.entries.remove(path) else { return };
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

    /// What a subscriber needs next: the present value of each key that has changed, the oldest change first.
    pub fn next_batch(&self, cursor: &mut Cursor) -> Option<Batch> {
        let mut batch = Batch::default();
        let snapshot_at = match cursor.snapshot_at {
            Some(snapshot_at) if self.forgotten <= cursor.sent.max(snapshot_at) => snapshot_at,
            _ => {
                batch.begins_snapshot = true;
                cursor.sent = 0;
                cursor.is_in_snapshot = true;
                *cursor.snapshot_at.insert(self.latest)
            }
        };
        let mut bytes = 0;
        for (&version, path) in self.by_version.range(cursor.sent + 1..) {
            if bytes >= BATCH_BYTES {
                cursor.is_behind = true;
                return Some(batch);
            }
            cursor.sent = version;
            let value = &self.entries[path].value;
            if let Some(key) = path.strip_prefix(&cursor.prefix)
                && (value.is_some() || version > snapshot_at)
            {
                bytes += memory_of(key, value.as_deref());
                batch.changes.push((key.into(), value.clone().map(Blob)));
            }
        }
        cursor.sent = self.latest;
        cursor.is_behind = false;
        batch.ends_snapshot = std::mem::take(&mut cursor.is_in_snapshot);
        (batch != Batch::default()).then_some(batch)
    }
}
