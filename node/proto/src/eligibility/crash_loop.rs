//! A node whose processes keep crashing waits before it takes keys. Each crash would otherwise move them twice.

use std::time::Duration;

use swimring_membership::{Backoff, Instant};

/// A process that has owned keys for this long ends the row of crashes.
const STABLE_AFTER: Duration = Duration::from_secs(20);
/// So many crashes in a row cause no wait.
const CRASHES_TOLERATED: u32 = 2;
const WAIT: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(60));
/// With fewer other owners, values would lack a copy while the node waits.
const OTHER_OWNERS_MIN: usize = 2;

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
enum Stage {
    #[default]
    Starting,
    Waiting {
        until: Instant,
    },
    Admitted,
    Serving {
        since: Instant,
    },
    Stable,
}

/// What the rule has to know of the node.
pub(crate) struct Situation<F> {
    pub(crate) is_joined: bool,
    pub(crate) is_ready: bool,
    pub(crate) count_other_owners: F,
}

#[derive(Debug, Default)]
pub(crate) struct CrashLoop {
    /// How many processes before this one have crashed before they were stable.
    crashes: u32,
    stage: Stage,
}

impl CrashLoop {
    pub(crate) fn after(crashes: u32) -> Self {
        Self { crashes, stage: Stage::Starting }
    }

    pub(crate) fn follow(&mut self, now: Instant, node: &Situation<impl Fn() -> usize>) {
        let is_needed = || (node.count_other_owners)() < OTHER_OWNERS_MIN;
        self.stage = match self.stage {
            Stage::Starting if node.is_joined => match self.crashes.checked_sub(CRASHES_TOLERATED + 1) {
                Some(doublings) if !is_needed() => Stage::Waiting { until: now + WAIT.pause(doublings) },
                _ => Stage::Admitted,
            },
            Stage::Waiting { until } if until <= now || is_needed() => Stage::Admitted,
            Stage::Admitted if node.is_ready => Stage::Serving { since: now },
            Stage::Serving { since } if since + STABLE_AFTER <= now => Stage::Stable,
            stage => stage,
        };
    }

    pub(crate) fn withholds_keys(&self) -> bool {
        matches!(self.stage, Stage::Waiting { .. })
    }

    /// What the next process has to know if this one crashes now. One that takes no keys does no harm.
    pub(crate) fn crashes_with_this_one(&self) -> u32 {
        match self.stage {
            Stage::Starting | Stage::Waiting { .. } => self.crashes,
            Stage::Admitted | Stage::Serving { .. } => self.crashes.saturating_add(1),
            Stage::Stable => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a process beside so many owners. Returns for how many seconds it has waited, and what it leaves to the next one.
    fn run(crashes: u32, seconds: u64, other_owners: usize) -> (u64, u32) {
        let mut rule = CrashLoop::after(crashes);
        let mut waited = 0;
        for second in 0..seconds {
            let node =
                Situation { is_joined: true, is_ready: !rule.withholds_keys(), count_other_owners: || other_owners };
            rule.follow(Instant::from_millis(1_000 * second), &node);
            waited += u64::from(rule.withholds_keys());
        }
        (waited, rule.crashes_with_this_one())
    }

    #[test]
    fn the_wait_begins_with_the_third_crash_and_doubles_up_to_a_minute() {
        assert_eq!([0, 2, 3, 4, 7, u32::MAX].map(|crashes| run(crashes, 70, 2).0), [0, 0, 5, 10, 60, 60]);
    }

    #[test]
    fn only_a_crash_soon_after_taking_keys_counts() {
        assert_eq!([3, 10, 30].map(|seconds| run(3, seconds, 2).1), [3, 4, 0]);
    }

    #[test]
    fn a_node_that_is_needed_for_copies_does_not_wait() {
        assert_eq!(run(9, 10, 1).0, 0);
    }
}
