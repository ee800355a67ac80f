//! What takes the memory of a replica, and how full that makes it.

use swimring_membership::Instant;
use swimring_proto::member_report::MemoryUse;

use swimring_ring::KeyHash;

use super::Replica;
use super::epochs::Epochs;
use super::stored::budget::{Budget, Level};
use super::stored::entries::{Room, StoreLimits};

/// A whole value is read, sent, received, stored and replicated. One node may do all of that.
const WHOLE_COPIES: usize = 5;

impl<W> Replica<W> {
    pub(crate) fn set_budget(&mut self, budget: Budget) {
        self.stored.entries.budget = budget;
    }

    pub(crate) fn resize(&mut self, budget: Budget, limits: StoreLimits) {
        self.stored.config.limits = limits;
        self.stored.entries.set_limits(limits);
        self.stored.entries.budget.resize(budget);
    }

    /// Whether the budget has room to handle a collection of so many bytes in one piece. That of any other value is in the pool.
    #[doc(hidden)]
    pub fn can_handle_whole(&self, bytes: usize) -> bool {
        !self.is_too_long(bytes) || bytes.saturating_mul(WHOLE_COPIES) <= self.stored.entries.spare_memory()
    }

    /// Whether a value can grow by so many bytes without an eviction.
    #[doc(hidden)]
    pub fn has_room_for_bytes(&self, key_hash: KeyHash, copies: u8, bytes: usize) -> bool {
        self.has_room(key_hash, copies, Room::for_bytes(bytes))
    }

    /// See [`Budget::keep_room_for_takeover`].
    pub(crate) fn keep_room_for_takeover(&mut self, growth: f64) {
        self.housekeeping.next_takeover_growth = Some(growth);
        self.follow_takeover_growth();
    }

    /// The limit falls when an epoch settles. The store would evict values for the leftovers that it is just about to drop.
    fn follow_takeover_growth(&mut self) {
        let is_dropping = self.mode.epochs().is_some_and(Epochs::is_dropping_leftovers);
        if let Some(growth) = self.housekeeping.next_takeover_growth.take_if(|_| !is_dropping) {
            self.stored.entries.budget.keep_room_for_takeover(growth);
        }
    }

    /// Charges the budget with all that is not an entry. The buffers of clients have their own part of it.
    pub(crate) fn follow_memory(&mut self, node_bytes: usize, resident_bytes: Option<usize>) {
        self.follow_takeover_growth();
        self.housekeeping.node_bytes = node_bytes;
        let other_bytes = self.other_bytes();
        let entries = &mut self.stored.entries;
        entries.budget.follow(entries.sums.memory(), other_bytes, resident_bytes);
    }

    /// Since the last measurement, logs may have been sent, and what a transfer had staged may have become entries.
    pub(super) fn recount_memory(&mut self) {
        let other_bytes = self.other_bytes();
        self.stored.entries.budget.lower_other_bytes(other_bytes);
    }

    fn other_bytes(&self) -> usize {
        self.log_bytes() + self.transfer_bytes() + self.housekeeping.node_bytes
    }

    /// The changes that wait for the disk or for replicas.
    fn log_bytes(&self) -> usize {
        self.stored.entries.log.memory() + self.mode.epochs().map_or(0, |epochs| epochs.backlog_bytes())
    }

    fn transfer_bytes(&self) -> usize {
        self.mode.transfers().staging.memory() + self.stored.entries.snapshot_memory()
    }

    /// Without what only its node knows.
    pub(crate) fn memory_use(&self, now: Instant) -> MemoryUse {
        let entries = &self.stored.entries;
        let percent = 100.0 * entries.budget.fill(entries.sums.memory());
        MemoryUse {
            budget: entries.budget.bytes().map(|bytes| bytes as u64),
            fill_percent: entries.budget.bytes().map(|_| percent as u16),
            values: entries.sums.values.memory as u64,
            values_max: entries.budget.bytes().map(|_| entries.budget.usual_limit() as u64),
            tombstones: entries.sums.tombstones.memory as u64,
            logs: self.log_bytes() as u64,
            transfers: self.transfer_bytes() as u64,
            has_nothing_to_evict: self.has_nothing_to_evict(now),
            ..MemoryUse::default()
        }
    }

    /// What other members compare the bytes of this store with, also to see whether a takeover would fit.
    pub(crate) fn effective_limits(&self) -> StoreLimits {
        self.limits_within(self.stored.entries.budget.usual_limit())
    }

    /// Where the writes of clients stop now. Their alerts compare the bytes of a store with this.
    pub(crate) fn limits_of_clients(&self) -> StoreLimits {
        self.limits_within(self.stored.entries.budget.limit(Level::Clients))
    }

    /// The limits, lowered to what fits into so much memory if further values are like the present ones.
    fn limits_within(&self, memory: usize) -> StoreLimits {
        let entries = &self.stored.entries;
        let limits = entries.limits();
        if entries.budget.bytes().is_none() {
            return limits;
        }
        let values = entries.sums.values;
        let memory_max = memory.saturating_sub(entries.sums.tombstones.memory);
        // The first few values say little about the others.
        let assumed = memory_max.saturating_sub(values.memory) / 8;
        let payload_share = (values.bytes + assumed) as f64 / (values.memory + assumed).max(1) as f64;
        StoreLimits { bytes_max: limits.bytes_max.min((memory_max as f64 * payload_share) as usize), ..limits }
    }
}
