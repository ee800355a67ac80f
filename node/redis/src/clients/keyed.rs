//! Splits commands by key, sends each part to the owner of the key, and joins the answers.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use smallvec::SmallVec;
use swimring_forwarder::{Outcome, Unknown, Why};
use swimring_membership::NodeId;
use swimring_membership::codec::{self, Slice};
use swimring_ring::KeyHash;
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_values::store::Copied;

use super::pacing::{self, SHORT_WEIGHT_MAX};
use super::sharing::{self, Route};
use crate::commands::reply::Reply;
use crate::commands::run::is_internal;
use crate::commands::split::{self, Command, Join, split};
use crate::commands::table::{Spec, count_keys};
use crate::commands::tag;
use crate::node::Redis;
use crate::service::{Answers, Batch, COMMANDS_MAX, SERVICE, run_now};

/// A command on keys.
pub(super) struct Keyed {
    spec: &'static Spec,
    join: Join,
    /// A command for each key.
    parts: SmallVec<[Command; 1]>,
}

impl Keyed {
    pub(super) fn new(spec: &'static Spec, command: Command) -> Self {
        if spec.has_one_key() {
            return Self { spec, join: Join::Only, parts: SmallVec::from_buf([command]) };
        }
        let (join, parts) = split(spec, command);
        Self { spec, join, parts: parts.into() }
    }

    /// Takes the answers to its parts, and joins them.
    fn answer(&self, answers: &mut impl Iterator<Item = Reply>) -> Reply {
        match self.join {
            Join::Only => answers.next().unwrap_or_default(),
            join => split::answer(self.spec, join, answers.take(self.parts.len()).collect()),
        }
    }

    /// The tags that decide where the keys live.
    pub(super) fn tags(&self) -> impl Iterator<Item = &[u8]> {
        self.parts.iter().flat_map(|part| part[1..].iter().take(count_keys(&part[0]))).map(|key| tag(key))
    }
}

/// How many messages are under way at the same time.
const MESSAGES_AT_ONCE: usize = 32;
/// The same for long commands. Commands of other clients may have to wait for these.
const MESSAGES_PER_STEP: usize = 4;
/// Once a message has so many bytes, or [`COMMANDS_MAX`], only commands at the same place are added.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Most bytes of answers before the next messages are sent.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 20;

/// A command for one key, and the number of its answer.
struct Part<'a> {
    key_hash: KeyHash,
    command: &'a Command,
    is_read: bool,
    answer: usize,
}

/// An owner, and commands that it runs together.
type Message<'a> = (Option<NodeId>, Vec<Part<'a>>);

/// Commands while they run.
struct Progress<'a> {
    redis: &'a Redis,
    database: u8,
    answers: Vec<Reply>,
    answer_bytes: usize,
    /// The parts that have to be sent, or sent again.
    left: Vec<Part<'a>>,
    /// Whether all parts were tried once. Keys that their owner does not serve yet then wait in a call of their own.
    is_retry: bool,
    /// The changes at this node that still lack copies.
    copied: Vec<Copied>,
}

/// Runs commands. Those on the same keys run in order, and all others at the same time.
pub(super) async fn run<'a>(redis: &'a Redis, database: u8, commands: &'a [Keyed]) -> Vec<Reply> {
    let parts = commands.iter().flat_map(|of| of.parts.iter().map(|part| (part, of.spec.is_read)));
    let part = |(answer, (command, is_read)): (usize, (&'a Command, bool))| Part {
        key_hash: redis.host().hash(tag(&command[1])),
        command,
        is_read,
        answer,
    };
    let mut left: Vec<Part<'a>> = parts.enumerate().map(part).collect();
    let answers = vec![Reply::Null; left.len()];
    // Commands at one place stay together, in their order.
    left.sort_by_key(|part| part.key_hash);
    let mut progress =
        Progress { redis, database, answers, answer_bytes: 0, left, is_retry: false, copied: Vec::new() };
    if let Err(error) = progress.run().await {
        return vec![error; commands.len()];
    }
    let mut answers = progress.answers.into_iter();
    commands.iter().map(|command| command.answer(&mut answers)).collect()
}

impl<'a> Progress<'a> {
    async fn run(&mut self) -> Result<(), Reply> {
        let is_long = pacing::weight(self.left.iter().map(|part| part.command)) > SHORT_WEIGHT_MAX;
        while !self.left.is_empty() {
            let mut messages = messages(self.redis, std::mem::take(&mut self.left)).into_iter();
            while messages.len() > 0 {
                if is_long {
                    Box::pin(self.run_step(messages.by_ref().take(MESSAGES_PER_STEP).collect())).await?;
                } else {
                    self.send(messages.by_ref().take(MESSAGES_AT_ONCE)).await;
                }
            }
            self.is_retry = true;
        }
        wait(self.redis, std::mem::take(&mut self.copied)).await
    }

    /// Also waits for the copies. Otherwise they would pile up ahead of those of other clients.
    async fn run_step(&mut self, messages: Vec<Message<'a>>) -> Result<(), Reply> {
        let weight = pacing::weight(messages.iter().flat_map(|(_, parts)| parts).map(|part| part.command));
        let step = async {
            self.send(messages.into_iter()).await;
            wait(self.redis, std::mem::take(&mut self.copied)).await
        };
        pacing::run_step(weight, step).await
    }

    /// Runs the messages for this node without a call, and sends the others at the same time.
    async fn send(&mut self, messages: impl Iterator<Item = Message<'a>>) {
        let redis = self.redis;
        let database = self.database;
        let view = redis.host().view();
        let calls = redis.calls();
        let store = redis.store().filter(|_| !self.is_retry && calls.is_confirmed_now(&view));
        let mut elsewhere = Vec::new();
        for (owner, parts) in messages {
            if self.answer_bytes > ANSWER_BYTES_MAX {
                for part in &parts {
                    self.answers[part.answer] = too_long();
                }
            } else if let Some(store) = store.filter(|_| owner == Some(view.me().node)) {
                let commands: Vec<_> = parts.iter().map(|part| (part.key_hash, part.command)).collect();
                let (replies, copied) = run_now(store, &calls.clock, database, &commands);
                self.copied.push(copied);
                self.take_answers(parts, replies);
                // Many keys must not starve other tasks.
                tokio::task::coop::consume_budget().await;
            } else {
                elsewhere.push((owner, parts));
            }
        }
        let is_retry = self.is_retry;
        let asked = elsewhere.into_iter().map(|(owner, parts)| async move {
            let is_read = parts.iter().all(|part| part.is_read);
            let commands = parts.iter().map(|part| part.command);
            let is_shared = !is_retry && sharing::takes(redis, commands.clone());
            let replies = match owner.filter(|_| is_shared) {
                Some(owner) => sharing::ask(redis, Route { owner, database, is_read }, commands).await,
                None => Box::pin(ask(calls, (database, tag(&parts[0].command[1])), &[], commands, is_read))
                    .await
                    .map(|answers| answers.unwrap_or_default().into()),
            };
            (replies, parts)
        });
        for (replies, parts) in join_all(asked).await {
            let replies = replies.unwrap_or_else(|error| smallvec::smallvec![Some(error); parts.len()]);
            self.take_answers(parts, replies);
        }
    }

    /// Takes the answers to commands, and keeps the commands without one.
    fn take_answers(&mut self, parts: Vec<Part<'a>>, replies: impl IntoIterator<Item = Option<Reply>>) {
        let mut replies = replies.into_iter();
        for part in parts {
            match replies.next().flatten() {
                Some(reply) => {
                    if part.is_read && !is_internal(&part.command[0]) {
                        self.redis.common.statistics.count_read(&reply);
                    }
                    self.answer_bytes += reply.memory();
                    self.answers[part.answer] = reply;
                }
                None => self.left.push(part),
            }
        }
    }
}

/// Waits until changes have their copies.
async fn wait(redis: &Redis, copied: Vec<Copied>) -> Result<(), Reply> {
    if copied.iter().all(Copied::exist) {
        return Ok(());
    }
    let all = async {
        for copied in copied {
            if copied.wait().await.is_err() {
                return Outcome::Unknown(Unknown::Lost);
            }
        }
        Outcome::Ok(Bytes::new())
    };
    let ending = redis.calls().ending();
    let outcome = tokio::select! {
        biased;
        // First, because the store may drop what waits for copies then.
        () = ending.cancelled() => Outcome::Unknown(Unknown::Lost),
        outcome = all => outcome,
        () = tokio::time::sleep(CALL_TIMEOUT) => Outcome::Unknown(Unknown::Deadline),
    };
    result(outcome).map(|_| ())
}

pub(super) fn too_long() -> Reply {
    Reply::Error("TRYAGAIN a part has not run: the answers before it have more than 64 MiB".into())
}

/// Joins the commands for each owner. Those at one place stay together.
fn messages<'a>(redis: &Redis, parts: Vec<Part<'a>>) -> Vec<Message<'a>> {
    let view = redis.host().view();
    let mut messages = Vec::<(_, Vec<Part<'a>>)>::new();
    // For each owner, its last message and the size of that.
    let mut last = BTreeMap::new();
    let mut before = None;
    for part in parts {
        let owner = view.ring().owner(part.key_hash).ok();
        let (message, bytes) = last.entry(owner).or_insert((usize::MAX, 0));
        let is_full = |(_, message): &(_, Vec<_>)| message.len() >= COMMANDS_MAX || *bytes >= MESSAGE_BYTES_MAX;
        if before != Some(part.key_hash) && messages.get(*message).is_none_or(is_full) {
            *message = messages.len();
            *bytes = 0;
            messages.push((owner, Vec::new()));
        }
        *bytes += part.command.iter().map(Bytes::len).sum::<usize>();
        before = Some(part.key_hash);
        messages[*message].1.push(part);
    }
    messages
}

/// Runs a transaction whose keys are all at one place, unless a watched key has changed.
pub(super) async fn run_watched(
    redis: &Redis,
    (database, tag): (u8, &[u8]),
    watched: &[(Bytes, u64)],
    commands: &[Keyed],
) -> Reply {
    let parts = commands.iter().flat_map(|command| &command.parts);
    let weight = pacing::weight(parts.clone()) + watched.len();
    match pacing::run_whole(weight, pin!(ask(redis.calls(), (database, tag), watched, parts, false))).await {
        Ok(None) => Reply::NullArray,
        Ok(Some(replies)) => {
            let mut replies = replies.into_iter().map(Option::unwrap_or_default);
            let answer = |command: &Keyed| command.answer(&mut replies);
            Reply::Array(commands.iter().map(answer).collect())
        }
        Err(error) => error,
    }
}

/// Sends commands to the owner of their keys.
pub(super) async fn ask<'a>(
    calls: &Arc<Calls>,
    (database, tag): (u8, &[u8]),
    watched: &[(Bytes, u64)],
    commands: impl Iterator<Item = &'a Command>,
    is_read: bool,
) -> Result<Answers, Reply> {
    let watched = watched.iter().map(|(key, version)| (Slice(key), *version)).collect();
    let commands = commands.map(|command| command.iter().map(|argument| Slice(argument)).collect()).collect();
    let answers =
        call(calls, Bytes::copy_from_slice(tag), Batch { database, watched, commands }.encode(&calls.clock), is_read)
            .await?;
    // Without the first answer, asking again could go on for ever.
    let is_valid = answers.as_ref().is_none_or(|answers| answers.first().is_some_and(Option::is_some));
    if is_valid { Ok(answers) } else { Err(other_release()) }
}

/// Sends an encoded [`Batch`] to the owner of `tag`.
pub(super) async fn call(calls: &Arc<Calls>, tag: Bytes, batch: Bytes, is_read: bool) -> Result<Answers, Reply> {
    let call = CallOptions::new(SERVICE, tag, batch, CALL_TIMEOUT).idempotent(is_read);
    codec::decode_long(&result(calls.call(call).await.outcome)?).map_err(|_| other_release())
}

pub(super) fn other_release() -> Reply {
    Reply::error("the owner of the key runs another release")
}

/// The answer of another node, or why there is none, in words that say whether the command may have run.
pub(super) fn result(outcome: Outcome<Bytes>) -> Result<Bytes, Reply> {
    match outcome {
        Outcome::Ok(body) => Ok(body),
        Outcome::Executed(error) => Err(Reply::error(String::from_utf8_lossy(&error))),
        Outcome::NotExecuted(why) if why.why() == Why::NoOwner => Err(not_joined(why)),
        Outcome::NotExecuted(why) => Err(Reply::Error(format!("TRYAGAIN it has not run: {why}"))),
        Outcome::Unknown(why) => Err(Reply::Error(format!("UNKNOWN it may have run: {why}"))),
    }
}

/// The answer of a node that could not join its cluster in time. Client libraries know the code, and some repeat the command.
pub(super) fn not_joined(why: impl std::fmt::Display) -> Reply {
    Reply::Error(format!("LOADING it has not run: {why}"))
}
