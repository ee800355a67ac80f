//! Runs Redis commands at the owners of their keys.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use swimring_ring::KeyHash;
use swimring_runtime::calls::Calls;
use swimring_runtime::service::{Entry, HandlerError, Request};
use swimring_values::encode;
use swimring_values::replica::{Access, Basis};
use swimring_values::store::pool::Permit;
use swimring_values::store::{Caller, Copied, Mode, Replica, Step, Store};

use self::prepared::{Prepared, PreparedCommands};
use super::receipts::RecalledReplies;
use super::scripts::{Program, Runner};
use super::signals::{held, is_pop};
use super::{Resources, replies};
use crate::commands::refusal::{Answer, OwnerRefusal};
use crate::commands::reply_size::Expected;
use crate::commands::run::{Database, is_internal};
use crate::commands::split::Command;
use crate::commands::table::{Since, count_keys, find};
use crate::commands::{inline_key, routing_key};
use crate::wire::delays::Timing;
use crate::wire::replies::to_replies;
use crate::wire::{
    ANSWER_BYTES_MAX, Batch, BatchReplies, COMMANDS_MAX, ReceivedBatch, SERVICE, Senders, Ticket, unix_ms,
};

mod admission;
mod fairness;
mod prepared;

/// Like [`ANSWER_BYTES_MAX`], for the bytes of values that a batch reads and writes.
const WORK_BYTES_MAX: usize = 16 << 20;
/// Hard limits for the commands at one key hash. They hold the store's lock, so the rest fails with `TRYAGAIN`.
pub(crate) const TOGETHER_ANSWER_BYTES_MAX: usize = 64 << 20;
const TOGETHER_WORK_BYTES_MAX: usize = 1 << 30;

/// A list that usually needs no allocation.
type Few<T> = SmallVec<[T; 6]>;

/// The service that runs commands.
pub(crate) fn service(store: Store, resources: &Resources) -> Entry {
    let runner = Arc::new(Runner::new(store.clone(), resources));
    let answer = move |request: Request| {
        let store = store.clone();
        let runner = Arc::clone(&runner);
        async move {
            let mut received = ReceivedBatch::decode(&request.body)?;
            let permit = replies::reserve(&runner.pool, request.body.len(), &mut received.senders).await;
            let ReceivedBatch { batch, unix_ms, senders, .. } = &received;
            let unix_ms = unix_ms.or_else(|| unix_ms_of(&store)).ok_or("the node has ended")?;
            if batch.commands.is_empty() || batch.commands.iter().any(|command| command.len() < 2) {
                return Err("there is no key".into());
            }
            let step = if !senders.are_several() && Program::is_needed_for(batch) {
                Box::pin(run_programs(&store, &runner, &request, &received, unix_ms, permit)).await?
            } else {
                run_batch(&store, &runner, &request, batch, unix_ms, senders, permit).await?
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
    permit: Option<Permit>,
) -> Result<Step<Bytes>, HandlerError> {
    let calls = store.calls().ok_or("the node has ended")?;
    let Some(programs) = Program::all_of(received, unix_ms, request, &calls, &runner.scripts) else {
        return Ok(Step::Done(encode(&BatchReplies::Some(Vec::new()))));
    };
    match <[Program; 1]>::try_from(programs) {
        Ok([only]) => runner.run(only, permit).await,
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
    permit: Option<Permit>,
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
    let (answers, refusals) = match replies.map(to_replies) {
        Some((replies, refusals)) => (fairness::encode_within(replies, bytes_max), refusals),
        None => (encode(&BatchReplies::None), None),
    };
    let timing = Timing { received: request.received, ran: calls.clock.now() };
    let only_reads = || batch.commands.iter().all(|command| find(command[0].0).is_some_and(|spec| spec.is_read));
    copied.wait_or_refuse(only_reads).await?;
    let answers = Permit::attach(permit, timing.explain(store, &calls, answers, refusals));
    Ok(Step::Done(if sends_parcels { parcels.wrap(&calls, answers) } else { answers }))
}

/// Runs commands for keys that this node serves, without a call. Await the returned `Copied` before sending the replies.
pub(crate) fn run_now(
    store: &Store,
    calls: &Calls,
    number: u8,
    commands: &[(KeyHash, &Command)],
    allowance: Option<usize>,
) -> (Vec<Option<Answer>>, Copied) {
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
        let senders = Senders { allowance, ..Senders::default() };
        run_all(store, calls, &mut database, &mut commands, &senders, Basis::Nothing, |_| false)
    })
}

/// What becomes of the adjacent commands of one client at one key hash.
enum Decision {
    Run(Basis),
    /// An earlier attempt has run them.
    Recall(RecalledReplies),
    /// The majority rule refuses them, because their values may be at lost members.
    Refuse,
    /// They, their receipt or their replies would not fit.
    LackMemory(OwnerRefusal),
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
    fn end(self, database: &mut Database<'_, Caller>, replies: &[Option<Answer>]) {
        let has_written = database.store.writes_so_far() != self.writes_before;
        if self.ticket.needs_receipt(database.store, database.place, has_written) {
            let answer = encode(&Some(Vec::from_iter(
                replies[self.first..].iter().map(|answer| answer.as_ref().map(Answer::as_reply)),
            )));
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
) -> (Vec<Option<Answer>>, Copied) {
    let number = database.number;
    let is_shared = senders.are_several();
    if commands.len() > 1 {
        let keys = commands.iter().map(|command| (command.key_hash, inline_key(number, command.key())));
        database.store.entries().prefetch(keys);
        database.store.prefetch_access(commands.iter().map(|command| command.key_hash));
        // Shared calls have only reads or only writes, and so do most pipelines.
        if database.copies > 0 && !commands[0].is_read() {
            database.store.prefetch_holders(commands.iter().map(|command| command.key_hash));
        }
    }
    let allowance = senders.allowance.unwrap_or(usize::MAX);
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
            database.store.end_admission();
            last_key_hash = Some(key_hash);
            let client_end = further_clients.peek().map_or(usize::MAX, |next| **next);
            let of_client = commands.iter().take(client_end).skip(at);
            let together = &commands[at..at + of_client.take_while(|other| other.key_hash == key_hash).count()];
            database.place = key_hash;
            let expected = match senders.allowance {
                Some(_) => prepared::expect(database, together),
                // An earlier release would ask again without reserving anything.
                None if is_shared => Expected { reply_bytes: 0, ..prepared::expect(database, together) },
                None => Expected::default(),
            };
            let has_room = count < COMMANDS_MAX
                && reply_bytes < ANSWER_BYTES_MAX
                && worked < WORK_BYTES_MAX
                && (count == 0 || reply_bytes + expected.reply_bytes <= allowance);
            let delays_others = is_shared && fairness::is_large(expected);
            decision = if !has_room || delays_others || !is_available(database, command.name()) {
                Decision::Postpone
            } else if expected.reply_bytes > allowance {
                Decision::LackMemory(replies::refusal(store, expected.reply_bytes))
            } else if database.store.has_losses() {
                let basis = database.basis_in_gaps(basis, together.iter().map(|other| &other.arguments));
                basis.map_or(Decision::Refuse, Decision::Run)
            } else {
                Decision::Run(basis)
            };
            if let (Decision::Run(_), Some(ticket)) = (&decision, senders.ticket_at(at)) {
                receipts.push((key_hash, ticket.id.key(key_hash).into()));
                match ticket.recall(database.store, key_hash) {
                    Some(recalled) => decision = Decision::Recall(recalled),
                    None if !ticket.fits(database.store, key_hash) => {
                        decision = Decision::LackMemory(OwnerRefusal::Full)
                    }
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
            if matches!(decision, Decision::Run(_)) && admission::admit(store, database, together).is_err() {
                decision = Decision::LackMemory(OwnerRefusal::Full);
            }
        }
        replies.push(match decision {
            Decision::Recall(ref mut recalled) => Some(recalled.take_next().map_or_else(Answer::from, Answer::by_text)),
            Decision::Postpone => None,
            Decision::Hold => Some(held().into()),
            Decision::LackMemory(refusal) => Some(refusal.into()),
            Decision::Refuse => {
                refused.push(at);
                Some(OwnerRefusal::MayBeMissing.into())
            }
            Decision::Run(basis) => {
                let is_too_much = worked > TOGETHER_WORK_BYTES_MAX || reply_bytes > TOGETHER_ANSWER_BYTES_MAX;
                let reply = if is_too_much {
                    OwnerRefusal::TooMuch.into()
                } else {
                    database.answer(basis, &command.arguments, content)
                };
                served.count(command.key(), || label(number));
                count += 1;
                reply_bytes += reply.memory();
                Some(reply)
            }
        });
    }
    database.store.end_admission();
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

fn passed_on(answer: Option<Bytes>) -> Result<Bytes, HandlerError> {
    answer.ok_or_else(|| "the key has moved to a node without the Redis protocol".into())
}

/// The time of day at the node of a store. `None`: the node has ended.
pub(crate) fn unix_ms_of(store: &Store) -> Option<i64> {
    store.calls().map(|calls| unix_ms(&calls.clock))
}
