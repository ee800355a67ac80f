//! Repeats calls that the forwarder has given up, for the layers that can wait until the members have changed.

use std::sync::Arc;
use std::time::Duration;

use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::{Backoff, Instant};

use super::{CallOptions, CallResponse, Calls};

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
            // The next attempt then fails for good.
            () = ending.cancelled() => {}
            () = calls.within(calls.clock.wait_until(until.min(self.deadline))) => {}
        }
        until < self.deadline
    }
}

impl Calls {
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

/// Whether a call has not run, and may run a little later.
pub fn is_refused_for_now(response: &CallResponse) -> bool {
    let Outcome::NotExecuted(refused) = &response.outcome else { return false };
    !matches!(refused.why(), Why::Leaving | Why::Invalid(_) | Why::Refused(Refusal::NoService | Refusal::Invalid))
}

/// Whether a call that is safe to repeat has failed, and may succeed a little later.
pub fn is_transient(response: &CallResponse) -> bool {
    is_refused_for_now(response) || matches!(response.outcome, Outcome::Unknown(_))
}
