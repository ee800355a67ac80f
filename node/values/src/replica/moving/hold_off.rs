//! When to ask a peer again. The wait doubles, so processes that are overloaded, or change their rings all the time, are not kept busy.

use std::time::Duration;

use swimring_membership::{Backoff, Instant};

#[derive(Debug, Default)]
pub(super) struct HoldOff {
    not_before: Instant,
    /// The last wait. Zero if the last request has succeeded.
    wait: Duration,
}

impl HoldOff {
    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.not_before <= now
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.wait.is_zero()
    }

    /// Notes a failure, and returns when to ask again. Requests that were sent together fail together, and count once.
    pub(super) fn fail(&mut self, now: Instant, backoff: Backoff) -> Instant {
        if self.is_over(now) {
            self.wait = backoff.after(self.wait);
            self.not_before = now + self.wait;
        }
        self.not_before
    }

    pub(super) fn succeed(&mut self) {
        self.wait = Duration::ZERO;
    }

    /// Ends the present wait, because its cause may be gone. Returns whether there was one.
    pub(super) fn cut_short(&mut self, now: Instant) -> bool {
        let was_waiting = !self.is_over(now);
        self.end_wait();
        was_waiting
    }

    pub(super) fn end_wait(&mut self) {
        self.not_before = Instant::ORIGIN;
    }
}
