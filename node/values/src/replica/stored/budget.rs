//! The memory that a store may take, and how it is divided.
//!
//! ```text
//! 0 %                                 80 %          90 %                  100 %
//! | entries, tombstones, logs, transfers |  replicas  |  buffers of clients  |
//! ```

use std::time::Duration;

/// How often an owner asks a holder without room whether that has changed.
pub(crate) const PROBED_EVERY: Duration = Duration::from_millis(250);
/// The program, its threads, its rings and its connections to other nodes.
const PROCESS_BYTES: usize = 64 << 20;
/// What they usually take.
const USUAL_PROGRAM_BYTES: usize = 36 << 20;
/// One long write may borrow this. With it, a full node of 256 MiB takes the longest value.
pub(crate) const UNUSED_BY_PROGRAM_BYTES: usize = PROCESS_BYTES - USUAL_PROGRAM_BYTES;
/// So much of the budget may be uncounted without a look for its cause.
const TOLERATED_PERCENT: usize = 5;
/// An entry besides its key and value: its place in its group and in the index, and their spare capacity.
pub(crate) const ENTRY_BYTES: usize = 128;
/// From this length on, a value has its own pages.
pub(super) const PAGES_FROM: usize = 128 << 10;
const PAGE_BYTES: usize = 4 << 10;

/// How full a store may get by a change.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Level {
    /// The writes of clients stop here, or evict other values.
    Clients,
    /// For deliveries, which free their senders, and for prefills.
    HalfReserve,
    /// For what other nodes have accepted, and for timers and the steps of effects.
    WholeReserve,
}

impl Level {
    /// The most entries or bytes at this level, if the store is configured for `limit`.
    pub(crate) fn of_limit(self, limit: usize) -> usize {
        match self {
            Self::Clients => limit,
            Self::HalfReserve => limit.saturating_add(limit / 2),
            Self::WholeReserve => limit.saturating_mul(2),
        }
    }

    fn percent_of_budget(self) -> usize {
        match self {
            Self::Clients => 80,
            Self::HalfReserve => 85,
            Self::WholeReserve => 90,
        }
    }
}

/// A limit for all memory of a store.
#[derive(Copy, Clone, PartialEq, Debug)]
pub(crate) struct Budget {
    /// As the operator has set it.
    bytes: usize,
    /// Whether `bytes` is for the whole process, and not for the store's part of an application.
    covers_process: bool,
    /// By this factor the store would grow if it could not refuse the replicas of a member that crashes.
    takeover_growth: f64,
    /// What the store has counted besides its entries.
    other_bytes: usize,
    /// What the process has beyond all that is counted.
    uncounted_bytes: usize,
}

impl Budget {
    pub(crate) const UNLIMITED: Self = Self::of_store(usize::MAX);

    pub(crate) const fn of_store(bytes: usize) -> Self {
        Self { bytes, covers_process: false, takeover_growth: 1.0, other_bytes: 0, uncounted_bytes: 0 }
    }

    pub(crate) const fn of_process(bytes: usize) -> Self {
        Self { covers_process: true, ..Self::of_store(bytes) }
    }

    /// `None`: there is no limit.
    pub(crate) fn bytes(self) -> Option<usize> {
        Some(self.bytes).filter(|bytes| *bytes < usize::MAX)
    }

    pub(crate) fn covers_process(self) -> bool {
        self.covers_process
    }

    /// Whether the program alone may take all of it.
    pub(crate) fn is_too_small(self) -> bool {
        self.covers_process && self.bytes <= PROCESS_BYTES
    }

    /// What is left for the store. That is never nothing, because a store without room is of no use.
    pub(crate) fn room(self) -> usize {
        if self.covers_process { self.bytes.saturating_sub(PROCESS_BYTES).max(self.bytes / 4) } else { self.bytes }
    }

    fn percent(self, percent: usize) -> usize {
        self.room() / 100 * percent
    }

    /// The most bytes in the buffers of all clients.
    pub(crate) fn client_bytes_max(self) -> usize {
        self.percent(100 - Level::WholeReserve.percent_of_budget())
    }

    /// The most memory that the store may count at a level.
    fn counted_max(self, level: Level) -> usize {
        let usual = self.percent(level.percent_of_budget());
        let before_takeover = self.percent(Level::WholeReserve.percent_of_budget()) as f64 / self.takeover_growth;
        if level == Level::Clients { usual.min(before_takeover as usize) } else { usual }
    }

    /// The most memory that clients may give to entries, apart from what changes from moment to moment.
    pub(crate) fn usual_limit(self) -> usize {
        self.percent(Level::Clients.percent_of_budget())
    }

    /// The most memory that entries may take now. The resident memory does not lower it: an eviction frees none of that at
    /// once, so each one would call for the next.
    pub(crate) fn limit(self, level: Level) -> usize {
        self.counted_max(level).saturating_sub(self.other_bytes)
    }

    pub(crate) fn spare(self, entry_bytes: usize) -> usize {
        self.room().saturating_sub(entry_bytes + self.other_bytes)
    }

    /// Logs and replicas take a part of the reserve for a moment. Only the replicas of a lost member take most of it, and for long.
    #[cfg(feature = "store")]
    pub(crate) fn lasting_spare(self, entry_bytes: usize) -> usize {
        let has_taken_reserve = entry_bytes > self.counted_max(Level::HalfReserve);
        let lasting_bytes = if has_taken_reserve { entry_bytes } else { entry_bytes.min(self.usual_limit()) };
        self.room().saturating_sub(lasting_bytes)
    }

    /// At 1, clients can add nothing.
    pub(crate) fn fill(self, entry_bytes: usize) -> f64 {
        match self.counted_max(Level::Clients) {
            0 => 1.0,
            most => (entry_bytes + self.other_bytes) as f64 / most as f64,
        }
    }

    /// Takes the size of another budget, and keeps what it has noted.
    pub(crate) fn resize(&mut self, Self { bytes, covers_process, .. }: Self) {
        *self = Self { bytes, covers_process, ..*self };
    }

    pub(crate) fn keep_room_for_takeover(&mut self, growth: f64) {
        self.takeover_growth = growth;
    }

    /// Notes what the store has counted, and what the process really has. The allocator may keep memory of removed values.
    pub(crate) fn follow(&mut self, entry_bytes: usize, other_bytes: usize, resident_bytes: Option<usize>) {
        let counted = USUAL_PROGRAM_BYTES + entry_bytes + other_bytes;
        let resident = resident_bytes.filter(|_| self.covers_process).unwrap_or(0);
        self.other_bytes = other_bytes;
        self.uncounted_bytes = resident.saturating_sub(counted);
        self.assert_invariants();
    }

    fn assert_invariants(self) {
        let levels = [Level::Clients, Level::HalfReserve, Level::WholeReserve];
        debug_assert!(
            levels.map(|level| self.limit(level)).is_sorted(),
            "what a client may write fits into each reserve"
        );
        debug_assert!(
            self.counted_max(Level::WholeReserve) + self.client_bytes_max() <= self.room(),
            "the entries and the buffers of clients fit together"
        );
    }

    /// For what has shrunk since [`follow`](Self::follow).
    pub(crate) fn lower_other_bytes(&mut self, bytes: usize) {
        self.other_bytes = self.other_bytes.min(bytes);
    }

    /// Whether so much is uncounted that it takes the reserve, or soon will.
    pub(crate) fn lacks_uncounted_memory(self, entry_bytes: usize) -> bool {
        let tolerated = self.percent(TOLERATED_PERCENT);
        let taken = entry_bytes + self.other_bytes + self.uncounted_bytes;
        self.uncounted_bytes > tolerated && taken + tolerated > self.counted_max(Level::Clients)
    }
}

/// The memory that an allocator takes for so many bytes. Its sizes have four steps from one power of two to the next.
pub(crate) fn allocated(bytes: usize) -> usize {
    let step = if bytes >= PAGES_FROM { PAGE_BYTES } else { (bytes.next_power_of_two() / 8).max(16) };
    (bytes + step - 1) & !(step - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: usize = 1_000 << 20;

    fn percent_at(budget: Budget, level: Level) -> usize {
        (budget.limit(level) as f64 / ROOM as f64 * 100.0).round() as usize
    }

    #[test]
    fn clients_stop_so_early_that_a_takeover_fits() {
        let mut budget = Budget::of_store(ROOM);
        for (growth, expected) in [(1.0, 80), (1.1, 80), (1.25, 72), (1.5, 60)] {
            budget.keep_room_for_takeover(growth);
            assert_eq!([Level::Clients, Level::WholeReserve].map(|level| percent_at(budget, level)), [expected, 90]);
        }
    }

    #[test]
    fn resident_memory_that_nothing_explains_lowers_no_limit() {
        let mut budget = Budget::of_process(PROCESS_BYTES + ROOM);
        budget.follow(ROOM / 10, ROOM / 100, Some(PROCESS_BYTES + ROOM));
        assert_eq!([Level::Clients, Level::WholeReserve].map(|level| percent_at(budget, level)), [79, 89]);
        assert_eq!((budget.fill(ROOM / 10) * 100.0).round(), 14.0);
    }

    #[test]
    fn only_a_process_that_is_nearly_full_lacks_its_uncounted_memory() {
        let lacks = |mut budget: Budget, resident| {
            budget.follow(ROOM / 10, 0, Some(PROCESS_BYTES + resident));
            budget.lacks_uncounted_memory(ROOM / 10)
        };
        assert!(lacks(Budget::of_process(PROCESS_BYTES + ROOM), ROOM / 10 * 8));
        assert!(!lacks(Budget::of_process(PROCESS_BYTES + ROOM), ROOM / 2));
        assert!(!lacks(Budget::of_store(ROOM), ROOM));
    }

    #[cfg(feature = "store")]
    #[test]
    fn only_entries_that_take_most_of_the_reserve_leave_a_long_write_less_than_a_fifth() {
        let mut budget = Budget::of_store(ROOM);
        budget.follow(0, ROOM / 10, None);
        let spare_at = |percent| budget.lasting_spare(ROOM / 100 * percent) / (ROOM / 100);
        assert_eq!([50, 80, 84, 90].map(spare_at), [50, 20, 20, 10]);
    }

    #[test]
    fn allocations_are_rounded_up() {
        assert_eq!([0, 35, 128, 129, 2_019, 2_049].map(allocated), [0, 48, 128, 160, 2_048, 2_560]);
        assert_eq!(allocated(PAGES_FROM + 1), PAGES_FROM + PAGE_BYTES);
    }
}
