//! The formula for the most memory that a node with a store and without a memory budget takes. docs/limits.md states it.

use super::report::DataCounts;

const MIB: u64 = 1 << 20;
/// The program, its connections and their buffers.
const PROCESS_BYTES: u64 = 96 * MIB;
/// A store takes up to twice its limits from other nodes, as after the death of one.
const TAKEOVER_FACTOR: u64 = 2;
/// An entry besides its key and value, twice because of a takeover, and one tombstone with a short key.
const ENTRY_BYTES: u64 = 500;
/// The tombstones of five seconds, at 100,000 evictions a second.
const EVICTION_BYTES: u64 = 128 * MIB;
/// The log exists four times: what waits, the batch that is written, that batch as blocks, and what the allocator has not yet returned.
const LOG_COPIES: u64 = 4;
/// Limits shrink in this many steps. For the default limits, a step is 8 MiB.
const STEPS: usize = 128;

/// The most bytes of changes that wait for the disk, in a store with this limit of bytes.
pub fn log_bytes_max(bytes_max: usize) -> usize {
    (bytes_max / 4).clamp(32 << 20, 256 << 20)
}

/// The settings of a store that decide how much memory its node takes.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Footprint {
    /// Most entries.
    pub entries_max: usize,
    /// Most bytes of keys and values.
    pub bytes_max: usize,
    /// Whether a full store evicts values.
    pub evicts: bool,
    /// Whether the store saves its values.
    pub saves: bool,
}

impl Footprint {
    /// A store that neither evicts nor saves.
    pub fn new(entries_max: usize, bytes_max: usize) -> Self {
        Self { entries_max, bytes_max, evicts: false, saves: false }
    }

    pub fn of(data: &DataCounts) -> Self {
        Self { evicts: data.evicts, saves: data.saving.is_some(), ..Self::new(data.entries_max, data.bytes_max) }
    }

    /// The most bytes of memory that the node takes.
    pub fn peak_bytes(self) -> u64 {
        let held = (self.bytes_max as u64).saturating_mul(TAKEOVER_FACTOR);
        // The allocator rounds a value up by at most a quarter.
        let values = held.saturating_add(held / 4);
        let entries = (self.entries_max as u64).saturating_mul(ENTRY_BYTES);
        let eviction = if self.evicts { EVICTION_BYTES } else { 0 };
        let log = if self.saves { LOG_COPIES * log_bytes_max(self.bytes_max) as u64 } else { 0 };
        values.saturating_add(entries).saturating_add(PROCESS_BYTES + eviction + log)
    }

    /// Lowers both limits by the same factor until the node fits into `memory` bytes.
    ///
    /// Keys and values keep about a sixteenth of `memory` even if that does not fit, because a store without room is of no use.
    #[must_use]
    pub fn shrunk_to(self, memory: u64) -> Self {
        let part = |steps: usize| Self {
            entries_max: self.entries_max.saturating_mul(steps) / STEPS,
            bytes_max: self.bytes_max / STEPS * steps,
            ..self
        };
        let is_small_enough = |part: &Self| part.peak_bytes() <= memory || part.bytes_max as u64 <= memory / 16;
        let smaller = (1..STEPS).rev().map(part);
        std::iter::once(self).chain(smaller).find(is_small_enough).unwrap_or(part(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: Footprint = Footprint { entries_max: 1_000_000, bytes_max: 1 << 30, evicts: false, saves: false };

    #[test]
    fn limits_that_fit_stay() {
        assert_eq!(DEFAULT.shrunk_to(DEFAULT.peak_bytes()), DEFAULT);
        assert_eq!(DEFAULT.shrunk_to(u64::MAX), DEFAULT);
    }

    #[test]
    fn shrunk_limits_fit_and_use_the_memory() {
        let saving_cache = Footprint { evicts: true, saves: true, ..DEFAULT };
        for (footprint, memory) in [(DEFAULT, 128 * MIB), (DEFAULT, 1_024 * MIB), (saving_cache, 2_048 * MIB)] {
            let peak = footprint.shrunk_to(memory).peak_bytes();
            assert!((memory - 32 * MIB..=memory).contains(&peak), "{peak} of {memory}");
        }
    }

    #[test]
    fn a_store_keeps_some_room_where_nothing_fits() {
        let saving = Footprint { saves: true, ..DEFAULT };
        assert_eq!(saving.shrunk_to(128 * MIB).bytes_max as u64, 8 * MIB);
        assert!(saving.shrunk_to(0).entries_max > 0);
    }

    #[test]
    fn the_highest_limits_do_not_overflow() {
        assert!(Footprint::new(usize::MAX, usize::MAX).peak_bytes() >= usize::MAX as u64);
    }
}
