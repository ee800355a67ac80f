//! The hybrid logical clock (HLC) that all stores share. The versions of entries are its readings, so of two writes the later one wins, wherever it was made.
//!
//! A store takes over the time of the first store that it hears from. If it has to serve keys before that, it begins with its
//! machine's time of day. From then on its time only runs forward, and the highest time that any store has is that of all. So a
//! process that joins does not put the time forward, however long its machine has been running, or how wrong its clock is.

use std::time::Duration;

use swimring_membership::Instant;

#[derive(Debug, Default)]
pub(crate) struct HybridClock {
    /// The difference to the node's clock. Both wrap around, because either may be ahead.
    offset: u64,
    /// Whether other stores may rely on this time.
    is_shared: bool,
}

impl HybridClock {
    /// Proposes a time to begin with, unless there is one.
    pub(crate) fn propose(&mut self, now: Instant, time_of_day: Duration) {
        if !self.is_shared {
            self.offset = (time_of_day.as_nanos() as u64).wrapping_sub(now.as_nanos());
        }
    }

    /// Takes the proposed time if no other store has named one yet.
    pub(crate) fn begin(&mut self) {
        self.is_shared = true;
    }

    /// The time, in nanoseconds. 0 if there is none yet.
    pub(crate) fn at(&self, now: Instant) -> u64 {
        if self.is_shared { now.as_nanos().wrapping_add(self.offset) } else { 0 }
    }

    /// Follows the time of another store.
    pub(crate) fn hear(&mut self, now: Instant, theirs: u64) {
        if self.at(now) < theirs {
            self.offset = theirs.wrapping_sub(now.as_nanos());
            self.is_shared = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_joins_takes_over_the_time_of_the_others() {
        let now = Instant::from_millis(1_000);
        let year = Duration::from_secs(365 * 86_400);
        let mut time = HybridClock::default();
        time.propose(now, year);
        assert_eq!(time.at(now), 0, "others must not follow a time that is only proposed");
        time.hear(now, 5_000);
        assert_eq!(time.at(now + Duration::from_nanos(1)), 5_001, "its own clock was far ahead");
        time.hear(now, 4_000);
        time.propose(now, year);
        assert_eq!(time.at(now), 5_000, "from now on, the time only runs forward");
        time.hear(now, 6_000);
        assert_eq!(time.at(now), 6_000);
        let mut alone = HybridClock::default();
        alone.propose(now, year);
        alone.begin();
        assert_eq!(alone.at(now), year.as_nanos() as u64);
    }
}
