//! Spaces out the writes of a whole cluster whose copies take much of what a node has left of its budget.
//!
//! A node's pool lets one such write through at a time. But a node is also the owner and the holder for the writes of all other
//! nodes, which arrive without a permit. So the owner of one fixed key gives each of them a time to begin.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::Outcome;
use swimring_membership::{Instant, codec};
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{Entry, HandlerError, Request};

use super::Store;
use super::pool::{Permit, RUNNING_COPIES, WAIT_MAX};
use crate::encode;

/// Takes the length of a write, and answers for how many milliseconds it has to wait. It is its own key.
pub(crate) const SERVICE: &str = "swimring.turns";
const ASKED_WITHIN: Duration = Duration::from_secs(1);
/// Any node has room for several writes of this length.
const SHORT_WRITE_BYTES: usize = 4 << 20;
/// The part of the program's share of the budget that one write may borrow. With it, a full node of 256 MiB takes the longest value.
const UNUSED_BY_PROGRAM_BYTES: usize = 28 << 20;
/// A turn of the longest value lasts until the allocator has returned its copies, which takes up to two seconds.
const BYTES_PER_S: u64 = 6 << 20;
/// A write that would wait for longer gets no turn of its own.
const TURN_WITHIN: Duration = Duration::from_secs(20);

/// The turns that one node has given out.
#[derive(Debug, Default)]
struct Turns {
    last_ends: Instant,
}

impl Turns {
    /// Returns how long a write of this length has to wait.
    fn book(&mut self, now: Instant, bytes: u32) -> Duration {
        let wait = self.last_ends.since(now);
        if wait >= TURN_WITHIN {
            return TURN_WITHIN;
        }
        self.last_ends = now + wait + Duration::from_millis(u64::from(bytes) * 1_000 / BYTES_PER_S);
        wait
    }
}

pub(crate) fn service() -> Entry {
    let turns = Arc::new(Lock::new(Turns::default()));
    let answer = move |request: Request| {
        let bytes = codec::decode::<u32>(&request.body).map_err(|_| HandlerError::from("this is not a length"));
        let wait = bytes.map(|bytes| turns.lock().book(request.received, bytes));
        std::future::ready(wait.map(|wait| encode(&(wait.as_millis() as u64))))
    };
    Entry::built_in(answer).quick().uncounted()
}

/// Why a long write does not run.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum NoMemory {
    /// Other requests have kept it waiting for too long.
    Busy,
    /// Its copies would exceed the budget, even if it were the only request.
    TooLong,
}

/// Waits until a write of so many bytes may run: for its turn if it needs one, and for the memory of its copies.
pub async fn reserve_to_run(running: &Permit, store: Option<&Store>, bytes: usize) -> Result<(), NoMemory> {
    let copy_bytes = RUNNING_COPIES * bytes;
    let spare_bytes = running.pool().spare_bytes();
    if copy_bytes > spare_bytes.saturating_add(UNUSED_BY_PROGRAM_BYTES) {
        return Err(NoMemory::TooLong);
    }
    let needs_turn = bytes > SHORT_WRITE_BYTES && 2 * copy_bytes > spare_bytes;
    if needs_turn && let Some(calls) = store.and_then(Store::calls) {
        let wait = book_turn(&calls, bytes).await.unwrap_or_default();
        calls.clock.wait_until(calls.clock.now() + wait.min(TURN_WITHIN)).await;
    }
    if running.reserve_within(copy_bytes, WAIT_MAX).await { Ok(()) } else { Err(NoMemory::Busy) }
}

/// `None`: the owner runs an earlier release, or is failing over. The write then runs without a turn.
async fn book_turn(calls: &Arc<Calls>, bytes: usize) -> Option<Duration> {
    let length = encode(&u32::try_from(bytes).unwrap_or(u32::MAX));
    let call = CallOptions::new(SERVICE, Bytes::from_static(SERVICE.as_bytes()), length, ASKED_WITHIN);
    let Outcome::Ok(answer) = calls.call(call).await.outcome else { return None };
    codec::decode(&answer).ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALF_A_SECOND: u32 = BYTES_PER_S as u32 / 2;

    #[test]
    fn a_write_waits_until_the_turns_before_it_are_over() {
        let mut turns = Turns::default();
        let mut wait_ms = |now_ms| turns.book(Instant::from_millis(now_ms), HALF_A_SECOND).as_millis();
        assert_eq!([1_000, 1_000, 1_100, 9_000].map(&mut wait_ms), [0, 500, 900, 0]);
    }

    #[test]
    fn a_flood_of_writes_does_not_delay_those_after_it() {
        let mut turns = Turns::default();
        let waits = (0..1_000).map(|_| turns.book(Instant::ORIGIN, HALF_A_SECOND));
        assert_eq!(waits.max(), Some(TURN_WITHIN));
        assert_eq!(turns.book(Instant::ORIGIN + TURN_WITHIN, HALF_A_SECOND), Duration::ZERO);
    }
}
