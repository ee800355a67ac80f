//! The entries that a node keeps, and how they follow their keys from one owner to the next.
//!
//! A replica has six parts. Each owns its fields, and uses only those to its left:
//!
//! ```text
//! stored <- transfer <- outages <- saving
//!                               <- moving
//!                    <- epochs
//! ```
//!
//! Only `Replica` knows them all. Its `Mode` is either `moving` or `epochs`, which copies and moves the entries.
//! `room` decides for both modes whether a write fits.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::member_report::LostValues;
use swimring_proto::report::{DataCounts, DeathImpact};
use swimring_ring::KeyHash;

#[cfg(feature = "store")]
pub(crate) use self::epochs::{Receipt, is_segment};
pub use self::holdings::GroupPositions;
use self::mode::Mode;
use self::moving::Moving;
pub use self::moving::{MESSAGE_BYTES_MAX_MIN, Merger};
pub use self::outages::missing::Told;
use self::room::Housekeeping;
#[doc(hidden)]
pub use self::room::{GrowthBound, Intent};
use self::saving::Saving;
use self::stored::Stored;
use self::stored::durability::Step;
use self::stored::entries::{Entries, Entry, Eviction, KeyCounts};
pub use self::stored::requests::{Outgoing, Progress, RequestOutcome};
pub use self::stored::tombstones::DroppedTombstones;
use self::stored::versions::EARLIEST_TIME;
pub use self::stored::wakeups::WatcherId;
pub use self::stored::{Access, Basis, GROUPS_LOG2, StoreConfig, WriteOptions};
use self::switching::Switch;
#[cfg(feature = "store")]
pub(crate) use self::transfer::has_sent as is_transfer;

pub mod compat;
mod delegation;
mod epochs;
mod files;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
#[cfg(test)]
mod golden;
mod holdings;
mod memory;
mod mode;
pub mod moving;
mod outages;
mod rebalancing;
mod room;
pub mod saving;
pub mod stored;
mod switching;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;
mod writes;

/// The entries of one node. `W` names a caller that waits.
#[derive(Debug)]
pub struct Replica<W> {
    pub(crate) stored: Stored<W>,
    pub(crate) saving: Saving,
    mode: Mode<W>,
    switch: Switch,
    housekeeping: Housekeeping,
    /// While a store that syncs has no epochs: the callers that wait for its disk, the earliest step first.
    unsynced: Vec<(Step, W)>,
    /// See [`worked`](Self::worked).
    worked: AtomicUsize,
}

impl<W> Replica<W> {
    /// An empty store.
    pub fn new(config: StoreConfig) -> Self {
        Self {
            stored: Stored::new(config),
            saving: Saving::default(),
            mode: Mode::Moving(Box::new(Moving::new(config))),
            switch: Switch::default(),
            housekeeping: Housekeeping::default(),
            unsynced: Vec::new(),
            worked: AtomicUsize::new(0),
        }
    }

    /// Tells the store its machine's time of day, for the case that no other store knows the time.
    pub fn set_time_of_day(&mut self, now: Instant, time_of_day: Duration) {
        self.stored.clock.propose(now, time_of_day.max(EARLIEST_TIME));
    }

    /// The entries.
    pub fn entries(&self) -> &Entries {
        &self.stored.entries
    }

    /// Indexes some entries of a large group for a scan. Returns whether more are left.
    #[doc(hidden)]
    pub fn rank_some(&mut self, group: usize) -> bool {
        self.stored.entries.rank_some(group)
    }

    /// Whether it has completed the claims of all keys that it owns.
    #[doc(hidden)]
    pub fn serves_all_owned(&self) -> bool {
        self.stored.view.as_ref().is_some_and(|view| view.owned.is_among(&self.stored.serving))
    }

    /// The Redis keys that this node serves. `None`: it has done a part of the work, so ask again.
    #[doc(hidden)]
    pub fn count_keys(&mut self, now: Instant) -> Option<KeyCounts> {
        let Stored { entries, view, serving, .. } = &mut self.stored;
        entries.count_keys(now, view.as_ref().map_or(serving, |view| &view.owned), serving)
    }

    /// Drops the entries of other owners, in a store that cannot hand them over. With `all`, drops its own as well.
    pub fn drop_lost(&mut self, all: bool) {
        let Some(view) = &self.stored.view else { return };
        let owned = &view.owned;
        for group in 0..self.stored.config.layout.groups() as u16 {
            self.stored.entries.retain(group.into(), |entry| !all && owned.has(entry.key_hash()));
        }
    }

    /// How many bytes of values operations have read and written so far. The sum wraps around.
    #[doc(hidden)]
    pub fn worked(&self) -> usize {
        self.worked.load(Relaxed)
    }

    /// Adds to [`worked`](Self::worked).
    #[doc(hidden)]
    pub fn note_work(&self, bytes: usize) {
        self.worked.store(self.worked().wrapping_add(bytes), Relaxed);
    }

    /// The value of a key that this node serves.
    pub fn get(&self, now: Instant, key_hash: KeyHash, key: &[u8]) -> Option<&Entry> {
        self.stored.entries.get(now, key_hash, key)
    }

    /// The next caller that can continue: its copies exist, its claim has ended, or its key has another owner.
    pub fn poll_released(&mut self) -> Option<W> {
        self.stored.released.pop()
    }

    /// The next caller whose operation has run, and may or may not last.
    pub(crate) fn poll_doubted(&mut self) -> Option<W> {
        self.stored.doubted.pop()
    }

    /// Whether [`handle_timeout`](Self::handle_timeout) has something to do before `planned`, because of what has just happened.
    pub fn is_due_before(&self, now: Instant, planned: Instant) -> bool {
        self.poll_timeout(now).is_some_and(|next| next < planned)
    }

    /// What a node tells others of its values, if each has so many `copies`.
    pub fn counts(&self, now: Instant, copies: u8) -> DataCounts {
        let limits = self.effective_limits();
        let progress = self.progress();
        DataCounts {
            entries: self.stored.entries.len(),
            bytes: self.stored.entries.bytes(),
            entries_max: limits.entries_max,
            bytes_max: limits.bytes_max,
            claiming: progress.claiming,
            copying: progress.copying,
            repairing: progress.repairing,
            offering: progress.offering,
            checking: progress.checking,
            missing_copies: self.missing_copies(),
            toll: self.toll(now, copies),
            evicts: self.stored.evictions.policy != Eviction::None,
            evicted: self.evicted(),
            saving: None,
        }
    }

    /// Whether any member is lost. If not, no key is in a gap.
    #[doc(hidden)]
    pub fn has_losses(&self) -> bool {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.has_missing(),
            Mode::Moving(moving) => moving.outages.gaps().has_losses(),
        }
    }

    /// The names of the lost members that may have values with so many copies: any, or one at `key_hash`. Empty: there is no gap.
    pub(crate) fn awaited_members(&self, key_hash: Option<KeyHash>, copies: u8) -> BTreeSet<String> {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.awaited_members(key_hash),
            Mode::Moving(moving) => moving.outages.gaps().awaited(key_hash, copies),
        }
    }

    /// Whether values still lack copies because a member is lost.
    pub fn is_restoring(&self) -> bool {
        self.mode.outages().gaps().are_being_restored()
    }

    /// What the last deaths have cost, if each value had so many `copies`. `None` if there was no death.
    pub fn toll(&self, now: Instant, copies: u8) -> Option<DeathImpact> {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.toll(now),
            Mode::Moving(moving) => moving.outages.toll(now, copies),
        }
    }

    /// The gaps of values with so many copies that have recently ended without these values.
    pub(crate) fn lost_values(&self, now: Instant, copies: u8) -> Option<LostValues> {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.lost_values(now),
            Mode::Moving(moving) => moving.outages.lost_values(now, copies),
        }
    }

    /// The names of the members of the next such gap that is not logged yet.
    pub(crate) fn poll_lost_values(&mut self, copies: u8) -> Option<BTreeSet<String>> {
        match &mut self.mode {
            Mode::Epochs(epochs, _) => epochs.poll_lost_values(),
            Mode::Moving(moving) => moving.outages.poll_lost_values(copies),
        }
    }
}
