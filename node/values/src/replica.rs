//! The entries that a node keeps, and how they follow their keys from one owner to the next.
//!
//! The node that the ring names *claims* its arcs before it serves them: it asks the other processes what they have. A process
//! that served an arc until then gives it up, and no other has to be asked. If that process is gone, the claimant asks the next
//! nodes of the ring, which have the copies. If it does not know who served the arc, it asks all members. Each change has a version
//! that is higher than all earlier ones of the key, so a node keeps the higher of two versions. Messages may arrive late or twice.
//!
//! The owner *copies* changes to the next nodes of the ring. A node that has entries of another owner *offers* them to it, until
//! the owner and enough other nodes have them.
//!
//! All three compare entries with the current ring: after each change of the members, every group of entries is checked.
//! The driver carries requests to other processes, and the answers back.
//!
//! Versions, and all *HLC times*, are readings of the hybrid logical clock that the stores share. A deleted or expired value leaves a
//! *tombstone* for a while, so that an outdated copy cannot bring it back.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring_membership::{Instant, NodeId};
use swimring_ring::KeyHash;

use self::agenda::Agenda;
use self::barrier::Barrier;
use self::cells::Layout;
use self::checks::Checks;
use self::claims::Claims;
use self::clock::HybridClock;
use self::conflicts::Conflicts;
use self::copies::AwaitedCopies;
use self::deaths::Deaths;
use self::entries::{Entries, Entry, KeyValue, StoreLimits};
use self::gaps::Gaps;
pub use self::guesses::Basis;
use self::guesses::{EARLIEST_TIME, Guesses};
use self::holders::KnownHolders;
use self::losses::Trouble;
use self::majority::Majority;
pub use self::merging::Merger;
use self::missing::Missing;
use self::peers::Peers;
pub use self::progress::Progress;
pub use self::requests::{Outgoing, RequestOutcome};
use self::requests::{RETRY_AFTER, Requests, Sent};
use self::reservations::Reservations;
use self::saving::Saving;
pub use self::tombstones::DroppedTombstones;
use self::versions::Versions;
pub use self::view::StoreView;
use self::wakeups::Wakeups;
pub use self::wakeups::WatcherId;
use self::writes::Evictions;
#[cfg(feature = "store")]
pub(crate) use self::writes::Reserve;

pub(crate) mod agenda;
mod backoff;
pub mod barrier;
pub mod cells;
mod changes;
mod checks;
mod claims;
mod clock;
#[doc(hidden)]
pub mod collection;
mod conflicts;
mod copies;
pub mod counter;
pub mod deaths;
pub mod entity;
pub mod entries;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gaps;
#[cfg(test)]
mod golden;
mod group_map;
mod group_set;
mod guesses;
pub mod history;
mod holders;
mod invariants;
mod losses;
mod majority;
mod merging;
pub mod message;
mod missing;
mod offers;
pub(crate) mod outbox;
mod peer;
mod peers;
mod progress;
mod requests;
mod reservations;
pub mod saving;
mod store_tree;
#[cfg(test)]
mod tests;
mod tombstones;
mod tree;
mod versions;
mod view;
mod wakeups;
mod window;
mod writes;

/// The number of groups, as a power of two. With a million entries each group has about 250, and a look at all of them takes less
/// than a microsecond.
pub const GROUPS_LOG2: u32 = 12;
/// About how many bytes of entries one message carries.
const MESSAGE_BYTES: usize = 128 << 10;
/// What a message has besides the key and the value of its only entry, in bytes.
const FRAME_BYTES: usize = 64;
/// The shortest limit for messages with which stores can talk to each other: offers of many entries take up to half of it.
pub const MESSAGE_BYTES_MAX_MIN: usize = 1 << 20;
/// One turn checks at least so many groups, and goes on until it has seen so many entries. What it finds leaves in one message for each peer.
const GROUPS_OF_TURN: usize = 16;
const ENTRIES_OF_TURN: usize = 1_024;

/// Whether an operation may run here now.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Access {
    /// It may.
    Served,
    /// This node owns the key, and is still claiming it. See [`Replica::await_claim`].
    Claiming,
    /// Another node owns the key, or none.
    Elsewhere,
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

/// The entries of one node. `W` names a caller that waits.
#[derive(Debug)]
pub struct Replica<W> {
    config: StoreConfig,
    entries: Entries,
    /// `None` until the first view.
    view: Option<StoreView>,
    clock: HybridClock,
    versions: Versions,

    // The other stores, and how entries move between them.
    peers: Peers,
    known_holders: KnownHolders,
    claims: Claims<W>,
    awaited: AwaitedCopies<W>,
    checks: Checks,
    requests: Requests,

    // Crashes and partitions.
    missing: Missing,
    deaths: Deaths,
    trouble: Trouble,
    gaps: Gaps,
    guesses: Guesses,
    barrier: Barrier,
    conflicts: Conflicts,
    majority: Majority,
    merger: Option<Arc<dyn Merger>>,

    // Callers that wait, and those that can go on.
    reservations: Reservations<W>,
    wakeups: Wakeups<W>,
    agenda: Agenda<W>,
    released: Vec<W>,

    evictions: Evictions,
    dropped_tombstones: DroppedTombstones,
    saving: Saving,
    /// See [`worked`](Self::worked).
    worked: AtomicUsize,
}

impl<W> Replica<W> {
    /// An empty store.
    pub fn new(config: StoreConfig) -> Self {
        let mut clock = HybridClock::default();
        clock.propose(Instant::ORIGIN, EARLIEST_TIME);
        Self {
            config,
            entries: Entries::new(config.layout, config.limits, config.seed),
            view: None,
            clock,
            versions: Versions::new(config.process_id),
            peers: Peers::default(),
            known_holders: KnownHolders::default(),
            claims: Claims::new(config.layout),
            awaited: AwaitedCopies::default(),
            checks: Checks::new(config.layout),
            requests: Requests::default(),
            missing: Missing::default(),
            deaths: Deaths::default(),
            trouble: Trouble::default(),
            gaps: Gaps::default(),
            guesses: Guesses::default(),
            barrier: Barrier::default(),
            conflicts: Conflicts::default(),
            majority: Majority::default(),
            merger: None,
            reservations: Reservations::default(),
            wakeups: Wakeups::default(),
            agenda: Agenda::default(),
            released: Vec::new(),
            evictions: Evictions::default(),
            dropped_tombstones: DroppedTombstones::default(),
            saving: Saving::default(),
            worked: AtomicUsize::new(0),
        }
    }

    /// Tells the store its machine's time of day, for the case that no other store knows the time.
    pub fn set_time_of_day(&mut self, now: Instant, time_of_day: Duration) {
        self.clock.propose(now, time_of_day.max(EARLIEST_TIME));
    }

    /// The entries.
    pub fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Follows a new view. To be called before any operation runs under it.
    pub fn observe(&mut self, now: Instant, view: StoreView) {
        // Until the view is replaced below, these steps compare it with the previous one.
        self.note_deaths(now, &view);
        self.note_losses(now, &view);
        self.note_shrinking(now, &view);
        let must_claim_anew = self.may_have_shared_keys(&view);
        let has_same_places = self.view.as_ref().is_some_and(|previous| previous.places_like(&view));
        let moves_nothing = has_same_places && !must_claim_anew && !self.claims.needs_renewal();
        let returned = self.peers.observe(&view.others, self.time(now));
        self.note_returns(view.retaken);
        self.missing.observe(now, &view);
        self.saving.note_new_losses();
        self.versions.note_new_view();

        let digest = view.ring.digest();
        let mut previous_ring = self.view.replace(view).map(|previous| previous.ring);
        if moves_nothing {
            return self.assert_invariants();
        }
        self.forget_holders();
        self.give_up_to(&returned);
        if must_claim_anew {
            self.claims.stop_serving();
            previous_ring = None;
        }
        if previous_ring.as_ref().is_none_or(|ring| ring.digest() != digest) {
            self.on_new_ring(now);
        }

        self.follow_members(now);
        self.renew_claims(now, previous_ring.as_deref());
        self.release_watchers_of_moved_keys();
        self.send_pending(now);
        self.checks.begin_all(now);
        self.assert_invariants();
    }

    /// Whether other nodes may have served this node's keys before this view.
    fn may_have_shared_keys(&self, view: &StoreView) -> bool {
        // Two nodes that began alone may both have served all keys.
        let meets_owners = || view.others.iter().any(|(_, is_joining)| !is_joining);
        view.retaken || self.peers.is_empty() && meets_owners()
    }

    /// Drops what was only valid under the previous ring.
    fn on_new_ring(&mut self, now: Instant) {
        self.claims.note_new_ring(now);
        self.majority.note_new_ring(now);
        self.versions.note_new_ring();
        let time = self.time(now);
        for (node, peer) in self.peers.iter_mut() {
            peer.counts_since = time;
            peer.offers_paused_at = now;
            // A peer that had another ring may have the same one now.
            if peer.other_ring.cut_short(now) {
                self.requests.note_ready(*node);
            }
        }
    }

    /// Learns the names of new members, for reports of gaps. To be called after [`observe`](Self::observe).
    pub(crate) fn name_peers(&mut self, name_of: impl Fn(NodeId) -> Option<String>) {
        for (node, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.name.is_empty()) {
            peer.name = name_of(*node).unwrap_or_default();
        }
    }

    /// Notes which of the other members take the edits of collections. To be called after [`observe`](Self::observe).
    pub(crate) fn observe_formats(&mut self, takes_edits: impl Fn(NodeId) -> bool) {
        for (node, peer) in self.peers.iter_mut() {
            peer.takes_edits = takes_edits(*node);
        }
    }

    /// Drops the entries of other owners, in a store that cannot hand them over. With `all`, drops its own as well.
    pub fn drop_lost(&mut self, all: bool) {
        let Some(view) = &self.view else { return };
        let owned = &view.owned;
        for group in 0..self.config.layout.groups() as u16 {
            self.entries.retain(group.into(), |entry| !all && owned.has(entry.place()));
        }
    }

    /// Whether an operation for a key at `key_hash` may run here now.
    pub fn access(&self, key_hash: KeyHash) -> Access {
        if !self.view.as_ref().is_some_and(|view| view.owned.has(key_hash)) {
            Access::Elsewhere
        } else if self.claims.serves(key_hash) {
            Access::Served
        } else {
            Access::Claiming
        }
    }

    fn owner(&self, key_hash: KeyHash) -> Option<NodeId> {
        self.view.as_ref().and_then(|view| view.ring.owner(key_hash).ok())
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

    /// Makes the memory for a key and a value.
    pub fn allocate(&self, key: &[u8], value: &[u8]) -> KeyValue {
        (self.config.allocate)(key, value)
    }

    /// The value of a key that this node serves.
    pub fn get(&self, now: Instant, key_hash: KeyHash, key: &[u8]) -> Option<&Entry> {
        self.entries.get(now, key_hash, key)
    }

    fn group(&self, key_hash: KeyHash) -> u16 {
        self.config.layout.group_of(key_hash) as u16
    }

    /// The next caller that can go on: its copies exist, its claim has ended, or its key has another owner.
    pub fn poll_released(&mut self) -> Option<W> {
        self.released.pop()
    }

    /// The present by the [`HybridClock`].
    fn time(&self, now: Instant) -> u64 {
        self.clock.at(now)
    }

    /// When [`handle_timeout`](Self::handle_timeout) has something to do.
    pub fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        if !self.checks.unchecked().is_empty() {
            return Some(now);
        }
        let timeouts = [
            self.requests.poll_timeout(),
            self.awaited.poll_timeout(now),
            Some(self.checks.poll_timeout()),
            self.barrier.poll_timeout(),
            self.entries.next_expiry(),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// Whether [`handle_timeout`](Self::handle_timeout) has something to do before `planned`, because of what has just happened.
    pub fn is_due_before(&self, now: Instant, planned: Instant) -> bool {
        self.poll_timeout(now).is_some_and(|next| next < planned)
    }

    /// Does a little of what has to be done by now. Returns whether there is more.
    pub fn handle_timeout(&mut self, now: Instant) -> bool {
        self.note_restored(now);
        if self.checks.is_routine_due(now) {
            self.note_settled();
            self.trouble.end();
            self.gaps.give_up(Some(now));
            self.checks.begin_routine(now);
        }
        self.check_some(now);
        self.missing.expire(now);
        let has_expired = self.sweep(now);
        self.spread_pending(now);
        self.handle_barrier_timeout(now);
        self.requests.handle_timeout(now);
        self.assert_invariants();
        has_expired || self.checks.has_due(now)
    }

    fn check_some(&mut self, now: Instant) {
        let mut groups = 0;
        let mut entries = 0;
        while (groups < GROUPS_OF_TURN || entries < ENTRIES_OF_TURN && groups < self.config.layout.groups())
            && let Some(group) = self.checks.poll_due(now)
        {
            groups += 1;
            entries += self.entries.group(group.into()).len();
            self.check(now, group);
        }
    }

    /// Whether the node owns any keys.
    pub fn owns_keys(&self) -> bool {
        self.view.as_ref().is_some_and(|view| !view.owned.is_empty())
    }
}
