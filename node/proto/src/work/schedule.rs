//! When a periodic job is due. All times are times of day, as the time since the beginning of 1970.

use std::time::Duration;

/// Runs that became due within this time are made up for, which covers deploys and crashes. Of older ones, only the last is.
const MADE_UP_WITHIN: Duration = Duration::from_secs(60);

/// A job that is due at each multiple of its period: an hourly one on the hour, and a daily one at midnight UTC.
#[derive(Copy, Clone, Debug)]
pub struct Schedule {
    period_ms: u64,
}

/// The next run of a job.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Next {
    /// When it is due. That may have passed.
    pub due: Duration,
    /// How many runs before it are too old to be made up for.
    pub skipped: u64,
}

impl Schedule {
    /// The period counts in whole milliseconds, and is at least one.
    pub fn new(period: Duration) -> Self {
        Self { period_ms: millis(period).max(1) }
    }

    /// The latest time at which a run was due.
    pub fn last_due(self, now: Duration) -> Duration {
        self.due(self.number_at(now))
    }

    /// The run after the one that was due at `last`. That one may have had another period.
    pub fn next(self, now: Duration, last: Duration) -> Next {
        let following = self.number_at(last).saturating_add(1);
        let first_recent = self.number_at(now.saturating_sub(MADE_UP_WITHIN)) + 1;
        let oldest = first_recent.min(self.number_at(now));
        Next { due: self.due(following.max(oldest)), skipped: oldest.saturating_sub(following) }
    }

    /// Whether a clock was wrong when a job remembered this run, or is wrong now. Waiting for the next one could take years.
    pub fn is_in_the_future(self, now: Duration, last: Duration) -> bool {
        self.number_at(last) > self.number_at(now + MADE_UP_WITHIN).saturating_add(1)
    }

    fn number_at(self, time: Duration) -> u64 {
        millis(time) / self.period_ms
    }

    fn due(self, number: u64) -> Duration {
        Duration::from_millis(number.saturating_mul(self.period_ms))
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(period_s: u64, now_s: u64, last_s: u64) -> (u64, u64) {
        let schedule = Schedule::new(Duration::from_secs(period_s));
        let next = schedule.next(Duration::from_secs(now_s), Duration::from_secs(last_s));
        (next.due.as_secs(), next.skipped)
    }

    #[test]
    fn runs_are_due_at_multiples_of_the_period() {
        assert_eq!(next(300, 1_000, 900), (1_200, 0));
        assert_eq!(next(60, 1_000, 900), (960, 0), "the period was longer before");
        assert_eq!(next(300, 1_000, 960), (1_200, 0), "the period was shorter before");
    }

    #[test]
    fn runs_of_the_last_minute_are_made_up_for() {
        assert_eq!(next(1, 1_000, 990), (991, 0));
        assert_eq!(next(1, 1_000, 100), (941, 840));
    }

    #[test]
    fn of_older_runs_only_the_last_is_made_up_for() {
        assert_eq!(next(3_600, 5 * 3_600 + 1_800, 3_600), (5 * 3_600, 3));
    }

    #[test]
    fn a_run_may_be_slightly_in_the_future_because_clocks_differ() {
        let schedule = Schedule::new(Duration::from_secs(1));
        let now = Duration::from_secs(1_000);
        assert!(!schedule.is_in_the_future(now, now + Duration::from_secs(30)));
        assert!(schedule.is_in_the_future(now, now + Duration::from_secs(3_600)));
    }

    #[test]
    fn the_longest_period_is_never_due() {
        let next = Schedule::new(Duration::MAX).next(Duration::from_secs(1_000), Duration::ZERO);
        assert_eq!(next.due, Duration::from_millis(u64::MAX));
    }
}
