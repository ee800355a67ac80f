//! The changes of a store that still have to be written to its files.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;
use swimring_membership::codec::Slice;
use swimring_ring::KeyHash;

use self::drafts::Generation;
pub(crate) use self::drafts::{Draft, RepeatedValue};
pub(crate) use self::records::Records;
use super::GROUPS_LOG2;
use super::collection::Kind;
use super::encoding::{Item, encode};
use super::entries::{Base, Entry};
use super::past::History;
use super::positions::PositionNote;

mod drafts;
mod records;

/// The first byte of the key of a note: that of a map whose name is empty.
pub(crate) const NOTE_PREFIX: u8 = 0x80;

/// The kind of the notes about positions, among all notes.
const POSITION_NOTE: u8 = 2;

/// A line of the log. Later releases have to read these, so new forms come at the end.
///
/// The `ttl_ms` of an item is the time of day at which it expires, in milliseconds since 1970.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Record<'a> {
    /// An entry, in place of what its key had.
    Put(#[serde(borrow)] Item<'a>),
    /// A new version of a collection. The value is its edits.
    Edit(#[serde(borrow)] Item<'a>, Base),
    /// The node no longer has the key at this key hash.
    Remove(u64, #[serde(borrow)] Slice<'a>),
    Checkpoint(Checkpoint),
    /// [Drafts](drafts) are only for collections that 0.1.4 cannot hold, because it refuses files with these records.
    BeginDraft {
        number: u64,
        kind: u8,
    },
    ExtendDraft {
        number: u64,
        #[serde(borrow)]
        edits: Slice<'a>,
    },
    /// The value of the item is the edits since the draft.
    FinishDraft {
        number: u64,
        draft_bytes: usize,
        #[serde(borrow)]
        item: Item<'a>,
    },
    /// A new version of a plain value. The value is its [patch](super::patch). 0.1.5 refuses files with this record.
    Patch(#[serde(borrow)] Item<'a>, Base),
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
pub(crate) struct Log {
    /// The clock of the files minus the node's clock, in milliseconds. `None`: nothing is logged.
    clock_offset_ms: Option<u64>,
    records: Records,
    /// If more changes wait for the disk, the log is dropped, and all entries are written again later.
    pub(crate) changes_max: usize,
    /// Whether a rewrite is adding records, and how many bytes it has added. These do not count as changes, so a group of any size fits.
    pub(crate) is_rewriting: bool,
    rewritten_bytes: usize,
    /// Whether entries are only noted in `deferred`, and follow in later batches. For the bulk of a large `{tag}`, without epochs.
    pub(crate) defers: bool,
    pub(crate) deferred: VecDeque<(KeyHash, Box<[u8]>)>,
    /// The group of the last record. A block ends only between groups, so it has a transaction as a whole.
    group: u64,
    /// Whether changes were not logged since the last complete rewrite.
    pub(crate) has_gap: bool,
    /// Whether positions describe the files. A block then ends only where [`end_step`](Self::end_step) allows it.
    pub(crate) has_positions: bool,
    /// While there is a gap: how many groups are rewritten. Changes of the others would not follow from their positions in the files.
    pub(crate) mended_groups: u64,
    /// Whether no release that refuses [`Record::Patch`] is expected to read the files.
    pub(crate) takes_patches: bool,
    /// The length of the last batch, which may still be on its way to the disk.
    taken_bytes: usize,
    pub(crate) omits_removals: bool,
    /// Whether a removal was omitted since the last batch.
    pub(crate) has_omitted: bool,
    /// The entries that have moved to other nodes, and whose removal is not logged yet: the latest, and earlier ones.
    moved: Vec<Entry>,
    moved_earlier: Moved,
    generation: Generation,
    last_draft: u64,
}

impl Log {
    pub(crate) fn begin(&mut self, clock_offset_ms: u64) {
        self.clock_offset_ms = Some(clock_offset_ms);
        self.generation = Generation::default();
    }

    pub(crate) fn abandon(&mut self) {
        *self = Self {
            has_gap: true,
            has_positions: self.has_positions,
            takes_patches: self.takes_patches,
            omits_removals: self.omits_removals,
            changes_max: self.changes_max,
            ..Self::default()
        };
    }

    pub(crate) fn is_on(&self) -> bool {
        self.clock_offset_ms.is_some()
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn memory(&self) -> usize {
        self.len() + self.taken_bytes
    }

    /// The bytes that count towards [`changes_max`](Self::changes_max).
    pub(crate) fn changed_bytes(&self) -> usize {
        self.len() - self.rewritten_bytes
    }

    pub(super) fn put(&mut self, entry: &Entry) {
        let Some(offset) = self.clock_offset_ms else { return };
        // The edits of a collection need their base in the files.
        if self.defers && Kind::of(entry.content().value()).is_none() {
            self.deferred.push_back((entry.key_hash(), entry.content().key().into()));
        } else if let Some(value) = entry.content().shared_value() {
            self.push_with(entry.key_hash(), |records| records.push_put(item(entry, b"", offset), value));
        } else {
            self.push(entry.key_hash(), &Record::Put(item(entry, &entry.whole(), offset)));
        }
    }

    /// Like [`put`](Self::put), but of a large collection only what the files lack. `held`: the entry that it replaces.
    pub(super) fn replace(&mut self, held: Option<&Entry>, entry: &mut Entry) {
        if !self.is_on() {
            return;
        }
        if let Some(draft) = entry.take_draft() {
            self.finish_draft(&draft, entry);
        } else if entry.collection().is_some()
            && let Some(base) = held.and_then(Entry::base)
            && let Some(edits) = entry.edits_since(base)
        {
            self.edit(entry, base, &edits);
        } else {
            self.put(entry);
        }
    }

    pub(super) fn edit(&mut self, entry: &Entry, base: Base, edits: &[u8]) {
        if let Some(offset) = self.clock_offset_ms {
            self.push(entry.key_hash(), &Record::Edit(item(entry, edits, offset), base));
        }
    }

    pub(super) fn patch(&mut self, entry: &Entry, base: Base, patch: &[u8]) {
        match self.clock_offset_ms {
            Some(offset) if self.takes_patches && !self.defers => {
                self.push(entry.key_hash(), &Record::Patch(item(entry, patch, offset), base));
            }
            _ => self.put(entry),
        }
    }

    pub(super) fn remove(&mut self, key_hash: KeyHash, key: &[u8]) {
        self.has_omitted |= self.omits_removals;
        if self.is_on() && !self.omits_removals {
            self.push(key_hash, &Record::Remove(key_hash.0, Slice(key)));
        }
    }

    /// Unlike a handover, an expiry is never omitted: no other node needs the entry, and the files stay exact.
    pub(super) fn remove_expired(&mut self, entry: &Entry) {
        if self.is_on() {
            self.push(entry.key_hash(), &Record::Remove(entry.key_hash().0, Slice(entry.content().key())));
        }
    }

    pub(super) fn note_moved(&mut self, entry: Entry) {
        self.has_omitted |= self.omits_removals;
        if self.is_on() && !self.omits_removals {
            self.moved.push(entry);
        }
    }

    /// Whether entries of more than so many bytes have moved, and still have to be in the files.
    pub(crate) fn keeps_moved_above(&self, bytes: usize) -> bool {
        let mut moved = self.moved_earlier.iter().flat_map(|(_, entries)| entries).chain(&self.moved);
        moved.try_fold(bytes, |left, entry| left.checked_sub(entry.bytes())).is_none()
    }

    /// Takes entries that have moved at least `age` ago.
    pub(super) fn poll_moved(&mut self, now: Instant, age: Duration) -> Option<Vec<Entry>> {
        self.date_moved(now);
        let (moved_at, _) = self.moved_earlier.front()?;
        if now < *moved_at + age {
            return None;
        }
        self.moved_earlier.pop_front().map(|(_, entries)| entries)
    }

    /// Takes all entries that have moved, until [`keep_moved`](Self::keep_moved) gives them back.
    pub(super) fn take_moved(&mut self, now: Instant) -> Moved {
        self.date_moved(now);
        std::mem::take(&mut self.moved_earlier)
    }

    pub(super) fn keep_moved(&mut self, moved: Moved) {
        self.moved_earlier = moved;
    }

    fn date_moved(&mut self, now: Instant) {
        if !self.moved.is_empty() {
            self.moved_earlier.push_back((now, std::mem::take(&mut self.moved)));
        }
    }

    pub(crate) fn note(&mut self, group: u16, note: impl FnOnce() -> PositionNote) {
        if self.is_on() {
            let key = encode(&(NOTE_PREFIX, POSITION_NOTE, note()));
            self.push(KeyHash(u64::from(group) << (64 - GROUPS_LOG2)), &Record::Remove(0, Slice(&key)));
        }
    }

    /// Lets a block end here.
    pub(crate) fn end_step(&mut self) {
        self.records.allow_end_of_block();
    }

    fn push(&mut self, key_hash: KeyHash, record: &Record<'_>) {
        self.push_with(key_hash, |records| records.push(record));
    }

    fn push_with(&mut self, key_hash: KeyHash, add: impl FnOnce(&mut Records)) {
        let awaits_rewrite = self.has_positions && self.has_gap && group_of(key_hash) >= self.mended_groups;
        if !awaits_rewrite {
            self.append(key_hash, add);
        }
    }

    fn append(&mut self, key_hash: KeyHash, add: impl FnOnce(&mut Records)) {
        let group = group_of(key_hash);
        if std::mem::replace(&mut self.group, group) != group && !self.has_positions {
            self.end_step();
        }
        let before = self.len();
        add(&mut self.records);
        if self.is_rewriting {
            self.rewritten_bytes += self.len() - before;
        } else if self.changed_bytes() > self.changes_max {
            self.abandon();
        }
    }

    /// Takes all records.
    pub(crate) fn take(&mut self) -> Records {
        self.rewritten_bytes = 0;
        self.taken_bytes = self.len();
        self.records.take()
    }
}

fn group_of(key_hash: KeyHash) -> u64 {
    key_hash.0 >> (64 - GROUPS_LOG2)
}

fn item<'a>(entry: &'a Entry, value: &'a [u8], clock_offset_ms: u64) -> Item<'a> {
    Item::of(entry, value, |at| at.as_millis().wrapping_add(clock_offset_ms))
}
