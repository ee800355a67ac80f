//! The entries that a node keeps under keys, in groups of neighbouring key hashes on the ring.
//!
//! An ordinary group is small, so that a look at all its entries holds up nothing else. The keys of one `{tag}` can make a
//! group large, and it then gets indexes. Knows no ring, no clock and no other node.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use foldhash::fast::FixedState;
use smallvec::SmallVec;
use swimring_membership::Instant;
use swimring_ring::KeyHash;

#[doc(hidden)]
pub use self::census::{KeyCount, KeyCounts};
use self::content::Content;
pub use self::content::KeyValue;
pub use self::eviction::Eviction;
use self::eviction::Uses;
pub(crate) use self::eviction::{DrawCursor, EVICTED_FOR, EVICTED_IN_CROWD_FOR, Evictions, Victim, is_evictable};
pub(crate) use self::expiry::SectionId;
pub(crate) use self::followers::{Base, Lacked};
use self::group::Group;
pub(crate) use self::journal::{JournalStep, LARGE_BYTES_MIN, Retention};
pub(crate) use self::open::{Assembled, Edited};
#[doc(hidden)]
pub use self::ranks::rank_of;
#[cfg(feature = "store")]
pub(crate) use self::repacking::Repacking;
pub(crate) use self::saving::SavedEntry;
#[doc(hidden)]
pub use self::snapshots::SNAPSHOT_KEPT_FOR;
pub(crate) use self::sums::Room;
use self::sums::Sums;
use super::budget::{Budget, ENTRY_BYTES, Level, allocated};
use super::cells::Layout;
use super::entity;
use super::log::Log;

mod census;
mod content;
mod eviction;
mod expiry;
mod followers;
mod group;
mod holes;
mod journal;
mod large;
mod open;
mod ranks;
mod repacking;
mod saving;
mod sections;
mod snapshots;
mod staging;
mod sums;

/// The expiry time of an entry that does not expire.
const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// The most that a node keeps.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct StoreLimits {
    /// Most entries.
    pub entries_max: usize,
    /// Most bytes of keys and values together.
    pub bytes_max: usize,
}

impl Default for StoreLimits {
    /// A million entries, and 1 GiB.
    fn default() -> Self {
        Self { entries_max: 1_000_000, bytes_max: 1 << 30 }
    }
}

/// Most copies that an entry has besides the one at its owner.
pub const COPIES_MAX: usize = 2;

/// How long a tombstone is kept. Meanwhile, outdated copies of the entry cannot bring it back.
pub(crate) const TOMBSTONE_LIFETIME: Duration = Duration::from_secs(120);

/// Another process, as the entries of this node refer to it. A process that comes back after it was considered dead gets another
/// number, because it may have dropped entries in the meantime.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct PeerId(pub u32);

/// A new entry does not fit.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the store is full")]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Full;

/// One entry, or a tombstone.
#[derive(Debug)]
pub struct Entry {
    key_hash: KeyHash,
    expires: Instant,
    version: u64,
    writes: u32,
    copies: u8,
    is_deleted: bool,
    /// Kept here, so that a check of all entries need not read their contents.
    has_timers: bool,
    /// Other processes that have this version, as far as this node knows. 0: none.
    known_at: [PeerId; COPIES_MAX],
    /// When it was last read or written, see [`Uses`].
    used: AtomicU32,
    content: Content,
}

impl Entry {
    pub(crate) fn of(change: Change) -> Self {
        let Change { place: key_hash, content, version, expires, writes, copies, is_deleted } = change;
        let expires = expires.unwrap_or(NEVER);
        let known_at = Default::default();
        let has_timers = entity::due(&content).is_some();
        let used = AtomicU32::new(0);
        let content = Content::Flat(content);
        Self { key_hash, expires, version, writes, copies, is_deleted, has_timers, known_at, used, content }
    }

    /// The key hash: where the entry lies on the ring.
    pub fn key_hash(&self) -> KeyHash {
        self.key_hash
    }

    /// The released name of [`key_hash`](Self::key_hash).
    #[doc(hidden)]
    pub fn place(&self) -> KeyHash {
        self.key_hash
    }

    /// The key and the value. Of a large hash, list or set that is in use, the value has only its first byte, the kind.
    pub fn content(&self) -> &KeyValue {
        &self.content
    }

    /// A number that rises with each change of the key, at whatever node.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// How often a value was stored since the key was last absent.
    pub fn writes(&self) -> u32 {
        self.writes
    }

    /// How many copies there should be besides the one at the owner.
    pub fn copies(&self) -> u8 {
        self.copies
    }

    /// Whether the key was deleted, or its value has expired.
    pub fn is_deleted(&self) -> bool {
        self.is_deleted
    }

    /// When it expires. A tombstone is dropped then.
    pub fn expires(&self) -> Option<Instant> {
        Some(self.expires).filter(|at| *at != NEVER)
    }

    /// When its first timer is due, by the hybrid logical clock.
    pub(crate) fn due(&self) -> Option<u64> {
        if self.has_timers { entity::due(&self.content) } else { None }
    }

    /// Whether there is a value now.
    pub fn is_live(&self, now: Instant) -> bool {
        !self.is_deleted && self.expires > now
    }

    /// Whether another process is known to have this version.
    pub fn is_at(&self, peer: PeerId) -> bool {
        self.known_at.contains(&peer)
    }

    /// Notes that another process has this version.
    pub fn note_at(&mut self, peer: PeerId) {
        if !self.is_at(peer) {
            self.known_at.rotate_right(1);
            self.known_at[0] = peer;
        }
        self.forget_patches_if_copied();
    }

    /// Notes that another process may not have this version any more.
    pub fn forget_at(&mut self, peer: PeerId) {
        for at in self.known_at.iter_mut().filter(|at| **at == peer) {
            *at = PeerId::default();
        }
    }

    /// Forgets which other processes have this version.
    pub fn forget_all(&mut self) {
        self.known_at = Default::default();
    }

    /// What is left of a value that expires now.
    fn to_tombstone(&self, now: Instant) -> Self {
        Self {
            expires: now + TOMBSTONE_LIFETIME,
            is_deleted: true,
            has_timers: false,
            used: AtomicU32::new(0),
            content: Content::Flat(KeyValue::new(self.content.key(), b"")),
            ..*self
        }
    }

    /// What it counts towards the limit of bytes.
    pub(crate) fn bytes(&self) -> usize {
        match &self.content {
            Content::Open(open) => open.bytes(),
            plain => plain.bytes(),
        }
    }

    /// About how much memory it takes.
    #[doc(hidden)]
    pub fn memory(&self) -> usize {
        match &self.content {
            Content::Open(open) => ENTRY_BYTES + open.memory(),
            plain => ENTRY_BYTES + allocated(plain.bytes()),
        }
    }
}

/// A change of an entry, made here or received from another node.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Change {
    /// The key hash on the ring.
    pub place: KeyHash,
    /// The key and the value. The value of a tombstone is empty.
    pub content: KeyValue,
    /// The version.
    pub version: u64,
    /// When the value expires, or the tombstone is dropped.
    pub expires: Option<Instant>,
    /// How often a value was stored since the key was last absent.
    pub writes: u32,
    /// How many copies there should be.
    pub copies: u8,
    /// Whether the key was deleted.
    pub is_deleted: bool,
}

/// How an entry of another node compares with what this one has.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Merged {
    /// It is newer.
    Newer,
    /// It is the same version.
    Same,
    /// It is older.
    Older,
}

/// All entries of a node.
#[derive(Debug)]
pub struct Entries {
    layout: Layout,
    groups: Box<[Group]>,
    /// The latest one that has moved to [fill a hole](Self::fill_holes_of_groups).
    relocated_group: usize,
    /// When each group has to be looked at for expired entries.
    due: BTreeSet<(Instant, u32)>,
    limits: StoreLimits,
    pub(crate) budget: Budget,
    pub(crate) sums: Sums,
    hasher: FixedState,
    uses: Uses,
    /// The highest version of a tombstone that was dropped.
    forgotten: u64,
    /// The changes that still have to be saved.
    pub(crate) log: Log,
    /// Whether other stores may be pulling entries.
    pub(crate) are_moving: bool,
}

impl Entries {
    /// No entries yet. Clients must not learn the `seed`: keys with equal hashes are slow to find.
    pub fn new(layout: Layout, limits: StoreLimits, seed: u64) -> Self {
        let groups = std::iter::repeat_with(Group::default).take(layout.groups()).collect();
        let hasher = FixedState::with_seed(seed);
        Self {
            layout,
            groups,
            relocated_group: 0,
            due: BTreeSet::new(),
            limits,
            budget: Budget::UNLIMITED,
            sums: Sums::default(),
            hasher,
            uses: Uses::default(),
            forgotten: 0,
            log: Log::default(),
            are_moving: false,
        }
    }

    /// How many values there are, including expired ones that have not been removed yet.
    pub fn len(&self) -> usize {
        self.sums.values.count
    }

    /// Whether there are no values.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many tombstones there are.
    pub fn deleted(&self) -> usize {
        self.sums.tombstones.count
    }

    /// The most that is kept.
    pub fn limits(&self) -> StoreLimits {
        self.limits
    }

    pub(crate) fn set_limits(&mut self, limits: StoreLimits) {
        self.limits = limits;
    }

    /// How many bytes the keys and their values take.
    pub fn bytes(&self) -> usize {
        self.sums.values.bytes
    }

    /// A number for a key. It differs between any two keys, for all practical purposes, and between nodes.
    pub fn key_number(&self, key: &[u8]) -> u64 {
        self.hasher.hash_one(key)
    }

    /// The entry of a key, whether it has a value or not.
    pub fn find(&self, key_hash: KeyHash, key: &[u8]) -> Option<&Entry> {
        let group = &self.groups[self.layout.group_of(key_hash)];
        group.position(self.hasher.hash_one(key), key).map(|at| &group.entries[at])
    }

    /// Loads the entries of several keys into the CPU's cache. Each takes four loads from memory that depend on each other.
    /// Stage by stage, those of all keys overlap.
    #[doc(hidden)]
    pub fn prefetch(&self, keys: impl Iterator<Item = (KeyHash, impl AsRef<[u8]>)>) {
        self.prefetch_by_number(keys.map(|(key_hash, key)| (self.group_of(key_hash), self.key_number(key.as_ref()))));
    }

    /// Like [`prefetch`](Self::prefetch), for groups and the numbers of keys.
    pub(crate) fn prefetch_by_number(&self, keys: impl Iterator<Item = (usize, u64)>) {
        let hashed: SmallVec<[(&Group, u64); 32]> = keys.map(|(group, number)| (&self.groups[group], number)).collect();
        let found: SmallVec<[&Entry; 32]> =
            hashed.iter().filter_map(|(group, number)| group.candidate(*number)).collect();
        let contents: SmallVec<[(&[u8], &[u8]); 32]> = found.iter().map(|entry| entry.content.parts()).collect();
        // An entry spans two cache lines.
        std::hint::black_box(found.iter().fold(0, |all, entry| all ^ entry.version ^ u64::from(entry.writes)));
        let ends = contents.iter().flat_map(|(key, value)| [key.first(), value.first(), value.last()]);
        std::hint::black_box(ends.flatten().fold(0, |all, byte| all ^ byte));
    }

    /// The entry of a key, unless it has expired or was deleted.
    pub fn get(&self, now: Instant, key_hash: KeyHash, key: &[u8]) -> Option<&Entry> {
        self.find(key_hash, key)
            .filter(|entry| entry.is_live(now))
            .inspect(|entry| entry.used.store(self.uses.tick(), Relaxed))
    }

    /// The entry of the key with this number, see [`key_number`](Self::key_number).
    pub fn get_by_number(&self, group: usize, number: u64) -> Option<&Entry> {
        let group = &self.groups[group];
        group.position_of(number, &self.hasher).map(|at| &group.entries[at])
    }

    /// Removes the entry of the key with this number.
    pub fn remove_by_number(&mut self, group: usize, number: u64) {
        let position = self.groups[group].position_of(number, &self.hasher);
        if let Some(removed) = position.map(|at| self.groups[group].remove(at, &self.hasher)) {
            self.sums.count(&removed, -1);
            self.log.note_moved(removed);
        }
    }

    /// Like [`get_by_number`](Self::get_by_number), to change what is known of its copies.
    pub fn by_number(&mut self, group: usize, number: u64) -> Option<&mut Entry> {
        let group = &mut self.groups[group];
        group.position_of(number, &self.hasher).map(|at| group.entry_mut(at))
    }

    /// Gives the entry of the key with this number a higher version, which no other process has yet.
    pub(crate) fn raise_version(&mut self, group: usize, number: u64, version: u64) {
        let Some(at) = self.groups[group].position_of(number, &self.hasher) else { return };
        let entry = &mut self.groups[group].entries[at];
        debug_assert!(version > entry.version);
        entry.version = version;
        entry.forget_all();
        self.log.put(entry);
        self.note_change(group, at);
    }

    /// Notes that the entry at a position has another version or expiry.
    fn note_change(&mut self, group: usize, at: usize) {
        let due = self.groups[group].next_expiry;
        self.groups[group].note_change(at);
        self.schedule(group, due);
    }

    /// Lets the value of the key with this number expire by `deadline` at the latest, if it still has this version.
    pub(crate) fn expire_by(&mut self, group: usize, number: u64, version: u64, deadline: Instant) {
        let Some(at) = self.groups[group].position_of(number, &self.hasher) else { return };
        let entry = &mut self.groups[group].entries[at];
        if entry.version == version && !entry.is_deleted && entry.expires != NEVER {
            entry.expires = entry.expires.min(deadline);
            self.note_change(group, at);
        }
    }

    /// The group of a key hash.
    pub fn group_of(&self, key_hash: KeyHash) -> usize {
        self.layout.group_of(key_hash)
    }

    /// The entries of a group.
    pub fn group(&self, group: usize) -> &[Entry] {
        &self.groups[group].entries
    }

    /// The entries of a group, to change what is known of their copies.
    pub fn group_mut(&mut self, group: usize) -> &mut [Entry] {
        self.groups[group].entries_mut()
    }

    /// Stores a value, which replaces an earlier one.
    ///
    /// # Errors
    /// If it does not fit, even after all expired entries were removed. Nothing changed then.
    pub fn put(&mut self, now: Instant, change: Change) -> Result<(), Full> {
        while !self.has_room_for(now, &change, Level::Clients) {
            if !self.sweep_next(now, |entry| !entry.is_deleted) {
                return Err(Full);
            }
        }
        self.replace(change);
        Ok(())
    }

    /// Compares a version of another node with what this one has. Of two values with the same version, which only a partition
    /// can cause, all nodes take the same one. `theirs`: the version, whether it is a tombstone, and the value.
    pub fn compare(&self, key_hash: KeyHash, key: &[u8], theirs: (u64, bool, &[u8])) -> Merged {
        let Some(held) = self.find(key_hash, key) else { return Merged::Newer };
        let (version, is_deleted, value) = theirs;
        let order = held.version.cmp(&version).then(held.is_deleted.cmp(&is_deleted));
        match order.then_with(|| (*held.whole()).cmp(value)) {
            Ordering::Equal => Merged::Same,
            Ordering::Greater => Merged::Older,
            Ordering::Less => Merged::Newer,
        }
    }

    /// Takes an entry of another node, in place of what this one has.
    ///
    /// # Errors
    /// If it does not fit into twice the limits: a full node still takes over what others give up.
    pub fn take(&mut self, now: Instant, change: Change) -> Result<(), Full> {
        if !self.has_room_to_take(now, &change) {
            return Err(Full);
        }
        self.replace(change);
        Ok(())
    }

    /// How many values and bytes a new value adds. `None` if it does not grow: that fits even into a node that has taken over more than its
    /// limits from others.
    pub(crate) fn growth(&self, now: Instant, key_hash: KeyHash, content: &KeyValue) -> Option<Room> {
        let Some(held) = self.get(now, key_hash, content.key()) else { return Some(Room::for_new(content)) };
        content.bytes().checked_sub(held.bytes()).filter(|more| *more > 0).map(Room::for_bytes)
    }

    pub(crate) fn has_room_to_take(&self, now: Instant, change: &Change) -> bool {
        change.is_deleted || self.has_room_for(now, change, Level::WholeReserve)
    }

    fn has_room_for(&self, now: Instant, change: &Change, level: Level) -> bool {
        self.fits(Room::for_new(&change.content), level)
            || self.growth(now, change.place, &change.content).is_none_or(|growth| self.fits(growth, level))
    }

    /// See [`History::forgotten`](super::past::History::forgotten).
    pub(crate) fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Stores an entry in place of what its key has, whatever the limits say.
    pub(crate) fn replace(&mut self, change: Change) {
        self.replace_by(Entry::of(change));
    }

    /// Like [`replace`](Self::replace), for an entry whose collection may be open.
    pub(crate) fn replace_by(&mut self, mut entry: Entry) {
        let Some((group, at)) = self.position(entry.key_hash, entry.content.key()) else { return self.add(entry) };
        self.log.replace(Some(&self.groups[group].entries[at]), &mut entry);
        self.swap(group, at, entry);
    }

    /// The group of a key, and its position there.
    fn position(&self, key_hash: KeyHash, key: &[u8]) -> Option<(usize, usize)> {
        let group = self.group_of(key_hash);
        Some((group, self.groups[group].position(self.key_number(key), key)?))
    }

    /// Puts an entry in the place of another one with its key.
    fn swap(&mut self, group: usize, at: usize, mut entry: Entry) {
        entry.used = self.uses.tick().into();
        let held = &mut self.groups[group].entries[at];
        self.sums.count(held, -1);
        *held = entry;
        self.sums.count(held, 1);
        self.note_change(group, at);
    }

    fn add(&mut self, mut entry: Entry) {
        entry.used = self.uses.tick().into();
        self.sums.count(&entry, 1);
        self.log.replace(None, &mut entry);
        let number = self.layout.group_of(entry.key_hash);
        let due = self.groups[number].next_expiry;
        let grows = self.groups[number].is_at_capacity();
        self.groups[number].push(entry, &self.hasher);
        if grows {
            self.fill_holes_of_groups();
        }
        self.schedule(number, due);
    }

    /// Keeps only those entries of a group for which `keep` holds.
    pub fn retain(&mut self, group: usize, mut keep: impl FnMut(&mut Entry) -> bool) {
        let due = self.groups[group].next_expiry;
        let mut at = 0;
        while let Some(entry) = self.groups[group].entries.get_mut(at) {
            if keep(entry) {
                at += 1;
            } else {
                let removed = self.groups[group].remove(at, &self.hasher);
                self.sums.count(&removed, -1);
                self.log.remove(removed.key_hash, removed.content.key());
            }
        }
        self.groups[group].summarize(&self.hasher);
        self.schedule(group, due);
    }

    /// A version just above `held` that no entry of this key hash has.
    pub(crate) fn free_version_after(&mut self, key_hash: KeyHash, held: u64) -> u64 {
        let group = &mut self.groups[self.layout.group_of(key_hash)];
        let mut version = held + 1;
        while group.may_have_version(key_hash, version) {
            version += 1;
        }
        version
    }
}

/// When a tombstone that is made now expires.
pub fn deletion_ends(now: Instant) -> Instant {
    now + TOMBSTONE_LIFETIME
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const NO_LIMITS: StoreLimits = StoreLimits { entries_max: usize::MAX, bytes_max: usize::MAX };

    fn entries(limits: StoreLimits) -> Entries {
        Entries::new(Layout::new(4, 8), limits, 1)
    }

    fn at(seconds: u64) -> Instant {
        Instant::ORIGIN + Duration::from_secs(seconds)
    }

    /// Few key hashes, so that different keys share one.
    fn key_hash(key: u8) -> KeyHash {
        KeyHash(u64::from(key % 16) << 59)
    }

    fn change(key: u8, value: &[u8], version: u64, expires: Option<Instant>) -> Change {
        let content = KeyValue::new(&[key], value);
        Change { place: key_hash(key), content, version, expires, writes: 1, copies: 0, is_deleted: false }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Put(u8, u8, Option<u64>),
        Forget(u8),
        Get(u8),
        Wait(u64),
        Sweep,
        DropHalf,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (0..64u8, any::<u8>(), prop::option::of(1..20u64)).prop_map(|(key, value, ttl)| Step::Put(key, value, ttl)),
            2 => (0..64u8).prop_map(Step::Forget),
            3 => (0..64u8).prop_map(Step::Get),
            1 => (1..5u64).prop_map(Step::Wait),
            1 => Just(Step::Sweep),
            1 => Just(Step::DropHalf),
        ]
    }

    proptest! {
        #[test]
        fn entries_behave_like_a_map_with_expiry(steps in prop::collection::vec(step(), 0..400)) {
            let mut entries = entries(NO_LIMITS);
            let mut model = BTreeMap::new();
            let mut now = 0;
            for (step, version) in steps.into_iter().zip(1..) {
                match step {
                    Step::Put(key, value, ttl) => {
                        entries.put(at(now), change(key, &[value], version, ttl.map(|ttl| at(now + ttl)))).unwrap();
                        model.insert(key, (value, ttl.map_or(u64::MAX, |ttl| now + ttl)));
                    }
                    Step::Forget(key) => {
                        let number = entries.key_number(&[key]);
                        entries.remove_by_number(entries.layout.group_of(key_hash(key)), number);
                        model.remove(&key);
                    }
                    Step::Get(key) => {
                        let found = entries.get(at(now), key_hash(key), &[key]).map(|entry| entry.content().value().to_vec());
                        let held = model.get(&key).filter(|(_, expires)| *expires > now).map(|(value, _)| vec![*value]);
                        prop_assert_eq!(found, held);
                    }
                    Step::Wait(seconds) => now += seconds,
                    Step::Sweep => {
                        while entries.sweep_next(at(now), |entry| !entry.is_deleted) {}
                        model.retain(|_, (_, expires)| *expires > now);
                        prop_assert_eq!(entries.len(), model.len());
                        prop_assert_eq!(entries.bytes(), model.len() * 2);
                    }
                    Step::DropHalf => {
                        for group in 0..8 {
                            entries.retain(group, |_| false);
                        }
                        model.retain(|key, _| key_hash(*key).0 >> 63 == 1);
                    }
                }
            }
        }
    }

    #[test]
    fn a_full_store_takes_new_entries_in_place_of_expired_ones_only() {
        let mut entries = entries(StoreLimits { entries_max: 2, bytes_max: 100 });
        let put = |entries: &mut Entries, now, key: u8, bytes, expires| {
            entries.put(now, change(key, &vec![0; bytes], 1, expires))
        };
        put(&mut entries, at(0), 1, 1, None).unwrap();
        put(&mut entries, at(0), 2, 1, Some(at(10))).unwrap();
        assert_eq!(put(&mut entries, at(9), 3, 1, None), Err(Full));
        put(&mut entries, at(9), 1, 97, None).expect("it replaces its earlier value");
        assert_eq!(put(&mut entries, at(9), 1, 98, None), Err(Full), "the other one takes two bytes");
        put(&mut entries, at(10), 3, 1, None).expect("the other one has expired");
        assert!(entries.get(at(10), key_hash(1), &[1]).is_some() && entries.len() == 2);
        entries.take(at(10), change(4, b"4", 1, None)).expect("what other nodes give up is kept beyond the limit");
        put(&mut entries, at(10), 1, 97, Some(at(99))).expect("a full store still extends what it has");
        put(&mut entries, at(10), 1, 96, None).expect("and makes it shorter");
        assert_eq!(put(&mut entries, at(10), 1, 97, None), Err(Full), "only what grows is refused");
    }

    #[test]
    fn many_keys_at_one_key_hash_are_all_found() {
        let mut entries = entries(NO_LIMITS);
        let key = |number: u32| number.to_le_bytes();
        for number in 0..1_000 {
            let content = KeyValue::new(&key(number), b"v");
            let change = Change { place: KeyHash(7), content, ..change(0, b"", 1, None) };
            entries.put(at(0), change).unwrap();
        }
        assert!((0..1_000).all(|number| entries.get(at(1), KeyHash(7), &key(number)).is_some()));
        for number in (0..1_000).rev() {
            let number = entries.key_number(&key(number));
            assert!(entries.get_by_number(0, number).is_some());
            entries.remove_by_number(0, number);
        }
        assert!(entries.is_empty());
    }

    #[test]
    fn an_expired_value_leaves_a_tombstone_for_a_while() {
        let mut entries = entries(NO_LIMITS);
        entries.put(at(0), change(1, b"v", 5, Some(at(1)))).unwrap();
        while entries.sweep_next(at(1), |entry| !entry.is_deleted) {}
        assert_eq!(entries.len(), 0);
        assert_eq!(entries.deleted(), 1);
        assert_eq!(
            entries.compare(key_hash(1), &[1], (5, false, b"v")),
            Merged::Older,
            "a late copy does not bring it back"
        );
        while entries.sweep_next(at(1_000), |_| true) {}
        assert_eq!(entries.deleted(), 1, "as long as a member is missing");
        while entries.sweep_next(at(2_000), |entry| !entry.is_deleted) {}
        assert_eq!(entries.deleted(), 0);
    }
}
