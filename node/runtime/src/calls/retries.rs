//! Repeats calls that the forwarder has given up, for the layers that can wait until the members have changed.

use std::sync::Arc;
use std::time::Duration;

use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::Instant;

use super::{CallOptions, CallResponse, Calls};

/// The pauses between the attempts of one operation.
#[derive(Debug)]
pub struct Backoff {
    next: Duration,
    longest: Duration,
    deadline: Instant,
}

impl Backoff {
    /// The pauses double from `first` to `longest`. No attempt begins after the deadline.
    pub fn doubling(first: Duration, longest: Duration, deadline: Instant) -> Self {
        Self { next: first, longest, deadline }
    }

    pub fn constant(pause: Duration, deadline: Instant) -> Self {
        Self::doubling(pause, pause, deadline)
    }

    /// Waits until the next attempt, on any runtime. Returns false if no time is left for one.
    pub async fn pause(&mut self, calls: &Calls) -> bool {
        let until = calls.clock.now() + self.next;
        self.next = (self.next * 2).min(self.longest);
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
        mut backoff: Backoff,
        mut attempt: impl FnMut() -> CallOptions,
        mut is_retried: impl FnMut(&CallResponse) -> bool,
    ) -> CallResponse {
        loop {
            let response = self.call(attempt()).await;
            // Boxed, which keeps the future of every call small.
            if !is_retried(&response) || !Box::pin(backoff.pause(self)).await {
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
