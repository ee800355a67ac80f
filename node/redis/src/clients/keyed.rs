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
use super::sharing::{self, Replies, Route};
use crate::commands::reply::Reply;
use crate::commands::run::is_internal;
use crate::commands::split::{self, Command, Join, split};
use crate::commands::table::{Spec, count_keys};
use crate::commands::tag;
use crate::node::Redis;
use crate::service::{Batch, BatchReplies, COMMANDS_MAX, SERVICE, run_now};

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

/// Most batches in flight for one client.
const BATCHES_AT_ONCE: usize = 32;
/// The same for long commands. Commands of other clients may have to wait for these.
const BATCHES_PER_STEP: usize = 4;
/// Soft limit for one batch, like [`COMMANDS_MAX`]. Beyond it, only commands at the same key hash are added.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Once the replies to one client have this many bytes, its further commands fail.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Where commands run: in a database, at the owner of a tag.
#[derive(Copy, Clone)]
pub(super) struct Target<'a> {
    pub(super) database: u8,
    pub(super) tag: &'a [u8],
}

/// A command for one key.
struct Part<'a> {
    key_hash: KeyHash,
    command: &'a Command,
    is_read: bool,
    /// The position of its answer in [`Progress::answers`].
    answer: usize,
}

/// The commands that one owner gets together.
struct OwnerBatch<'a> {
    owner: Option<NodeId>,
    parts: Vec<Part<'a>>,
    bytes: usize,
}

impl OwnerBatch<'_> {
    fn is_full(&self) -> bool {
        self.parts.len() >= COMMANDS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    /// The replies if its call has failed. `None`: a read that is sent again, because only a write kept the call from being
    /// repeated. A read before a write at the same key hash is not: it might then see that write.
    fn replies_after(&self, error: &Reply) -> Vec<Option<Reply>> {
        let may_repeat = is_lost(error) && self.parts.iter().any(|part| !part.is_read);
        let mut replies = Vec::with_capacity(self.parts.len());
        for parts in self.parts.chunk_by(|one, next| one.key_hash == next.key_hash) {
            let repeated = parts.iter().rev().take_while(|part| may_repeat && part.is_read).count();
            replies.extend(std::iter::repeat_n(Some(error.clone()), parts.len() - repeated));
            replies.extend(std::iter::repeat_n(None, repeated));
        }
        replies
    }
}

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
pub(super) async fn run(redis: &Redis, database: u8, commands: &[Keyed]) -> Vec<Reply> {
    let mut replies = run_once(redis, database, commands).await;
    // This node may have lost its keys while it confirmed the reads.
    if replies.as_ref().is_err_and(is_lost) && commands.iter().all(|command| command.spec.is_read) {
        replies = Box::pin(run_once(redis, database, commands)).await;
    }
    replies.unwrap_or_else(|error| vec![error; commands.len()])
}

async fn run_once(redis: &Redis, database: u8, commands: &[Keyed]) -> Result<Vec<Reply>, Reply> {
    let mut left = Vec::with_capacity(commands.len());
    for keyed in commands {
        for command in &keyed.parts {
            let key_hash = redis.host().hash(tag(&command[1]));
            left.push(Part { key_hash, command, is_read: keyed.spec.is_read, answer: left.len() });
        }
    }
    let answers = vec![Reply::Null; left.len()];
    // The sort is stable, so the commands at one key hash keep their order.
    left.sort_by_key(|part| part.key_hash);
    let mut progress =
        Progress { redis, database, answers, answer_bytes: 0, left, is_retry: false, copied: Vec::new() };
    progress.run().await?;
    let mut answers = progress.answers.into_iter();
    Ok(commands.iter().map(|command| command.answer(&mut answers)).collect())
}

/// Runs one short command, as most clients send them, without splitting and joining. `None`: it has not run.
pub(super) async fn run_single(redis: &Redis, database: u8, command: &Command, is_read: bool) -> Option<Reply> {
    if !sharing::takes(redis, [command].into_iter()) {
        return None;
    }
    let view = redis.host().view();
    let key_hash = redis.host().hash(tag(&command[1]));
    let owner = view.ring().owner(key_hash).ok()?;
    // Writes for this node share a call as well: their copies then leave in the packets of the other calls.
    if owner != view.me().node || !is_read {
        drop(view);
        let replies = sharing::ask(redis, Route { owner, database, is_read }, [command].into_iter()).await;
        return replies.map_or_else(Some, |mut replies| replies.pop()?);
    }
    let store = redis.store().filter(|_| redis.calls().is_confirmed_now(&view))?;
    let (mut replies, copied) = run_now(store, redis.calls(), database, &[(key_hash, command)]);
    if !copied.exist()
        && let Err(error) = Box::pin(wait(redis, vec![copied])).await
    {
        return (!is_lost(&error)).then_some(error);
    }
    replies.pop()?
}

impl<'a> Progress<'a> {
    async fn run(&mut self) -> Result<(), Reply> {
        let is_long = pacing::weight(self.left.iter().map(|part| part.command)) > SHORT_WEIGHT_MAX;
        while !self.left.is_empty() {
            let mut batches = group_by_owner(self.redis, std::mem::take(&mut self.left)).into_iter();
            while batches.len() > 0 {
                if is_long {
                    Box::pin(self.run_step(batches.by_ref().take(BATCHES_PER_STEP).collect())).await?;
                } else {
                    self.send(batches.by_ref().take(BATCHES_AT_ONCE)).await;
                }
            }
            self.is_retry = true;
        }
        wait(self.redis, std::mem::take(&mut self.copied)).await
    }

    /// Also waits for the copies. Otherwise they would pile up ahead of those of other clients.
    async fn run_step(&mut self, batches: Vec<OwnerBatch<'a>>) -> Result<(), Reply> {
        let weight = pacing::weight(batches.iter().flat_map(|batch| &batch.parts).map(|part| part.command));
        let step = async {
            self.send(batches.into_iter()).await;
            wait(self.redis, std::mem::take(&mut self.copied)).await
        };
        pacing::run_step(weight, step).await
    }

    /// Runs the batches for this node without a call, and sends the others at the same time.
    async fn send(&mut self, batches: impl Iterator<Item = OwnerBatch<'a>>) {
        let redis = self.redis;
        let database = self.database;
        let view = redis.host().view();
        let calls = redis.calls();
        let runs_locally = !self.is_retry && calls.is_confirmed_now(&view);
        let mut elsewhere = Vec::new();
        for batch in batches {
            if self.answer_bytes > ANSWER_BYTES_MAX {
                for part in &batch.parts {
                    self.answers[part.answer] = too_long();
                }
            } else if runs_locally
                && batch.owner == Some(view.me().node)
                && let Some(store) = redis.store()
            {
                let commands: Vec<_> = batch.parts.iter().map(|part| (part.key_hash, part.command)).collect();
                let (replies, copied) = run_now(store, calls, database, &commands);
                self.copied.push(copied);
                self.take_answers(batch.parts, replies);
                // Many keys must not starve other tasks.
                tokio::task::coop::consume_budget().await;
            } else {
                elsewhere.push(batch);
            }
        }
        let may_share = !self.is_retry;
        let all_replies = join_all(elsewhere.iter().map(|batch| call_owner(redis, database, batch, may_share))).await;
        for (batch, replies) in elsewhere.into_iter().zip(all_replies) {
            let replies = replies.unwrap_or_else(|error| batch.replies_after(&error).into());
            self.take_answers(batch.parts, replies);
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

/// Sends a batch to its owner: in a call that it shares with other clients if possible, and otherwise in one of its own.
async fn call_owner(redis: &Redis, database: u8, batch: &OwnerBatch<'_>, may_share: bool) -> Replies {
    let is_read = batch.parts.iter().all(|part| part.is_read);
    let commands = batch.parts.iter().map(|part| part.command);
    if let Some(owner) = batch.owner
        && may_share
        && sharing::takes(redis, commands.clone())
    {
        return sharing::ask(redis, Route { owner, database, is_read }, commands).await;
    }
    let target = Target { database, tag: tag(&batch.parts[0].command[1]) };
    let replies = Box::pin(ask(redis.calls(), target, &[], commands, is_read)).await?;
    Ok(replies.unwrap_or_default().into())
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

/// Whether this is the error of a command whose owner was lost before the deadline.
fn is_lost(error: &Reply) -> bool {
    result(Outcome::Unknown(Unknown::Lost)).is_err_and(|lost| lost == *error)
}

pub(super) fn too_long() -> Reply {
    Reply::Error("TRYAGAIN a part has not run: the answers before it have more than 64 MiB".into())
}

/// Groups commands by their owners. Those at one key hash stay in one batch.
fn group_by_owner<'a>(redis: &Redis, parts: Vec<Part<'a>>) -> Vec<OwnerBatch<'a>> {
    let view = redis.host().view();
    let mut batches: Vec<OwnerBatch<'a>> = Vec::new();
    // The position of each owner's last batch.
    let mut last_batches = BTreeMap::new();
    let mut last_key_hash = None;
    for part in parts {
        let owner = view.ring().owner(part.key_hash).ok();
        let at = last_batches.entry(owner).or_insert(batches.len());
        if last_key_hash != Some(part.key_hash) && batches.get(*at).is_none_or(OwnerBatch::is_full) {
            *at = batches.len();
            batches.push(OwnerBatch { owner, parts: Vec::new(), bytes: 0 });
        }
        last_key_hash = Some(part.key_hash);
        let batch = &mut batches[*at];
        batch.bytes += part.command.iter().map(Bytes::len).sum::<usize>();
        batch.parts.push(part);
    }
    batches
}

/// Runs a transaction whose keys all have one key hash, unless a watched key has changed.
pub(super) async fn run_watched(
    redis: &Redis,
    target: Target<'_>,
    watched: &[(Bytes, u64)],
    commands: &[Keyed],
) -> Reply {
    let parts = commands.iter().flat_map(|command| &command.parts);
    let weight = pacing::weight(parts.clone()) + watched.len();
    match pacing::run_whole(weight, pin!(ask(redis.calls(), target, watched, parts, false))).await {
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
    target: Target<'_>,
    watched: &[(Bytes, u64)],
    commands: impl Iterator<Item = &'a Command>,
    is_read: bool,
) -> Result<BatchReplies, Reply> {
    let watched = watched.iter().map(|(key, version)| (Slice(key), *version)).collect();
    let commands = commands.map(|command| command.iter().map(|argument| Slice(argument)).collect()).collect();
    let batch = Batch { database: target.database, watched, commands }.encode(&calls.clock);
    let answers = call(calls, Bytes::copy_from_slice(target.tag), batch, is_read).await?;
    // Without the first answer, asking again could go on forever.
    let is_valid = answers.as_ref().is_none_or(|answers| answers.first().is_some_and(Option::is_some));
    if is_valid { Ok(answers) } else { Err(other_release()) }
}

/// Sends an encoded [`Batch`] to the owner of `tag`.
pub(super) async fn call(calls: &Arc<Calls>, tag: Bytes, batch: Bytes, is_read: bool) -> Result<BatchReplies, Reply> {
    let call = || CallOptions::new(SERVICE, tag.clone(), batch.clone(), CALL_TIMEOUT).idempotent(is_read);
    let response = calls.call_across_failover(is_read, call).await;
    codec::decode_long(&result(response.outcome)?).map_err(|_| other_release())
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
