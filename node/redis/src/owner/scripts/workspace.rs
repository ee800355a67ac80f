//! The copies of the keys that a script uses, and how its changes get into the store.
//!
//! A key is copied when the script first uses it. Large values and collections share their memory with the store.

use std::collections::BTreeMap;

use smallvec::SmallVec;
use swimring_membership::{Instant, NodeId};
use swimring_ring::KeyHash;
use swimring_values::replica::stored::cells::Layout;
use swimring_values::replica::stored::collection::{Collection, Kind};
use swimring_values::replica::stored::counter::Writer;
use swimring_values::replica::stored::entries::{Change, Entry, Full, KeyValue, PeerId};
use swimring_values::replica::{self, Basis, Intent, StoreConfig, WriteOptions};
use swimring_values::store::{Replica, Store};

use crate::commands::reply::Reply;
use crate::commands::run::{Database, full};
use crate::commands::table::count_keys;
use crate::commands::{inline_key, renames};
use crate::lua::{Allowance, Exceeded, Limits};

/// The follower for which the copies of collections remember their edits: the store.
const STORE: PeerId = PeerId(1);
/// About how much memory the workspace needs for a key, besides its name and value.
const KEY_OVERHEAD_BYTES: usize = 400;

/// The keys of one run of a script.
pub(crate) struct Workspace {
    /// All commands of a script see this same time.
    now: Instant,
    key_hash: KeyHash,
    copies: replica::Replica<()>,
    /// The store's writer for counters, as it was when the last key was copied.
    writer: Option<Writer>,
    /// By the names under which they are stored.
    keys: BTreeMap<Vec<u8>, Key>,
    allowance: Allowance,
}

/// A key that the script has used.
struct Key {
    /// `None`: the store had no entry.
    original: Option<Box<Original>>,
    /// What its change has taken from the allowance.
    changed_bytes: usize,
}

/// What the store has under a key. The default is that of a store whose node has ended.
#[derive(Default)]
pub(crate) struct Found {
    writer: Option<Writer>,
    original: Option<Box<Original>>,
}

impl Found {
    pub(crate) fn at(replica: &mut Replica, now: Instant, key_hash: KeyHash, name: &[u8]) -> Self {
        Self { writer: Some(replica.writer(now)), original: Original::read(replica, now, key_hash, name).map(Box::new) }
    }
}

/// An entry as the script found it.
struct Original {
    /// `None`: it was a tombstone or had expired. For an open collection, the value is only its kind.
    content: Option<KeyValue>,
    collection: Option<Collection>,
    expires: Option<Instant>,
    version: u64,
    writes: u32,
}

/// What a script has made of a key.
enum NewValue {
    Deleted,
    /// A value, and when it expires.
    Whole(Vec<u8>, Option<Instant>),
    /// The edits of its collection, and when that expires.
    Edited(Vec<u8>, Option<Instant>),
}

/// The keys that a script has used, with its changes.
#[derive(Default)]
pub(crate) struct Transaction(Vec<UsedKey>);

struct UsedKey {
    name: Vec<u8>,
    original: Option<Box<Original>>,
    /// `None`: unchanged.
    new: Option<NewValue>,
}

impl Workspace {
    pub(crate) fn new(store: &Store, now: Instant, key_hash: KeyHash, limits: Limits) -> Self {
        let copies = replica::Replica::new(StoreConfig {
            me: NodeId::from_u128(0),
            process_id: 0,
            layout: Layout::new(1, 1),
            limits: store.limits(),
            message_bytes_max: usize::MAX,
            seed: 0,
            allocate: KeyValue::new,
        });
        Self { now, key_hash, copies, writer: None, keys: BTreeMap::new(), allowance: Allowance::of(limits) }
    }

    pub(super) fn now(&self) -> Instant {
        self.now
    }

    /// Runs a command in a database. Its keys are valid, and live at the workspace's key hash. `read` gets one from the store.
    pub(crate) fn run(
        &mut self,
        number: u8,
        unix_ms: i64,
        command: &[&[u8]],
        mut read: impl FnMut(&[u8]) -> Found,
    ) -> Result<Reply, Exceeded> {
        let keys = command[1..].iter().take(count_keys(command[0]));
        let names: SmallVec<[_; 2]> = keys.map(|key| inline_key(number, key)).collect();
        for name in &names {
            if !self.keys.contains_key(&**name) && !self.copy(name, read(name))? {
                return Ok(full());
            }
        }
        let Self { now, key_hash, writer, .. } = *self;
        if renames::copies_whole_value(command[0]) {
            let source = self.copies.entries().find(key_hash, &names[0]);
            self.allowance.check(source.map_or(0, Entry::whole_bytes))?;
        }
        let reply =
            Database { store: &mut self.copies, now, unix_ms, place: key_hash, number, copies: 0, writer }.run(command);
        for name in &names {
            self.count_change(name)?;
        }
        Ok(reply)
    }

    /// Copies a key from the store. Returns whether it fits.
    fn copy(&mut self, name: &[u8], Found { writer, original }: Found) -> Result<bool, Exceeded> {
        let Self { now, key_hash, .. } = *self;
        self.writer = writer.or(self.writer);
        let copied_bytes = match original.as_ref().map(|original| &original.content) {
            Some(Some(content @ KeyValue::Owned(..))) => KEY_OVERHEAD_BYTES + content.bytes(),
            Some(_) => KEY_OVERHEAD_BYTES,
            // Scripts delete many keys that only may exist. The limit on their time bounds these.
            None => 0,
        };
        self.allowance.take(name.len() + copied_bytes)?;
        if let Some(Original { content, collection, expires, version, writes }) = original.as_deref() {
            let entry = Change {
                place: key_hash,
                content: content.clone().unwrap_or_else(|| KeyValue::new(name, b"")),
                version: *version,
                expires: *expires,
                writes: *writes,
                copies: 0,
                is_deleted: content.is_none(),
            };
            if let Some(collection) = collection {
                self.copies.restore_open(entry, collection.clone(), STORE);
            } else if self.copies.restore(now, entry).is_err() {
                return Ok(false);
            }
        }
        self.keys.insert(name.to_vec(), Key { original, changed_bytes: 0 });
        Ok(true)
    }

    /// Takes the present size of a key's change from the allowance.
    fn count_change(&mut self, name: &[u8]) -> Result<(), Exceeded> {
        let Some(key) = self.keys.get_mut(name) else { return Ok(()) };
        let entry = self.copies.entries().find(self.key_hash, name).filter(|entry| key.differs_from(Some(entry)));
        let bytes_of = |entry: &Entry| {
            let overhead = if key.original.is_none() { KEY_OVERHEAD_BYTES } else { 0 };
            overhead + entry.lacked_by(STORE).map_or(entry.whole_bytes(), |lacked| lacked.edits.len())
        };
        let changed_bytes = entry.map_or(0, bytes_of);
        self.allowance.give_back(key.changed_bytes);
        key.changed_bytes = changed_bytes;
        self.allowance.take(key.changed_bytes)
    }

    /// The keys with the script's changes.
    pub(crate) fn into_changes(self) -> Transaction {
        let used = |(name, key): (Vec<u8>, Key)| {
            let is_changed = key.differs_from(self.copies.entries().find(self.key_hash, &name));
            let new = is_changed.then(|| NewValue::of(self.copies.get(self.now, self.key_hash, &name)));
            UsedKey { name, original: key.original, new }
        };
        Transaction(self.keys.into_iter().map(used).collect())
    }

    /// The keys without the script's changes.
    pub(super) fn into_reads(self) -> Transaction {
        let used = |(name, key): (Vec<u8>, Key)| UsedKey { name, original: key.original, new: None };
        Transaction(self.keys.into_iter().map(used).collect())
    }
}

impl Key {
    fn differs_from(&self, copy: Option<&Entry>) -> bool {
        self.original.as_ref().map(|original| original.version) != copy.map(Entry::version)
    }
}

impl Original {
    fn read(replica: &mut Replica, now: Instant, key_hash: KeyHash, name: &[u8]) -> Option<Self> {
        if replica.get(now, key_hash, name).is_some_and(|entry| Kind::of(entry.content().value()).is_some()) {
            replica.open(key_hash, name);
        }
        let entry = replica.entries().find(key_hash, name)?;
        let is_live = entry.is_live(now);
        Some(Self {
            content: is_live.then(|| entry.content().clone()),
            collection: if is_live { entry.collection().cloned() } else { None },
            expires: entry.expires(),
            version: entry.version(),
            writes: entry.writes(),
        })
    }
}

impl NewValue {
    fn of(entry: Option<&Entry>) -> Self {
        match entry.map(|entry| (entry, entry.lacked_by(STORE))) {
            None => Self::Deleted,
            Some((entry, None)) => Self::Whole(entry.whole().into_owned(), entry.expires()),
            Some((entry, Some(lacked))) => Self::Edited(lacked.edits.clone(), entry.expires()),
        }
    }
}

impl Transaction {
    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|key| &*key.name)
    }

    /// Whether all keys are still as the script found them.
    pub(super) fn is_current(&self, replica: &Replica, now: Instant, key_hash: KeyHash) -> bool {
        self.0.iter().all(|key| match (&key.original, replica.entries().find(key_hash, &key.name)) {
            (None, None) => true,
            (Some(original), Some(entry)) => {
                original.version == entry.version() && original.content.is_some() == entry.is_live(now)
            }
            _ => false,
        })
    }

    fn changes(&self) -> impl Iterator<Item = (&[u8], &NewValue)> {
        self.0.iter().filter_map(|key| Some((&*key.name, key.new.as_ref()?)))
    }

    /// Makes room for all changes. See [`Replica::admit`].
    pub(crate) fn admit(&self, replica: &mut Replica, now: Instant, key_hash: KeyHash, copies: u8) -> Result<(), Full> {
        let intents = self.changes().map(|(name, new)| match new {
            NewValue::Deleted => (name, Intent::Delete),
            NewValue::Whole(value, _) => (name, Intent::Put(value)),
            NewValue::Edited(edits, _) => (name, Intent::Edit(edits)),
        });
        replica.admit(now, key_hash, copies, intents)
    }

    /// Stores all changes, or none.
    pub(super) fn apply(&self, replica: &mut Replica, now: Instant, key_hash: KeyHash, copies: u8) -> Result<(), Full> {
        self.admit(replica, now, key_hash, copies)?;
        let terms = |expires| WriteOptions { expires, copies, awaits_copies: true };
        for (name, new) in self.changes() {
            let stored = match new {
                NewValue::Deleted => {
                    replica.remove(now, key_hash, name, terms(None), Basis::EarlierValue);
                    Ok(())
                }
                NewValue::Whole(value, expires) => {
                    let content = replica.allocate(name, value);
                    replica.write(now, key_hash, content, terms(*expires), Basis::EarlierValue).map(drop)
                }
                NewValue::Edited(edits, expires) => replica.edit(now, key_hash, name, edits, terms(*expires)),
            };
            debug_assert_eq!(stored, Ok(()), "an admitted change is stored");
        }
        replica.end_admission();
        Ok(())
    }
}
