//! Runs a script on copies of its keys, without the lock of the store. Its changes are stored in one step, if nothing else has changed
//! those keys meanwhile. Otherwise it runs again, while other commands on them wait.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swimring_membership::Rng;
use swimring_membership::codec::Slice;
use swimring_ring::KeyHash;
use swimring_runtime::calls::CALL_TIMEOUT_MAX;
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{HandlerError, Request};
use swimring_values::encode;
use swimring_values::store::{Copied, Mode, Replica, Retry, Step, Store};

use self::running::{RunResult, Running};
use self::turns::Turns;
use self::workspace::Transaction;
use super::background::{self, Priority};
use super::channels::{Channels, Message};
use super::lua::{self, Interpreter, Limits};
use super::service::Batch;
use crate::commands::gaps::may_be_missing;
use crate::commands::reply::Reply;
use crate::commands::run::full;
use crate::commands::{header, parser};

mod running;
mod turns;
mod workspace;

/// The limits of the first run, which holds up other calls. A script that exceeds them starts again in a background thread.
const QUICK: Limits = Limits { time: Duration::from_millis(1), memory_bytes: 1 << 20 };
/// Longer scripts skip the first run, because compiling them takes too long.
const QUICK_TEXT_BYTES_MAX: usize = 64 << 10;
/// The most that a script may use.
const LONG: Limits = Limits { time: Duration::from_millis(100), memory_bytes: 64 << 20 };

/// A script and its input.
pub(super) struct Script {
    database: u8,
    /// The time of day at the client's node.
    unix_ms: i64,
    /// The tag that all its keys have.
    tag: Bytes,
    key_hash: KeyHash,
    text: Bytes,
    keys: Vec<Bytes>,
    arguments: Vec<Bytes>,
    /// Where `math.random` begins.
    seed: u64,
}

impl Script {
    /// The key that stands for the script in the node's load: its first one, or else its tag.
    pub(super) fn main_key(&self) -> &[u8] {
        self.keys.iter().find(|key| !key.is_empty()).unwrap_or(&self.tag)
    }
}

/// Runs scripts at the owner of their keys.
pub(super) struct Runner {
    store: Store,
    channels: Arc<Channels>,
    turns: Turns,
    /// Draws the seed of each script. Seeded by the node's `System` when the first script arrives.
    seeds: Lock<Option<Rng>>,
}

/// What became of the changes of a script.
enum Commit {
    Stored,
    /// Nothing has changed, and this is the answer.
    Refused(Reply),
    /// Another command has changed a key that the script has used, or the keys were not free.
    Conflict,
}

impl Runner {
    pub(super) fn new(store: Store, channels: Arc<Channels>) -> Self {
        Self { store, channels, turns: Turns::new(), seeds: Lock::default() }
    }

    /// The script in the batch of a request, if it is one: `EVAL text number-of-keys key... argument...`.
    pub(super) fn script_in(&self, batch: &Batch<'_>, unix_ms: i64, request: &Request) -> Option<Script> {
        let [command] = &*batch.commands else { return None };
        let [Slice(b"EVAL"), text, count, rest @ ..] = &**command else { return None };
        let count = usize::try_from(parser::number(count.0)?).ok()?;
        let (keys, arguments) = rest.split_at_checked(count)?;
        let share = |argument: &Slice<'_>| request.body.slice_ref(argument.0);
        Some(Script {
            database: batch.database,
            unix_ms,
            tag: request.key.clone(),
            key_hash: request.hash,
            text: share(text),
            keys: keys.iter().map(share).collect(),
            arguments: arguments.iter().map(share).collect(),
            seed: self.draw_seed(),
        })
    }

    fn draw_seed(&self) -> u64 {
        let first_seed = || self.store.calls().map_or(0, |calls| calls.clock.system().seed());
        let mut seeds = self.seeds.lock();
        seeds.get_or_insert_with(|| Rng::new(first_seed())).next_u64()
    }

    /// Runs a script, and returns its encoded answer. Its messages are sent once its changes are stored.
    pub(super) async fn run(self: &Arc<Self>, script: Script, request: &Request) -> Result<Step<Bytes>, HandlerError> {
        let script = Arc::new(script);
        let mut is_long = script.text.len() > QUICK_TEXT_BYTES_MAX;
        let mut turn = None;
        loop {
            let priority = if turn.is_some() { Priority::Urgent } else { Priority::Normal };
            let mode = if turn.is_some() { Mode::Reserved } else { Mode::Normal };
            let done = if is_long { self.run_long(&script, priority).await } else { self.run_quick(&script) };
            if done.is_cut_off && !is_long {
                is_long = true;
                continue;
            }
            let Step::Done((commit, copied)) = self.commit(request, mode, &done.transaction).await else {
                return Ok(Step::Elsewhere);
            };
            match commit {
                Commit::Stored => {
                    drop(turn);
                    drop(done.transaction);
                    finish(&self.store, &self.channels, copied, done.messages).await?;
                    return Ok(Step::Done(done.answer));
                }
                Commit::Refused(error) => return Ok(Step::Done(encode_answer(&error))),
                // Lets the deadline of the call end the attempts.
                Commit::Conflict if turn.is_some() => tokio::task::yield_now().await,
                Commit::Conflict => {
                    drop(done);
                    let Step::Done(taken) = self.turns.take(&self.store, request).await else {
                        return Ok(Step::Elsewhere);
                    };
                    turn = Some(taken);
                }
            }
        }
    }

    fn run_quick(&self, script: &Script) -> RunResult {
        Running::new(script, &self.store, &self.channels, QUICK).run(Interpreter::Shared)
    }

    /// Only this run can fail at a limit, so it gets an interpreter that no earlier script has used.
    async fn run_long(self: &Arc<Self>, script: &Arc<Script>, priority: Priority) -> RunResult {
        let runner = Arc::clone(self);
        let script = Arc::clone(script);
        let run = move || Running::new(&script, &runner.store, &runner.channels, LONG).run(Interpreter::Fresh);
        background::run(priority, run)
            .await
            .unwrap_or_else(|| RunResult::without_effects(&failed(), Transaction::default()))
    }

    /// Also needed without changes: the script has read its keys one after another, perhaps before this node served them.
    async fn commit(&self, request: &Request, mode: Mode, transaction: &Transaction) -> Step<(Commit, Copied)> {
        let names = transaction.names();
        let key_hash = request.hash;
        let copies = self.store.copies();
        let commit = |replica: &mut Replica, now| {
            if names.iter().any(|name| replica.refuses(key_hash, name, copies)) {
                Commit::Refused(may_be_missing())
            } else if !transaction.is_current(replica, now, key_hash) {
                Commit::Conflict
            } else if transaction.apply(replica, now, key_hash, copies) {
                Commit::Stored
            } else {
                Commit::Refused(full())
            }
        };
        match self.store.attempt(request, &names, mode, commit) {
            Ok(done) => return Step::Done(done),
            Err(Retry::Elsewhere) => return Step::Elsewhere,
            Err(Retry::Waiting(free)) => _ = free.await,
            Err(Retry::Changed) => {}
        }
        // After a wait, the times of expiry that the script has set would be too early.
        Step::Done((Commit::Conflict, Copied::default()))
    }
}

/// Encodes the answer to a script as [`BatchReplies`](super::service::BatchReplies).
fn encode_answer(answer: &Reply) -> Bytes {
    encode(&Some([Some(answer)].as_slice()))
}

/// Checks that a script compiles.
///
/// # Errors
/// The answer, if it is not.
pub(crate) async fn check(text: Bytes) -> Result<(), Reply> {
    let check = move || lua::check(header::parse(&text)?.script, LONG);
    background::run(Priority::Normal, check).await.unwrap_or_else(|| Err(failed()))
}

fn failed() -> Reply {
    Reply::error("the script has failed: the log of the node says why")
}

/// Waits until the changes have their copies, and sends the messages then, even if the client does not wait any longer.
async fn finish(
    store: &Store,
    channels: &Arc<Channels>,
    copied: Copied,
    messages: Vec<Message>,
) -> Result<(), HandlerError> {
    let channels = Arc::clone(channels);
    let copied = copied.wait();
    if messages.is_empty() {
        return copied.await;
    }
    let Some(calls) = store.calls() else { return copied.await };
    let runtime = calls.runtime().clone();
    let sent = runtime.spawn(async move {
        tokio::time::timeout(CALL_TIMEOUT_MAX, copied).await.unwrap_or(Err(HandlerError::Unknown))?;
        for message in messages {
            _ = channels.send(&calls, message);
        }
        Ok(())
    });
    sent.await.unwrap_or(Err(HandlerError::Unknown))
}
