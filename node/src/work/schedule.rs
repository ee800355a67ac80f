//! The schedule of a job, as applications describe it.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use swimring_work::times::{Times, exact_time};

/// When a job runs, and for how long it may. See [`Builder::scheduled_job`](crate::Builder::scheduled_job).
///
/// ```
/// # use std::time::Duration;
/// let nightly = swimring::Schedule::cron("0 3 * * 1-5", "Europe/Berlin")?.timeout(Duration::from_secs(3_600));
/// # Ok::<(), swimring::InvalidSchedule>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Schedule {
    pub(super) times: Times,
    pub(super) timeout: Option<Duration>,
}

/// Why [`Schedule::cron`] has refused an expression or a time zone.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchedule(String);

impl Schedule {
    /// At each multiple of `period` since 1970: an hourly job on the hour, and a daily one at midnight UTC.
    pub fn every(period: Duration) -> Self {
        Self { times: Times::Every { period_ms: millis(period) }, timeout: None }
    }

    /// By the five fields of a crontab, or a word such as `@daily`, in a time zone such as `UTC` or `America/New_York`.
    ///
    /// A job at a fixed time runs once in the nights when clocks change: the first time if its hour repeats, and right after the change
    /// if its hour is skipped.
    ///
    /// If an expression means something else than it seems to, as `*/90` does, the node logs a warning when it offers the job.
    ///
    /// # Errors
    /// Names the field that is wrong, and the form to write. An expression that is never due is refused too.
    pub fn cron(expression: &str, time_zone: &str) -> Result<Self, InvalidSchedule> {
        let times = Times::cron(expression, time_zone).map_err(InvalidSchedule)?;
        Ok(Self { times, timeout: None })
    }

    /// Ends a run that takes longer, which then counts as failed. By default, a run may take any time.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Display for Schedule {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.times.fmt(f)?;
        self.timeout.map_or(Ok(()), |timeout| write!(f, ", timeout {}", exact_time(millis(timeout))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_in_their_largest_exact_unit() {
        let schedule = Schedule::every(Duration::from_secs(300)).timeout(Duration::from_secs(90));
        assert_eq!(schedule.to_string(), "every 5m, timeout 90s");
    }
}
