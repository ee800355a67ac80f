//! The writes of an owner: values, edits of collections and deletions.

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::mode::Mode;
use super::stored::budget::Level;
use super::stored::collection::{self, Collection, ELEMENT_BYTES, Kind};
use super::stored::counter::KEYS_WITH_KINDS;
use super::stored::entries::{self, Change, Edited, Entry, Full, KeyValue, PeerId, Room};
use super::stored::receipts::{self, WriteId};
use super::stored::{Basis, FRAME_BYTES, VersionRef, entity, patch};
use super::{Replica, WriteOptions};

impl<W> Replica<W> {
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

    pub(super) fn is_too_long_value(&self, key: &[u8], value: &[u8]) -> bool {
        let bytes = key.len() + value.len();
        let is_collection = || key.first() == Some(&KEYS_WITH_KINDS) && Kind::of(value).is_some();
        self.is_too_long(bytes) && (!is_collection() || self.is_too_long_collection(bytes))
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
        if self.is_too_long_value(content.key(), content.value()) || !self.may_write(key_hash) {
            return Err(Full);
        }
        if !self.has_room(key_hash, options.copies, Room::for_new(&content))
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

    pub(super) fn has_peers(&self) -> bool {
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
    pub(super) fn may_write(&self, key_hash: KeyHash) -> bool {
        !self.follows_epochs() || self.stored.serving.has(key_hash)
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
                moving.copy(now, &self.stored, key_hash, change, options);
            }
        }
    }

    pub(super) fn sweep(&mut self, now: Instant) -> bool {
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
        if let Some(growth) = self.growth_by_edits(held, edits)?
            && !self.has_room(key_hash, options.copies, growth)
        {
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

    /// `None` if they add no element. Fails if the collection may get too long.
    pub(super) fn growth_by_edits(&self, held: &Entry, edits: &[u8]) -> Result<Option<Room>, Full> {
        let (elements, bytes) = collection::growth(edits);
        if elements == 0 {
            return Ok(None);
        }
        if self.is_too_long_collection(held.content().key().len() + held.whole_bytes() + bytes) {
            return Err(Full);
        }
        Ok(Some(Room::for_bytes(held.uncounted_bytes() + bytes + elements * ELEMENT_BYTES)))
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

    pub(super) fn put_tombstone(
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
}
