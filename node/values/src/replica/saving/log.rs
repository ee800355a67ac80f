//! The changes of a store that still have to be written, and their form in a file.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;
use swimring_membership::codec::{self, Slice};
use swimring_ring::KeyHash;

use super::History;
use super::notes::{EarlierFile, Losses, Note, Stamp};
use crate::replica::GROUPS_LOG2;
use crate::replica::entries::{Base, Entry};
use crate::replica::message::Item;

/// The version of the format, which each block names.
pub(super) const VERSION: u8 = 1;
/// The bytes of a block before its content: the marker of the file, the length, and the checksum.
pub(super) const HEAD_BYTES: usize = 16;
/// A block ends after so many bytes. Damage costs a whole block.
const BLOCK_BYTES: usize = 16 << 10;
/// Most memory that is reserved for the next batch.
const ROOM_BYTES_MAX: usize = 16 << 20;

/// A line of the log. Later releases have to read these, so new forms come at the end.
///
/// The `ttl_ms` of an item is the time of day at which it expires, in milliseconds since 1970.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Record<'a> {
    /// An entry, in place of what its key had.
    Put(#[serde(borrow)] Item<'a>),
    /// A new version of a collection. The value is its edits.
    Edit(#[serde(borrow)] Item<'a>, Base),
    /// The node no longer has the key at this key hash.
    Remove(u64, #[serde(borrow)] Slice<'a>),
    Checkpoint(Checkpoint),
}

/// What the node knew when it wrote the records before.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The hash of a fixed key. It tells whether the files were written with the secret of this cluster.
    pub(crate) hash_sample: u64,
    /// When it was written, by the hybrid logical clock.
    pub(crate) at: u64,
    /// Up to this time, the files have every change of their entries.
    pub(crate) complete_until: u64,
    pub(crate) history: History,
    /// How many members' files may be missing without a loss.
    pub(crate) copies: u8,
    /// The names of the members whose files are needed.
    pub(crate) members: Vec<String>,
}

/// Entries that have moved to other nodes, by when they did.
type Moved = VecDeque<(Instant, Vec<Entry>)>;

/// Records that wait for the disk.
#[derive(Debug, Default)]
pub(in crate::replica) struct Log {
    /// The clock of the files minus the node's clock, in milliseconds. `None`: nothing is logged.
    clock_offset_ms: Option<u64>,
    bytes: Vec<u8>,
    /// If more changes wait for the disk, the log is dropped, and all entries are written anew later.
    pub(super) changes_max: usize,
    /// Whether a rewrite is adding records, and how many bytes it has added. These do not count as changes, so a group of any size fits.
    pub(super) is_rewriting: bool,
    rewritten_bytes: usize,
    /// Where blocks end in `bytes`.
    ends: Vec<usize>,
    /// The group of the last record. A block ends only between groups, so it has a transaction as a whole.
    group: u64,
    /// Whether changes were not logged since the last complete rewrite.
    pub(super) has_gap: bool,
    pub(super) omits_removals: bool,
    /// Whether a removal was omitted since the last batch.
    pub(super) has_omitted: bool,
    /// The entries that have moved to other nodes, and whose removal is not logged yet: the latest, and earlier ones.
    moved: Vec<Entry>,
    moved_earlier: Moved,
}

impl Log {
    pub(super) fn begin(&mut self, clock_offset_ms: u64) {
        self.clock_offset_ms = Some(clock_offset_ms);
    }

    pub(super) fn abandon(&mut self) {
        *self = Self {
            has_gap: true,
            omits_removals: self.omits_removals,
            changes_max: self.changes_max,
            ..Self::default()
        };
    }

    pub(super) fn is_on(&self) -> bool {
        self.clock_offset_ms.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(in crate::replica) fn put(&mut self, entry: &Entry) {
        if let Some(offset) = self.clock_offset_ms {
            self.push(entry.place(), &Record::Put(item(entry, &entry.whole(), offset)));
        }
    }

    pub(in crate::replica) fn edit(&mut self, entry: &Entry, base: Base, edits: &[u8]) {
        if let Some(offset) = self.clock_offset_ms {
            self.push(entry.place(), &Record::Edit(item(entry, edits, offset), base));
        }
    }

    pub(in crate::replica) fn remove(&mut self, key_hash: KeyHash, key: &[u8]) {
        self.has_omitted |= self.omits_removals;
        if self.is_on() && !self.omits_removals {
            self.push(key_hash, &Record::Remove(key_hash.0, Slice(key)));
        }
    }

    pub(in crate::replica) fn note_moved(&mut self, entry: Entry) {
        self.has_omitted |= self.omits_removals;
        if self.is_on() && !self.omits_removals {
            self.moved.push(entry);
        }
    }

    /// Takes entries that have moved at least `age` ago.
    pub(in crate::replica) fn poll_moved(&mut self, now: Instant, age: Duration) -> Option<Vec<Entry>> {
        self.date_moved(now);
        let (moved_at, _) = self.moved_earlier.front()?;
        if now < *moved_at + age {
            return None;
        }
        self.moved_earlier.pop_front().map(|(_, entries)| entries)
    }

    /// Takes all entries that have moved, until [`keep_moved`](Self::keep_moved) gives them back.
    pub(in crate::replica) fn take_moved(&mut self, now: Instant) -> Moved {
        self.date_moved(now);
        std::mem::take(&mut self.moved_earlier)
    }

    pub(in crate::replica) fn keep_moved(&mut self, moved: Moved) {
        self.moved_earlier = moved;
    }

    fn date_moved(&mut self, now: Instant) {
        if !self.moved.is_empty() {
            self.moved_earlier.push_back((now, std::mem::take(&mut self.moved)));
        }
    }

    fn push(&mut self, key_hash: KeyHash, record: &Record<'_>) {
        let group = key_hash.0 >> (64 - GROUPS_LOG2);
        if std::mem::replace(&mut self.group, group) != group
            && self.len() - self.ends.last().unwrap_or(&0) >= BLOCK_BYTES
        {
            self.ends.push(self.len());
        }
        let before = self.len();
        codec::encode(record, &mut self.bytes);
        if self.is_rewriting {
            self.rewritten_bytes += self.len() - before;
        } else if self.len() - self.rewritten_bytes > self.changes_max {
            self.abandon();
        }
    }

    /// Takes all records.
    pub(super) fn take(&mut self, trailer: Trailer) -> Batch {
        self.rewritten_bytes = 0;
        let room = Vec::with_capacity((self.len() + self.len() / 4).min(ROOM_BYTES_MAX));
        Batch { bytes: std::mem::replace(&mut self.bytes, room), ends: std::mem::take(&mut self.ends), trailer }
    }
}

fn item<'a>(entry: &'a Entry, value: &'a [u8], clock_offset_ms: u64) -> Item<'a> {
    Item::of(entry, value, |at| at.as_millis().wrapping_add(clock_offset_ms))
}

/// Records to append to a file.
#[derive(Debug)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    pub(crate) trailer: Trailer,
}

/// What follows the records of a batch.
#[derive(Debug)]
pub(crate) struct Trailer {
    /// It names no files yet.
    pub(super) stamp: Stamp,
    /// `None` if they have not changed.
    pub(crate) losses: Option<Losses>,
    pub(crate) checkpoint: Checkpoint,
    /// During a rewrite: whether this is its last batch.
    pub(crate) rewritten: Option<bool>,
}

impl Batch {
    /// The bytes of its records.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Its blocks, for the file with this marker, which follows `files`.
    pub(crate) fn encode(&self, marker: u64, files: Vec<EarlierFile>) -> Vec<u8> {
        let mut trailer = Vec::new();
        Note::Stamp(Stamp { files, ..self.trailer.stamp }).encode(&mut trailer);
        if let Some(losses) = &self.trailer.losses {
            Note::Losses(losses.clone()).encode(&mut trailer);
        }
        codec::encode(&Record::Checkpoint(self.trailer.checkpoint.clone()), &mut trailer);

        let mut out = Vec::with_capacity(self.len() + trailer.len() + (self.ends.len() + 2) * (HEAD_BYTES + 1));
        let mut start = 0;
        for end in self.ends.iter().copied().chain([self.len()]) {
            if start < end {
                write_block(marker, &self.bytes[start..end], &mut out);
            }
            start = end;
        }
        write_block(marker, &trailer, &mut out);
        out
    }
}

/// Appends a block with these records.
pub(super) fn write_block(marker: u64, records: &[u8], out: &mut Vec<u8>) {
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&[VERSION]);
    checksum.update(records);
    out.extend_from_slice(&marker.to_be_bytes());
    out.extend_from_slice(&(records.len() as u32 + 1).to_be_bytes());
    out.extend_from_slice(&checksum.finalize().to_be_bytes());
    out.push(VERSION);
    out.extend_from_slice(records);
}

/// The name of a file with saved values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct FileName {
    /// The node that has written it.
    pub(crate) node: String,
    /// The files of a node are read in the order of their numbers.
    pub(crate) number: u64,
    /// A random number with which each block begins. After damage, the reader looks for it, and no value can pass for a block.
    pub(crate) marker: u64,
}

impl FileName {
    /// `None` for any other file.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [node, number, marker, "values"] = name.split('.').collect::<Vec<_>>()[..] else { return None };
        let parsed =
            Self { node: node.into(), number: number.parse().ok()?, marker: u64::from_str_radix(marker, 16).ok()? };
        Some(parsed).filter(|parsed| parsed.to_string() == name)
    }
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{:08}.{:016x}.values", self.node, self.number, self.marker)
    }
}
