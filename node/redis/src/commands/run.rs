//! Runs a command at the owner of its keys: finds its family in the table, and gives the handlers access to the store.

use swimring_membership::Instant;
use swimring_ring::KeyHash;
use swimring_values::replica::stored::collection::Kind;
use swimring_values::replica::stored::counter::Writer;
use swimring_values::replica::stored::entries::{Entry, KeyValue};
use swimring_values::replica::{Basis, Replica, WriteOptions};

use super::parser::number;
use super::refusal::{Answer, OwnerRefusal};
use super::reply::Reply;
use super::table::{self, Family, count_keys};
use super::{check_key, generic, hashes, inline_key, lists, renames, sets, sorted_sets, streams, strings};

/// The first byte of a stored string. `counter::COUNTER` and `collection::Kind` have those of the other types. To clients, a
/// counter is a string too.
pub(super) const STRING: u8 = 0;

/// The command for the version of a key. Only nodes send it, for `WATCH`.
pub const VERSION: &str = "SWIMRING.VERSION";

/// The command for the memory of a key. Only nodes send it, for `MEMORY USAGE`.
pub(crate) const MEMORY: &str = "SWIMRING.MEMORY";

/// Whether only nodes send a command: for `WATCH` or `MEMORY`, or as a step of a rename. It does not wait for a reserved key, and neither do the
/// commands that run together with it.
pub(crate) fn is_internal(name: &[u8]) -> bool {
    name.starts_with(b"SWIMRING.")
}

/// The reply to a command, or the error that ends it early. Both go to the client.
pub(crate) type CommandResult = Result<Reply, Reply>;

/// A command, split at its first key.
#[derive(Copy, Clone)]
pub(super) struct KeyCommand<'a> {
    /// In upper case, as in the table.
    pub(super) name: &'a str,
    pub(super) key: &'a [u8],
    /// What follows the key.
    pub(super) arguments: &'a [&'a [u8]],
}

/// The keys of one database that this node owns at one key hash.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Database<'a, W> {
    /// Where the values are.
    pub store: &'a mut Replica<W>,
    /// The time of the node's clock.
    pub now: Instant,
    /// The time of day at the client's node, in milliseconds since 1970.
    pub unix_ms: i64,
    /// The key hash of all keys.
    pub place: KeyHash,
    /// The number of the database.
    pub number: u8,
    /// How many other nodes keep a copy of each value.
    pub copies: u8,
    /// The writer that adds to counters. Default: that of the store.
    pub writer: Option<Writer>,
}

impl<W> Database<'_, W> {
    /// Runs a command. `arguments` begins with its name.
    pub fn run(&mut self, arguments: &[&[u8]]) -> Reply {
        self.answer(Basis::Nothing, arguments, None).into_reply()
    }

    /// Like [`run`](Self::run). `basis`: whether the client has read the key before, so that even `SET` and `DEL` depend on its value.
    /// `content`: see [`strings::content_of`].
    pub(crate) fn answer(&mut self, basis: Basis, arguments: &[&[u8]], content: Option<KeyValue>) -> Answer {
        let refused_before = self.store.refused_writes();
        match self.dispatch(basis, arguments, content) {
            Err(_) if self.store.refused_writes() != refused_before => OwnerRefusal::Full.into(),
            Ok(reply) | Err(reply) => reply.into(),
        }
    }

    fn dispatch(&mut self, basis: Basis, command: &[&[u8]], content: Option<KeyValue>) -> CommandResult {
        let [name, key, arguments @ ..] = command else { return Err(syntax_error()) };
        let definition = table::definition_at_owner(name).ok_or_else(syntax_error)?;
        let name = definition.spec.name;
        for key in command[1..].iter().take(count_keys(name.as_bytes())) {
            self.check_key(key)?;
        }
        let command = KeyCommand { name, key, arguments };
        match definition.family {
            Family::Generic => generic::dispatch(self, command, basis),
            Family::Renames => renames::dispatch(self, command),
            Family::Strings => strings::dispatch(self, command, content, basis),
            Family::Hashes => hashes::dispatch(self, command),
            Family::Lists => lists::dispatch(self, command),
            Family::Sets => sets::dispatch(self, command),
            Family::SortedSets => sorted_sets::dispatch(self, command),
            Family::Streams => streams::dispatch(self, command),
            Family::Blocking
            | Family::Connection
            | Family::Server
            | Family::Transactions
            | Family::Scripts
            | Family::PubSub
            | Family::Subscriptions => Err(syntax_error()),
        }
    }

    /// Every route to the store passes here. Longer keys that 0.1.2 has stored can still be deleted.
    fn check_key(&self, key: &[u8]) -> Result<(), Reply> {
        match check_key(key) {
            Err(_) if self.entry(key).is_some() => Ok(()),
            checked => checked,
        }
    }

    pub(super) fn entry(&self, key: &[u8]) -> Option<&Entry> {
        self.store.get(self.now, self.place, &inline_key(self.number, key))
    }

    /// The version of a key, which changes with each write. 0: it has no value.
    pub fn version(&self, key: &[u8]) -> u64 {
        self.entry(key).map_or(0, Entry::version)
    }

    /// The value of a key without its first byte, which has to be `kind`.
    pub(super) fn value(&self, key: &[u8], kind: u8) -> Result<Option<&[u8]>, Reply> {
        let held = self.entry(key).map(|entry| entry.content().value());
        self.work(held.map_or(0, <[u8]>::len));
        match held.map(<[u8]>::split_first) {
            None => Ok(None),
            Some(Some((held, value))) if *held == kind => Ok(Some(value)),
            _ => Err(wrong_kind()),
        }
    }

    /// Counts bytes that a command reads or writes, towards the limits of a batch.
    pub(super) fn work(&self, bytes: usize) {
        self.store.note_work(bytes);
    }

    pub(super) fn expires(&self, key: &[u8]) -> Option<Instant> {
        self.entry(key).and_then(Entry::expires)
    }

    pub(super) fn terms(&self, expires: Option<Instant>) -> WriteOptions {
        WriteOptions { expires, copies: self.copies, awaits_copies: true }
    }

    /// Stores a value that builds on the earlier one.
    pub(super) fn put(&mut self, key: &[u8], kind: u8, value: &[u8], expires: Option<Instant>) -> Result<(), Reply> {
        self.write(key, kind, value, expires, Basis::EarlierValue)
    }

    pub(super) fn write(
        &mut self,
        key: &[u8],
        kind: u8,
        value: &[u8],
        expires: Option<Instant>,
        basis: Basis,
    ) -> Result<(), Reply> {
        let content = content_with_kind(self.number, key, kind, value, |head, rest| self.store.allocate(head, rest));
        self.write_content(content, expires, basis)
    }

    /// Stores a key and a value that begins with its kind.
    pub(super) fn write_content(
        &mut self,
        content: KeyValue,
        expires: Option<Instant>,
        basis: Basis,
    ) -> Result<(), Reply> {
        self.work(content.value().len() - 1);
        let stored = self.store.write(self.now, self.place, content, self.terms(expires), basis);
        stored.map(|_| ()).map_err(|_| self.refuse_as_full())
    }

    /// The error that ends a command whose write does not fit.
    pub(super) fn refuse_as_full(&mut self) -> Reply {
        self.store.note_refused_write();
        full()
    }

    /// Stores a value that begins with its kind.
    pub(super) fn put_stored(
        &mut self,
        key: &[u8],
        value: &[u8],
        expires: Option<Instant>,
        basis: Basis,
    ) -> Result<(), Reply> {
        let (kind, value) = value.split_first().ok_or_else(syntax_error)?;
        self.write(key, *kind, value, expires, basis)
    }

    /// Removes the value that a command has found.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.delete(key, Basis::EarlierValue)
    }

    pub(super) fn delete(&mut self, key: &[u8], basis: Basis) -> bool {
        self.store.remove(self.now, self.place, &inline_key(self.number, key), self.terms(None), basis)
    }
}

/// Joins the stored key, the kind and the value.
pub(super) fn content_with_kind(
    database: u8,
    key: &[u8],
    kind: u8,
    value: &[u8],
    allocate: impl FnOnce(&[u8], &[u8]) -> KeyValue,
) -> KeyValue {
    let mut head = inline_key(database, key);
    head.push(kind);
    // The kind is allocated as the end of the key, so that the value is copied once.
    allocate(&head, value).with_key_of(head.len() - 1)
}

pub(crate) fn integer(text: &[u8]) -> Result<i64, Reply> {
    number(text).ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

/// The answer of a full store.
pub(crate) fn full() -> Reply {
    OwnerRefusal::Full.reply()
}

/// The answer to a command that names a long value again and again.
pub(crate) fn too_many_repetitions() -> Reply {
    Reply::error("the answer would have more than 16 MiB: name each field once")
}

pub(super) fn wrong_kind() -> Reply {
    Reply::Error("WRONGTYPE Operation against a key holding the wrong kind of value".into())
}

pub(crate) fn wrong_number(command: &str) -> Reply {
    Reply::error(format_args!("wrong number of arguments for '{}' command", command.to_ascii_lowercase()))
}

pub(crate) fn syntax_error() -> Reply {
    Reply::error("syntax error")
}

/// The name of the kind of a value.
pub fn kind_of(entry: &Entry) -> &'static str {
    match Kind::of(entry.content().value()) {
        Some(Kind::Hash) => "hash",
        Some(Kind::List) => "list",
        Some(Kind::Set) => "set",
        Some(Kind::SortedSet) => "zset",
        Some(Kind::Stream) => "stream",
        None => "string",
    }
}

#[cfg(test)]
mod tests;
