//! Entries whose collection is open: it is changed in place, and remembers the edits that each copy lacks.
//!
//! A collection arrives as one value, and is opened when it is first used. Small ones stay values, which take less memory.
//!
//! With its index, an open collection takes up to six times the memory of its value. That counts towards the limit only once a write has added elements,
//! so reads never fill a store. Until then the collection is *cached*, and may become a value again.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::hash::BuildHasher;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::content::Content;
use super::journal::{Journal, JournalStep};
use super::{Change, Entries, Entry, KeyValue, NEVER, PeerId};
use crate::replica::stored::collection::{Collection, count_elements, growth};
use crate::replica::stored::log::Draft;

/// A collection with more elements or bytes is kept open. Up to here, copying it takes less time than a call.
const FLAT_ELEMENTS_MAX: usize = 32;
const FLAT_BYTES_MAX: usize = 4_096;
/// Most processes whose edits are remembered: those with copies, and those that stand in for slow ones.
const FOLLOWERS_MAX: usize = 5;

/// The collections that are cached.
#[derive(Debug, Default)]
pub(super) struct Cached {
    /// The group and the number of each key.
    keys: BTreeSet<(usize, u64)>,
    /// What they take beyond their values.
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Open {
    /// The key and the kind.
    pub(super) head: KeyValue,
    collection: Collection,
    followers: Vec<(PeerId, Lacked)>,
    is_cached: bool,
    journal: Journal,
    /// Only until the entry is stored.
    draft: Option<Box<Draft>>,
}

/// A collection that is put together from pieces.
#[derive(Debug)]
pub(crate) struct Assembled {
    pub(crate) collection: Collection,
    pub(crate) journal: Journal,
    /// What the files have of it.
    pub(crate) draft: Option<Draft>,
}

impl Assembled {
    pub(crate) fn of(collection: Collection) -> Self {
        Self { collection, journal: Journal::default(), draft: None }
    }

    /// The value of `head` does not count.
    pub(crate) fn into_entry(self, head: Change) -> Entry {
        Entry { content: Content::Open(Open::new(head.content.key(), self)), ..Entry::of(head) }
    }
}

impl Open {
    fn new(key: &[u8], Assembled { collection, journal, draft }: Assembled) -> Box<Self> {
        let head = KeyValue::new(key, &[collection.kind() as u8]);
        Box::new(Self { head, collection, followers: Vec::new(), is_cached: true, journal, draft: draft.map(Box::new) })
    }

    /// What it counts towards the limit of bytes.
    pub(super) fn bytes(&self) -> usize {
        let overhead = if self.is_cached { 0 } else { self.overhead() };
        self.head.key().len() + self.collection.whole_bytes() + overhead
    }

    /// About how much more memory it takes than its value.
    fn overhead(&self) -> usize {
        self.collection.overhead()
    }

    fn follow(&mut self, peer: PeerId, version: u64) {
        self.followers.retain(|(follower, _)| *follower != peer);
        self.followers.truncate(FOLLOWERS_MAX - 1);
        let base = Base(version, self.collection.whole_bytes());
        self.followers.insert(0, (peer, Lacked { base, edits: Vec::new() }));
    }
}

impl Cached {
    /// Taking away a replaced entry has also removed the key of its successor.
    pub(super) fn restore_key(&mut self, group: usize, hasher: &impl BuildHasher, successor: &Entry) {
        if successor.cached_bytes().is_some() {
            self.keys.insert((group, hasher.hash_one(successor.content.key())));
        }
    }

    /// Adds an entry of a group, or takes it away, if it is a cached collection.
    pub(super) fn count(&mut self, group: usize, hasher: &impl BuildHasher, entry: &Entry, by: isize) {
        let Some(bytes) = entry.cached_bytes() else { return };
        self.bytes = self.bytes.wrapping_add_signed(by * bytes as isize);
        let key = (group, hasher.hash_one(entry.content.key()));
        if by > 0 {
            self.keys.insert(key);
        } else {
            self.keys.remove(&key);
        }
    }
}

/// The version of a collection to which edits apply, and the length of its whole value.
#[derive(Copy, Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Base(pub(crate) u64, pub(crate) usize);

/// The edits since the version that a process was sent last.
#[derive(Debug)]
#[doc(hidden)]
pub struct Lacked {
    pub(crate) base: Base,
    pub edits: Vec<u8>,
}

impl Entry {
    fn open(&self) -> Option<&Open> {
        if let Content::Open(open) = &self.content { Some(open) } else { None }
    }

    /// The memory of a cached collection that does not count towards the limit of bytes.
    pub(crate) fn cached_bytes(&self) -> Option<usize> {
        self.open().filter(|open| open.is_cached).map(Open::overhead)
    }

    /// The collection, if it is open.
    #[doc(hidden)]
    pub fn collection(&self) -> Option<&Collection> {
        self.open().map(|open| &open.collection)
    }

    /// The whole value. That of an open collection has to be encoded.
    #[doc(hidden)]
    pub fn whole(&self) -> Cow<'_, [u8]> {
        self.collection().map_or(self.content.value().into(), |collection| collection.encode().into())
    }

    /// The length of the whole value.
    #[doc(hidden)]
    pub fn whole_bytes(&self) -> usize {
        self.collection().map_or(self.content.value().len(), Collection::whole_bytes)
    }

    /// What edits have to name as their base to apply to this entry.
    pub(crate) fn base(&self) -> Option<Base> {
        (!self.is_deleted).then(|| Base(self.version, self.whole_bytes()))
    }

    /// What has made this version of an open collection from an earlier one, if that is known.
    pub(crate) fn journal_since(&self, earlier: Base) -> Option<VecDeque<JournalStep>> {
        let journal = &self.open()?.journal;
        if self.base() == Some(earlier) { Some(VecDeque::new()) } else { journal.since(earlier) }
    }

    /// Like [`journal_since`](Self::journal_since), in one piece.
    pub(crate) fn edits_since(&self, earlier: Base) -> Option<Vec<u8>> {
        Some(Vec::from_iter(self.journal_since(earlier)?.into_iter().map(|(_, edits)| edits)).concat())
    }

    pub(crate) fn to_assembled(&self) -> Option<Assembled> {
        let Some(Open { collection, journal, draft, .. }) = self.open() else {
            return Collection::decode(self.content.value()).map(Assembled::of);
        };
        Some(Assembled { collection: collection.clone(), journal: journal.clone(), draft: draft.as_deref().cloned() })
    }

    pub(crate) fn take_draft(&mut self) -> Option<Box<Draft>> {
        if let Content::Open(open) = &mut self.content { open.draft.take() } else { None }
    }

    /// The edits that bring a process up to date, if they are known.
    #[doc(hidden)]
    pub fn lacked_by(&self, peer: PeerId) -> Option<&Lacked> {
        self.open()?.followers.iter().find(|(follower, _)| *follower == peer).map(|(_, lacked)| lacked)
    }

    /// Notes whether a process was sent this version, so that later edits are remembered for it.
    pub(crate) fn set_follows(&mut self, peer: PeerId, follows: bool) {
        match &mut self.content {
            Content::Open(open) if follows => open.follow(peer, self.version),
            Content::Open(open) => open.followers.retain(|(follower, _)| *follower != peer),
            Content::Flat(_) => {}
        }
    }
}

/// A new version of a collection.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Edited<'a> {
    pub(crate) key_hash: KeyHash,
    pub(crate) key: &'a [u8],
    pub(crate) edits: &'a [u8],
    pub(crate) version: u64,
    pub(crate) expires: Option<Instant>,
    pub(crate) writes: u32,
    pub(crate) copies: u8,
}

impl Entries {
    /// The group of a key, and its position there.
    fn position(&self, key_hash: KeyHash, key: &[u8]) -> Option<(usize, usize)> {
        let group = self.group_of(key_hash);
        Some((group, self.groups[group].position(self.key_number(key), key)?))
    }

    /// The collection under a key, which is opened unless it is small. `None` if the key has none.
    pub(crate) fn open(&mut self, key_hash: KeyHash, key: &[u8]) -> Option<Collection> {
        let (group, at) = self.position(key_hash, key)?;
        let entry = &self.groups[group].entries[at];
        if let Some(collection) = entry.collection() {
            return Some(collection.clone());
        }
        let value = entry.content.value();
        if count_elements(value) <= FLAT_ELEMENTS_MAX && value.len() <= FLAT_BYTES_MAX {
            return Collection::decode_without_index(value);
        }
        let collection = Collection::decode(value)?;
        self.keep_open(group, at, collection.clone());
        self.trim_cache(key_hash, key);
        Some(collection)
    }

    fn keep_open(&mut self, group: usize, at: usize, collection: Collection) {
        let entry = &mut self.groups[group].entries[at];
        let before = entry.bytes();
        entry.content = Content::Open(Open::new(entry.content.key(), Assembled::of(collection)));
        self.bytes = self.bytes - before + entry.bytes();
        self.cached.count(group, &self.hasher, entry, 1);
    }

    /// Turns cached collections back into plain values until the rest fits. The one under this key stays, because it is in use.
    pub(super) fn trim_cache(&mut self, key_hash: KeyHash, key: &[u8]) {
        // A store may take twice its limit when it takes over from others. The cache borrows half of that reserve.
        let bytes_max = self.limits.bytes_max.saturating_add(self.limits.bytes_max / 2);
        while self.cached.bytes > bytes_max.saturating_sub(self.bytes) {
            // The order of the keys is that of their hashes, so the next one is as good as a random one.
            let in_use = (self.group_of(key_hash), self.key_number(key));
            let mut others = self.cached.keys.range(in_use..).chain(&self.cached.keys).filter(|key| **key != in_use);
            let Some(&(group, number)) = others.next() else { return };
            let at = self.groups[group].position_of(number, &self.hasher).expect("cached collections have entries");
            let entry = &mut self.groups[group].entries[at];
            self.cached.count(group, &self.hasher, entry, -1);
            let before = entry.bytes();
            entry.content = Content::Flat(KeyValue::new(entry.content.key(), &entry.whole()));
            self.bytes = self.bytes - before + entry.bytes();
        }
    }

    /// Takes a collection of another store of this process, and remembers its edits for `follower`. The value of `head` is its kind.
    pub(crate) fn share(&mut self, head: Change, collection: Collection, follower: PeerId) {
        let key_hash = head.place;
        let key = head.content.key().to_vec();
        self.replace(head);
        let Some((group, at)) = self.position(key_hash, &key) else { return };
        self.keep_open(group, at, collection);
        self.groups[group].entries[at].set_follows(follower, true);
    }

    /// Changes a collection in place, whatever the limits say. `None` if the key has none.
    pub(crate) fn edit(&mut self, edited: Edited<'_>) -> Option<()> {
        let (group, at) = self.position(edited.key_hash, edited.key)?;
        let entry = &self.groups[group].entries[at];
        let base = entry.base()?;
        if entry.collection().is_none() {
            self.keep_open(group, at, Collection::decode(entry.content.value())?);
        }
        let expires = edited.expires.unwrap_or(NEVER);
        let entry = &mut self.groups[group].entries[at];
        let bytes_before = entry.bytes();
        let was_expiring = entry.expires != NEVER;
        self.cached.count(group, &self.hasher, entry, -1);
        let Content::Open(open) = &mut entry.content else { return None };
        open.is_cached &= growth(edited.edits).0 == 0;
        for peer in std::mem::take(&mut entry.known_at).into_iter().filter(|peer| *peer != PeerId::default()) {
            open.follow(peer, entry.version);
        }
        open.collection.apply(edited.edits);
        open.journal.push(base, edited.edits);
        // A process that lacks much gets the whole value.
        let bytes_max = (open.collection.whole_bytes() / 2).max(FLAT_BYTES_MAX);
        open.followers.retain(|(_, lacked)| lacked.edits.len() + edited.edits.len() <= bytes_max);
        for (_, lacked) in &mut open.followers {
            lacked.edits.extend_from_slice(edited.edits);
        }
        entry.version = edited.version;
        entry.expires = expires;
        entry.writes = edited.writes;
        entry.copies = edited.copies;
        entry.used.store(self.uses.tick(), std::sync::atomic::Ordering::Relaxed);
        self.bytes = self.bytes - bytes_before + entry.bytes();
        self.expiring = self.expiring - usize::from(was_expiring) + usize::from(expires != NEVER);
        self.cached.count(group, &self.hasher, entry, 1);
        self.log.edit(entry, base, edited.edits);
        self.note_change(group, at);
        self.trim_cache(edited.key_hash, edited.key);
        Some(())
    }
}
