//! The writes of an owner: values, edits of collections and deletions, and how it makes room for them.

use std::cell::Cell;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::mode::Mode;
use super::stored::agenda::has_obligations;
use super::stored::budget::Level;
use super::stored::collection::{self, Collection, ELEMENT_BYTES, Kind};
use super::stored::counter::KEYS_WITH_KINDS;
use super::stored::entries::{
    self, Change, EVICTED_FOR, EVICTED_IN_CROWD_FOR, Edited, Entry, Eviction, Full, KeyValue, PeerId, Room, Victim,
};
use super::stored::receipts::{self, WriteId};
use super::stored::{Access, Basis, FRAME_BYTES, VersionRef, entity, patch};
use super::{Replica, WriteOptions};

impl<W> Replica<W> {
    /// Sets what the store does when it is full.
    pub(crate) fn set_eviction(&mut self, policy: Eviction) {
        self.stored.evictions.policy = policy;
    }

    /// How many values the store has evicted.
    pub(crate) fn evicted(&self) -> u64 {
        self.stored.evictions.count
    }

    /// Lets the caller of a command tell a refusal for lack of room from the command's own errors.
    #[doc(hidden)]
    pub fn note_refused_write(&mut self) {
        self.stored.evictions.refused += 1;
    }

    #[doc(hidden)]
    pub fn refused_writes(&self) -> u64 {
        self.stored.evictions.refused
    }

    /// Most bytes of a key and its value together.
    pub(crate) fn entry_bytes_max(&self) -> usize {
        self.stored.config.message_bytes_max.saturating_sub(FRAME_BYTES)
    }

    /// Whether a key and its value, with so many bytes together, are too long to be copied.
    #[doc(hidden)]
    pub fn is_too_long(&self, bytes: usize) -> bool {
        bytes + FRAME_BYTES > self.stored.config.message_bytes_max
    }

    /// Like [`is_too_long`](Self::is_too_long), for a collection. Epochs move and copy it in pieces.
    #[doc(hidden)]
    pub fn is_too_long_collection(&self, bytes: usize) -> bool {
        let moves_in_pieces = || self.follows_epochs() && self.has_queues();
        self.is_too_long(bytes) && (bytes > collection::BYTES_MAX || !moves_in_pieces())
    }

    /// Whether no member lacks `Formats::QUEUES`.
    #[doc(hidden)]
    pub fn has_queues(&self) -> bool {
        self.stored.view.as_ref().is_none_or(|view| view.has_queues())
    }

    fn is_too_long_value(&self, content: &KeyValue) -> bool {
        let is_collection = || content.key().first() == Some(&KEYS_WITH_KINDS) && Kind::of(content.value()).is_some();
        self.is_too_long(content.bytes()) && (!is_collection() || self.is_too_long_collection(content.bytes()))
    }

    /// Whether a collection with so many elements could not be opened even in an empty store.
    #[doc(hidden)]
    pub fn are_too_many(&self, elements: usize) -> bool {
        elements.saturating_mul(ELEMENT_BYTES) > self.stored.entries.limits().bytes_max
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
        if self.is_too_long_value(&content) || !self.may_write(key_hash) {
            return Err(Full);
        }
        if !(self.stored.entries.fits(Room::for_new(&content), Level::Clients)
            && self.may_grow(key_hash, options.copies))
            && let Some(growth) = self.stored.entries.growth(now, key_hash, &content)
        {
            self.make_room(now, key_hash, options.copies, growth)?;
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
        reserve: Level,
    ) -> Result<u64, Full> {
        if self.is_too_long(content.bytes()) || !self.may_write(key_hash) {
            return Err(Full);
        }
        let fits = self.stored.entries.growth(now, key_hash, &content).is_none_or(|growth| {
            // Only a store that cannot evict gives its reserve to deliveries.
            let takes_reserve_first = reserve == Level::WholeReserve && self.stored.entries.fits(growth, reserve);
            takes_reserve_first
                || self.make_room(now, key_hash, options.copies, growth).is_ok()
                || self.stored.entries.fits(growth, reserve)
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
        let held = self.get(now, key_hash, content.key());
        let writes = held.map_or(0, Entry::writes).saturating_add(1);
        let patch = held.filter(|_| basis != Basis::Nothing).and_then(|held| self.patch_of(held, &content));
        let key = self.stored.entries.key_number(content.key());
        let due = entity::due(&content);
        let WriteOptions { expires, copies, .. } = options;
        let entry = Change { place: key_hash, content, version, expires, writes, copies, is_deleted: false };
        // Epochs send a patch at once, and the other mode whenever the replica is ready for it.
        let keeps_patch = !self.follows_epochs() && copies > 0 && self.has_peers();
        match &patch {
            Some(patch) => self.stored.entries.replace_patched(entry, patch, keeps_patch),
            None => self.stored.entries.replace(entry),
        }
        let change = VersionRef { group: self.stored.group(key_hash), key, version };
        self.copy(now, key_hash, change, patch.as_deref(), options);
        self.stored.on_write(now, key_hash, change, due);
        version
    }

    /// `None` if no replica and no file would gain by one. Another store may keep a large collection in another order of bytes.
    fn patch_of(&self, held: &Entry, new: &KeyValue) -> Option<Vec<u8>> {
        let old = held.content();
        let has_kind = old.key().first() == Some(&KEYS_WITH_KINDS);
        let is_large_collection = held.collection().is_some() || has_kind && collection::is_large(old.value());
        let has_reader = self.has_peers() || self.stored.entries.log.is_on();
        if is_large_collection || !has_reader { None } else { patch::between(old.value(), new.value()) }
    }

    fn has_peers(&self) -> bool {
        self.stored.view.as_ref().is_some_and(|view| !view.others.is_empty())
    }

    fn version_for(&mut self, now: Instant, key_hash: KeyHash, key: &[u8], copies: u8, basis: Basis) -> u64 {
        if basis == Basis::Attempt
            && let Some(held) = self.stored.entries.find(key_hash, key).map(Entry::version)
        {
            return self.stored.version_after(now, key_hash, held);
        }
        match &mut self.mode {
            Mode::Epochs(..) => self.stored.next_version(now),
            Mode::Moving(moving) => moving.version_for(now, &mut self.stored, key_hash, key, copies, basis),
        }
    }

    /// Under epochs, only the owner's writes may change an arc, whatever a caller has overlooked.
    fn may_write(&self, key_hash: KeyHash) -> bool {
        !self.follows_epochs() || self.stored.serving.has(key_hash)
    }

    /// Whether the holders of a key have room for more. A cache makes room by itself.
    fn may_grow(&self, key_hash: KeyHash, copies: u8) -> bool {
        let evicts = self.stored.evictions.policy != Eviction::None;
        match &self.mode {
            Mode::Moving(moving) => evicts || moving.may_grow(key_hash, copies),
            Mode::Epochs(epochs, _) => epochs.may_grow(key_hash, evicts),
        }
    }

    fn copy(
        &mut self,
        now: Instant,
        key_hash: KeyHash,
        change: VersionRef,
        edits: Option<&[u8]>,
        options: WriteOptions,
    ) {
        self.switch.wanted_copies = self.switch.wanted_copies.max(options.copies);
        match &mut self.mode {
            Mode::Epochs(epochs, _) => epochs.copy(&mut self.stored, key_hash, change.key, edits),
            Mode::Moving(moving) => {
                self.stored.durability.next_step();
                moving.copy(now, key_hash, change, options.copies, options.awaits_copies);
            }
        }
    }

    fn sweep(&mut self, now: Instant) -> bool {
        match &mut self.mode {
            Mode::Epochs(epochs, _) => epochs.sweep(now, &mut self.stored),
            Mode::Moving(moving) => moving.sweep(now, &mut self.stored),
        }
    }

    /// The collection under a key. Drop it before an [`edit`](Self::edit), which otherwise has to copy parts of it.
    pub fn open(&mut self, key_hash: KeyHash, key: &[u8]) -> Option<Collection> {
        self.stored.entries.open(key_hash, key)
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
        let held = self.get(now, key_hash, key).filter(|_| self.may_write(key_hash)).ok_or(Full)?;
        let writes = held.writes().saturating_add(1);
        let (elements, bytes) = collection::growth(edits);
        if elements > 0 {
            if self.is_too_long_collection(key.len() + held.whole_bytes() + bytes) {
                return Err(Full);
            }
            let index_bytes = held.uncounted_bytes();
            let growth = Room::for_bytes(index_bytes + bytes + elements * ELEMENT_BYTES);
            self.make_room(now, key_hash, options.copies, growth)?;
        }
        let WriteOptions { expires, copies, .. } = options;
        let version = self.version_for(now, key_hash, key, copies, Basis::EarlierValue);
        self.stored.entries.edit(Edited { key_hash, key, edits, version, expires, writes, copies }).ok_or(Full)?;
        let change =
            VersionRef { group: self.stored.group(key_hash), key: self.stored.entries.key_number(key), version };
        self.copy(now, key_hash, change, Some(edits), options);
        self.stored.release_watchers_of_key(key_hash, change.key);
        if self.get(now, key_hash, key).and_then(Entry::collection).is_some_and(|collection| collection.len() == 0) {
            self.remove(now, key_hash, key, options, Basis::EarlierValue);
        }
        Ok(())
    }

    /// For the snapshots of an export. Writes must not go this way, because they would get no copies.
    #[doc(hidden)]
    pub fn entries_mut(&mut self) -> &mut entries::Entries {
        &mut self.stored.entries
    }

    /// Takes an entry as it was in another store of this process.
    ///
    /// # Errors
    /// If it does not fit.
    pub fn restore(&mut self, now: Instant, entry: Change) -> Result<(), Full> {
        self.stored.versions.raise_to(entry.version);
        self.stored.entries.take(now, entry)
    }

    /// Like [`restore`](Self::restore), for an open collection. The entry then remembers its edits for `follower`.
    #[doc(hidden)]
    pub fn restore_open(&mut self, head: Change, collection: Collection, follower: PeerId) {
        self.stored.versions.raise_to(head.version);
        self.stored.entries.share(head, collection, follower);
    }

    /// Removes a key that this node serves. Returns whether it had a value.
    pub fn delete(&mut self, now: Instant, key_hash: KeyHash, key: &[u8], options: WriteOptions) -> bool {
        self.remove(now, key_hash, key, options, Basis::Nothing)
    }

    /// Like [`delete`](Self::delete), for a deletion that may depend on the earlier value.
    pub fn remove(&mut self, now: Instant, key_hash: KeyHash, key: &[u8], options: WriteOptions, basis: Basis) -> bool {
        let held_copies = self.get(now, key_hash, key).filter(|_| self.may_write(key_hash)).map(Entry::copies);
        // In a gap, the value may be at a lost member, and must not come back with it.
        if held_copies.is_some()
            || basis == Basis::Nothing && self.mode.outages().gaps().cover(key_hash, options.copies)
        {
            let copies = held_copies.unwrap_or(0).max(options.copies);
            let options = WriteOptions { copies, expires: Some(entries::deletion_ends(now)), ..options };
            self.put_tombstone(now, key_hash, KeyValue::new(key, b""), options, basis);
        }
        held_copies.is_some()
    }

    /// A number that rises with each write.
    #[doc(hidden)]
    pub fn writes_so_far(&self) -> u64 {
        self.stored.durability.last_step
    }

    /// Stores the [receipt](receipts) of a write that has just run at a key hash that this node serves.
    #[doc(hidden)]
    pub fn remember(&mut self, now: Instant, key_hash: KeyHash, id: WriteId, answer: &[u8], copies: u8) {
        if !self.may_write(key_hash) {
            return;
        }
        let has_many = self.stored.entries.has_many_tombstones();
        let ends = if has_many { now + receipts::LIFETIME_MIN } else { entries::deletion_ends(now) };
        let options = WriteOptions { expires: Some(ends), copies, awaits_copies: true };
        self.put_tombstone(now, key_hash, id.receipt(key_hash, answer), options, Basis::Nothing);
    }

    fn put_tombstone(
        &mut self,
        now: Instant,
        key_hash: KeyHash,
        content: KeyValue,
        options: WriteOptions,
        basis: Basis,
    ) {
        let WriteOptions { expires, copies, .. } = options;
        let version = self.version_for(now, key_hash, content.key(), copies, basis);
        let change = VersionRef {
            group: self.stored.group(key_hash),
            key: self.stored.entries.key_number(content.key()),
            version,
        };
        self.stored.entries.replace(Change {
            place: key_hash,
            content,
            version,
            expires,
            writes: 0,
            copies,
            is_deleted: true,
        });
        self.copy(now, key_hash, change, None, options);
        self.stored.on_write(now, key_hash, change, None);
    }

    /// Removes expired values, and evicts others, until so many more values and bytes fit. Values at `key_hash` stay, because the running
    /// command or transaction may use them.
    ///
    /// A store that is far above its limits, as after the death of another node, evicts twice what each write adds. So no write takes long.
    fn make_room(&mut self, now: Instant, key_hash: KeyHash, copies: u8, growth: Room) -> Result<(), Full> {
        let limits = self.stored.entries.limits();
        let has_peers = self.has_peers();
        let mut freed = Room::default();
        let never_fits = growth.entries > limits.entries_max
            || growth.bytes > limits.bytes_max
            || growth.memory() > self.stored.entries.budget.usual_limit();
        if never_fits || !self.may_grow(key_hash, copies) {
            return Err(Full);
        }
        while !self.stored.entries.fits(growth, Level::Clients) {
            if freed.entries > growth.entries && freed.bytes >= 2 * growth.bytes {
                // What the evictions have freed may not have left the process.
                let entries = &self.stored.entries;
                let endangers_process =
                    entries.budget.excess() > 0 && !entries.fits_budget(growth, Level::WholeReserve);
                return if endangers_process { Err(Full) } else { Ok(()) };
            }
            if self.sweep(now) {
                continue;
            }
            let has_held_values = Cell::new(false);
            let has_evictable_copies = Cell::new(false);
            let is_own = |entry: &Entry| {
                let is_copy = self.stored.access(entry.place()) != Access::Served;
                let is_served = entry.place() != key_hash && !is_copy;
                let is_held = has_obligations(entry);
                has_held_values.set(has_held_values.get() || is_served && is_held);
                has_evictable_copies.set(has_evictable_copies.get() || is_copy && !is_held);
                is_served && !is_held
            };
            let mut cursor = self.stored.evictions.cursor;
            let victim = self.stored.entries.victim(self.stored.evictions.policy, &mut cursor, is_own);
            self.stored.evictions.cursor = cursor;
            let victim = match victim {
                Victim::Found(victim) => victim,
                // The timers and effects of those values need the reserve. If copies fill the store, they keep its second half.
                Victim::OfOthers if has_held_values.get() => {
                    let may_borrow = has_evictable_copies.get() && self.stored.entries.fits(growth, Level::HalfReserve);
                    return if may_borrow { Ok(()) } else { Err(Full) };
                }
                // Copies fill the store. Their owners evict them.
                Victim::OfOthers if has_peers && self.stored.entries.fits(growth, Level::WholeReserve) => break,
                Victim::OfOthers | Victim::None => return Err(Full),
            };
            freed.entries += 1;
            freed.bytes += victim.bytes();
            let ends = self.eviction_ends(now);
            let options = WriteOptions { expires: Some(ends), copies: victim.copies(), awaits_copies: false };
            self.put_tombstone(
                now,
                victim.place(),
                KeyValue::new(victim.content().key(), b""),
                options,
                Basis::EarlierValue,
            );
            self.stored.evictions.count += 1;
        }
        Ok(())
    }

    /// When the tombstone of a value that is evicted now expires.
    fn eviction_ends(&self, now: Instant) -> Instant {
        if self.stored.entries.is_crowded_by_tombstones() {
            now + EVICTED_IN_CROWD_FOR
        } else if self.stored.entries.has_many_tombstones() {
            now + EVICTED_FOR
        } else {
            entries::deletion_ends(now)
        }
    }
}
