//! Counts the processes of a node that have crashed soon after taking keys. Each such crash moves the keys twice.

use std::time::Duration;

use swimring_membership::{Backoff, Instant};

/// A process that has owned keys for this long ends the row of crashes.
const STABLE_AFTER: Duration = Duration::from_secs(20);
/// So many crashes in a row cause no probation.
const CRASHES_TOLERATED: u32 = 2;
/// A new process knows nothing else of the probations before it.
const PROBATION: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(60));

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
enum Stage {
    #[default]
    Starting,
    Joined,
    Admitted,
    Serving {
        since: Instant,
    },
    Stable,
}

/// What the rule has to know of the node.
pub(crate) struct Situation {
    pub(crate) is_on_probation: bool,
    pub(crate) is_ready: bool,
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

    /// The node is in its cluster. The first call returns the probation that its crashes call for.
    pub(crate) fn note_joined(&mut self) -> Option<Duration> {
        if self.stage != Stage::Starting {
            return None;
        }
        self.stage = Stage::Joined;
        self.crashes.checked_sub(CRASHES_TOLERATED + 1).map(|doublings| PROBATION.pause(doublings))
    }

    pub(crate) fn follow(&mut self, now: Instant, node: &Situation) {
        self.stage = match self.stage {
            Stage::Joined if !node.is_on_probation => Stage::Admitted,
            Stage::Admitted if node.is_ready => Stage::Serving { since: now },
            Stage::Serving { since } if since + STABLE_AFTER <= now => Stage::Stable,
            stage => stage,
        };
    }

    /// What the next process has to know if this one crashes now. One that takes no keys does no harm.
    pub(crate) fn crashes_with_this_one(&self) -> u32 {
        match self.stage {
            Stage::Starting | Stage::Joined => self.crashes,
            Stage::Admitted | Stage::Serving { .. } => self.crashes.saturating_add(1),
            Stage::Stable => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a process. Returns the seconds of its probation, and what it leaves to the next one.
    fn run(crashes: u32, seconds: u64) -> (u64, u32) {
        let mut rule = CrashLoop::after(crashes);
        let probation = rule.note_joined().map_or(0, |length| length.as_secs());
        assert_eq!(rule.note_joined(), None);
        for second in 0..seconds {
            let is_on_probation = second < probation;
            rule.follow(
                Instant::from_millis(1_000 * second),
                &Situation { is_on_probation, is_ready: !is_on_probation },
            );
        }
        (probation, rule.crashes_with_this_one())
    }

    #[test]
    fn the_wait_begins_with_the_third_crash_and_doubles_up_to_a_minute() {
        assert_eq!([0, 2, 3, 4, 7, u32::MAX].map(|crashes| run(crashes, 70).0), [0, 0, 5, 10, 60, 60]);
    }

    #[test]
    fn only_a_crash_soon_after_taking_keys_counts() {
        assert_eq!([3, 10, 30].map(|seconds| run(3, seconds).1), [3, 4, 0]);
    }
}
