//! The entries that a node keeps, and how they follow their keys from one owner to the next.
//!
//! The node that the ring names *claims* its arcs before it serves them: it asks the other processes what they have. A process
//! that served an arc until then gives it up, and nobody else has to be asked. If that process is gone, the claimant asks the next
//! nodes of the ring, which have the copies. If it does not know who served the arc, it asks everybody. Each change has a version
//! that is higher than all earlier ones of the key, so a node keeps the higher of two versions. Messages may arrive late or twice.
//!
//! The owner *copies* changes to the next nodes of the ring. A node that has entries of another owner *offers* them to it, until
//! the owner and enough other nodes have them.
//!
//! All three compare entries with the current ring: after each change of the members, every group of entries is checked.
//! The driver carries requests to other processes, and the answers back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::KeyHash;

use self::barrier::Barrier;
use self::cells::{Cells, Layout};
use self::checks::Checks;
use self::claims::Claim;
use self::conflicts::Conflicts;
use self::copies::Pending;
use self::counter::Writer;
use self::deaths::Deaths;
use self::entries::{Entries, Entry, KeyValue, PeerId, StoreLimits};
use self::gaps::Gaps;
pub use self::guesses::Basis;
use self::guesses::EARLIEST_TIME;
use self::holders::KnownHolders;
use self::losses::Trouble;
pub use self::merging::Merger;
use self::missing::Missing;
use self::peer::Peer;
pub use self::progress::Progress;
use self::requests::Sent;
pub use self::requests::{Answer, Outgoing};
use self::saving::Saving;
pub use self::surroundings::Surroundings;
use self::time::SharedTime;
use self::wakeups::Wakeups;
pub use self::wakeups::WatcherId;
use self::writes::Evictions;

pub mod barrier;
pub mod cells;
pub mod changes;
pub mod checks;
pub mod claims;
#[doc(hidden)]
pub mod collection;
mod conflicts;
mod copies;
pub mod counter;
pub mod deaths;
pub mod entity;
pub mod entries;
mod gaps;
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
mod peer;
mod progress;
mod requests;
mod reservations;
pub mod saving;
mod surroundings;
#[cfg(test)]
mod tests;
mod time;
mod tree;
mod wakeups;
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
/// How long to wait before a process is asked again that had another ring. Like the next one, it doubles while that is in vain.
const OTHER_RING_RETRY_AFTER: Duration = Duration::from_millis(3);
/// How long a node waits for the claims of new owners before it offers them what it has.
const CLAIMED_WITHIN: Duration = Duration::from_secs(5);
/// How long to wait after a request has failed.
const RETRY_AFTER: Duration = Duration::from_millis(50);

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

/// How a value is kept.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Terms {
    /// When the value expires.
    pub expires: Option<Instant>,
    /// How many other nodes keep a copy, at most [`COPIES_MAX`](entries::COPIES_MAX).
    pub copies: u8,
    /// Whether answers that depend on the value wait until the copies exist.
    pub awaits_copies: bool,
}

/// How a store begins.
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
    /// A random number that nobody who chooses keys should know.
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
    surroundings: Option<Surroundings>,
    /// The cells that this process serves, or served until now: it knows everything that was written there.
    serving: Cells,
    peers: BTreeMap<NodeId, Peer>,
    missing: Missing,
    peers_so_far: u32,
    claims: BTreeMap<u16, Claim<W>>,
    claims_so_far: u64,
    /// The cells that were given to a claimant under this ring, in case it has to ask again.
    given: BTreeMap<u16, (NodeId, Vec<u16>)>,
    /// Changes for whose copies callers wait, by the number of the key.
    pending: BTreeMap<u64, Pending<W>>,
    known_holders: KnownHolders,
    /// Reserved key hashes, and the callers that wait for each.
    reservations: BTreeMap<KeyHash, Vec<W>>,
    /// Callers that can go on.
    released: Vec<W>,
    requests: BTreeMap<u64, Sent>,
    requests_so_far: u64,
    /// Nodes to which a request may be ready.
    ready: BTreeSet<NodeId>,
    /// Nodes that are asked again at a time.
    retries: BTreeSet<(Instant, NodeId)>,
    /// The next group that has to be checked since the members have changed.
    next_check: usize,
    /// Whether the check has begun although the members have not changed.
    checks_routinely: bool,
    /// Groups that have to be checked again at a time.
    checks: Checks,
    /// When all groups are checked again, whatever has happened.
    check_all_at: Instant,
    /// Until when other nodes are expected to claim what this one has served.
    expects_claims_until: Instant,
    time: SharedTime,
    last_version: u64,
    writer_id: u64,
    /// All members know the changes up to this version.
    settled: u64,
    /// The last version at the last check of all groups, if nothing was missing or moving then and the members are still the same.
    calm_at: Option<u64>,
    deaths: Deaths,
    gaps: Gaps,
    trouble: Trouble,
    barrier: Barrier,
    conflicts: Conflicts,
    /// With the majority rule: when the node was last known to reach a majority, and whether callers wait for a later time.
    majority_at: Option<Instant>,
    needs_majority: bool,
    ring_changed_at: Instant,
    absent_voters: Vec<NodeId>,
    /// The groups that have to be checked when gaps close.
    groups_with_guesses: BTreeSet<u16>,
    /// The versions of the tombstones that guesses have replaced, by the number of their key, until all gaps have closed.
    replaced_tombstones: BTreeMap<u64, u64>,
    wakeups: Wakeups<W>,
    merger: Option<Arc<dyn Merger>>,
    evictions: Evictions,
    saving: Saving,
    /// See [`worked`](Self::worked).
    worked: AtomicUsize,
}

impl<W> Replica<W> {
    /// An empty store.
    pub fn new(config: StoreConfig) -> Self {
        let mut time = SharedTime::default();
        time.propose(Instant::ORIGIN, EARLIEST_TIME);
        Self {
            entries: Entries::new(config.layout, config.limits, config.seed),
            surroundings: None,
            serving: Cells::none(config.layout),
            peers: BTreeMap::new(),
            missing: Missing::default(),
            peers_so_far: 0,
            claims: BTreeMap::new(),
            claims_so_far: 0,
            given: BTreeMap::new(),
            pending: BTreeMap::new(),
            known_holders: KnownHolders::default(),
            reservations: BTreeMap::new(),
            released: Vec::new(),
            worked: AtomicUsize::new(0),
            requests: BTreeMap::new(),
            requests_so_far: 0,
            ready: BTreeSet::new(),
            retries: BTreeSet::new(),
            next_check: config.layout.groups(),
            checks_routinely: false,
            checks: Checks::default(),
            check_all_at: Instant::ORIGIN,
            expects_claims_until: Instant::ORIGIN,
            time,
            last_version: 0,
            writer_id: config.process_id,
            settled: 0,
            calm_at: None,
            deaths: Deaths::default(),
            gaps: Gaps::default(),
            trouble: Trouble::default(),
            barrier: Barrier::default(),
            conflicts: Conflicts::default(),
            majority_at: None,
            needs_majority: false,
            ring_changed_at: Instant::ORIGIN,
            absent_voters: Vec::new(),
            groups_with_guesses: BTreeSet::new(),
            replaced_tombstones: BTreeMap::new(),
            wakeups: Wakeups::default(),
            merger: None,
            evictions: Evictions::default(),
            saving: Saving::default(),
            config,
        }
    }

    /// Tells the store its machine's time of day, for the case that no other store knows the time.
    pub fn set_time_of_day(&mut self, now: Instant, time_of_day: Duration) {
        self.time.propose(now, time_of_day.max(EARLIEST_TIME));
    }

    /// The entries.
    pub fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Follows a new view. To be called before any operation runs under it.
    pub fn observe(&mut self, now: Instant, surroundings: Surroundings) {
        self.note_deaths(now, &surroundings);
        self.note_losses(now, &surroundings);
        let others: BTreeMap<NodeId, (Instance, bool)> =
            surroundings.others.iter().map(|other| (other.0.node, *other)).collect();
        // Two nodes that began alone may both have served all keys.
        let was_alone = self.peers.is_empty();
        let meets_owners = || surroundings.others.iter().any(|(_, is_joining)| !is_joining);
        let is_outdated = surroundings.retaken || was_alone && meets_owners();
        self.peers.retain(|node, peer| others.get(node).is_some_and(|(process, _)| *process == peer.process));
        let counts_since = self.time(now);
        let has_served = |(node, (_, joins)): &(&NodeId, &(Instance, bool))| !joins && !self.peers.contains_key(*node);
        let have_served: BTreeSet<NodeId> = others.iter().filter(has_served).map(|(node, _)| *node).collect();
        for (node, (process, joins)) in others {
            let id = PeerId(self.peers_so_far + 1);
            let peer = self.peers.entry(node).or_insert_with(|| {
                self.peers_so_far += 1;
                Peer::new(id, process, joins, counts_since)
            });
            peer.joins = joins;
        }
        self.note_returns(surroundings.retaken);
        self.missing.observe(now, &surroundings);
        self.saving.has_new_losses = true;
        self.calm_at = None;
        let before = self.surroundings.replace(surroundings);
        self.forget_holders();
        self.give_up_to(&have_served);
        if is_outdated {
            self.stop_serving();
        }
        let now_seen = self.surroundings.as_ref().expect("it was just set");
        let before = before.map(|before| before.ring).filter(|_| !is_outdated);
        if before.as_ref().is_none_or(|before| before.digest() != now_seen.ring.digest()) {
            self.given.clear();
            self.ring_changed_at = now;
            self.needs_majority = self.majority_at.is_some();
            for peer in self.peers.values_mut() {
                peer.counts_since = counts_since;
            }
            self.writer_id = self.writer_id.wrapping_add(1);
            self.expects_claims_until = now + CLAIMED_WITHIN;
            // Those that had another ring may have the same one now.
            let waits = self.peers.iter_mut().filter(|(_, peer)| peer.retry_after == OTHER_RING_RETRY_AFTER);
            self.ready.extend(waits.map(|(node, peer)| {
                peer.not_before = now;
                *node
            }));
        }
        self.follow_members(now);
        self.renew_claims(now, before.as_deref());
        self.release_watchers_of_moved_keys();
        self.send_pending(now);
        self.check_all(now);
        self.assert_invariants();
    }

    /// Learns the names of new members, for reports of gaps. To be called after [`observe`](Self::observe).
    pub(crate) fn name_peers(&mut self, name_of: impl Fn(NodeId) -> Option<String>) {
        for (node, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.name.is_empty()) {
            peer.name = name_of(*node).unwrap_or_default();
        }
    }

    /// Notes which of the other members take the edits of collections. To be called after [`observe`](Self::observe).
    pub(crate) fn observe_formats(&mut self, takes_edits: impl Fn(NodeId) -> bool) {
        for (node, peer) in &mut self.peers {
            peer.takes_edits = takes_edits(*node);
        }
    }

    /// Drops the entries of other owners: of a store that cannot give them to anybody. With `all`, drops the others as well.
    pub fn drop_lost(&mut self, all: bool) {
        let Some(seen) = &self.surroundings else { return };
        let owned = &seen.owned;
        for group in 0..self.config.layout.groups() as u16 {
            self.entries.retain(group.into(), |entry| !all && owned.has(entry.place()));
        }
    }

    /// Begins to check all groups, a few at a time.
    fn check_all(&mut self, now: Instant) {
        self.next_check = 0;
        self.check_all_at = now + CHECK_ALL_EVERY;
        self.checks_routinely = false;
    }

    /// Whether an operation for a key at `place` may run here now.
    pub fn access(&self, place: KeyHash) -> Access {
        match self.surroundings.as_ref().is_some_and(|seen| seen.owned.has(place)) {
            true if self.serving.has(place) => Access::Served,
            true => Access::Claiming,
            false => Access::Elsewhere,
        }
    }

    fn owner(&self, place: KeyHash) -> Option<NodeId> {
        self.surroundings.as_ref().and_then(|seen| seen.ring.owner(place).ok())
    }

    /// Who adds to the counters of this store.
    pub fn writer(&self, now: Instant) -> Writer {
        Writer { id: self.writer_id, time: self.time(now).max(self.last_version + 1), settled: self.settled }
    }

    /// How many bytes of values operations have read and written so far. The sum wraps around.
    pub fn worked(&self) -> usize {
        self.worked.load(Relaxed)
    }

    /// Adds to [`worked`](Self::worked).
    pub fn note_work(&self, bytes: usize) {
        self.worked.store(self.worked().wrapping_add(bytes), Relaxed);
    }

    /// Makes the memory for a key and a value.
    pub fn allocate(&self, key: &[u8], value: &[u8]) -> KeyValue {
        (self.config.allocate)(key, value)
    }

    /// The value of a key that this node serves.
    pub fn get(&self, now: Instant, place: KeyHash, key: &[u8]) -> Option<&Entry> {
        self.entries.get(now, place, key)
    }

    fn group(&self, place: KeyHash) -> u16 {
        self.config.layout.group_of(place) as u16
    }

    /// The next caller that can go on: its copies exist, its claim has ended, or its key has another owner.
    pub fn poll_released(&mut self) -> Option<W> {
        self.released.pop()
    }

    /// See [`SharedTime`].
    fn time(&self, now: Instant) -> u64 {
        self.time.at(now)
    }

    fn next_version(&mut self, now: Instant) -> u64 {
        self.time.begin();
        self.last_version = self.time(now).max(self.last_version + 1);
        self.last_version
    }

    /// When [`handle_timeout`](Self::handle_timeout) has something to do.
    pub fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        if self.next_check < self.config.layout.groups() {
            return Some(now);
        }
        let retries = self.retries.first().map(|(at, _)| *at);
        let pending = (!self.pending.is_empty()).then(|| now + copies::SPREAD_AFTER);
        let checks = self.checks.first().map(|(at, _)| *at);
        let barrier = self.barrier.poll_timeout();
        [retries, pending, checks, barrier, self.entries.next_expiry(), Some(self.check_all_at)]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether [`handle_timeout`](Self::handle_timeout) has something to do before `planned`, because of what has just happened.
    pub fn is_due_before(&self, now: Instant, planned: Instant) -> bool {
        self.poll_timeout(now).is_some_and(|next| next < planned)
    }

    /// Does a little of what has to be done by now. Returns whether there is more.
    pub fn handle_timeout(&mut self, now: Instant) -> bool {
        let groups = self.config.layout.groups();
        self.note_restored(now);
        if self.check_all_at <= now {
            self.note_settled();
            self.trouble.end();
            self.gaps.give_up(Some(now));
            self.check_all(now);
            self.checks_routinely = true;
        }
        for _ in 0..CHECKS_AT_ONCE {
            let due = self.checks.first().copied().filter(|(at, _)| *at <= now);
            match due {
                Some((_, group)) => self.check(now, group),
                None if self.next_check < groups => {
                    self.next_check += 1;
                    self.check(now, self.next_check as u16 - 1);
                }
                None => break,
            }
        }
        self.missing.expire(now);
        let has_expired = self.sweep(now);
        self.spread_pending(now);
        self.handle_barrier_timeout(now);
        while let Some((at, node)) = self.retries.first().copied().filter(|(at, _)| *at <= now) {
            self.retries.remove(&(at, node));
            self.ready.insert(node);
        }
        self.assert_invariants();
        has_expired || self.next_check < groups || self.checks.first().is_some_and(|(at, _)| *at <= now)
    }

    /// Whether the node owns any keys.
    pub fn owns_keys(&self) -> bool {
        self.surroundings.as_ref().is_some_and(|seen| !seen.owned.is_empty())
    }
}

/// How many groups are checked at once.
const CHECKS_AT_ONCE: usize = 16;
/// How often all groups are checked although nothing has changed: a node that got a copy because others were slow keeps it until
/// then.
const CHECK_ALL_EVERY: Duration = Duration::from_secs(60);
