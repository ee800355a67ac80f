//! The writes of an owner: values, edits of collections and deletions, and how it makes room for them.

use std::cell::Cell;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::agenda::outbox_of;
use super::collection::{self, Collection, ELEMENT_BYTES};
use super::entries::{self, Change, Edited, Entry, Eviction, Full, KeyValue, PeerId, Room, Victim};
use super::peer::VersionRef;
use super::{Access, Basis, FRAME_BYTES, Replica, WriteOptions, entity};

/// How long the tombstone of an evicted value is kept while tombstones take much memory. It reaches the copies far sooner.
pub(super) const EVICTED_FOR: Duration = Duration::from_secs(5);
/// About how much memory a tombstone takes besides its key.
const TOMBSTONE_BYTES: usize = 130;

/// How a store evicts values.
#[derive(Debug, Default)]
pub(super) struct Evictions {
    policy: Eviction,
    /// The group that was looked at last.
    cursor: usize,
    count: u64,
}

impl Evictions {
    pub(super) fn is_on(&self) -> bool {
        self.policy != Eviction::None
    }
}

/// How far a write may exceed the limits of a store.
#[derive(Copy, Clone)]
pub(crate) enum Reserve {
    /// By half, if nothing can be evicted. For deliveries, which free their senders.
    Half,
    /// By as much again. For the steps of effects, which have to go on after deliveries have used their part.
    Whole,
}

impl<W> Replica<W> {
    /// Sets what the store does when it is full.
    pub(crate) fn set_eviction(&mut self, policy: Eviction) {
        self.evictions.policy = policy;
    }

    /// How many values the store has evicted.
    pub(crate) fn evicted(&self) -> u64 {
        self.evictions.count
    }

    /// Most bytes of a key and its value together.
    pub(crate) fn entry_bytes_max(&self) -> usize {
        self.config.message_bytes_max.saturating_sub(FRAME_BYTES)
    }

    /// Whether a key and its value, with so many bytes together, are too long to be copied.
    #[doc(hidden)]
    pub fn is_too_long(&self, bytes: usize) -> bool {
        bytes + FRAME_BYTES > self.config.message_bytes_max
    }

    /// Whether a collection with so many elements could not be opened even in an empty store.
    #[doc(hidden)]
    pub fn are_too_many(&self, elements: usize) -> bool {
        elements.saturating_mul(ELEMENT_BYTES) > self.entries.limits().bytes_max
    }

    /// Stores a value under a key that this node serves, in place of whatever it has. Returns its version.
    ///
    /// # Errors
    /// If it does not fit, or is too long to be copied. The key has not changed then.
    pub fn put(
        &mut self,
        now: Instant,
        key_hash: KeyHash,
        content: KeyValue,
        options: WriteOptions,
    ) -> Result<u64, Full> {
        self.write(now, key_hash, content, options, Basis::Nothing)
    }

    /// Like [`put`](Self::put), for a value that may build on the earlier one.
    pub fn write(
        &mut self,
        now: Instant,
        key_hash: KeyHash,
        content: KeyValue,
        options: WriteOptions,
        basis: Basis,
    ) -> Result<u64, Full> {
        if self.is_too_long(content.bytes()) {
            return Err(Full);
        }
        if !self.entries.fits(Room::for_new(&content), 1)
            && let Some(growth) = self.entries.growth(now, key_hash, &content)
        {
            self.make_room(now, key_hash, growth)?;
        }
        Ok(self.replace(now, key_hash, content, options, basis))
    }

    /// Like [`write`](Self::write), beyond the limits. A store that is full of waiting effects must be able to run them.
    pub(crate) fn write_in_reserve(
        &mut self,
        now: Instant,
        key_hash: KeyHash,
        content: KeyValue,
        options: WriteOptions,
        basis: Basis,
        reserve: Reserve,
    ) -> Result<u64, Full> {
        if self.is_too_long(content.bytes()) {
            return Err(Full);
        }
        let fits = self.entries.growth(now, key_hash, &content).is_none_or(|growth| match reserve {
            Reserve::Half => {
                self.make_room(now, key_hash, growth).is_ok() || self.entries.fits_with_half_reserve(growth)
            }
            Reserve::Whole => self.entries.fits(growth, 2),
        });
        if !fits {
            return Err(Full);
        }
        Ok(self.replace(now, key_hash, content, options, basis))
    }

    fn replace(
        &mut self,
        now: Instant,
        key_hash: KeyHash,
        content: KeyValue,
        options: WriteOptions,
        basis: Basis,
    ) -> u64 {
        let version = self.version_for(now, key_hash, content.key(), options.copies, basis);
        let writes = self.get(now, key_hash, content.key()).map_or(0, Entry::writes).saturating_add(1);
        let key = self.entries.key_number(content.key());
        let due = entity::due(&content);
        let WriteOptions { expires, copies, awaits_copies } = options;
        self.entries.replace(Change { place: key_hash, content, version, expires, writes, copies, is_deleted: false });
        self.copy(now, key_hash, VersionRef { group: self.group(key_hash), key, version }, copies, awaits_copies);
        self.schedule(now, self.group(key_hash), key, due);
        self.plan_after_write(now, self.group(key_hash), key, due.is_some());
        self.release_watchers(key_hash);
        version
    }

    /// The collection under a key. Drop it before an [`edit`](Self::edit), which otherwise has to copy parts of it.
    pub fn open(&mut self, key_hash: KeyHash, key: &[u8]) -> Option<Collection> {
        self.entries.open(key_hash, key)
    }

    /// Changes the collection under a key that this node serves. One without elements is deleted.
    ///
    /// # Errors
    /// If the key has none, or if it may not fit or be too long afterwards. It has not changed then.
    #[doc(hidden)]
    pub fn edit(
        &mut self,
        now: Instant,
        key_hash: KeyHash,
        key: &[u8],
        edits: &[u8],
        options: WriteOptions,
    ) -> Result<(), Full> {
        let held = self.get(now, key_hash, key).ok_or(Full)?;
        let writes = held.writes().saturating_add(1);
        let (elements, bytes) = collection::growth(edits);
        if elements > 0 {
            if self.is_too_long(key.len() + held.whole_bytes() + bytes) {
                return Err(Full);
            }
            let cached_bytes = held.cached_bytes().unwrap_or(0);
            self.make_room(now, key_hash, Room::for_bytes(cached_bytes + bytes + elements * ELEMENT_BYTES))?;
        }
        let WriteOptions { expires, copies, awaits_copies } = options;
        let version = self.version_for(now, key_hash, key, copies, Basis::EarlierValue);
        self.entries.edit(Edited { key_hash, key, edits, version, expires, writes, copies }).ok_or(Full)?;
        let change = VersionRef { group: self.group(key_hash), key: self.entries.key_number(key), version };
        self.copy(now, key_hash, change, copies, awaits_copies);
        if self.get(now, key_hash, key).and_then(Entry::collection).is_some_and(|collection| collection.len() == 0) {
            self.remove(now, key_hash, key, options, Basis::EarlierValue);
        }
        Ok(())
    }

    /// Takes an entry as it was in another store of this process.
    ///
    /// # Errors
    /// If it does not fit.
    pub fn restore(&mut self, now: Instant, entry: Change) -> Result<(), Full> {
        self.versions.raise_to(entry.version);
        self.entries.take(now, entry)
    }

    /// Like [`restore`](Self::restore), for an open collection. The entry then remembers its edits for `follower`.
    #[doc(hidden)]
    pub fn restore_open(&mut self, head: Change, collection: Collection, follower: PeerId) {
        self.versions.raise_to(head.version);
        self.entries.share(head, collection, follower);
    }

    /// Removes a key that this node serves. Returns whether it had a value.
    pub fn delete(&mut self, now: Instant, key_hash: KeyHash, key: &[u8], options: WriteOptions) -> bool {
        self.remove(now, key_hash, key, options, Basis::Nothing)
    }

    /// Like [`delete`](Self::delete), for a deletion that may depend on the earlier value.
    pub fn remove(&mut self, now: Instant, key_hash: KeyHash, key: &[u8], options: WriteOptions, basis: Basis) -> bool {
        let held_copies = self.get(now, key_hash, key).map(Entry::copies);
        // In a gap, the value may be at a lost member, and must not come back with it.
        if held_copies.is_some() || basis == Basis::Nothing && self.gaps.cover(key_hash, options.copies) {
            let copies = held_copies.unwrap_or(0).max(options.copies);
            let options = WriteOptions { copies, expires: Some(entries::deletion_ends(now)), ..options };
            self.put_tombstone(now, key_hash, KeyValue::new(key, b""), options, basis);
        }
        held_copies.is_some()
    }

    fn put_tombstone(
        &mut self,
        now: Instant,
        key_hash: KeyHash,
        content: KeyValue,
        options: WriteOptions,
        basis: Basis,
    ) {
        let WriteOptions { expires, copies, awaits_copies } = options;
        let version = self.version_for(now, key_hash, content.key(), copies, basis);
        let change = VersionRef { group: self.group(key_hash), key: self.entries.key_number(content.key()), version };
        self.entries.replace(Change {
            place: key_hash,
            content,
            version,
            expires,
            writes: 0,
            copies,
            is_deleted: true,
        });
        self.copy(now, key_hash, change, copies, awaits_copies);
        self.schedule(now, change.group, change.key, None);
        self.plan_after_write(now, change.group, change.key, false);
        self.release_watchers(key_hash);
    }

    /// Removes expired values, and evicts others, until so many more values and bytes fit. Values at `key_hash` stay, because the running
    /// command or transaction may use them.
    ///
    /// A store that is far above its limits, as after the death of another node, evicts twice what each write adds. So no write takes long.
    fn make_room(&mut self, now: Instant, key_hash: KeyHash, growth: Room) -> Result<(), Full> {
        let limits = self.entries.limits();
        let mut freed = Room::default();
        if growth.entries > limits.entries_max || growth.bytes > limits.bytes_max {
            return Err(Full);
        }
        while !self.entries.fits(growth, 1) {
            if freed.entries > growth.entries && freed.bytes >= 2 * growth.bytes {
                break;
            }
            if self.sweep(now) {
                continue;
            }
            let has_held_values = Cell::new(false);
            let is_own = |entry: &Entry| {
                let is_served = entry.place() != key_hash && self.access(entry.place()) == Access::Served;
                let is_held = is_served && outbox_of(entry).holds_entity();
                has_held_values.set(has_held_values.get() || is_held);
                is_served && !is_held
            };
            let mut cursor = self.evictions.cursor;
            let victim = self.entries.victim(self.evictions.policy, &mut cursor, is_own);
            self.evictions.cursor = cursor;
            let victim = match victim {
                Victim::Found(victim) => victim,
                // The effects of those values need the reserve.
                Victim::OfOthers if has_held_values.get() => return Err(Full),
                // Copies fill the store. Their owners evict them.
                Victim::OfOthers if !self.peers.is_empty() && self.entries.fits(growth, 2) => break,
                Victim::OfOthers | Victim::None => return Err(Full),
            };
            freed.entries += 1;
            freed.bytes += victim.bytes();
            let tombstone_bytes = self.entries.deleted() * TOMBSTONE_BYTES + self.entries.tombstone_bytes();
            // The other half is for deletions. Beyond the limit, their tombstones end even while a missing member needs them.
            let ends = if self.entries.deleted() > limits.entries_max / 2 || tombstone_bytes > limits.bytes_max / 4 {
                now + EVICTED_FOR
            } else {
                entries::deletion_ends(now)
            };
            let options = WriteOptions { expires: Some(ends), copies: victim.copies(), awaits_copies: false };
            self.put_tombstone(
                now,
                victim.place(),
                KeyValue::new(victim.content().key(), b""),
                options,
                Basis::EarlierValue,
            );
            self.evictions.count += 1;
        }
        Ok(())
    }
}
