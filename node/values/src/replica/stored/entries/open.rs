//! Entries whose collection is open: it is changed in place.
//!
//! A collection arrives as one value, and is opened when it is first used. Small ones stay values, which take less memory.

use std::borrow::Cow;
use std::collections::VecDeque;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::content::Content;
use super::followers::{Base, Followers};
use super::journal::{Journal, JournalStep, Retention};
use super::{Change, Entries, Entry, KeyValue, NEVER, PeerId, Room};
use crate::replica::stored::budget::{Level, allocated};
use crate::replica::stored::collection::{Collection, growth, index_bytes_max, is_large};
use crate::replica::stored::log::Draft;
use crate::replica::stored::patch;

/// About how much memory an open collection takes besides its key and its elements.
const OPEN_BYTES: usize = 400;
/// A long journal shrinks once the budget has less room than this, so that it refuses no write.
const JOURNAL_MARGIN_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Open {
    /// The key and the kind.
    pub(super) head: KeyValue,
    pub(super) collection: Collection,
    pub(super) followers: Followers,
    /// Only then does its index count towards the limit of bytes, so that reads never fill a store.
    has_grown: bool,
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
        let followers = Followers::default();
        Box::new(Self { head, collection, followers, has_grown: false, journal, draft: draft.map(Box::new) })
    }

    /// What it counts towards the limit of bytes.
    pub(super) fn bytes(&self) -> usize {
        let index_bytes = if self.has_grown { self.collection.overhead() } else { 0 };
        self.head.key().len() + self.collection.whole_bytes() + index_bytes
    }

    /// Leaves are not always full, and have branches above them.
    pub(super) fn memory(&self) -> usize {
        let in_leaves = self.collection.whole_bytes() + self.collection.overhead();
        OPEN_BYTES + allocated(self.head.bytes()) + in_leaves + in_leaves / 8 + self.journal.bytes()
    }
}

impl Entry {
    fn open(&self) -> Option<&Open> {
        if let Content::Open(open) = &self.content { Some(open) } else { None }
    }

    /// The bytes of an index that will count towards the limit of bytes once its collection grows.
    pub(crate) fn uncounted_bytes(&self) -> usize {
        self.open().filter(|open| !open.has_grown).map_or(0, |open| open.collection.overhead())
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

    /// Its key with the value that a patch makes of its own. `None` if the patch was made for another value.
    pub(crate) fn patched(&self, patch: &[u8], allocate: fn(&[u8], &[u8]) -> KeyValue) -> Option<KeyValue> {
        let old = self.whole();
        Some(match patch::apply(patch, &old)? {
            Cow::Borrowed(_) if self.collection().is_none() => self.content().clone(),
            new => allocate(self.content.key(), &new),
        })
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
    /// The collection under a key. It stays open if it is large, and its index fits. `None` if the key has none.
    pub(crate) fn open(&mut self, key_hash: KeyHash, key: &[u8]) -> Option<Collection> {
        let (group, at) = self.position(key_hash, key)?;
        let entry = &self.groups[group].entries[at];
        if let Some(collection) = entry.collection() {
            return Some(collection.clone());
        }
        let value = entry.content.value();
        let index_fits = |bytes| bytes == 0 || self.fits_budget(Room::for_bytes(bytes), Level::WholeReserve);
        if !is_large(value) || !index_fits(index_bytes_max(value)) {
            return Collection::decode_without_index(value);
        }
        let collection = Collection::decode(value)?;
        self.keep_open(group, at, collection.clone());
        Some(collection)
    }

    fn keep_open(&mut self, group: usize, at: usize, collection: Collection) {
        let entry = &mut self.groups[group].entries[at];
        self.sums.count(entry, -1);
        entry.content = Content::Open(Open::new(entry.content.key(), Assembled::of(collection)));
        self.sums.count(entry, 1);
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
        let keeps_edits = self.are_moving
            && self.fits_budget(Room::for_bytes(JOURNAL_MARGIN_BYTES + edited.edits.len()), Level::Clients);
        let retention = if keeps_edits { Retention::WhileMoving } else { Retention::Usual };
        let entry = &mut self.groups[group].entries[at];
        self.sums.count(entry, -1);
        let Content::Open(open) = &mut entry.content else { unreachable!("it has just been opened") };
        open.has_grown |= growth(edited.edits).0 > 0;
        open.collection.apply(edited.edits);
        open.journal.push(base, edited.edits, retention);
        open.followers.note_edits(base, &entry.known_at, edited.edits);
        entry.forget_all();
        entry.version = edited.version;
        entry.expires = edited.expires.unwrap_or(NEVER);
        entry.writes = edited.writes;
        entry.copies = edited.copies;
        entry.used.store(self.uses.tick(), std::sync::atomic::Ordering::Relaxed);
        self.sums.count(entry, 1);
        self.log.edit(entry, base, edited.edits);
        self.note_change(group, at);
        Some(())
    }
}
