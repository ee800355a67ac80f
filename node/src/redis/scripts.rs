//! Runs a script on copies of its keys, without the lock of the store. What it has changed is stored at once, if nothing else has
//! changed the keys meanwhile. The copy of a large collection shares its elements, and only its edits are stored.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swimring_membership::{Instant, NodeId};
use swimring_ring::KeyHash;

use super::background;
use super::channels::{Channels, Kind, Message};
use super::lua::{self, Exceeded, Limits};
use super::service::{Batch, unix_ms};
use crate::redis::commands::gaps::may_be_missing;
use crate::redis::commands::reply::Reply;
use crate::redis::commands::run::{Database, full};
use crate::redis::commands::split::{self, Command, split};
use crate::redis::commands::table::{self, Keys, count_keys};
use crate::redis::commands::{database_of, header, parser, stored_key};
use crate::runtime::calls::CALL_TIMEOUT_MAX;
use crate::runtime::service::Request;
use crate::telemetry::metrics;
use crate::values::replica::cells::Layout;
use crate::values::replica::collection::{Collection, Kind as CollectionKind, growth};
use crate::values::replica::counter::Writer;
use crate::values::replica::entries::{Change, Entry, KeyValue, PeerId, StoreLimits};
use crate::values::replica::{self, Basis, StoreConfig, Terms};
use crate::values::store::{Copied, Replica, Retry, Step, Store};

/// What a script may use where it would hold up other calls. One that needs more begins again in a thread of its own.
const QUICK: Limits = Limits { time: Duration::from_millis(1), memory_bytes: 1 << 20 };
/// Longer scripts do not even begin there: to compile them takes too long.
const QUICK_TEXT_BYTES_MAX: usize = 64 << 10;
/// The most that a script may use.
const LONG: Limits = Limits { time: Duration::from_millis(100), memory_bytes: 64 << 20 };

/// For whom the copies of collections remember their edits: the store.
const STORE: PeerId = PeerId(1);

/// A script, and what it gets.
pub(super) struct Script {
    database: u8,
    /// The time of day at the node that the client has asked.
    unix_ms: i64,
    text: Bytes,
    keys: Vec<Bytes>,
    arguments: Vec<Bytes>,
}

/// What a script finds when it begins.
struct Start {
    now: Instant,
    place: KeyHash,
    writer: Writer,
    limits: StoreLimits,
    /// Whether all members know the commands that came with sets.
    has_collections: bool,
    /// The databases whose keys it has.
    databases: Vec<u8>,
    /// What its keys have, and the names under which they are stored.
    keys: Vec<(Option<Held>, Vec<u8>)>,
}

/// What a key has, or had before it was deleted.
struct Held {
    /// `None`: it was deleted.
    value: Option<Vec<u8>>,
    /// The collection, if it is open. The value is only its kind then.
    collection: Option<Collection>,
    expires: Option<Instant>,
    version: u64,
    writes: u32,
}

/// What a script has made of a key.
enum New {
    Deleted,
    /// A value, and when it expires.
    Whole(Vec<u8>, Option<Instant>),
    /// The edits of its collection, and when that expires.
    Edited(Vec<u8>, Option<Instant>),
}

impl New {
    fn of(entry: Option<&Entry>) -> Self {
        match entry.map(|entry| (entry, entry.lacked_by(STORE))) {
            None => Self::Deleted,
            Some((entry, None)) => Self::Whole(entry.whole().into_owned(), entry.expires()),
            Some((entry, Some(lacked))) => Self::Edited(lacked.edits.clone(), entry.expires()),
        }
    }

    /// What the key had before.
    fn before(held: Option<&Held>) -> Self {
        let Some(Held { value: Some(value), collection, expires, .. }) = held else { return Self::Deleted };
        Self::Whole(collection.as_ref().map_or_else(|| value.clone(), Collection::encode), *expires)
    }

    /// Whether it may take more room than what the key had before.
    fn grows(&self, held: Option<&Held>) -> bool {
        match self {
            Self::Deleted => false,
            Self::Whole(new, _) => {
                held.and_then(|held| held.value.as_ref()).is_none_or(|before| new.len() > before.len())
            }
            Self::Edited(edits, _) => growth(edits).0 > 0,
        }
    }
}

/// What a script has done.
struct Done {
    answer: Reply,
    /// The keys that it has changed, by the number of their name.
    changes: Vec<(usize, New)>,
    messages: Vec<Message>,
}

impl Done {
    /// Nothing but to answer.
    fn only(answer: Reply) -> Self {
        Self { answer, changes: Vec::new(), messages: Vec::new() }
    }
}

/// Why a script has to begin again.
enum Again {
    /// It needs more than it was allowed.
    Exceeded(Exceeded),
    /// It needs the keys of a further database.
    Database(u8),
}

impl Script {
    /// The script in a batch: `EVAL text number-of-keys key... argument...`. `body` contains the batch.
    pub(super) fn of(batch: &Batch<'_>, unix_ms: i64, body: &Bytes) -> Option<Self> {
        let [command] = &*batch.commands else { return None };
        let [name, text, count, rest @ ..] = &**command else { return None };
        let count = parser::number(count.0).and_then(|count| usize::try_from(count).ok());
        let count = count.filter(|count| name.0 == b"EVAL" && *count <= rest.len())?;
        let mut texts = rest.iter().map(|text| body.slice_ref(text.0));
        let keys = texts.by_ref().take(count).collect();
        let (database, text) = (batch.database, body.slice_ref(text.0));
        Some(Self { database, unix_ms, text, keys, arguments: texts.collect() })
    }

    /// Runs the script, again if another command comes first. Its messages are sent once its changes are stored.
    pub(super) async fn run(self, store: &Store, channels: &Arc<Channels>, request: &Request) -> Step<Reply> {
        let script = Arc::new(self);
        let (mut is_long, mut databases) = (script.text.len() > QUICK_TEXT_BYTES_MAX, vec![script.database]);
        loop {
            match Store::retry(|| script.attempt((store, channels), request, is_long, &databases)).await {
                Step::Done(Ok(answer)) => return Step::Done(answer),
                Step::Done(Err(Again::Exceeded(exceeded))) if is_long => return Step::Done(Reply::error(exceeded)),
                Step::Done(Err(Again::Exceeded(_))) => is_long = true,
                Step::Done(Err(Again::Database(database))) => databases.push(database),
                Step::Elsewhere => return Step::Elsewhere,
            }
        }
    }

    async fn attempt(
        self: &Arc<Self>,
        (store, channels): (&Store, &Arc<Channels>),
        request: &Request,
        is_long: bool,
        databases: &[u8],
    ) -> Result<Result<Reply, Again>, Retry> {
        // Each key once, although a script may be given it twice. Otherwise its edits would be applied twice.
        let names: BTreeSet<_> = databases.iter().flat_map(|database| self.names(*database)).collect();
        let names = Vec::from_iter(names);
        let ((start, versions), _) = store.read(request, &names, |replica, now| {
            if names.iter().any(|name| replica.refuses(request.hash, name, store.copies())) {
                return None;
            }
            let keys = names.iter().map(|name| (held(replica, now, request.hash, name), name.clone())).collect();
            let (place, writer, limits) = (request.hash, replica.writer(now), store.limits());
            let has_collections = store.has_collections();
            Some(Arc::new(Start { now, place, writer, limits, has_collections, databases: databases.to_vec(), keys }))
        })?;
        let Some(start) = start else { return Ok(Ok(may_be_missing())) };
        let ran = if is_long {
            let (script, start, channels) = (Arc::clone(self), Arc::clone(&start), Arc::clone(channels));
            let run = move || Running::new(&script, &start, &channels).run(LONG);
            background::run(run).await.unwrap_or_else(|| Ok(Done::only(failed())))
        } else {
            Running::new(self, &start, channels).run(QUICK)
        };
        let Done { answer, changes, messages } = match ran {
            Ok(done) => done,
            Err(again) => return Ok(Err(again)),
        };
        let write = |replica: &mut Replica, now| write(replica, (now, store.copies()), &start, &changes);
        let (true, copied) = store.write(request, &names, &versions, write)? else { return Ok(Ok(full())) };
        finish(store, channels, copied, messages).await;
        Ok(Ok(answer))
    }

    fn names(&self, database: u8) -> impl Iterator<Item = Vec<u8>> {
        self.keys.iter().map(move |key| stored_key(database, key))
    }
}

/// Looks whether a script is valid.
///
/// # Errors
/// The answer, if it is not.
pub(crate) async fn check(text: Bytes) -> Result<(), Reply> {
    let check = move || lua::check(header::parse(&text)?.script, LONG);
    background::run(check).await.unwrap_or_else(|| Err(failed()))
}

fn failed() -> Reply {
    Reply::error("the script has failed: the log of the node says why")
}

/// Waits until the changes have their copies, and sends the messages then, even if the client does not wait any longer.
async fn finish(store: &Store, channels: &Arc<Channels>, copied: Copied, messages: Vec<Message>) {
    let (channels, calls, copied) = (Arc::clone(channels), store.calls(), copied.wait());
    let Some(calls) = calls.filter(|_| !messages.is_empty()) else { return copied.await };
    let runtime = calls.runtime().clone();
    let sent = runtime.spawn(async move {
        let is_copied = tokio::time::timeout(CALL_TIMEOUT_MAX, copied).await.is_ok();
        for message in messages.into_iter().filter(|_| is_copied) {
            _ = channels.send(&calls, message);
        }
    });
    _ = sent.await;
}

/// A script while it runs, on copies of its keys.
struct Running<'a> {
    script: &'a Script,
    start: &'a Start,
    channels: &'a Channels,
    copies: replica::Replica<()>,
    known: BTreeSet<&'a [u8]>,
    /// The database that it has selected.
    database: u8,
    /// Another one that it wants to select.
    wanted: Option<u8>,
    /// A script that asks for the time here means that clock. Other times are those of the application.
    unix_ms: i64,
    /// Whether it has called a command that does not exist.
    is_lost: bool,
    is_read_only: bool,
    messages: Vec<Message>,
}

impl<'a> Running<'a> {
    fn new(script: &'a Script, start: &'a Start, channels: &'a Channels) -> Self {
        let config = StoreConfig {
            me: NodeId::from_u128(0),
            process_id: 0,
            layout: Layout::new(1, 1),
            limits: start.limits,
            message_bytes_max: usize::MAX,
            seed: 0,
            allocate: KeyValue::new,
        };
        let (copies, known) = (replica::Replica::new(config), script.keys.iter().map(|key| &**key).collect());
        let (database, unix_ms) = (script.database, script.unix_ms);
        let (wanted, is_lost, is_read_only, messages) = (None, false, false, Vec::new());
        Self { script, start, channels, copies, known, database, wanted, unix_ms, is_lost, is_read_only, messages }
    }

    fn run(mut self, limits: Limits) -> Result<Done, Again> {
        let Start { now, place, ref keys, .. } = *self.start;
        for (held, name) in keys {
            if let Some(Held { value, collection, expires, version, writes }) = held {
                let (content, is_deleted) =
                    (KeyValue::new(name, value.as_deref().unwrap_or_default()), value.is_none());
                let (expires, version, writes) = (*expires, *version, *writes);
                let entry = Change { place, content, version, expires, writes, copies: 0, is_deleted };
                if let Some(collection) = collection {
                    self.copies.restore_open(entry, collection.clone(), STORE);
                } else if self.copies.restore(now, entry).is_err() {
                    return Ok(Done::only(full()));
                }
            }
        }
        let version =
            |copies: &replica::Replica<()>, name: &[u8]| copies.entries().find(place, name).map_or(0, Entry::version);
        let versions: Vec<u64> = keys.iter().map(|(_, name)| version(&self.copies, name)).collect();
        let Script { text, keys: names, arguments, .. } = self.script;
        let header = match header::parse(text) {
            Ok(header) => header,
            Err(error) => return Ok(Done::only(error)),
        };
        self.is_read_only = header.is_read_only;
        let answer = lua::run(header.script, (names, arguments), limits, |command| {
            self.call(command).unwrap_or_else(|error| error)
        });
        if let Some(database) = self.wanted {
            return Err(Again::Database(database));
        }
        let answer = answer.map_err(Again::Exceeded)?;
        if self.is_lost && matches!(answer, Reply::Error(_)) {
            // It has not done half of what it should.
            return Ok(Done::only(answer));
        }
        let changed = keys.iter().zip(versions).enumerate();
        let changed = changed.filter(|(_, ((_, name), before))| version(&self.copies, name) != *before);
        let changes = changed.map(|(number, ((_, name), _))| (number, New::of(self.copies.get(now, place, name))));
        Ok(Done { answer, changes: changes.collect(), messages: self.messages })
    }

    /// Runs a command of the script.
    fn call(&mut self, command: Command) -> Result<Reply, Reply> {
        let Some(spec) = table::find(&command[0]) else {
            metrics::redis_refused(&String::from_utf8_lossy(&command[0]).to_ascii_uppercase());
            self.is_lost = true;
            return Err(Reply::error("Unknown Redis command called from script"));
        };
        if !spec.takes(command.len()) {
            return Err(Reply::error("Wrong number of args calling Redis command from script"));
        }
        if !self.start.has_collections && spec.needs_collections() {
            self.is_lost = true;
            return Err(spec.not_yet());
        }
        match (spec.keys, spec.name) {
            (Keys::None, name) => self.call_without_keys(name, &command),
            (Keys::Nodes | Keys::Script, _) => Err(not_allowed()),
            _ if self.is_read_only && !spec.is_read => {
                Err(Reply::error("Write commands are not allowed from read-only scripts."))
            }
            _ => {
                let (join, parts) = split(spec, command);
                Ok(split::answer(spec, join, parts.into_iter().map(|part| self.call_on_keys(&part)).collect()))
            }
        }
    }

    fn call_on_keys(&mut self, command: &Command) -> Reply {
        let mut keys = command[1..].iter().take(count_keys(&command[0]));
        if !keys.all(|key| self.known.contains(&**key)) {
            return Reply::error("Script attempted to access a non local key in a cluster node");
        }
        let mut database = Database {
            store: &mut self.copies,
            now: self.start.now,
            unix_ms: self.unix_ms,
            place: self.start.place,
            number: self.database,
            copies: 0,
            writer: Some(self.start.writer),
        };
        database.run(&command.iter().map(|argument| &**argument).collect::<Vec<_>>())
    }

    fn call_without_keys(&mut self, name: &str, command: &Command) -> Result<Reply, Reply> {
        match (name, &command[1..]) {
            ("TIME", _) => {
                self.unix_ms = unix_ms();
                let parts = [(self.unix_ms / 1_000).to_string(), (self.unix_ms % 1_000 * 1_000).to_string()];
                Ok(Reply::Array(parts.map(Reply::text).into()))
            }
            ("PING", []) => Ok(Reply::Status("PONG".into())),
            ("PING" | "ECHO", [text]) => Ok(Reply::text(&**text)),
            ("SELECT", [number]) => {
                let database = database_of(number)?;
                if self.start.databases.contains(&database) {
                    self.database = database;
                } else {
                    self.wanted = Some(database);
                }
                Ok(Reply::ok())
            }
            ("PUBLISH" | "SPUBLISH", [channel, text]) => {
                let kind = if name == "SPUBLISH" { Kind::Shard } else { Kind::Channel };
                self.messages.push(Message { kind, name: channel.to_vec(), text: text.to_vec() });
                // Nobody waits for the other nodes.
                Ok(Reply::Integer(self.channels.receivers(kind, channel) as i64))
            }
            _ => Err(not_allowed()),
        }
    }
}

fn not_allowed() -> Reply {
    Reply::error("This Redis command is not allowed from script")
}

/// Stores what a script has changed. Returns false if it does not fit, and nothing has changed then.
fn write(replica: &mut Replica, (now, copies): (Instant, u8), start: &Start, changes: &[(usize, New)]) -> bool {
    let terms = |expires| Terms { expires, copies, awaits_copies: true };
    let mut set = |number: usize, new: &New| {
        let name = &start.keys[number].1;
        match new {
            New::Deleted => {
                replica.remove(now, start.place, name, terms(None), Basis::EarlierValue);
                true
            }
            New::Whole(value, expires) => {
                let content = replica.allocate(name, value);
                replica.write(now, start.place, content, terms(*expires), Basis::EarlierValue).is_ok()
            }
            New::Edited(edits, expires) => replica.edit(now, (start.place, name), edits, terms(*expires)).is_ok(),
        }
    };
    // Only what grows can be refused, so it comes first.
    let held = |number: usize| start.keys[number].0.as_ref();
    let (growing, others): (Vec<_>, Vec<_>) = changes.iter().partition(|(number, new)| new.grows(held(*number)));
    for (stored, (number, new)) in growing.iter().enumerate() {
        if !set(*number, new) {
            growing[..stored].iter().for_each(|(number, _)| _ = set(*number, &New::before(held(*number))));
            return false;
        }
    }
    others.into_iter().all(|(number, new)| set(*number, new))
}

fn held(replica: &mut Replica, now: Instant, place: KeyHash, name: &[u8]) -> Option<Held> {
    if replica.get(now, place, name).is_some_and(|entry| CollectionKind::of(entry.content().value()).is_some()) {
        replica.open(place, name);
    }
    let entry = replica.entries().find(place, name)?;
    let value = entry.is_live(now).then(|| entry.content().value().to_vec());
    let collection = entry.collection().filter(|_| value.is_some()).cloned();
    Some(Held { value, collection, expires: entry.expires(), version: entry.version(), writes: entry.writes() })
}
