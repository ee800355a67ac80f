//! Lets the commands that several clients send at the same time share one call to each owner, because a call costs more than a command.
//!
//! The calls that leave together are a *round*. Commands wait for other tasks that are ready, and on a busy node for the [turn] of their round.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures_util::future::join_all;
use smallvec::SmallVec;
use swimring_membership::NodeId;
use swimring_runtime::calls::lanes::yield_once;
use swimring_runtime::lock::Lock;
use swimring_values::store::Store;
use tokio::sync::{Mutex, oneshot};

use self::turn::Turns;
use super::calling::{Failure, call};
use crate::clients::context::Redis;
use crate::commands::refusal::Answer;
use crate::commands::routing_key;
use crate::commands::split::Command;
use crate::wire::{COMMANDS_MAX, SharedBatch, Ticket, unix_ms};

mod turn;

/// Most bytes that one client adds to a call, with a few for each argument.
const CLIENT_BYTES_MAX: usize = 16 << 10;
/// With a lower limit for the bodies of calls, the answers to several clients may not fit into one.
const BODY_BYTES_MIN: usize = 4 << 20;
/// Soft limit for one call, low enough for it to travel on a lane.
const BYTES_MAX: usize = 32 << 10;
/// How often the sockets are polled for further commands before the calls leave.
const POLLS_MAX: usize = 4;
/// A busy node has a round with one client now and then too.
const LONE_ROUNDS_OF_IDLE_NODE: usize = 8;

/// Commands with the same route share a call.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) owner: NodeId,
    pub(super) database: u8,
    /// Reads are repeated after a failure, and writes are not.
    pub(super) is_read: bool,
}

/// The answers to the commands of one client. Commands without one have not run.
pub(super) type Replies = Result<SmallVec<[Option<Answer>; 1]>, Failure>;

/// A call that has not left yet.
struct Call {
    /// The tag of its first key.
    tag: Bytes,
    batch: SharedBatch,
    /// Each client, and how many of the commands are its own.
    clients: Vec<(oneshot::Sender<Replies>, usize)>,
}

/// The calls of a node that still take commands.
#[derive(Default)]
pub(crate) struct Sharing {
    open: Lock<Open>,
    turns: Turns,
    /// How many rounds in a row have had only one client.
    lone_rounds: AtomicUsize,
    /// Held by the client that makes a call by itself.
    lone_call: Mutex<()>,
}

#[derive(Default)]
struct Open {
    calls: BTreeMap<Route, Vec<Call>>,
    /// How often a client has added commands.
    added: usize,
}

/// Whether commands may share a call.
pub(super) fn takes<'a>(redis: &Redis, commands: impl Iterator<Item = &'a Command>) -> bool {
    commands.flatten().map(|argument| argument.len() + 4).sum::<usize>() <= CLIENT_BYTES_MAX
        && redis.calls().body_bytes_max >= BODY_BYTES_MIN
        && redis.store().is_some_and(Store::has_collections)
}

/// Like [`ask`]. On an idle node the client makes the call itself, because no round would have anything to add.
pub(super) async fn ask_one(redis: &Redis, route: Route, command: &Command) -> Replies {
    let sharing = &redis.common.sharing;
    if sharing.lone_rounds.load(Relaxed) >= LONE_ROUNDS_OF_IDLE_NODE
        && let Ok(_lone_call) = sharing.lone_call.try_lock()
    {
        return Box::pin(ask_alone(redis, route, command)).await;
    }
    ask(redis, route, [command].into_iter(), &[]).await
}

async fn ask_alone(redis: &Redis, route: Route, command: &Command) -> Replies {
    let mut batch = SharedBatch::new(route.database, redis.has_patches());
    batch.push([command].into_iter(), &[]);
    let tag = Bytes::copy_from_slice(routing_key(route.database, &command[1]));
    let answers = call(redis.calls(), tag, batch.encode(unix_ms(&redis.calls().clock)), route.is_read).await?;
    Ok(answers.into_iter().flatten().collect())
}

/// Adds commands to the next call to their owner. Those at one key hash have to be adjacent.
pub(super) fn ask<'a>(
    redis: &Redis,
    route: Route,
    commands: impl ExactSizeIterator<Item = &'a Command>,
    tickets: &[(usize, Ticket)],
) -> impl Future<Output = Replies> {
    let (client, replies) = oneshot::channel();
    let count = commands.len();
    let mut commands = commands.peekable();
    let mut open = redis.common.sharing.open.lock();
    let calls = open.calls.entry(route).or_default();
    if calls.last().is_none_or(|call| call.batch.len() + count > COMMANDS_MAX || call.batch.bytes() >= BYTES_MAX) {
        let tag = commands
            .peek()
            .map(|first| Bytes::copy_from_slice(routing_key(route.database, &first[1])))
            .unwrap_or_default();
        let batch = SharedBatch::new(route.database, redis.has_patches());
        calls.push(Call { tag, batch, clients: Vec::with_capacity(16) });
    }
    let call = calls.last_mut().expect("there is one now");
    call.batch.push(commands, tickets);
    call.clients.push((client, count));
    open.added += 1;
    let is_first = open.added == 1;
    drop(open);
    if is_first {
        tokio::spawn(send_all(redis.clone()));
    }
    async { replies.await.unwrap_or_else(|_| Err(Failure::lost())) }
}

/// Waits for the commands that have arrived already, and makes the calls.
async fn send_all(redis: Redis) {
    let sharing = &redis.common.sharing;
    let mut added = 1;
    yield_once().await;
    let turn = sharing.turns.next().await;
    for _ in 0..POLLS_MAX {
        let added_now = sharing.open.lock().added;
        if added_now == added {
            break;
        }
        added = added_now;
        // The first polls the sockets, and the second lets the clients read.
        tokio::task::yield_now().await;
        yield_once().await;
    }
    let Open { calls, added } = std::mem::take(&mut *sharing.open.lock());
    let lone_rounds = if added == 1 { sharing.lone_rounds.load(Relaxed) + 1 } else { 0 };
    sharing.lone_rounds.store(lone_rounds, Relaxed);
    let me = redis.host().id();
    let mut others: SmallVec<[NodeId; 4]> =
        calls.keys().map(|route| route.owner).filter(|owner| *owner != me).collect();
    others.dedup();
    let round_trips = others.into_iter().map(|owner| redis.calls().min_round_trip(owner));
    let turn = turn.keep_if_busy(added, round_trips);
    let makes_copies = calls.keys().any(|route| route.owner == me && !route.is_read);
    let calls = calls.into_iter().flat_map(|(route, calls)| calls.into_iter().map(move |call| (route, call)));
    let sent = calls.map(async |(route, call)| {
        if makes_copies && route.owner != me {
            // The copies of the writes at this node then leave in the same packets.
            yield_once().await;
        }
        send(&redis, route, call).await;
    });
    turn.run(join_all(sent)).await;
}

async fn send(redis: &Redis, route: Route, shared: Call) {
    let batch = shared.batch.encode(unix_ms(&redis.calls().clock));
    let answers = call(redis.calls(), shared.tag, batch, route.is_read).await;
    let mut answers = answers.map(|answers| answers.unwrap_or_default().into_iter());
    for (client, count) in shared.clients {
        // A client that has gone needs no answer.
        _ = client.send(answers.as_mut().map(|answers| answers.take(count).collect()).map_err(|error| error.clone()));
    }
}
