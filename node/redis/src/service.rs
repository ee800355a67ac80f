//! Runs Redis commands at the owners of their keys.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{Outcome, Why};
use swimring_membership::NodeId;
use swimring_membership::codec::{self, Slice};
use swimring_ring::KeyHash;
use swimring_runtime::calls::retries::{Retries, is_refused_for_now};
use swimring_runtime::calls::{CallOptions, CallResponse, Calls};
use swimring_runtime::service::{Entry, HandlerError, Request, ServiceError};
use swimring_runtime::transport::system::Clock;
use swimring_values::encode;
use swimring_values::replica::stored::encoding::encode_long;
use swimring_values::replica::{Access, Basis};
use swimring_values::store::{Caller, Copied, Mode, Replica, Step, Store};

use self::prepared::{Prepared, PreparedCommands};
pub(crate) use self::shared::SharedBatch;
use self::tickets::RecalledReplies;
pub(crate) use self::tickets::{Ticket, Tickets};
use crate::commands::gaps::may_be_missing;
use crate::commands::reply::Reply;
use crate::commands::run::{Database, full, is_internal};
use crate::commands::split::Command;
use crate::commands::table::{Since, count_keys, find};
use crate::commands::{inline_key, routing_key};
use crate::delays::Timing;
use crate::node::Common;
use crate::scripts::{Program, Runner};
use crate::signals::{held, is_pop};

mod prepared;
mod shared;
mod tickets;

/// The service that runs commands.
pub const SERVICE: &str = "swimring.redis";

/// Commands for the keys of one node. Those with the same key hash are adjacent, and nothing else runs between them.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Batch<'a> {
    /// The number of the database.
    pub database: u8,
    /// Nothing runs unless these keys still have these versions. They have the first command's key hash.
    #[serde(borrow)]
    pub watched: Vec<(Slice<'a>, u64)>,
    /// Each command with its arguments. The first argument is a key.
    #[serde(borrow)]
    pub commands: Vec<SmallVec<[Slice<'a>; 5]>>,
}

impl<'a> Batch<'a> {
    /// Encodes the batch with this node's time of day. The owner judges absolute times by that, so its own clock may be wrong.
    /// An owner with 0.1.1 uses its own clock.
    pub fn encode(&self, clock: &Clock) -> Bytes {
        self.encode_with(clock, &[], false, &[])
    }

    /// `is_early`: see [`signals`](crate::signals).
    pub(crate) fn encode_with(
        &self,
        clock: &Clock,
        tickets: &[(usize, Ticket)],
        is_early: bool,
        further_programs: &[ProgramStart<'_>],
    ) -> Bytes {
        let bytes = self.commands.iter().flatten().map(|argument| argument.0.len()).sum();
        let mut body = encode_long(&(self, Some(unix_ms(clock))), self.commands.len(), bytes);
        let has_latest_fields = is_early || !further_programs.is_empty();
        if !tickets.is_empty() || has_latest_fields {
            let further_clients: &[usize] = &[];
            codec::encode(&(further_clients, tickets), &mut body);
        }
        if has_latest_fields {
            codec::encode(&(is_early, further_programs), &mut body);
        }
        body.into()
    }
}

/// The position in a batch at which the [`Program`] of another key hash begins, and its routing key.
pub(crate) type ProgramStart<'a> = (usize, Slice<'a>);

/// A [`Batch`] as it arrives at the owner, with the fields that later releases have appended.
#[derive(PartialEq, Debug)]
pub(crate) struct ReceivedBatch<'a> {
    pub(crate) batch: Batch<'a>,
    /// The time of day at the client's node. 0.1.1 sends none.
    unix_ms: Option<i64>,
    pub(crate) senders: Senders,
    /// Since 0.1.6.
    pub(crate) further_programs: Vec<ProgramStart<'a>>,
}

/// Whose commands a batch has.
#[derive(PartialEq, Debug, Default)]
pub(crate) struct Senders {
    /// In a `SharedBatch`, the positions at which the commands of another client begin.
    further_clients: Vec<usize>,
    /// Since 0.1.5.
    tickets: Tickets,
    /// Since 0.1.6. Earlier writes of the connection have not ended, so [signals](crate::signals) must not run.
    pub(crate) is_early: bool,
}

impl Senders {
    fn are_several(&self) -> bool {
        !self.further_clients.is_empty()
    }

    pub(crate) fn ticket_at(&self, position: usize) -> Option<Ticket> {
        self.tickets.binary_search_by_key(&position, |(at, _)| *at).ok().map(|found| self.tickets[found].1)
    }
}

impl<'a> ReceivedBatch<'a> {
    fn decode(bytes: &'a [u8]) -> Result<Self, ServiceError> {
        let (batch, mut rest) = codec::decode_long_prefix(bytes).map_err(|_| "these are not commands")?;
        let unix_ms = codec::decode_appended(&mut rest);
        let further_clients = codec::decode_appended(&mut rest);
        let tickets = codec::decode_appended(&mut rest);
        let is_early = codec::decode_appended(&mut rest);
        let (further_programs, _) = codec::decode_long_prefix(rest).unwrap_or_default();
        Ok(Self { batch, unix_ms, senders: Senders { further_clients, tickets, is_early }, further_programs })
    }
}

/// The replies to a [`Batch`]. `None`: nothing has run, because a watched key has changed.
///
/// A command without a reply has not run: this node does not serve its key, a script or a rename has reserved the key, or the
/// batch has reached a limit. The first command always has a reply, except in a `SharedBatch` and among several programs. If there are no replies at
/// all, the owner needs the text of a script.
pub type BatchReplies = Option<Vec<Option<Reply>>>;

/// Soft limits for one batch: commands, bytes of replies, and bytes of values read and written. Beyond them, only the
/// commands at the current key hash still run.
pub(crate) const COMMANDS_MAX: usize = 256;
pub(crate) const ANSWER_BYTES_MAX: usize = 1 << 20;
const WORK_BYTES_MAX: usize = 16 << 20;
/// Hard limits for the commands at one key hash. They hold the store's lock, so the rest fails with `TRYAGAIN`.
pub(crate) const TOGETHER_ANSWER_BYTES_MAX: usize = 64 << 20;
const TOGETHER_WORK_BYTES_MAX: usize = 1 << 30;

/// A list that usually needs no allocation.
type Few<T> = SmallVec<[T; 6]>;

/// The service that runs commands.
pub(crate) fn service(store: Store, common: &Common) -> Entry {
    let runner = Arc::new(Runner::new(store.clone(), common));
    let answer = move |request: Request| {
        let store = store.clone();
        let runner = Arc::clone(&runner);
        async move {
            let received = ReceivedBatch::decode(&request.body)?;
            let ReceivedBatch { batch, unix_ms, senders, .. } = &received;
            let unix_ms = unix_ms.or_else(|| unix_ms_of(&store)).ok_or("the node has ended")?;
            if batch.commands.is_empty() || batch.commands.iter().any(|command| command.len() < 2) {
                return Err("there is no key".into());
            }
            let step = if !senders.are_several() && Program::is_needed_for(batch) {
                Box::pin(run_programs(&store, &runner, &request, &received, unix_ms)).await?
            } else {
                run_batch(&store, &runner, &request, batch, unix_ms, senders).await?
            };
            match step {
                Step::Done(answers) => Ok(answers),
                Step::Elsewhere => passed_on(Box::pin(store.pass_on(SERVICE, &request, false)).await?),
            }
        }
    };
    // A call has the commands of many keys, so each command is counted where it runs.
    Entry::built_in(answer).quick().uncounted()
}

/// Runs scripts, and the commands at their key hashes. Returns their encoded [`BatchReplies`] once the copies exist.
async fn run_programs(
    store: &Store,
    runner: &Arc<Runner>,
    request: &Request,
    received: &ReceivedBatch<'_>,
    unix_ms: i64,
) -> Result<Step<Bytes>, HandlerError> {
    let calls = store.calls().ok_or("the node has ended")?;
    let Some(programs) = Program::all_of(received, unix_ms, request, &calls, &runner.scripts) else {
        return Ok(Step::Done(encode(&BatchReplies::Some(Vec::new()))));
    };
    match <[Program; 1]>::try_from(programs) {
        Ok([only]) => runner.run(only).await,
        Err(several) => runner.run_several(&several).await.map(Step::Done),
    }
}

/// The latest commands that all members know.
pub(crate) fn common_commands(store: &Store) -> Since {
    match (store.has_queues(), store.has_collections()) {
        (true, _) if store.has_patches() => Since::Patches,
        (true, _) => Since::Queues,
        (false, true) => Since::Collections,
        (false, false) => Since::Always,
    }
}

/// What operators see as the service of a hot key.
pub(crate) fn label(database: u8) -> String {
    if database == 0 { "redis".into() } else { format!("redis {database}") }
}

/// Runs commands. Returns their encoded [`BatchReplies`] once the copies exist.
async fn run_batch(
    store: &Store,
    Runner { parcels, consumers, .. }: &Runner,
    request: &Request,
    batch: &Batch<'_>,
    unix_ms: i64,
    senders: &Senders,
) -> Result<Step<Bytes>, HandlerError> {
    let number = batch.database;
    let calls = store.calls().ok_or("the node has ended")?;
    let prepared = batch.commands.iter().map(|command| {
        let key_hash = calls.hash(routing_key(number, command[1].0));
        Prepared::new(number, key_hash, command.iter().map(|argument| argument.0))
    });
    let mut commands: PreparedCommands<'_> = prepared.collect();
    for pop in commands.iter().filter(|command| is_pop(command.name())) {
        consumers.note(request.received, pop.key_hash);
    }
    let is_shared = senders.are_several();
    // A reply may hold popped elements, so it has to arrive whatever its length. 0.1.4 cannot fetch it.
    let sends_parcels = store.has_queues();
    let bytes_max = if is_shared && !sends_parcels { calls.body_bytes_max } else { usize::MAX };
    let mode = if is_shared {
        Mode::Anywhere
    } else if is_internal(batch.commands[0][0].0) {
        Mode::Reserved
    } else {
        Mode::Normal
    };
    // A client that watches keys has read them, and builds on what it has found.
    let basis = if batch.watched.is_empty() { Basis::Nothing } else { Basis::EarlierValue };
    let run = |replica: &mut Replica, now| {
        let unix_ms = store.unix_ms_at(now, unix_ms);
        let mut database = Database {
            store: replica,
            now,
            unix_ms,
            place: request.hash,
            number,
            copies: store.copies(),
            writer: None,
        };
        if !database.store.is_missing(request.hash)
            && batch.watched.iter().any(|(key, version)| database.version(key.0) != *version)
            && senders.ticket_at(0).is_none_or(|ticket| ticket.recall(database.store, request.hash).is_none())
        {
            let keys = batch.watched.iter().map(|(key, _)| (request.hash, inline_key(number, key.0)));
            return (None, Copied::of(store, replica, now, keys));
        }
        let is_held = |key_hash| senders.is_early && consumers.may_exist(now, store, key_hash);
        let (replies, copied) = run_all(store, &calls, &mut database, &mut commands, senders, basis, is_held);
        (Some(replies), copied)
    };
    let Step::Done(((replies, copied), _)) = store.run(request, &[] as &[&[u8]], mode, run).await else {
        return Ok(Step::Elsewhere);
    };
    drop(commands);
    let answers = match replies {
        Some(replies) => shared::encode_within(replies, bytes_max),
        None => encode(&BatchReplies::None),
    };
    let timing = Timing { received: request.received, ran: calls.clock.now() };
    let only_reads = || batch.commands.iter().all(|command| find(command[0].0).is_some_and(|spec| spec.is_read));
    copied.wait_or_refuse(only_reads).await?;
    let answers = timing.explain(store, &calls, answers);
    Ok(Step::Done(if sends_parcels { parcels.wrap(&calls, answers) } else { answers }))
}

/// Runs commands for keys that this node serves, without a call. Await the returned `Copied` before sending the replies.
pub(crate) fn run_now(
    store: &Store,
    calls: &Calls,
    number: u8,
    commands: &[(KeyHash, &Command)],
) -> (Vec<Option<Reply>>, Copied) {
    let now = store.now().unwrap_or_default();
    let unix_ms = store.unix_ms_at(now, unix_ms(&calls.clock));
    let prepared = commands
        .iter()
        .map(|(key_hash, command)| Prepared::new(number, *key_hash, command.iter().map(|argument| &**argument)));
    let mut commands: PreparedCommands<'_> = prepared.collect();
    store.change(|replica| {
        if calls.has_lapsed_since(now) {
            return (Vec::new(), Copied::default());
        }
        // `run_all` sets the key hash for each command.
        let mut database =
            Database { store: replica, now, unix_ms, place: KeyHash(0), number, copies: store.copies(), writer: None };
        run_all(store, calls, &mut database, &mut commands, &Senders::default(), Basis::Nothing, |_| false)
    })
}

/// What becomes of the adjacent commands of one client at one key hash.
enum Decision {
    Run(Basis),
    /// An earlier attempt has run them.
    Recall(RecalledReplies),
    /// The majority rule refuses them, because their values may be at lost members.
    Refuse,
    /// Their receipt would not fit.
    Full,
    /// They get no reply, and the client's node sends them again.
    Postpone,
    /// They have come early, and are a signal.
    Hold,
}

/// Commands with a ticket, while they run.
struct TicketedRun {
    ticket: Ticket,
    /// The position of the first one.
    first: usize,
    writes_before: u64,
}

impl TicketedRun {
    /// Stores their receipt. `replies` end with theirs.
    fn end(self, database: &mut Database<'_, Caller>, replies: &[Option<Reply>]) {
        let has_written = database.store.writes_so_far() != self.writes_before;
        if self.ticket.needs_receipt(database.store, database.place, has_written) {
            let answer = encode(&Some(&replies[self.first..]));
            database.store.remember(database.now, database.place, self.ticket.id, &answer, database.copies);
        }
    }
}

/// Runs commands for keys that this node serves. Those of one client at one key hash run together or not at all.
fn run_all(
    store: &Store,
    calls: &Calls,
    database: &mut Database<'_, Caller>,
    commands: &mut [Prepared<'_>],
    senders: &Senders,
    basis: Basis,
    is_held: impl Fn(KeyHash) -> bool,
) -> (Vec<Option<Reply>>, Copied) {
    let number = database.number;
    let is_shared = senders.are_several();
    if commands.len() > 1 {
        let keys = commands.iter().map(|command| (command.key_hash, inline_key(number, command.key())));
        database.store.entries().prefetch(keys);
        // Shared calls have only reads or only writes, and so do most pipelines.
        if database.copies > 0 && !commands[0].is_read() {
            database.store.prefetch_holders(commands.iter().map(|command| command.key_hash));
        }
    }
    let worked_before = database.store.worked();
    let mut further_clients = senders.further_clients.iter().peekable();
    let mut ticketed: Option<TicketedRun> = None;
    let mut receipts = Vec::new();
    let mut last_key_hash = None;
    let mut decision = Decision::Postpone;
    let mut replies = Vec::with_capacity(commands.len());
    let mut refused = Vec::new();
    let mut count = 0;
    let mut reply_bytes = 0;
    let mut served = calls.served_counter();
    for at in 0..commands.len() {
        let content = commands[at].content.take();
        let command = &commands[at];
        let key_hash = command.key_hash;
        let worked = database.store.worked().wrapping_sub(worked_before);
        let is_next_client = further_clients.next_if_eq(&&at).is_some();
        if is_next_client || last_key_hash != Some(key_hash) {
            if let Some(run) = ticketed.take() {
                run.end(database, &replies);
            }
            last_key_hash = Some(key_hash);
            database.place = key_hash;
            let has_room = count < COMMANDS_MAX && reply_bytes < ANSWER_BYTES_MAX && worked < WORK_BYTES_MAX;
            let delays_others = is_shared && shared::is_large(database, command.key());
            decision = if !has_room || delays_others || !is_available(database, command.name()) {
                Decision::Postpone
            } else if database.store.has_losses() {
                let client_end = further_clients.peek().map_or(usize::MAX, |next| **next);
                let together = commands.iter().take(client_end).skip(at).take_while(|other| other.key_hash == key_hash);
                let basis = database.basis_in_gaps(basis, together.map(|other| &other.arguments));
                basis.map_or(Decision::Refuse, Decision::Run)
            } else {
                Decision::Run(basis)
            };
            if let (Decision::Run(_), Some(ticket)) = (&decision, senders.ticket_at(at)) {
                receipts.push((key_hash, ticket.id.key(key_hash).into()));
                match ticket.recall(database.store, key_hash) {
                    Some(recalled) => decision = Decision::Recall(recalled),
                    None if !ticket.fits(database.store, key_hash) => decision = Decision::Full,
                    None => {
                        ticketed =
                            Some(TicketedRun { ticket, first: at, writes_before: database.store.writes_so_far() })
                    }
                }
            }
            // The receipt of a repeated write also records this, so that no earlier attempt can run.
            if matches!(decision, Decision::Run(_)) && is_held(key_hash) {
                decision = Decision::Hold;
            }
        }
        replies.push(match decision {
            Decision::Recall(ref mut recalled) => Some(recalled.take_next()),
            Decision::Postpone => None,
            Decision::Hold => Some(held()),
            Decision::Full => Some(full()),
            Decision::Refuse => {
                refused.push(at);
                Some(may_be_missing())
            }
            Decision::Run(basis) => {
                let is_too_much = worked > TOGETHER_WORK_BYTES_MAX || reply_bytes > TOGETHER_ANSWER_BYTES_MAX;
                let reply = if is_too_much { too_much() } else { database.run_on(basis, &command.arguments, content) };
                served.count(command.key(), || label(number));
                count += 1;
                reply_bytes += reply.memory();
                Some(reply)
            }
        });
    }
    if let Some(run) = ticketed {
        run.end(database, &replies);
    }
    let have_run =
        commands.iter().enumerate().filter(|(at, _)| replies[*at].is_some() && refused.binary_search(at).is_err());
    let keys = have_run.flat_map(|(_, command)| {
        let keys = command.arguments[1..].iter().take(count_keys(command.name()));
        keys.map(move |key| (command.key_hash, inline_key(number, key)))
    });
    let copied = Copied::of(store, database.store, database.now, keys.chain(receipts));
    (replies, copied)
}

/// Whether this node serves the database's key hash, and no reservation keeps the command waiting.
fn is_available(database: &Database<'_, Caller>, command: &[u8]) -> bool {
    let is_blocked = database.store.is_reserved(database.place) && !is_internal(command);
    database.store.access(database.place) == Access::Served && !is_blocked
}

pub(crate) fn too_much() -> Reply {
    Reply::Error("TRYAGAIN it has not run: the commands before it have used too much of large values".into())
}

fn passed_on(answer: Option<Bytes>) -> Result<Bytes, HandlerError> {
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

/// How long a member may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before a member is asked again that has just refused.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Asks one member. `None`: it has gone meanwhile, or runs an earlier release.
pub(crate) async fn ask(
    calls: &Arc<Calls>,
    member: NodeId,
    service: &'static str,
    idempotent: bool,
    body: Bytes,
) -> Option<Outcome<Bytes>> {
    let retries = Retries::constant(RETRY_AFTER, calls.clock.now() + ASK_TIMEOUT);
    let attempt = || {
        CallOptions::new(service, "redis", body.clone(), ASK_TIMEOUT).at(member, Scope::Members).idempotent(idempotent)
    };
    let is_present = || calls.view().member(member).is_some_and(|member| member.is_in_service());
    // A member refuses while it joins or leaves.
    let is_retried = |response: &CallResponse| is_refused_for_now(response) && is_present();
    match calls.call_with_retries(retries, attempt, is_retried).await.outcome {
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
            encode(&Some(replies.into_iter().map(Some).collect::<Vec<_>>())),
        ];
        let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(bytes.each_ref().map(hex), GOLDEN);
        let early = [&*bytes[0], &[0, 0, 1]].concat();
        assert!(ReceivedBatch::decode(&early).unwrap().senders.is_early);
        let two_programs = [&*bytes[0], &[0, 0, 0], &[1, 1, 1, b't']].concat();
        assert_eq!(ReceivedBatch::decode(&two_programs).unwrap().further_programs, [(1, Slice(b"t"))]);
        assert_eq!(*encode(&held()), [9, 0]);
    }

    const GOLDEN: [&str; 2] = [
        // Up to the time of day, as in 0.1.1.
        "0101016b07010303534554016b0176\
         01fbd007",
        "0108010001010a010201740103024f4b01040545525220650105010001060100000107",
    ];
}
