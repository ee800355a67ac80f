//! Estimates how soon a running call ends when a limit is reached, so that refused callers know when to retry.

use core::time::Duration;

use swimring_membership::Instant;

/// The bounds of the time that a caller is told to wait.
const WAIT_MIN: Duration = Duration::from_millis(1);
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Each new wait counts this fraction in the mean.
const MEAN_OF: u64 = 8;

/// How long a refused call would have had to wait for a running one to end.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pace {
    /// The moving average of these waits, in nanoseconds.
    mean_wait: u64,
    /// When a call was first refused, if no running call has ended since.
    full_since: Option<Instant>,
}

impl Pace {
    /// A running call has ended.
    pub(crate) fn on_call_ended(&mut self, now: Instant) {
        if let Some(since) = self.full_since.take() {
            let waited = now.since(since).as_nanos() as u64;
            self.mean_wait = self.mean_wait - self.mean_wait / MEAN_OF + waited / MEAN_OF;
        }
    }

    /// A call is refused. Returns when to retry: after the average wait, or after the current one if that already takes
    /// longer.
    pub(crate) fn retry_after(&mut self, now: Instant) -> Duration {
        let lasts = now.since(*self.full_since.get_or_insert(now));
        Duration::from_nanos(self.mean_wait).max(lasts).clamp(WAIT_MIN, WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_millis(ms)
    }

    #[test]
    fn refused_callers_are_told_how_soon_calls_have_ended_lately() {
        let mut pace = Pace::default();
        assert_eq!(pace.retry_after(at(0)), WAIT_MIN);
        let mut told = |from: u64, wait: u64| {
            for turn in 0..100 {
                pace.retry_after(at(from + turn * wait));
                pace.on_call_ended(at(from + (turn + 1) * wait));
            }
            pace.retry_after(at(from + 100 * wait)).as_millis()
        };
        assert!((19..=20).contains(&told(1_000, 20)));
        assert!((190..=200).contains(&told(10_000, 200)));
    }

    #[test]
    fn while_no_call_ends_the_wait_grows_up_to_its_limit() {
        let mut pace = Pace::default();
        // Calls may have run for long before, but none was refused.
        assert_eq!(pace.retry_after(at(60_000)), WAIT_MIN);
        assert_eq!(pace.retry_after(at(61_000)), Duration::from_secs(1));
        assert_eq!(pace.retry_after(at(90_000)), WAIT_MAX);
    }
}
