//! Runs the timers of the entities that this node serves.
//!
//! Each runs as an ordinary call. So a process that was paused runs none until it knows that it still owns the key.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use swimring_membership::Instant;
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_runtime::log_event;

use super::reply;
use super::wire::{Action, CopyPolicy, Operation, Reply, SERVICE};
use crate::encode;
use crate::replica::stored::entity::split_key;
use crate::store::{Store, caller};

/// Most timers that run at once. After a crash or a pause many are due together, and calls must still get their turn.
const AT_ONCE_MAX: usize = 128;
/// The longest sleep while there are timers, because the hybrid logical clock may step forward.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// How often failed timers are logged at most.
const LOG_EVERY: Duration = Duration::from_secs(10);

pub(crate) async fn run_timers(store: Store, calls: Arc<Calls>) {
    let mut running = FuturesUnordered::new();
    let mut logs_from = Instant::ORIGIN;
    loop {
        let now = calls.clock.now();
        let (runner, sooner) = caller();
        let next = store.change(|replica| {
            let due = std::iter::from_fn(|| replica.poll_due(now)).take(AT_ONCE_MAX - running.len());
            running.extend(due.map(|stored_key| run(&calls, stored_key)));
            replica.await_due(now, runner)
        });
        let next = if running.len() < AT_ONCE_MAX { next.map(|left| now + left.min(SLEEP_MAX)) } else { None };
        tokio::select! {
            biased;
            Some(failed) = running.next() => if let Some((map, why)) = failed && logs_from <= now {
                logs_from = now + LOG_EVERY;
                log_event!(calls.log, WARN, event = "timer_failed", map, why, "a timer of a value has failed");
            },
            _ = sooner => {}
            () = calls.clock.wait_for(next) => {}
        }
        tokio::task::coop::consume_budget().await;
    }
}

/// Runs one timer. Returns the map and the reason if the owner could not. A timer that is still there is tried again.
async fn run(calls: &Arc<Calls>, stored_key: Vec<u8>) -> Option<(String, &'static str)> {
    let (map, key) = split_key(&stored_key)?;
    let operation = encode(&Operation { map, copies: CopyPolicy::before(0), ttl_ms: None, action: Action::RunTimer });
    let body =
        calls.call_boxed(CallOptions::new(SERVICE, key.to_vec(), operation, CALL_TIMEOUT)).await.into_result().ok()?;
    match reply(&body).ok()? {
        Reply::Failed(failure) => Some((map.into(), failure.summary())),
        Reply::Full => Some((map.into(), "the store is full")),
        _ => None,
    }
}
