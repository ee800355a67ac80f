//! Runs a [`Program`] on copies of its keys, without the lock of the store. Its changes are stored in one step, if nothing else has changed
//! those keys meanwhile. Otherwise it runs again, while other commands on them wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::Either;
use swimring_membership::{Instant, Rng};
use swimring_runtime::calls::CALL_TIMEOUT_MAX;
use swimring_runtime::lock::Lock;
use swimring_runtime::service::HandlerError;
use swimring_values::encode;
use swimring_values::replica::stored::entries::Entry;
use swimring_values::store::pool::{Permit, Pool, Stage};
use swimring_values::store::{Copied, Mode, Replica, Retry, Step, Store};

pub(crate) use self::program::Program;
use self::running::{Attempt, Completion, Ending, RunResult, Running};
use self::turns::Turns;
use super::background::{self, Priority};
use super::{Resources, replies};
use crate::channels::{Channels, Message};
use crate::commands::refusal::{Answer, OwnerRefusal};
use crate::commands::reply::Reply;
use crate::commands::{DATABASES, header, stored_key};
use crate::lua::{self, Limits};
use crate::owner::known_scripts::KnownScripts;
use crate::owner::signals::{Consumers, held};
use crate::wire::BatchReplies;
use crate::wire::delays::Timing;
use crate::wire::parcels::Parcels;
use crate::wire::replies::{BatchAnswers, Refusals, to_replies};

mod program;
mod running;
mod several;
mod turns;
pub(super) mod workspace;

/// Longer scripts skip the first run, because compiling them takes too long.
const QUICK_TEXT_BYTES_MAX: usize = 64 << 10;
/// After so many steps on the thread of their call, other tasks run.
const STEPS_AT_ONCE: usize = 8;
/// How long before its deadline a program is refused.
const REFUSAL_TIME: Duration = Duration::from_millis(500);

/// The most memory in Lua, and for each thing that a script builds outside of it.
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// A script reserves its limit twice: for Lua, and for what it builds outside of it.
const MEMORY_COPIES: usize = 2;

const FAILED: &str = "the script has failed: the log of the node says why";

/// Where a program runs. If one of its scripts exceeds the limits there, it starts again in the next tier.
#[derive(Copy, Clone, PartialEq, Eq)]
enum Tier {
    /// On the thread of its call, where it holds up other calls.
    Quick,
    Background,
    /// In threads that shorter scripts do not wait for. Its key hash is reserved, because a conflict would waste too much.
    Longest,
}

impl Tier {
    /// For each script.
    fn limits(self) -> Limits {
        match self {
            Self::Quick => Limits { time: Duration::from_millis(1), memory_bytes: 1 << 20 },
            Self::Background => Limits { time: Duration::from_millis(100), memory_bytes: 8 << 20 },
            Self::Longest => Limits { time: Duration::from_secs(2), memory_bytes: MEMORY_BYTES_MAX },
        }
    }

    fn next(self) -> Option<Self> {
        match self {
            Self::Quick => Some(Self::Background),
            Self::Background => Some(Self::Longest),
            Self::Longest => None,
        }
    }
}

/// Runs programs at the owner of their keys.
pub(super) struct Runner {
    store: Store,
    channels: Arc<Channels>,
    pub(super) scripts: Arc<KnownScripts>,
    pub(super) consumers: Arc<Consumers>,
    pub(super) parcels: Parcels,
    pub(super) pool: Pool,
    turns: Turns,
    /// Draws the seed of each program. Seeded by the node's `System` when the first one arrives.
    seeds: Lock<Option<Rng>>,
}

/// What became of the changes of a run.
enum Commit {
    Stored,
    /// Nothing has changed, and these are the replies.
    Instead(BatchAnswers),
    /// Another command has changed a key that it has used, or the keys were not free.
    Conflict,
}

/// A program that has its replies, which still wait for the copies.
struct Finished {
    /// The encoded [`BatchReplies`].
    answer: Bytes,
    refusals: Refusals,
    copied: Copied,
    /// What its scripts publish.
    messages: Vec<Message>,
}

impl Finished {
    /// For a program that has not run.
    fn instead(answers: BatchAnswers, copied: Copied) -> Self {
        let (replies, refusals) = answers.map(to_replies).unzip();
        Self {
            answer: encode(&replies),
            refusals: refusals.flatten().unwrap_or_default(),
            copied,
            messages: Vec::new(),
        }
    }

    fn with(Completion { answer, refusals, messages }: Completion, copied: Copied) -> Self {
        Self { answer, refusals, copied, messages }
    }
}

impl Runner {
    pub(super) fn new(store: Store, resources: &Resources) -> Self {
        Self {
            pool: store.client_memory().pool.clone(),
            store,
            channels: Arc::clone(&resources.channels),
            scripts: Arc::clone(&resources.scripts),
            consumers: Arc::clone(&resources.consumers),
            parcels: resources.parcels.clone(),
            turns: Turns::default(),
            seeds: Lock::default(),
        }
    }

    fn draw_seed(&self) -> u64 {
        let first_seed = || self.store.calls().map_or(0, |calls| calls.clock.system().seed());
        let mut seeds = self.seeds.lock();
        seeds.get_or_insert_with(|| Rng::new(first_seed())).next_u64()
    }

    fn first_attempt(&self, program: &Program) -> Attempt {
        let is_long = program.scripts().any(|script| script.text.len() > QUICK_TEXT_BYTES_MAX);
        let tier = if is_long { Tier::Background } else { Tier::Quick };
        let memory_bytes_max = MEMORY_BYTES_MAX.min(self.pool.script_bytes_max() / MEMORY_COPIES);
        Attempt { tier, memory_bytes_max, seed: self.draw_seed(), refused: BTreeMap::new() }
    }

    /// Returns the encoded [`BatchReplies`]. The messages of scripts are sent once the changes are stored.
    pub(super) async fn run(
        self: &Arc<Self>,
        program: Program,
        permit: Option<Permit>,
    ) -> Result<Step<Bytes>, HandlerError> {
        program.count_in_load(&self.store);
        let received = program.request.received;
        let Step::Done(Finished { answer, refusals, copied, messages }) =
            self.run_until_stored(&Arc::new(program)).await?
        else {
            return Ok(Step::Elsewhere);
        };
        let calls = self.store.calls().ok_or("the node has ended")?;
        let timing = Timing { received, ran: calls.clock.now() };
        finish(&self.store, &self.channels, copied, messages).await?;
        let answer = Permit::attach(permit, timing.explain(&self.store, &calls, answer, Some(refusals)));
        Ok(Step::Done(self.parcels.wrap(&calls, answer)))
    }

    async fn run_until_stored(self: &Arc<Self>, program: &Arc<Program>) -> Result<Step<Finished>, HandlerError> {
        let mut attempt = self.first_attempt(program);
        let first_tier = attempt.tier;
        // Scripts without keys share one key hash, and have nothing to do with each other.
        let has_keys = program.database >= DATABASES || program.scripts().any(|script| !script.keys.is_empty());
        let _turn = if has_keys { Some(self.turns.take(program.request.hash).await) } else { None };
        let mut reservation = None;
        let mut has_conflicted = false;
        loop {
            if reservation.is_none() && (has_conflicted || has_keys && attempt.tier == Tier::Longest) {
                // The commands that have waited for the previous reservation run first.
                tokio::task::yield_now().await;
                let Step::Done(reserved) = self.store.reserve(&program.request).await else {
                    return Ok(Step::Elsewhere);
                };
                reservation = Some(reserved);
            }
            let mode = if reservation.is_some() { Mode::Reserved } else { Mode::Normal };
            let done = tokio::select! {
                biased;
                done = self.run_once(program, &attempt, mode) => done.ok_or(FAILED)?,
                refusal = self.refuse_at_deadline(program), if attempt.tier == Tier::Longest => {
                    return Ok(Step::Done(Finished::instead(refusal, Copied::default())));
                }
            };
            if let (Ending::Refused { is_cut_off: true, .. }, Some(next)) = (&done.ending, attempt.tier.next()) {
                attempt.tier = next;
                continue;
            }
            // A script cannot tell in advance what it will return. It has changed nothing yet, so it can run again.
            if done.reply_bytes > program.allowance {
                let refusal = replies::refusal(&self.store, done.reply_bytes);
                return Ok(Step::Done(Finished::instead(program.answer_all(refusal), Copied::default())));
            }
            let Step::Done((commit, copied)) = self.commit(program, mode, &done).await else {
                return Ok(Step::Elsewhere);
            };
            match (commit, done.ending) {
                (Commit::Instead(replies), _) => {
                    return Ok(Step::Done(Finished::instead(replies, copied)));
                }
                (Commit::Stored, Ending::Answer(completion)) => {
                    return Ok(Step::Done(Finished::with(completion, copied)));
                }
                (Commit::Stored, Ending::Refused { step, error, .. }) => {
                    attempt.refused.insert(step, error);
                    attempt.tier = first_tier;
                }
                (Commit::Conflict, _) => has_conflicted = true,
            }
            // Lets the deadline of the call end the attempts.
            tokio::task::yield_now().await;
        }
    }

    /// On a busy machine, a script may not get its CPU time within its call. Without this answer, the client's node would repeat it.
    async fn refuse_at_deadline(&self, program: &Program) -> BatchAnswers {
        let left = program.request.deadline.since(self.store.now().unwrap_or_default());
        tokio::time::sleep(left.saturating_sub(REFUSAL_TIME)).await;
        program.answer_all(OwnerRefusal::Busy)
    }

    /// `None` after a panic.
    async fn run_once(self: &Arc<Self>, program: &Arc<Program>, attempt: &Attempt, mode: Mode) -> Option<RunResult> {
        let priority = match attempt.tier {
            Tier::Quick => return Some(self.run_quick(program, attempt).await),
            Tier::Background if mode == Mode::Reserved => Priority::Urgent,
            Tier::Background => Priority::Normal,
            Tier::Longest => Priority::Apart,
        };
        let permit = self.pool.permit(if attempt.tier == Tier::Longest { Stage::LongScripts } else { Stage::Scripts });
        permit.reserve(MEMORY_COPIES * attempt.limits().memory_bytes).await;
        if attempt.tier == Tier::Longest {
            self.pool.let_memory_return(permit.bytes()).await;
        }
        let runner = Arc::clone(self);
        let program = Arc::clone(program);
        let attempt = attempt.clone();
        let run = move || {
            // The thread continues even if the call ends.
            let _permit = permit;
            let mut running = Running::new(&program, &attempt, &runner);
            running.advance(program.steps.len());
            running.finish()
        };
        background::run(priority, run).await
    }

    async fn run_quick(&self, program: &Program, attempt: &Attempt) -> RunResult {
        let mut running = Running::new(program, attempt, self);
        while running.advance(STEPS_AT_ONCE) {
            tokio::task::yield_now().await;
        }
        running.finish()
    }

    fn is_signal(&self, now: Instant, program: &Program, done: &RunResult) -> bool {
        let Ending::Answer(Completion { messages, .. }) = &done.ending else { return false };
        !messages.is_empty() || done.has_pushed && self.consumers.may_exist(now, &self.store, program.request.hash)
    }

    /// Also needed without changes: the run has read its keys one after another, perhaps before this node served them.
    fn try_commit(&self, program: &Program, mode: Mode, done: &RunResult) -> Result<(Commit, Copied), Retry> {
        let watched = program.watched.iter().map(|(key, _)| stored_key(program.database, key));
        let others = Vec::from_iter(watched.chain(program.ticket.map(|ticket| ticket.id.key(program.request.hash))));
        let names = Vec::from_iter(done.transaction.names().chain(others.iter().map(Vec::as_slice)));
        let commit = |replica: &mut Replica, now| {
            let is_held = program.is_early && self.is_signal(now, program, done);
            store(replica, now, program, done, self.store.copies(), is_held)
        };
        self.store.attempt(&program.request, &names, mode, commit)
    }

    async fn commit(&self, program: &Program, mode: Mode, done: &RunResult) -> Step<(Commit, Copied)> {
        match self.try_commit(program, mode, done) {
            Ok(done) => return Step::Done(done),
            Err(Retry::Elsewhere) => return Step::Elsewhere,
            Err(Retry::Waiting(free)) => _ = free.await,
            Err(Retry::Changed) => {}
        }
        // After a wait, the times of expiry that the script has set would be too early.
        Step::Done((Commit::Conflict, Copied::default()))
    }
}

fn store(
    replica: &mut Replica,
    now: Instant,
    program: &Program,
    done: &RunResult,
    copies: u8,
    is_held: bool,
) -> Commit {
    let RunResult { transaction, ending, .. } = done;
    let key_hash = program.request.hash;
    let refuse = |refusal: OwnerRefusal| Commit::Instead(program.answer_all(refusal));
    if transaction.names().any(|name| replica.refuses(key_hash, name, copies)) {
        return refuse(OwnerRefusal::MayBeMissing);
    }
    if let Some(mut recalled) = program.ticket.and_then(|ticket| ticket.recall(replica, key_hash)) {
        let recall = |_| Some(recalled.take_next().map_or_else(Answer::from, Answer::Given));
        return Commit::Instead(Some(program.steps.iter().map(recall).collect()));
    }
    if is_held {
        let replies: BatchReplies = Some(vec![Some(held()); program.steps.len()]);
        // Its node sends it again with another id, so an earlier attempt must not run.
        if let Some(ticket) = program.ticket.filter(|ticket| ticket.is_repeated) {
            replica.remember(now, key_hash, ticket.id, &encode(&replies), copies);
        }
        return Commit::Instead(program.answer_all(held()));
    }
    let version_of = |key| replica.get(now, key_hash, &stored_key(program.database, key)).map_or(0, Entry::version);
    if program.watched.iter().any(|(key, version)| version_of(key) != *version) {
        return Commit::Instead(None);
    }
    if !transaction.is_current(replica, now, key_hash) {
        return Commit::Conflict;
    }
    let writes_before = replica.writes_so_far();
    let has_room_for_receipt = program.ticket.is_none_or(|ticket| ticket.fits(replica, key_hash));
    if !has_room_for_receipt || transaction.apply(replica, now, key_hash, copies).is_err() {
        return refuse(OwnerRefusal::Full);
    }
    if let (Some(ticket), Ending::Answer(Completion { answer, messages, .. })) = (program.ticket, ending)
        && ticket.needs_receipt(replica, key_hash, replica.writes_so_far() != writes_before || !messages.is_empty())
    {
        replica.remember(now, key_hash, ticket.id, answer, copies);
    }
    Commit::Stored
}

/// Checks that a script compiles.
///
/// # Errors
/// The answer, if it is not.
pub(crate) async fn check(text: Bytes) -> Result<(), Reply> {
    let limits = Limits { memory_bytes: MEMORY_BYTES_MAX, ..Tier::Background.limits() };
    let check = move || lua::check(header::parse(&text)?.script, limits);
    background::run(Priority::Normal, check).await.unwrap_or_else(|| Err(Reply::error(FAILED)))
}

/// Waits until the changes have their copies, and sends the messages then, even if the client does not wait any longer.
fn finish(
    store: &Store,
    channels: &Arc<Channels>,
    copied: Copied,
    messages: Vec<Message>,
) -> impl Future<Output = Result<(), HandlerError>> + use<> {
    let copied = copied.wait();
    let calls = if messages.is_empty() { None } else { store.calls() };
    let Some(calls) = calls else { return Either::Left(copied) };
    let channels = Arc::clone(channels);
    let runtime = calls.runtime().clone();
    let sent = runtime.spawn(async move {
        tokio::time::timeout(CALL_TIMEOUT_MAX, copied).await.unwrap_or(Err(HandlerError::Unknown))?;
        for message in messages {
            _ = channels.send(&calls, message);
        }
        Ok(())
    });
    Either::Right(async { sent.await.unwrap_or(Err(HandlerError::Unknown)) })
}
