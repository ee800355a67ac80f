//! Repeats calls that the forwarder has given up, for the layers that can wait until the members have changed.

use std::sync::Arc;
use std::time::Duration;

use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{Outcome, Unknown, Why};
use swimring_membership::{Backoff, Instant};

use super::{CallOptions, CallResponse, Calls};

/// The pauses before a call is repeated whose owner is changing.
const FAILOVER_BACKOFF: Backoff = Backoff::new(Duration::from_millis(4), Duration::from_millis(50));

/// The pauses between the attempts of one operation.
#[derive(Debug)]
pub struct Retries {
    backoff: Backoff,
    last_pause: Duration,
    deadline: Instant,
}

impl Retries {
    /// No attempt begins after the deadline.
    pub fn new(backoff: Backoff, deadline: Instant) -> Self {
        Self { backoff, last_pause: Duration::ZERO, deadline }
    }

    pub fn constant(pause: Duration, deadline: Instant) -> Self {
        Self::new(Backoff::new(pause, pause), deadline)
    }

    /// Waits until the next attempt, on any runtime. Returns false if no time is left for one.
    pub async fn pause(&mut self, calls: &Calls) -> bool {
        self.last_pause = self.backoff.after(self.last_pause);
        let until = calls.clock.now() + self.last_pause;
        let ending = calls.ending();
        tokio::select! {
            biased;
            // The next attempt then fails permanently.
            () = ending.cancelled() => {}
            () = calls.within(calls.clock.wait_until(until.min(self.deadline))) => {}
        }
        until < self.deadline
    }
}

impl Calls {
    /// Makes a call that does not fail before its deadline merely because its owner is changing. The forwarder alone gives
    /// up when its budget of retries is spent, which a failover with many waiting calls does.
    pub async fn call_across_failover(
        self: &Arc<Self>,
        is_read: bool,
        options: impl Fn() -> CallOptions,
    ) -> CallResponse {
        let mut attempt = options();
        let deadline = self.clock.now() + attempt.timeout;
        let mut retries = Retries::new(FAILOVER_BACKOFF, deadline);
        loop {
            let response = self.call(attempt).await;
            let is_lost_read = is_read && matches!(response.outcome, Outcome::Unknown(Unknown::Lost));
            let is_retried = is_lost_read || has_missed_owner(&response);
            if !is_retried || !Box::pin(retries.pause(self)).await {
                return response;
            }
            attempt = CallOptions { timeout: deadline.since(self.clock.now()), ..options() };
        }
    }

    /// Makes attempts until `is_retried` refuses another one or no time is left, and returns the last response.
    pub async fn call_with_retries(
        self: &Arc<Self>,
        mut retries: Retries,
        mut attempt: impl FnMut() -> CallOptions,
        mut is_retried: impl FnMut(&CallResponse) -> bool,
    ) -> CallResponse {
        loop {
            let response = self.call(attempt()).await;
            // Boxed, which keeps the future of every call small.
            if !is_retried(&response) || !Box::pin(retries.pause(self)).await {
                return response;
            }
        }
    }
}

/// Whether a call has not run, because its owner was out of reach or has changed.
fn has_missed_owner(response: &CallResponse) -> bool {
    let Outcome::NotExecuted(refused) = &response.outcome else { return false };
    matches!(refused.why(), Why::Unsent(_) | Why::Refused(Refusal::NotOwner | Refusal::Unconfirmed))
}

/// Whether a call has not run, and may run a little later.
pub fn is_refused_for_now(response: &CallResponse) -> bool {
    let Outcome::NotExecuted(refused) = &response.outcome else { return false };
    !matches!(refused.why(), Why::Leaving | Why::Invalid(_) | Why::Refused(Refusal::NoService | Refusal::Invalid))
}

/// Whether a call that is safe to repeat has failed, and may succeed a little later.
pub fn is_transient(response: &CallResponse) -> bool {
    is_refused_for_now(response) || matches!(response.outcome, Outcome::Unknown(_))
}
