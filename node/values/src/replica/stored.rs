//! What a node stores: entries, collections and entities with their versions, and the callers that wait for them.
//!
//! It knows which keys the node serves, but not how it has come to serve them. It knows no messages and no files.
//!
//! Versions, and all *HLC times*, are readings of the hybrid logical clock that the stores share. A deleted or expired
//! value leaves a *tombstone* for a while, so that an outdated copy cannot bring it back.

use std::sync::Arc;

use swimring_membership::{Instant, NodeId};
use swimring_ring::KeyHash;

use self::agenda::Agenda;
use self::budget::Level;
use self::cells::{Cells, Layout};
use self::clock::HybridClock;
use self::durability::Durability;
use self::encoding::Item;
use self::entries::{Change, Entries, Eviction, Evictions, KeyValue, Room, StoreLimits};
use self::past::Past;
use self::reservations::Reservations;
use self::tombstones::DroppedTombstones;
use self::versions::{EARLIEST_TIME, Versions};
use self::view::ClusterView;
use self::wakeups::Wakeups;

pub(crate) mod agenda;
pub mod alarm;
pub(crate) mod arcs;
pub(crate) mod budget;
pub mod cells;
pub(super) mod clock;
#[doc(hidden)]
pub mod collection;
pub(crate) mod copies;
pub mod counter;
pub(crate) mod durability;
pub mod encoding;
pub mod entity;
pub mod entries;
pub mod history;
pub(crate) mod lineage;
pub(crate) mod log;
pub(crate) mod outbox;
pub(crate) mod past;
pub(crate) mod patch;
pub(crate) mod positions;
#[doc(hidden)]
pub mod receipts;
pub(crate) mod requests;
pub(super) mod reservations;
mod stripe;
pub(super) mod tombstones;
pub(super) mod versions;
pub(crate) mod view;
pub(super) mod wakeups;

/// The number of groups, as a power of two. With a million entries each group has about 250, and a look at all of them takes less
/// than a microsecond.
pub const GROUPS_LOG2: u32 = 12;

/// What a message has besides the key and the value of its only entry, in bytes.
pub(super) const FRAME_BYTES: usize = 64;

/// Whether an operation may run here now.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Access {
    /// It may.
    Served,
    /// This node owns the key, and is still claiming it.
    Claiming,
    /// Another node owns the key, or none.
    Elsewhere,
}

/// The fixed settings of a store.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct StoreConfig {
    /// The node.
    pub me: NodeId,
    /// The random id of the process.
    pub process_id: u64,
    /// How the ring is divided.
    pub layout: Layout,
    /// The most that is kept.
    pub limits: StoreLimits,
    /// The longest message to another process, in bytes.
    pub message_bytes_max: usize,
    /// Seeds the hash tables. Clients must not learn it, or they could choose keys that collide.
    pub seed: u64,
    /// Makes the memory for a key and a value.
    pub allocate: fn(&[u8], &[u8]) -> KeyValue,
}

/// What a write depends on.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Basis {
    /// It replaces whatever the key has, like `SET`, `DEL` and `Map::put`.
    Nothing,
    /// It builds on the earlier value or on its absence, like `INCR`, `LPUSH`, `SET NX` and a method.
    EarlierValue,
    /// It only records an attempt of an effect, and has to lose against any other write that builds on the same version.
    Attempt,
}

/// How a new value is kept: its expiry and its copies.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct WriteOptions {
    /// When the value expires.
    pub expires: Option<Instant>,
    /// How many other nodes keep a copy, at most [`COPIES_MAX`](entries::COPIES_MAX).
    pub copies: u8,
    /// Whether answers that depend on the value wait until the copies exist.
    pub awaits_copies: bool,
}

/// One version of an entry, as a position that stays valid when the entry moves in memory.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) struct VersionRef {
    pub(crate) group: u16,
    /// See [`Entries::key_number`].
    pub(crate) key: u64,
    pub(crate) version: u64,
}

/// `W` names a caller that waits.
#[derive(Debug)]
pub(crate) struct Stored<W> {
    pub(super) config: StoreConfig,
    pub(crate) entries: Entries,
    /// `None` until the first view.
    pub(super) view: Option<Arc<ClusterView>>,
    /// The cells that this process serves, or served until now: it knows everything that was written there.
    pub(super) serving: Cells,
    pub(super) clock: HybridClock,
    pub(super) versions: Versions,
    pub(super) past: Past,
    pub(crate) durability: Durability,
    pub(super) evictions: Evictions,
    /// Whether there are other members, and all of them have `Formats::SHARED_ROOM`.
    pub(super) shares_room: bool,
    dropped_tombstones: DroppedTombstones,
    /// What transfers have sent, received or found to be there.
    pub(super) moved_bytes: u64,

    // Callers that wait, and those that can continue.
    reservations: Reservations<W>,
    wakeups: Wakeups<W>,
    agenda: Agenda<W>,
    pub(super) released: Vec<W>,
    /// Callers whose operations have run, and will never be confirmed.
    pub(super) doubted: Vec<W>,
}

impl<W> Stored<W> {
    pub(super) fn new(config: StoreConfig) -> Self {
        let mut clock = HybridClock::default();
        clock.propose(Instant::ORIGIN, EARLIEST_TIME);
        Self {
            config,
            entries: Entries::new(config.layout, config.limits, config.seed),
            view: None,
            serving: Cells::none(config.layout),
            clock,
            versions: Versions::new(config.process_id),
            past: Past::default(),
            durability: Durability::default(),
            evictions: Evictions::default(),
            shares_room: false,
            dropped_tombstones: DroppedTombstones::default(),
            moved_bytes: 0,
            reservations: Reservations::default(),
            wakeups: Wakeups::default(),
            agenda: Agenda::default(),
            released: Vec::new(),
            doubted: Vec::new(),
        }
    }

    pub(super) fn follow(&mut self, view: Arc<ClusterView>) {
        self.versions.note_new_view();
        self.shares_room = !view.others.is_empty() && view.shares_room();
        self.view = Some(view);
    }

    /// Whether an operation for a key at `key_hash` may run here now.
    pub(super) fn access(&self, key_hash: KeyHash) -> Access {
        if !self.view.as_ref().is_some_and(|view| view.owned.has(key_hash)) {
            Access::Elsewhere
        } else if self.serving.has(key_hash) {
            Access::Served
        } else {
            Access::Claiming
        }
    }

    /// Whether the node owns any keys.
    pub(super) fn owns_keys(&self) -> bool {
        self.view.as_ref().is_some_and(|view| !view.owned.is_empty())
    }

    /// How many entries other nodes still have to take over from this one, tombstones included. 0 if no node could.
    pub(crate) fn leftovers(&self) -> usize {
        let can_take = |view: &ClusterView| {
            !view.ring.members().is_empty() || !view.down.is_empty() || view.others.values().any(|other| other.joins)
        };
        let held = self.entries.len() + self.entries.deleted();
        if self.view.as_deref().is_some_and(can_take) { held } else { 0 }
    }

    /// Takes an entry of another store, which `patch` may have made of the present one, whatever the limits say.
    pub(super) fn take(&mut self, change: Change, patch: Option<&[u8]>) {
        match patch {
            Some(patch) => self.entries.replace_patched(change, patch, false),
            None => self.entries.replace(change),
        }
    }

    /// Whether the store gets back to the level of clients by itself, because values that it holds are evicted.
    pub(super) fn makes_room(&self) -> bool {
        let Evictions { policy, exhausted_at, .. } = self.evictions;
        policy != Eviction::None && exhausted_at.is_none() && self.shares_room
    }

    /// Under epochs: whether owners have to stop the writes of which this store would get replicas.
    pub(super) fn is_full_holder(&self) -> bool {
        let one_more = Room { entries: 1, bytes: 0 };
        let level = if self.makes_room() { Level::HalfReserve } else { Level::Clients };
        !self.entries.fits_limits(one_more, Level::WholeReserve) || !self.entries.fits_budget(one_more, level)
    }

    /// Makes the memory for a key and a value.
    pub(super) fn allocate(&self, key: &[u8], value: &[u8]) -> KeyValue {
        (self.config.allocate)(key, value)
    }

    pub(super) fn change_of(&self, item: &Item<'_>, expires: Option<Instant>) -> Change {
        item.to_change(self.allocate(item.key.0, item.value.0), expires)
    }

    pub(super) fn note_moved(&mut self, bytes: usize) {
        self.moved_bytes += bytes as u64;
    }

    /// For the entries of transfers, which wait for the disk by themselves. So a group of any size fits into the log.
    pub(super) fn log_beyond_limit<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        self.entries.log.is_rewriting = true;
        let changed = change(self);
        self.entries.log.is_rewriting = false;
        changed
    }

    /// The number of a key hash's cell in its group.
    pub(super) fn cell(&self, key_hash: KeyHash) -> u16 {
        let layout = self.config.layout;
        (layout.cell_of(key_hash) & (layout.cells_of_group() - 1)) as u16
    }

    pub(super) fn group(&self, key_hash: KeyHash) -> u16 {
        self.config.layout.group_of(key_hash) as u16
    }

    /// The present by the [`HybridClock`].
    pub(super) fn time(&self, now: Instant) -> u64 {
        self.clock.at(now)
    }

    /// Updates what waits for a key that this node has just written. `due`: when its first timer is.
    pub(super) fn on_write(&mut self, now: Instant, key_hash: KeyHash, change: VersionRef, due: Option<u64>) {
        self.schedule(now, change.group, change.key, due);
        self.plan_after_write(now, change.group, change.key, due.is_some());
        self.release_watchers_of_key(key_hash, change.key);
    }

    pub(super) fn assert_invariants(&self, group: usize) {
        assert!(self.versions.settled() <= self.versions.last(), "only versions that exist are settled");
        self.assert_agenda();
        for entry in self.entries.group(group) {
            assert_eq!(self.entries.group_of(entry.key_hash()), group);
            assert!(entry.version() <= self.versions.last(), "the next write of a key gets a higher version");
            assert!(!entry.is_deleted() || entry.expires().is_some(), "a tombstone is looked at again");
        }
    }
}
