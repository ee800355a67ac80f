//! What one watch knows of the state of all members, and which of that its reader has not seen.
//!
//! It queues no events. A key is *unread* while its value differs from the one that the reader got last, so a slow reader
//! gets the net difference, and costs at most a second copy of each value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swimring_membership::{Instance, Member, NodeId};

use super::{Batch, ENTRY_BYTES};

type Key = Arc<str>;
type Value = Arc<[u8]>;

/// The value that one member has for one key now.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct MirroredChange {
    pub member: Member,
    /// Without the prefix of the subscription.
    pub key: Key,
    pub value: Option<Value>,
}

#[derive(Debug)]
struct Unread {
    turn: u64,
    /// What the reader got last.
    told: Option<Value>,
}

/// The state of one process.
#[derive(Debug)]
struct Author {
    member: Member,
    entries: BTreeMap<Key, Value>,
    unread: BTreeMap<Key, Unread>,
    /// The keys that the snapshot in progress has not named yet.
    unconfirmed: BTreeSet<Key>,
    has_had_snapshot: bool,
}

/// The keys of a process that is gone, as far as the reader knows them.
#[derive(Debug)]
struct Departed {
    member: Member,
    keys: Vec<Key>,
}

#[derive(Debug, Default)]
pub struct Mirror {
    authors: BTreeMap<NodeId, Author>,
    /// The unread keys. Each keeps its turn when it changes again, so a busy key holds up no other.
    turns: BTreeMap<u64, (NodeId, Key)>,
    last_turn: u64,
    departed: Vec<Departed>,
    memory: usize,
}

fn memory_of(key: &str, value: Option<&Value>) -> usize {
    ENTRY_BYTES + key.len() + value.map_or(0, |value| value.len())
}

impl Mirror {
    /// Takes the members that are present and can publish state. The state of all other processes ends.
    pub fn follow<'a>(&mut self, members: impl Iterator<Item = &'a Member>) {
        let mut before = std::mem::take(&mut self.authors);
        for member in members {
            let id = member.record.id();
            let is_same_process = before.get(&id).is_some_and(|author| author.process() == member.record.instance());
            let known = if is_same_process { before.remove(&id) } else { None };
            let mut author = known.unwrap_or_else(|| Author::new(member.clone()));
            author.member = member.clone();
            self.authors.insert(id, author);
        }
        for author in before.into_values() {
            self.end(author);
        }
    }

    fn end(&mut self, author: Author) {
        let Author { member, entries, unread, .. } = author;
        let mut keys = Vec::new();
        for (key, value) in entries {
            self.memory -= memory_of(&key, Some(&value));
            if !unread.contains_key(&key) {
                keys.push(key);
            }
        }
        for (key, Unread { turn, told }) in unread {
            self.memory -= memory_of(&key, told.as_ref());
            self.turns.remove(&turn);
            if told.is_some() {
                keys.push(key);
            }
        }
        self.memory += keys.iter().map(|key| memory_of(key, None)).sum::<usize>();
        if !keys.is_empty() {
            self.departed.push(Departed { member, keys });
        }
    }

    /// The processes to subscribe to.
    pub fn authors(&self) -> impl Iterator<Item = Instance> {
        self.authors.values().map(Author::process)
    }

    /// The members whose first snapshot is not complete.
    pub fn awaited(&self) -> impl Iterator<Item = &Member> {
        self.authors.values().filter(|author| !author.has_had_snapshot).map(|author| &author.member)
    }

    /// Takes the next batch of a subscription. One of a process that is gone changes nothing.
    pub fn apply(&mut self, from: Instance, batch: Batch) {
        let Some(author) = self.authors.get_mut(&from.node).filter(|author| author.process() == from) else { return };
        if batch.begins_snapshot {
            author.unconfirmed = author.entries.keys().cloned().collect();
        }
        let mut changes = Vec::new();
        for (key, value) in batch.changes {
            author.unconfirmed.remove(key.as_str());
            changes.push((Key::from(key), value.map(|value| Value::from(value.0))));
        }
        if batch.ends_snapshot {
            author.has_had_snapshot = true;
            changes.extend(std::mem::take(&mut author.unconfirmed).into_iter().map(|key| (key, None)));
        }
        for (key, value) in changes {
            self.change(from.node, key, value);
        }
    }

    fn change(&mut self, node: NodeId, key: Key, value: Option<Value>) {
        let author = self.authors.get_mut(&node).expect("its batch was accepted");
        if author.entries.get(&key) == value.as_ref() {
            return;
        }
        let before = author.entries.remove(&key);
        if before.is_some() {
            self.memory -= memory_of(&key, before.as_ref());
        }
        if let Some(value) = &value {
            self.memory += memory_of(&key, Some(value));
            author.entries.insert(Arc::clone(&key), Arc::clone(value));
        }
        match author.unread.get(&key) {
            None => {
                self.last_turn += 1;
                self.memory += memory_of(&key, before.as_ref());
                self.turns.insert(self.last_turn, (node, Arc::clone(&key)));
                author.unread.insert(key, Unread { turn: self.last_turn, told: before });
            }
            Some(unread) if unread.told == value => {
                self.memory -= memory_of(&key, value.as_ref());
                self.turns.remove(&unread.turn);
                author.unread.remove(&key);
            }
            Some(_) => {}
        }
    }

    /// The next change for the reader. The keys of a process that is gone come first, and so before those of its successor.
    pub fn poll_change(&mut self) -> Option<MirroredChange> {
        self.poll_departed().or_else(|| self.poll_unread())
    }

    fn poll_departed(&mut self) -> Option<MirroredChange> {
        let departed = self.departed.last_mut()?;
        let key = departed.keys.pop().expect("a process without keys is forgotten");
        let member = departed.member.clone();
        if departed.keys.is_empty() {
            self.departed.pop();
        }
        self.memory -= memory_of(&key, None);
        Some(MirroredChange { member, key, value: None })
    }

    fn poll_unread(&mut self) -> Option<MirroredChange> {
        let (_, (node, key)) = self.turns.pop_first()?;
        let author = self.authors.get_mut(&node).expect("the turns of a process end with it");
        let unread = author.unread.remove(&key).expect("each turn is that of an unread key");
        self.memory -= memory_of(&key, unread.told.as_ref());
        let value = author.entries.get(&key).cloned();
        debug_assert_ne!(value, unread.told);
        Some(MirroredChange { member: author.member.clone(), key, value })
    }

    /// All keys with their values, read or not.
    pub fn entries(&self) -> impl Iterator<Item = (&Member, &Key, &Value)> {
        let authors = self.authors.values();
        authors.flat_map(|author| author.entries.iter().map(|(key, value)| (&author.member, key, value)))
    }

    pub fn memory(&self) -> usize {
        self.memory
    }
}

impl Author {
    fn new(member: Member) -> Self {
        let entries = BTreeMap::new();
        Self { member, entries, unread: BTreeMap::new(), unconfirmed: BTreeSet::new(), has_had_snapshot: false }
    }

    fn process(&self) -> Instance {
        self.member.record.instance()
    }
}
