//! Splits commands by key, sends each part to the owner of the key until it has a reply, and joins the replies.

use std::time::Duration;
use std::vec;

use bytes::Bytes;
use futures_util::future::join_all;
use smallvec::SmallVec;
use swimring_forwarder::{Outcome, Unknown};
use swimring_membership::{Backoff, Instant};
use swimring_ring::KeyHash;
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_values::replica::stored::receipts::{KEPT_ANSWER_BYTES_MAX, REPEATED_FOR};
use swimring_values::store::pool::SHORT_REPLY_BYTES;
use swimring_values::store::{Copied, Store};

use self::allowance::Allowances;
pub(super) use self::batches::Part;
use self::batches::{OwnerBatch, group_by_owner};
use self::releasing::LongReply;
pub(crate) use self::releasing::Releases;
use super::calling::{Failure, FailureKind, final_reply, is_lost, result};
use super::list::Client;
use super::pacing::{self, SHORT_WEIGHT_MAX};
use super::pipeline::Effect;
use super::repeating::{self, Repetition, TakenId};
use super::sharing::{self, Route};
use crate::clients::context::Redis;
use crate::commands::blocking::streams_as_map;
use crate::commands::refusal::{Answer, Answered, Refusal};
use crate::commands::reply::Reply;
use crate::commands::routing_key;
use crate::commands::run::{MEMORY, VERSION, is_internal};
use crate::commands::split::{self, Command, Join, split};
use crate::commands::table::{self, Definition, Family, READ_MEMORY, READ_VERSION, count_keys};
use crate::owner::service::run_now;
use crate::owner::signals;
use crate::wire::Ticket;
use crate::wire::delays::DELAY_FROM;

mod allowance;
mod batches;
mod releasing;

/// Most batches in flight for one client.
const BATCHES_AT_ONCE: usize = 32;
/// The same for long commands. Commands of other clients may have to wait for these.
const BATCHES_PER_STEP: usize = 4;
/// Once the replies to one client have this many bytes, its further commands fail.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 20;
/// The pauses before commands are repeated.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(4), Duration::from_millis(100));

/// Whose commands these are.
#[derive(Copy, Clone)]
pub(super) struct Origin<'a> {
    pub(super) redis: &'a Redis,
    pub(super) database: u8,
    /// `None`: the node's own.
    pub(super) client: Option<&'a Client>,
}

impl Origin<'_> {
    pub(super) fn has_gone(self) -> bool {
        self.client.is_some_and(Client::has_gone)
    }
}

/// A command on keys.
pub(crate) struct Keyed {
    definition: &'static Definition,
    join: Join,
    /// A command for each key.
    parts: SmallVec<[Command; 1]>,
    step: Option<Box<Step>>,
}

/// A script or a blocking command, which the owner of its tag runs in a [program](crate::owner::scripts::Program).
pub(super) struct Step {
    pub(super) tag: Bytes,
    /// Of a script. The command has its digest.
    pub(super) text: Option<Bytes>,
    /// Whether this is `XREAD` in RESP3.
    pub(super) answers_with_map: bool,
}

impl Keyed {
    pub(super) fn new(definition: &'static Definition, command: Command) -> Self {
        if definition.spec.has_one_key() {
            return Self { definition, join: Join::Only, parts: SmallVec::from_buf([command]), step: None };
        }
        let (join, parts) = split(&definition.spec, command);
        Self { definition, join, parts: parts.into(), step: None }
    }

    /// A command that the node has made itself.
    pub(super) fn of(command: Command) -> Self {
        Self::new(table::definition(&command[0]).expect("the command exists"), command)
    }

    /// The command for the version of a key.
    pub(super) fn version_of(key: &Bytes) -> Self {
        Self::new(&READ_VERSION, vec![Bytes::from_static(VERSION.as_bytes()), key.clone()])
    }

    /// The command for the memory of a key.
    pub(super) fn memory_of(key: &Bytes) -> Self {
        Self::new(&READ_MEMORY, vec![Bytes::from_static(MEMORY.as_bytes()), key.clone()])
    }

    /// A command on several keys with one tag, which their owner runs as it is.
    pub(super) fn undivided(definition: &'static Definition, command: Command) -> Self {
        let parts = SmallVec::from_buf([split::undivided(&definition.spec, command)]);
        Self { definition, join: Join::Only, parts, step: None }
    }

    pub(super) fn in_program(definition: &'static Definition, command: Command, step: Step) -> Self {
        Self { definition, join: Join::Only, parts: SmallVec::from_buf([command]), step: Some(Box::new(step)) }
    }

    /// Takes the answers to its parts, and joins them.
    pub(super) fn answer(&self, answers: &mut impl Iterator<Item = Answer>) -> Answer {
        let answer = match self.join {
            Join::Only => answers.next().unwrap_or_default(),
            join => split::answer_or_refusal(&self.definition.spec, join, answers.take(self.parts.len()).collect()),
        };
        match answer {
            Answer::Given(reply) if self.step.as_ref().is_some_and(|step| step.answers_with_map) => {
                streams_as_map(reply).into()
            }
            other => other,
        }
    }

    pub(super) fn effect(&self) -> Effect {
        match self.definition {
            Definition { family: Family::Scripts, .. } => Effect::RunsScript,
            Definition { spec, .. } if spec.is_read => Effect::Reads,
            Definition { spec, .. } if signals::is_push(spec.name) => Effect::Pushes,
            _ => Effect::Writes,
        }
    }

    pub(super) fn is_pop(&self) -> bool {
        let spec = &self.definition.spec;
        !spec.is_read && signals::is_pop(spec.name.as_bytes())
    }

    fn routing_key<'a>(&'a self, database: u8, part: &'a Command) -> &'a [u8] {
        self.step.as_ref().map_or_else(|| routing_key(database, &part[1]), |step| &step.tag)
    }

    /// For each part.
    pub(super) fn key_hashes(&self, origin: Origin<'_>) -> impl Iterator<Item = KeyHash> {
        self.parts.iter().map(move |part| origin.redis.host().hash(self.routing_key(origin.database, part)))
    }

    /// Whether all its keys have this routing key.
    pub(super) fn is_at(&self, database: u8, wanted: &[u8]) -> bool {
        let mut keys = self.parts.iter().flat_map(|part| part[1..].iter().take(count_keys(&part[0])));
        self.step
            .as_ref()
            .map_or_else(|| keys.all(|key| routing_key(database, key) == wanted), |step| step.tag == wanted)
    }
}

/// Commands while they run.
struct Progress<'a> {
    origin: Origin<'a>,
    watched: &'a [(Bytes, u64)],
    answers: Vec<Answer>,
    answer_bytes: usize,
    /// Beyond this, the further parts do not run.
    answer_bytes_max: usize,
    allowances: Allowances<'a>,
    /// The parts that have to be sent, or sent again.
    left: Vec<Part<'a>>,
    /// Whether all parts were tried once. Keys that their owner does not serve yet then wait in a call of their own.
    is_retry: bool,
    /// Whether some are left because their call has failed.
    has_failed: bool,
    repeated_until: Instant,
    /// The changes at this node that still lack copies.
    copied: Vec<Copied>,
    long_replies: Vec<LongReply>,
}

/// Runs commands. Those on the same keys run in order, and all others at the same time.
pub(super) async fn run(origin: Origin<'_>, commands: &[Keyed]) -> Vec<Answer> {
    join_answers(commands, run_parts(origin, parts_of(origin, commands), ANSWER_BYTES_MAX).await)
}

pub(super) async fn run_one(origin: Origin<'_>, command: Keyed) -> Answered {
    run(origin, &[command]).await.pop().unwrap_or_default().into_result()
}

/// Runs a transaction whose keys all have one key hash, unless a watched key has changed.
pub(super) async fn run_watched(
    origin: Origin<'_>,
    watched: &[(Bytes, u64)],
    commands: &[Keyed],
) -> Result<Vec<Reply>, Answer> {
    let answers = run_once(origin, watched, parts_of(origin, commands), ANSWER_BYTES_MAX).await?;
    Ok(join_answers(commands, answers).into_iter().map(final_reply).collect())
}

fn parts_of<'a>(origin: Origin<'_>, commands: &'a [Keyed]) -> Vec<Part<'a>> {
    let mut parts = Vec::with_capacity(commands.len());
    for of in commands {
        for (part, key_hash) in of.key_hashes(origin).enumerate() {
            parts.push(Part::new(of, part, key_hash, parts.len(), false));
        }
    }
    parts
}

fn join_answers(commands: &[Keyed], answers: Vec<Answer>) -> Vec<Answer> {
    let mut answers = answers.into_iter();
    commands.iter().map(|command| command.answer(&mut answers)).collect()
}

/// Returns the answer to each part. Once these have `bytes_max`, the others are refused.
pub(super) async fn run_parts(origin: Origin<'_>, parts: Vec<Part<'_>>, bytes_max: usize) -> Vec<Answer> {
    let count = parts.len();
    let reads = parts.iter().all(Part::is_read).then(|| parts.clone());
    let mut answers = run_once(origin, &[], parts, bytes_max).await;
    // This node may have lost its keys while it confirmed the reads.
    if let Some(reads) = reads.filter(|_| answers.as_ref().is_err_and(is_lost)) {
        answers = Box::pin(run_once(origin, &[], reads, bytes_max)).await;
    }
    answers.unwrap_or_else(|error| vec![error; count])
}

/// An error is the answer for all parts together.
async fn run_once(
    origin: Origin<'_>,
    watched: &[(Bytes, u64)],
    mut parts: Vec<Part<'_>>,
    bytes_max: usize,
) -> Result<Vec<Answer>, Answer> {
    // The sort is stable, so the commands at one key hash keep their order.
    parts.sort_by_key(|part| part.key_hash);
    let _ids = plan_repetitions(origin, &mut parts);
    let mut progress = Progress::new(origin, watched, parts, bytes_max);
    let ran = progress.run().await;
    progress.allowances.end(progress.answer_bytes);
    ran?;
    releasing::release(origin, progress.long_replies);
    Ok(progress.answers)
}

/// Whether these commands, which have one key hash, are repeated through a failover.
fn are_repeated<'a>(
    redis: &Redis,
    database: u8,
    mut commands: impl Iterator<Item = (&'a Definition, &'a Command)> + Clone,
) -> bool {
    let obeys_majority = redis.store().is_some_and(Store::obeys_majority);
    let is_worthwhile = |(definition, command): (&Definition, &Command)| {
        let has_neighbours = routing_key(database, &command[1]) != command[1];
        repeating::is_worthwhile(definition, has_neighbours, obeys_majority)
    };
    commands.clone().any(is_worthwhile)
        && commands.all(|(definition, _)| repeating::is_safe(definition, obeys_majority))
        && redis.has_queues()
}

fn plan_repetitions<'a>(Origin { redis, database, .. }: Origin<'a>, parts: &mut [Part<'_>]) -> Vec<TakenId<'a>> {
    let mut ids = Vec::new();
    for together in parts.chunk_by_mut(Part::is_beside) {
        if !are_repeated(redis, database, together.iter().map(|part| (part.of.definition, part.command))) {
            continue;
        }
        let writes = !together.iter().all(Part::is_read);
        let taken = writes.then(|| redis.common.write_ids.take(redis.calls().me.life, together[0].key_hash));
        let ticket = taken.as_ref().map(|taken| Ticket { id: taken.id, is_repeated: false });
        for part in together {
            part.repetition = ticket.map_or(Repetition::OfReads, Repetition::With);
        }
        ids.extend(taken);
    }
    ids
}

/// Runs one short command, as most clients send them, without splitting and joining. `None`: it has not run.
pub(super) async fn run_single(
    redis: &Redis,
    database: u8,
    definition: &Definition,
    command: &Command,
) -> Option<Answer> {
    let is_read = definition.spec.is_read;
    let is_repeated = || are_repeated(redis, database, [(definition, command)].into_iter());
    if !is_read && is_repeated() || !sharing::takes(redis, [command].into_iter()) {
        return None;
    }
    let view = redis.host().view();
    let key_hash = redis.host().hash(routing_key(database, &command[1]));
    let owner = view.value_ring().owner(key_hash).ok()?;
    // Writes for this node share a call as well: their copies then leave in the packets of the other calls.
    if owner != view.me().node || !is_read {
        drop(view);
        let replies = sharing::ask_one(redis, Route { owner, database, is_read }, command).await;
        return match replies {
            Ok(mut replies) => replies.pop()?.filter(|answer| answer.needed_bytes().is_none()),
            Err(failure) if is_read && failure.is_transient() && is_repeated() => None,
            Err(failure) => Some(failure.answer),
        };
    }
    let store = redis.store().filter(|_| redis.calls().is_confirmed_now(&view))?;
    let (mut replies, copied) =
        run_now(store, redis.calls(), database, &[(key_hash, command)], Some(SHORT_REPLY_BYTES));
    if !copied.exist()
        && let Err(error) = Box::pin(wait(redis, vec![copied])).await
    {
        return (!is_lost(&error) && !is_repeated()).then_some(error);
    }
    replies.pop()?.filter(|answer| answer.needed_bytes().is_none())
}

impl<'a> Progress<'a> {
    /// The parts at one key hash have to be adjacent.
    fn new(origin: Origin<'a>, watched: &'a [(Bytes, u64)], parts: Vec<Part<'a>>, answer_bytes_max: usize) -> Self {
        Self {
            origin,
            watched,
            answers: vec![Answer::default(); parts.len()],
            answer_bytes: 0,
            answer_bytes_max,
            allowances: Allowances::new(origin.client.map(|client| &client.replies)),
            left: parts,
            is_retry: !watched.is_empty(),
            has_failed: false,
            repeated_until: origin.redis.calls().clock.now() + (REPEATED_FOR - CALL_TIMEOUT),
            copied: Vec::new(),
            long_replies: Vec::new(),
        }
    }

    async fn run(&mut self) -> Result<(), Answer> {
        let redis = self.origin.redis;
        let is_long = pacing::weight(self.left.iter().map(|part| part.command)) + self.watched.len() > SHORT_WEIGHT_MAX;
        let mut pause = Duration::ZERO;
        while !self.left.is_empty() {
            let mut batches = group_by_owner(redis, &std::mem::take(&mut self.left), !self.is_retry).into_iter();
            while batches.len() > 0 {
                let mut count = batches.len().min(if is_long { BATCHES_PER_STEP } else { BATCHES_AT_ONCE });
                if self.allowances.need_permit(&batches.as_slice()[..count], self.answer_bytes) {
                    count = Box::pin(self.reserve(&mut batches, count)).await;
                }
                if is_long {
                    Box::pin(self.run_step(batches.by_ref().take(count).collect())).await?;
                } else {
                    self.send(batches.by_ref().take(count)).await?;
                }
            }
            self.is_retry = true;
            if std::mem::take(&mut self.has_failed) {
                pause = BACKOFF.after(pause);
                Box::pin(tokio::time::sleep(pause)).await;
            }
        }
        wait(redis, std::mem::take(&mut self.copied)).await
    }

    /// Waits for the memory of up to so many of the next batches. Returns how many may be sent.
    async fn reserve(&mut self, batches: &mut vec::IntoIter<OwnerBatch<'a>>, count: usize) -> usize {
        // They are refused without a call.
        if self.answer_bytes > ANSWER_BYTES_MAX {
            return count;
        }
        let wait_max = self.repeated_until.since(self.origin.redis.calls().clock.now());
        let store = self.origin.redis.store();
        let (count, reserved) =
            self.allowances.reserve(store, &batches.as_slice()[..count], self.answer_bytes, wait_max).await;
        let Err(refusal) = reserved else { return count };
        for batch in batches.take(count) {
            self.fail(&batch.parts, &refusal.into());
        }
        0
    }

    /// Also waits for the copies. Otherwise they would pile up ahead of those of other clients.
    async fn run_step(&mut self, batches: Vec<OwnerBatch<'a>>) -> Result<(), Answer> {
        let weight = pacing::weight(batches.iter().flat_map(|batch| &batch.parts).map(|part| part.command));
        let step = async {
            self.send(batches.into_iter()).await?;
            wait(self.origin.redis, std::mem::take(&mut self.copied)).await
        };
        pacing::run_step(weight, step).await
    }

    /// Runs the batches for this node without a call, and sends the others at the same time.
    async fn send(&mut self, batches: impl Iterator<Item = OwnerBatch<'a>>) -> Result<(), Answer> {
        let Origin { redis, database, .. } = self.origin;
        let view = redis.host().view();
        let calls = redis.calls();
        let runs_locally = !self.is_retry && calls.is_confirmed_now(&view);
        let mut elsewhere = Vec::new();
        for batch in batches {
            let may_have_run = batch.parts.iter().any(|part| part.repetition.may_have_run());
            if self.answer_bytes > if may_have_run { ANSWER_BYTES_MAX } else { self.answer_bytes_max } {
                self.fail(&batch.parts, &Refusal::TooLong.into());
            } else if may_have_run && self.may_have_outlived_receipts() {
                self.fail(&batch.parts, &Refusal::Unanswered(Unknown::Deadline).into());
            } else if runs_locally
                && batch.owner == Some(view.me().node)
                && !batch.needs_call()
                && let Some(store) = redis.store()
            {
                let commands: Vec<_> = batch.parts.iter().map(|part| (part.key_hash, part.command)).collect();
                let (replies, copied) = run_now(store, calls, database, &commands, self.allowances.of(&batch));
                self.copied.push(copied);
                self.take_answers(batch.parts, replies);
                // Many keys must not starve other tasks.
                tokio::task::coop::consume_budget().await;
            } else {
                elsewhere.push(batch);
            }
        }
        let sent = elsewhere
            .iter()
            .map(|batch| batch.send(redis, database, self.watched, !self.is_retry, self.allowances.of(batch)));
        let all_replies = join_all(sent).await;
        for (batch, replies) in elsewhere.into_iter().zip(all_replies) {
            match replies {
                Ok(Some(replies)) => self.take_answers(batch.parts, replies),
                // A watched key has changed.
                Ok(None) => return Err(Reply::NullArray.into()),
                Err(failure) => self.take_failure(&batch.parts, &failure)?,
            }
        }
        Ok(())
    }

    /// Whether this node was paused or busy for so long that a repetition could run twice.
    fn may_have_outlived_receipts(&self) -> bool {
        self.origin.redis.calls().clock.now() > self.repeated_until + CALL_TIMEOUT
    }

    /// Takes the answers to commands, and keeps the commands without one.
    fn take_answers(&mut self, parts: Vec<Part<'a>>, replies: impl IntoIterator<Item = Option<Answer>>) {
        let mut replies = replies.into_iter();
        for together in parts.chunk_by(Part::is_beside) {
            for part in together {
                match replies.next().flatten() {
                    Some(reply) => match reply.needed_bytes() {
                        Some(needed_bytes) => self.left.push(Part { needed_bytes, ..*part }),
                        None => self.answer(part, reply),
                    },
                    None => self.left.push(*part),
                }
            }
            let Part { of, command, repetition, .. } = together[0];
            if let Some(Ticket { id, .. }) = repetition.ticket()
                && together.iter().map(|part| self.answers[part.answer].bytes()).sum::<usize>() > KEPT_ANSWER_BYTES_MAX
            {
                self.long_replies
                    .push(LongReply { tag: Bytes::copy_from_slice(of.routing_key(self.origin.database, command)), id });
            }
        }
    }

    fn answer(&mut self, part: &Part<'_>, mut answer: Answer) {
        if let Answer::Given(reply) = &answer
            && part.is_read()
            && !is_internal(&part.command[0])
            && *reply != signals::held()
        {
            self.origin.redis.common.statistics.count_read(reply);
        }
        if part.repetition.may_have_run() {
            answer = answer.map_refusal(Refusal::after_lost_attempt);
        }
        self.answer_bytes += answer.memory();
        self.answers[part.answer] = answer;
    }

    fn fail(&mut self, parts: &[Part<'_>], error: &Answer) {
        for part in parts {
            self.answer(part, error.clone());
        }
    }

    /// Keeps the commands of a failed call that can be sent again, and gives the error to the others.
    fn take_failure(&mut self, parts: &[Part<'a>], failure: &Failure) -> Result<(), Answer> {
        let has_only_writes_to_blame = is_lost(&failure.answer) && !parts.iter().all(Part::is_read);
        for together in parts.chunk_by(Part::is_beside) {
            if let Some(repetition) = self.next_attempt(together[0].repetition, failure) {
                self.left.extend(together.iter().map(|part| Part { repetition, ..*part }));
                self.has_failed = true;
            } else if self.watched.is_empty() {
                // A read before a write at the same key hash is not sent again: it might then see that write.
                let reads = together.iter().rev().take_while(|part| has_only_writes_to_blame && part.is_read()).count();
                let (failed, reads) = together.split_at(together.len() - reads);
                self.fail(failed, &failure.answer);
                self.left.extend(reads.iter().map(|part| Part { repetition: Repetition::Never, ..*part }));
            } else {
                self.fail(together, &failure.answer);
                return Err(self.answers.swap_remove(0));
            }
        }
        Ok(())
    }

    fn next_attempt(&self, last: Repetition, failure: &Failure) -> Option<Repetition> {
        let redis = self.origin.redis;
        let may_succeed = failure.is_transient() || failure.kind == FailureKind::NoOwner && last.may_have_run();
        let has_time = redis.calls().clock.now() < self.repeated_until && !redis.calls().ending().is_cancelled();
        match last {
            Repetition::Never => None,
            _ if !may_succeed || !has_time || self.origin.has_gone() || !redis.has_queues() => None,
            Repetition::With(ticket) if failure.kind == FailureKind::MayHaveRun => {
                Some(Repetition::With(Ticket { is_repeated: true, ..ticket }))
            }
            _ => Some(last),
        }
    }
}

/// Waits until changes have their copies.
async fn wait(redis: &Redis, copied: Vec<Copied>) -> Result<(), Answer> {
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
    let began = redis.calls().clock.now();
    let ending = redis.calls().ending();
    let outcome = tokio::select! {
        biased;
        // First, because the store may drop what waits for copies then.
        () = ending.cancelled() => Outcome::Unknown(Unknown::Lost),
        outcome = all => outcome,
        () = tokio::time::sleep(CALL_TIMEOUT) => Outcome::Unknown(Unknown::Deadline),
    };
    let now = redis.calls().clock.now();
    if let Some(store) = redis.store().filter(|_| now.since(began) >= DELAY_FROM) {
        redis.calls().requests.note_delay(now, store.cause_of_late_copies(began, now));
    }
    result(outcome).map(|_| ())
}
