//! An estimate of what another process's clock shows.

use std::time::Duration;

use swimring_membership::Instant;

/// How far two ordinary clocks drift apart, in millionths. The error of an estimate grows by this much as it ages.
const DRIFT_PPM: u64 = 1_000;

/// The difference between the other process's clock and this one's.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Timebase {
    /// What to add to this process's clock, in nanoseconds.
    pub(crate) offset: i64,
    error: Duration,
    at: Instant,
}

impl Timebase {
    /// The clock was asked for at `sent`; the answer `clock` arrived at `now`.
    pub(crate) fn measured(sent: Instant, clock: Instant, now: Instant) -> Self {
        let half = now.since(sent) / 2;
        let middle = sent + half;
        Self { offset: (clock.as_nanos() as i64).wrapping_sub(middle.as_nanos() as i64), error: half, at: now }
    }

    /// How long the answer took.
    pub(crate) fn round_trip(&self) -> Duration {
        self.error * 2
    }

    /// Whether this estimate is more precise than a new one, which does not contradict it. If it does, the clocks drift
    /// faster than ordinary ones.
    pub(crate) fn is_better_than(&self, new: &Self, now: Instant) -> bool {
        let difference = Duration::from_nanos(self.offset.abs_diff(new.offset));
        self.error(now) < new.error(now) && difference <= self.error(now) + new.error(now)
    }

    /// The largest possible error of the estimate by now.
    pub(crate) fn error(&self, now: Instant) -> Duration {
        self.error + Duration::from_nanos(now.since(self.at).as_nanos() as u64 / 1_000_000 * DRIFT_PPM)
    }
}
