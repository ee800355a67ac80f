//! Runs Redis commands at the owners of their keys, and looks through the keys of a node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{Outcome, Why};
use swimring_membership::NodeId;
use swimring_membership::codec::{self, Blob, Slice};
use swimring_ring::KeyHash;
use swimring_runtime::calls::retries::{Backoff, is_refused_for_now};
use swimring_runtime::calls::{CallOptions, CallResponse, Calls};
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_runtime::transport::system::Clock;
use swimring_values::encode;
use swimring_values::replica::{Access, Basis, GROUPS_LOG2, entries};
use swimring_values::store::{Caller, Copied, Mode, Replica, Step, Store};

pub(crate) use self::shared::SharedBatch;
use super::channels::Channels;
use super::scripts::Runner;
use crate::commands::gaps::may_be_missing;
use crate::commands::glob::Pattern;
use crate::commands::reply::Reply;
use crate::commands::run::{Database, is_internal, kind_of};
use crate::commands::split::Command;
use crate::commands::table::count_keys;
use crate::commands::{inline_key, stored_key, tag};

mod shared;

/// The service that runs commands.
pub const SERVICE: &str = "swimring.redis";
/// The service that looks through the keys of a node. It runs at every member.
pub(crate) const KEYS_SERVICE: &str = "swimring.redis.keys";

/// Commands for the keys of one node. Those at one place of the ring stand together, and nothing else runs there between them.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Batch<'a> {
    /// The number of the database.
    pub database: u8,
    /// Nothing runs unless these keys still have these versions. They are where the first command is.
    #[serde(borrow)]
    pub watched: Vec<(Slice<'a>, u64)>,
    /// Each command with its arguments. The first argument is a key.
    #[serde(borrow)]
    pub commands: Vec<SmallVec<[Slice<'a>; 5]>>,
}

impl<'a> Batch<'a> {
    /// Encodes it with the time of day here. Times of day in the commands are judged by that, so a wrong clock of another node does not
    /// matter. 0.1.1 ignores it, and uses its own clock.
    pub fn encode(&self, clock: &Clock) -> Bytes {
        encode(&(self, Some(unix_ms(clock))))
    }
}

/// A [`Batch`] as it arrives at the owner, with the fields that later releases have appended.
#[derive(PartialEq, Debug)]
struct ReceivedBatch<'a> {
    batch: Batch<'a>,
    /// The time of day at the client's node. 0.1.1 sends none.
    unix_ms: Option<i64>,
    /// In a [`SharedBatch`], the positions at which the commands of another client begin.
    further_clients: Vec<usize>,
}

impl<'a> ReceivedBatch<'a> {
    fn decode(bytes: &'a [u8]) -> Result<Self, ServiceError> {
        let (batch, mut rest) = codec::decode_long_prefix(bytes).map_err(|_| "these are not commands")?;
        let unix_ms = codec::decode_appended(&mut rest);
        let further_clients = codec::decode_appended(&mut rest);
        Ok(Self { batch, unix_ms, further_clients })
    }
}

/// The answers to a [`Batch`]. `None`: nothing has run, because a watched key has changed.
///
/// Commands have none, and have not run, if this node does not serve their keys, if a script or a rename has reserved them, or if the answers before them are long. The first command always
/// has one, except in a [`SharedBatch`].
pub type Answers = Option<Vec<Option<Reply>>>;

/// Once so many commands have run, their answers have so many bytes, or they have read and written so many bytes of values, only commands
/// at the same place still run.
pub(crate) const COMMANDS_MAX: usize = 256;
const ANSWER_BYTES_MAX: usize = 1 << 20;
const WORK_BYTES_MAX: usize = 16 << 20;
/// Beyond these limits, those fail as well: nothing else runs at the node meanwhile.
const TOGETHER_ANSWER_BYTES_MAX: usize = 64 << 20;
const TOGETHER_WORK_BYTES_MAX: usize = 1 << 30;

/// A list that usually needs no allocation.
type Few<T> = SmallVec<[T; 6]>;

/// What a node is asked about its keys.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Look<'a> {
    /// Some of its keys, copies included: what moves meanwhile is seen at one node or the other.
    Keys {
        /// The number of the database.
        database: u8,
        /// The group of keys to begin with.
        from: u32,
        /// After so many keys, the answer ends.
        count: u64,
        /// The pattern of the names.
        #[serde(borrow)]
        pattern: Slice<'a>,
        /// The kind of the values. Empty: any.
        kind: &'a str,
    },
    /// How many keys of a database it owns.
    Count(u8),
}

/// The answer to a [`Look`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Seen {
    /// Names of keys, and the group to continue with, or 0 after the last one.
    Keys(Vec<Blob>, u32),
    /// How many there were.
    Count(u64),
}

/// The service that runs commands.
pub(crate) fn service(store: Store, channels: Arc<Channels>) -> Entry {
    let runner = Arc::new(Runner::new(store.clone(), channels));
    let answer = move |request: Request| {
        let store = store.clone();
        let runner = Arc::clone(&runner);
        async move {
            let ReceivedBatch { batch, unix_ms, further_clients } = ReceivedBatch::decode(&request.body)?;
            let unix_ms = unix_ms.or_else(|| unix_ms_of(&store)).ok_or("the node has ended")?;
            if let Some(script) = runner.script_in(&batch, unix_ms, &request) {
                return match Box::pin(runner.run(script, &request)).await? {
                    Step::Done(answer) => Ok(answer),
                    Step::Elsewhere => passed_on(Box::pin(store.pass_on(SERVICE, &request, false)).await?),
                };
            }
            match run_batch(&store, &request, &batch, unix_ms, &further_clients).await? {
                Step::Done(answers) => Ok(answers),
                Step::Elsewhere => passed_on(Box::pin(store.pass_on(SERVICE, &request, false)).await?),
            }
        }
    };
    Entry::new(handler(answer)).quick()
}

/// Runs commands. Returns their encoded [`Answers`] once the copies exist.
async fn run_batch(
    store: &Store,
    request: &Request,
    batch: &Batch<'_>,
    unix_ms: i64,
    further_clients: &[usize],
) -> Result<Step<Bytes>, ServiceError> {
    if batch.commands.is_empty() || batch.commands.iter().any(|command| command.len() < 2) {
        return Err("there is no key".into());
    }
    let number = batch.database;
    let calls = store.calls().ok_or("the node has ended")?;
    let places: Few<_> = batch.commands.iter().map(|command| calls.hash(tag(command[1].0))).collect();
    let is_shared = !further_clients.is_empty();
    let bytes_max = if is_shared { calls.body_bytes_max } else { usize::MAX };
    let mode = match is_shared {
        true => Mode::Anywhere,
        false if is_internal(batch.commands[0][0].0) => Mode::Reserved,
        false => Mode::Normal,
    };
    drop(calls);
    // A client that watches keys has read them, and builds on what it has found.
    let basis = if batch.watched.is_empty() { Basis::Nothing } else { Basis::EarlierValue };
    let run = |replica: &mut Replica, now| {
        let place = request.hash;
        let copies = store.copies();
        let unix_ms = store.unix_ms_at(now, unix_ms);
        let mut database = Database { store: replica, now, unix_ms, place, number, copies, writer: None };
        if batch.watched.iter().any(|(key, version)| database.version(key.0) != *version) {
            let keys = batch.watched.iter().map(|(key, _)| inline_key(number, key.0));
            return (encode(&Answers::None), Copied::of(store, replica, keys));
        }
        let commands = batch.commands.iter().map(|command| command.iter().map(|argument| argument.0).collect());
        let (replies, copied) =
            run_all(store, &mut database, places.iter().copied().zip(commands), further_clients, basis);
        (shared::encode_within(replies, bytes_max), copied)
    };
    let Step::Done(((answers, copied), _)) = store.run(request, &[] as &[&[u8]], mode, run).await else {
        return Ok(Step::Elsewhere);
    };
    copied.wait().await?;
    Ok(Step::Done(answers))
}

/// Runs commands for keys that this node serves, without a call. The answers have to wait for what stands beside them.
pub(crate) fn run_now(
    store: &Store,
    clock: &Clock,
    number: u8,
    commands: &[(KeyHash, &Command)],
) -> (Vec<Option<Reply>>, Copied) {
    let copies = store.copies();
    let now = store.now().unwrap_or_default();
    let unix_ms = store.unix_ms_at(now, unix_ms(clock));
    store.change(|replica| {
        let mut database = Database { store: replica, now, unix_ms, place: KeyHash(0), number, copies, writer: None };
        let split =
            commands.iter().map(|(place, command)| (*place, command.iter().map(|argument| &**argument).collect()));
        run_all(store, &mut database, split, &[], Basis::Nothing)
    })
}

/// Runs commands for keys that this node serves. Those of one client at one place stand together, and run together or not at all.
fn run_all<'a>(
    store: &Store,
    database: &mut Database<'_, Caller>,
    commands: impl ExactSizeIterator<Item = (KeyHash, Few<&'a [u8]>)> + Clone,
    further_clients: &[usize],
    basis: Basis,
) -> (Vec<Option<Reply>>, Copied) {
    let number = database.number;
    let is_shared = !further_clients.is_empty();
    let mut last = None;
    let mut runs = false;
    let mut count = 0;
    let mut bytes = 0;
    let before = database.store.worked();
    let mut further_clients = further_clients.iter().peekable();
    let mut basis_here = Some(basis);
    let run = |(at, (place, arguments)): (usize, (KeyHash, Few<&[u8]>))| {
        let worked = database.store.worked().wrapping_sub(before);
        if further_clients.next_if_eq(&&at).is_some() || last != Some(place) {
            last = Some(place);
            database.place = place;
            let has_room = count < COMMANDS_MAX && bytes < ANSWER_BYTES_MAX && worked < WORK_BYTES_MAX;
            let delays_others = is_shared && shared::is_large(database, arguments[1]);
            let has_to_wait = database.store.is_reserved(place) && !is_internal(arguments[0]);
            let is_free = database.store.access(place) == Access::Served && !has_to_wait;
            runs = has_room && !delays_others && is_free;
            if database.store.has_losses() {
                let of_client = further_clients.peek().map_or(usize::MAX, |next| **next);
                let together = commands.clone().take(of_client).skip(at).take_while(|(other, _)| *other == place);
                basis_here = database.basis_in_gaps(basis, together.map(|(_, arguments)| arguments));
            }
        }
        let Some(basis) = basis_here else { return runs.then(may_be_missing) };
        let is_too_much = worked > TOGETHER_WORK_BYTES_MAX || bytes > TOGETHER_ANSWER_BYTES_MAX;
        let run = || if is_too_much { too_much() } else { database.run_on(basis, &arguments) };
        let reply = runs.then(run)?;
        count += 1;
        bytes += reply.memory();
        Some(reply)
    };
    let replies: Vec<_> = commands.clone().enumerate().map(run).collect();
    let ran = commands.zip(&replies).filter(|(_, reply)| reply.is_some());
    let keys = ran
        .flat_map(|((_, arguments), _)| (1..=count_keys(arguments[0])).map_while(move |at| arguments.get(at).copied()));
    let copied = Copied::of(store, database.store, keys.map(|key| inline_key(number, key)));
    (replies, copied)
}

fn too_much() -> Reply {
    Reply::Error("TRYAGAIN it has not run: the commands before it have used too much of large values".into())
}

fn passed_on(answer: Option<Bytes>) -> Result<Bytes, ServiceError> {
    answer.ok_or_else(|| "the key has moved to a node without the Redis protocol".into())
}

/// The time of day, in milliseconds since 1970.
pub(crate) fn unix_ms(clock: &Clock) -> i64 {
    clock.time_of_day().as_millis() as i64
}

/// The time of day at the node of a store. `None`: the node has ended.
pub(crate) fn unix_ms_of(store: &Store) -> Option<i64> {
    store.calls().map(|calls| unix_ms(&calls.clock))
}

/// The service that looks through the keys of a node.
pub(crate) fn keys_service(store: Store) -> Entry {
    let answer = move |request: Request| {
        let store = store.clone();
        async move {
            let look = codec::decode_long::<Look<'_>>(&request.body).map_err(|_| "this is not a question")?;
            store.loaded().await;
            let seen = match look {
                Look::Keys { database, from, count, pattern, kind } => {
                    keys(&store, database, (from, count), pattern.0, kind).await
                }
                Look::Count(database) => Seen::Count(count(&store, database).await),
            };
            Ok::<_, ServiceError>(encode(&seen))
        }
    };
    Entry::new(handler(answer)).everywhere()
}

/// The keys of a database from a group on, about `count` of them before those that do not match are left out.
async fn keys(store: &Store, database: u8, (from, count): (u32, u64), pattern: &[u8], kind: &str) -> Seen {
    let mut names = Vec::new();
    let mut seen = 0;
    let mut group = from;
    let now = store.now().unwrap_or_default();
    let prefix = stored_key(database, b"");
    let pattern = Pattern::new(pattern);
    // Each group by itself, and patterns without the lock, so that no call waits long.
    while group < 1 << GROUPS_LOG2 && seen < count {
        let mut found: Vec<Vec<u8>> = Vec::new();
        store.with(|replica| {
            for entry in replica.entries().group(group as usize).iter().filter(|entry| entry.is_live(now)) {
                let Some(key) = entry.content().key().strip_prefix(&*prefix) else { continue };
                seen += 1;
                if kind.is_empty() || kind == kind_of(entry) {
                    found.push(key.to_vec());
                }
            }
        });
        for key in found {
            tokio::task::coop::consume_budget().await;
            if pattern.matches(&key) {
                names.push(Blob(key));
            }
        }
        group += 1;
    }
    Seen::Keys(names, if group < 1 << GROUPS_LOG2 { group } else { 0 })
}

/// Counts the keys of a database that this node owns.
async fn count(store: &Store, database: u8) -> u64 {
    let now = store.now().unwrap_or_default();
    let prefix = stored_key(database, b"");
    let in_group = |group| {
        let is_owned = |replica: &Replica, entry: &entries::Entry| {
            entry.is_live(now)
                && entry.content().key().starts_with(&prefix)
                && replica.access(entry.place()) == Access::Served
        };
        let count = |replica: &Replica| {
            replica.entries().group(group).iter().filter(|entry| is_owned(replica, entry)).count() as u64
        };
        store.with(count).unwrap_or(0)
    };
    let mut sum = 0;
    for group in 0..1 << GROUPS_LOG2 {
        store.claimed(group).await;
        sum += in_group(group);
    }
    sum
}

/// How long a member may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before a member is asked again that has just refused.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Asks one member. `None`: it has gone meanwhile, or runs an earlier release.
pub(crate) async fn ask(
    calls: &Arc<Calls>,
    member: NodeId,
    (service, idempotent): (&'static str, bool),
    body: Bytes,
) -> Option<Outcome<Bytes>> {
    let backoff = Backoff::constant(RETRY_AFTER, calls.clock.now() + ASK_TIMEOUT);
    let attempt = || {
        CallOptions::new(service, "redis", body.clone(), ASK_TIMEOUT).at(member, Scope::Members).idempotent(idempotent)
    };
    let is_present = || calls.view().member(member).is_some_and(|member| member.state.is_present());
    // A member refuses while it joins or leaves.
    let is_retried = |response: &CallResponse| is_refused_for_now(response) && is_present();
    match calls.call_with_retries(backoff, attempt, is_retried).await.outcome {
        Outcome::NotExecuted(no) if matches!(no.why(), Why::Refused(Refusal::NoService)) => None,
        Outcome::NotExecuted(_) | Outcome::Unknown(_) if !is_present() => None,
        outcome => Some(outcome),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let commands = vec![smallvec::smallvec![Slice(b"SET"), Slice(b"k"), Slice(b"v")]];
        let look = Look::Keys { database: 1, from: 2, count: 3, pattern: Slice(b"*"), kind: "" };
        let replies = vec![
            Reply::Null,
            Reply::Integer(5),
            Reply::text("t"),
            Reply::ok(),
            Reply::error("e"),
            Reply::Array(vec![Reply::Null]),
            Reply::Map(vec![(Reply::Null, Reply::Null)]),
            Reply::NullArray,
        ];
        let bytes = [
            encode(&(Batch { database: 1, watched: vec![(Slice(b"k"), 7)], commands }, Some(1_000_i64))),
            encode(&look),
            encode(&Look::Count(1)),
            encode(&Some(replies.into_iter().map(Some).collect::<Vec<_>>())),
            encode(&Seen::Keys(vec![Blob(b"k".to_vec())], 5)),
            encode(&Seen::Count(5)),
        ];
        let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(bytes.each_ref().map(hex), GOLDEN);
    }

    const GOLDEN: [&str; 6] = [
        // Up to the time of day, as in 0.1.1.
        "0101016b07010303534554016b0176\
         01fbd007",
        "00010203012a00",
        "0101",
        "0108010001010a010201740103024f4b01040545525220650105010001060100000107",
        "0001016b05",
        "0105",
    ];
}
