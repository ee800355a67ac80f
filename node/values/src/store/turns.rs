//! Lets one request of a whole cluster run at a time, if its copies take much of what a node has left of its budget.
//!
//! A node's pool lets one such request through at each stage. But a node is also the owner and the holder for the requests of all
//! other nodes, whose copies arrive without a permit. So the owner of one fixed key gives each of them a turn.
//!
//! Waiting for a turn cannot deadlock, because a turn also ends by itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_forwarder::Outcome;
use swimring_membership::codec;
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::service::{Entry, HandlerError, Request};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Store;
use super::pool::{Permit, RETURNED_WITHIN, RUNNING_COPIES, WAIT_MAX};
use crate::encode;
use crate::replica::stored::budget::UNUSED_BY_PROGRAM_BYTES;

/// Takes a [`Question`]. It is its own key.
pub(crate) const SERVICE: &str = "swimring.turns";
/// Any node has room for several requests of this length.
const SHORT_REQUEST_BYTES: usize = 2 << 20;
/// A request runs without a turn if so many of its length fit: those of several nodes, beside the one that has the turn.
const AT_ONCE: usize = 8;
/// If its node never ends a turn, it lasts as long as its request would take at this rate, and for its pauses.
const BYTES_PER_S: u64 = 6 << 20;
/// A request may wait for the allocator at its client's node and at its owner.
const PAUSES: Duration = RETURNED_WITHIN.saturating_mul(2);
/// A turn begins with a pause, in which the allocators can return the copies of the last one. It is 100 ms for the longest value.
const PAUSED_BYTES_PER_S: u64 = 160 << 20;
const TURN_WITHIN: Duration = Duration::from_secs(20);
const ENDED_WITHIN: Duration = Duration::from_secs(1);

#[derive(Copy, Clone, Debug, Serialize, Deserialize)]
enum Question {
    /// Is answered with the number of the turn, once that has begun.
    Begin {
        bytes: u32,
    },
    End {
        number: u64,
    },
}

/// The turns that one node gives out.
struct Turns {
    /// Requests get this lock in the order of their arrival.
    latest: Mutex<Given>,
    /// The number of the last turn that its node has ended.
    ended: watch::Sender<u64>,
}

struct Given {
    number: u64,
    expires: Instant,
}

impl Turns {
    fn new() -> Self {
        Self { latest: Mutex::new(Given { number: 0, expires: Instant::now() }), ended: watch::Sender::new(0) }
    }

    async fn begin(&self, bytes: u32) -> u64 {
        let mut latest = self.latest.lock().await;
        let mut ended = self.ended.subscribe();
        let has_ended = timeout_at(latest.expires, ended.wait_for(|number| *number == latest.number)).await.is_ok();
        if has_ended && Instant::now() < latest.expires {
            sleep(time_for(bytes, PAUSED_BYTES_PER_S)).await;
        }
        let expires = Instant::now() + PAUSES + time_for(bytes, BYTES_PER_S);
        *latest = Given { number: latest.number + 1, expires };
        latest.number
    }

    async fn answer(self: Arc<Self>, request: Request) -> Result<Bytes, HandlerError> {
        match codec::decode(&request.body).map_err(|_| HandlerError::from("this is not a question about a turn"))? {
            Question::Begin { bytes } => Ok(encode(&self.begin(bytes).await)),
            Question::End { number } => {
                self.ended.send_replace(number);
                Ok(Bytes::new())
            }
        }
    }
}

fn time_for(bytes: u32, bytes_per_s: u64) -> Duration {
    Duration::from_millis(u64::from(bytes) * 1_000 / bytes_per_s)
}

pub(crate) fn service() -> Entry {
    let turns = Arc::new(Turns::new());
    Entry::built_in(move |request| Arc::clone(&turns).answer(request)).uncounted()
}

/// The turn of one request. It ends when this is dropped.
pub struct Turn {
    calls: Arc<Calls>,
    number: u64,
}

impl Drop for Turn {
    fn drop(&mut self) {
        let calls = Arc::clone(&self.calls);
        let number = self.number;
        // If this call fails, the turn expires.
        self.calls.spawn(async move { _ = ask(&calls, Question::End { number }, ENDED_WITHIN).await });
    }
}

/// Why a long request does not run.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum NoMemory {
    /// Other requests have kept it waiting for too long.
    Busy,
    /// Its copies would exceed the budget, even if it were the only request.
    TooLong,
}

/// Waits until a write of so many bytes may run: for the memory of its copies, and for its turn if it needs one.
pub async fn reserve_to_run(running: &Permit, store: Option<&Store>, bytes: usize) -> Result<Option<Turn>, NoMemory> {
    let copy_bytes = RUNNING_COPIES * bytes;
    if copy_bytes > running.pool().lasting_spare_bytes().saturating_add(UNUSED_BY_PROGRAM_BYTES) {
        return Err(NoMemory::TooLong);
    }
    if !store.is_some_and(|store| needs_turn(store, bytes)) {
        let is_reserved = running.reserve_within(copy_bytes, WAIT_MAX).await;
        return if is_reserved { Ok(None) } else { Err(NoMemory::Busy) };
    }
    // The command itself is resident already.
    let further_bytes = copy_bytes - bytes;
    // Without a permit, so that shorter commands which have arrived run first, and free their memory.
    running.pool().pause_until_free(further_bytes).await;
    timeout(WAIT_MAX, running.reserve(copy_bytes)).await.map_err(|_| NoMemory::Busy)?;
    let turn = take_if_needed(store, bytes).await?;
    // A client may still be reading the reply of the last turn.
    running.pool().pause_until_free(further_bytes).await;
    Ok(turn)
}

fn needs_turn(store: &Store, bytes: usize) -> bool {
    bytes > SHORT_REQUEST_BYTES && AT_ONCE * RUNNING_COPIES * bytes > store.0.clients.pool.spare_bytes()
}

/// Waits for the turn of a command or a reply of so many bytes. `None`: it runs without one.
pub async fn take_if_needed(store: Option<&Store>, bytes: usize) -> Result<Option<Turn>, NoMemory> {
    let tight = store.filter(|store| needs_turn(store, bytes));
    let Some(calls) = tight.and_then(Store::calls) else { return Ok(None) };
    let asked_at = calls.clock.now();
    let question = Question::Begin { bytes: u32::try_from(bytes).unwrap_or(u32::MAX) };
    match ask(&calls, question, TURN_WITHIN).await.and_then(|answer| codec::decode(&answer).ok()) {
        Some(number) => Ok(Some(Turn { calls, number })),
        // The call has failed at its deadline, or just before.
        None if calls.clock.now().since(asked_at) > TURN_WITHIN / 2 => Err(NoMemory::Busy),
        // The owner runs an earlier release, or is failing over.
        None => Ok(None),
    }
}

async fn ask(calls: &Arc<Calls>, question: Question, within: Duration) -> Option<Bytes> {
    let call = CallOptions::new(SERVICE, Bytes::from_static(SERVICE.as_bytes()), encode(&question), within);
    if let Outcome::Ok(answer) = calls.call(call).await.outcome { Some(answer) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_SECOND: u32 = BYTES_PER_S as u32;

    #[tokio::test(start_paused = true)]
    async fn a_turn_lasts_until_its_node_ends_it_or_it_expires() {
        let turns = Turns::new();
        let began = Instant::now();
        turns.begin(ONE_SECOND).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let second = turns.begin(ONE_SECOND).await;
        assert_eq!(began.elapsed(), PAUSES + Duration::from_secs(1));
        turns.ended.send_replace(second);
        turns.begin(ONE_SECOND).await;
        assert_eq!(began.elapsed(), PAUSES + Duration::from_secs(1) + time_for(ONE_SECOND, PAUSED_BYTES_PER_S));
    }
}
