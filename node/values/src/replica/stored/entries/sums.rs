//! What all entries add up to, and whether more of them fit.

use std::ops::{Add, AddAssign};

use super::census::Census;
use super::content::Content;
use super::holes::Holes;
use super::snapshots::Snapshots;
use super::{Entries, Entry, KeyValue, NEVER};
use crate::replica::stored::budget::{ENTRY_BYTES, Level};
use crate::replica::stored::receipts::is_receipt;

/// How much room a write needs, or an eviction has freed.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Room {
    pub(crate) entries: usize,
    pub(crate) bytes: usize,
}

impl Room {
    /// For a key without a value.
    pub(crate) fn for_new(content: &KeyValue) -> Self {
        Self { entries: 1, bytes: content.bytes() }
    }

    /// For a value that grows.
    pub(crate) fn for_bytes(bytes: usize) -> Self {
        Self { entries: 0, bytes }
    }

    pub(crate) fn memory(self) -> usize {
        self.entries * ENTRY_BYTES + self.bytes
    }

    /// What the removal of an entry frees.
    pub(crate) fn of(entry: &Entry) -> Self {
        Self { entries: 1, bytes: entry.bytes() }
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        self.entries >= other.entries && self.bytes >= other.bytes
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self { entries: self.entries.saturating_sub(other.entries), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

impl Add for Room {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { entries: self.entries + other.entries, bytes: self.bytes + other.bytes }
    }
}

impl AddAssign for Room {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// The sums of the values, or of the tombstones.
#[derive(Copy, Clone, Debug, Default)]
pub(crate) struct Sum {
    pub(crate) count: usize,
    /// See [`Entry::bytes`].
    pub(crate) bytes: usize,
    /// See [`Entry::memory`].
    pub(crate) memory: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Sums {
    pub(crate) values: Sum,
    /// The most bytes that the values have had.
    pub(crate) peak_bytes: usize,
    /// Receipts are tombstones too.
    pub(crate) tombstones: Sum,
    /// Of the tombstones that are no receipts.
    deletion_memory: usize,
    /// The values that expire.
    pub(super) expiring: usize,
    /// Since the last [repacking](super::repacking).
    pub(super) holes: Holes,
    /// `None` until a client asks for the number of keys.
    pub(super) census: Option<Box<Census>>,
    pub(super) snapshots: Snapshots,
}

impl Sums {
    /// Adds an entry, or takes it away.
    pub(super) fn count(&mut self, entry: &Entry, by: isize) {
        let sum = if entry.is_deleted { &mut self.tombstones } else { &mut self.values };
        sum.count = sum.count.wrapping_add_signed(by);
        sum.bytes = sum.bytes.wrapping_add_signed(by * entry.bytes() as isize);
        let memory = entry.memory();
        sum.memory = sum.memory.wrapping_add_signed(by * memory as isize);
        self.peak_bytes = self.peak_bytes.max(self.values.bytes);
        if entry.is_deleted && !is_receipt(entry) {
            self.deletion_memory = self.deletion_memory.wrapping_add_signed(by * memory as isize);
        }
        match &entry.content {
            Content::Flat(KeyValue::Owned(_, bytes)) if by < 0 => self.holes.add(bytes.len()),
            Content::Flat(KeyValue::Owned(_, bytes)) => _ = self.holes.fill(bytes.len()),
            Content::Open(_) if by < 0 => self.holes.add_collection(memory),
            Content::Open(_) => self.holes.return_collection(memory),
            _ => {}
        }
        if !entry.is_deleted && entry.expires != NEVER {
            self.expiring = self.expiring.wrapping_add_signed(by);
        }
        if let Some(census) = &mut self.census {
            census.count(entry, by);
        }
        if by < 0 {
            self.snapshots.preserve(entry);
        }
    }

    pub(crate) fn memory(&self) -> usize {
        self.values.memory + self.tombstones.memory
    }
}

impl Entries {
    /// Whether so many more values and bytes fit.
    pub(crate) fn fits(&self, room: Room, level: Level) -> bool {
        self.fits_limits(room, level) && self.fits_budget(room, level)
    }

    pub(crate) fn fits_limits(&self, room: Room, level: Level) -> bool {
        let values = self.sums.values;
        values.count + room.entries <= level.of_limit(self.limits.entries_max)
            && values.bytes + room.bytes <= level.of_limit(self.limits.bytes_max)
    }

    pub(crate) fn fits_budget(&self, room: Room, level: Level) -> bool {
        self.sums.memory() + room.memory() <= self.budget.limit(level)
    }

    /// What is left of the whole budget.
    pub(crate) fn spare_memory(&self) -> usize {
        self.budget.spare(self.sums.memory())
    }

    #[cfg(feature = "store")]
    pub(crate) fn lasting_spare_memory(&self) -> usize {
        self.budget.lasting_spare(self.sums.memory())
    }

    /// Whether the store would still be beyond the level of clients if this much more came, and that much went.
    pub(crate) fn stays_beyond_limits(&self, coming: Room, going: Room) -> bool {
        let values = self.sums.values;
        values.count + coming.entries > self.limits.entries_max.saturating_add(going.entries)
            || values.bytes + coming.bytes > self.limits.bytes_max.saturating_add(going.bytes)
            || self.sums.memory() + coming.memory() > self.budget.limit(Level::Clients).saturating_add(going.memory())
    }

    /// Whether tombstones take more memory than is left for clients, and enough to pay for a look at all entries.
    pub(crate) fn is_pressed_by_tombstones(&self) -> bool {
        let memory = self.sums.deletion_memory;
        memory > self.budget.room() / 64 && !self.fits_budget(Room::for_bytes(memory), Level::Clients)
    }

    /// Whether tombstones take more than one of so many parts of the budget.
    fn tombstones_exceed(&self, parts: usize) -> bool {
        self.sums.tombstones.memory > self.budget.room() / parts
    }

    /// Whether receipts and evictions have to leave the rest of the room for tombstones to deletions.
    pub(crate) fn has_many_tombstones(&self) -> bool {
        let Sum { count, memory, .. } = self.sums.tombstones;
        count > self.limits.entries_max / 2 || memory > self.limits.bytes_max / 4 || self.tombstones_exceed(16)
    }

    /// Whether tombstones displace so many values that evicting these would only make more tombstones.
    pub(crate) fn is_crowded_by_tombstones(&self) -> bool {
        self.tombstones_exceed(8)
    }

    /// If not, expired values leave none, and tombstones end even while a missing member needs them.
    pub(crate) fn has_room_for_tombstones(&self) -> bool {
        self.sums.tombstones.count <= self.limits.entries_max && !self.tombstones_exceed(4)
    }

    /// A full store takes pops, which free memory, unless their receipts have used up its reserve.
    #[doc(hidden)]
    pub fn has_room_for_receipts(&self) -> bool {
        !self.tombstones_exceed(16) || self.fits_budget(Room::default(), Level::WholeReserve)
    }
}
