//! Pauses that double after each failure.

use core::time::Duration;

/// The pauses between attempts. They double from a first one up to a longest one. Callers add their own jitter.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
}

impl Backoff {
    /// If `first` is the longer one, all pauses are `longest`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest }
    }

    /// The pause that follows so many earlier ones.
    pub fn pause(self, earlier: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier)).min(self.longest)
    }

    /// The pause that follows this one. The first follows a pause of zero.
    pub fn after(self, last: Duration) -> Duration {
        last.saturating_mul(2).max(self.first).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_however_many_there_were() {
        let backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(20));
        assert_eq!([0, 1, 2, 3, u32::MAX].map(|earlier| backoff.pause(earlier).as_secs()), [3, 6, 12, 20, 20]);
        assert_eq!([0, 3, 12, u64::MAX].map(|last| backoff.after(Duration::from_secs(last)).as_secs()), [3, 6, 20, 20]);
    }
}
