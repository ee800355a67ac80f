//! Estimates how far a store's rebalancing is and how long it still takes, from samples of its outstanding work.

use std::collections::VecDeque;
use std::time::Duration;

use swimring_membership::Instant;

use super::Rebalancing;

const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// The pace is the mean over so many samples. With fewer it jumps, and with more it follows a change too late.
const SAMPLES_MAX: usize = 10;

/// What a store still has to do.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Outstanding {
    /// It prefills for its own join or stop.
    Prefill { done: u64, total: u64 },
    /// So many steps of other moves, whose total is unknown. 0: the store is at rest.
    Steps(u64),
}

/// Follows the rebalancings of one store.
#[derive(Debug, Default)]
pub struct Estimator {
    moved_bytes: u64,
    stage: Option<Stage>,
}

/// One prefill, or the moves until the store is at rest.
#[derive(Debug, Default)]
struct Stage {
    prefills: bool,
    done: u64,
    left: u64,
    moved_at: Option<Instant>,
    /// Recent values of `done`, the oldest first.
    samples: VecDeque<(Instant, u64)>,
}

impl Estimator {
    /// Call it once a second or more often. `moved_bytes` is the total of the process. `None`: the store is at rest.
    pub fn observe(&mut self, now: Instant, moved_bytes: u64, outstanding: Outstanding) -> Option<Rebalancing> {
        let mut has_moved = moved_bytes > self.moved_bytes;
        self.moved_bytes = moved_bytes.max(self.moved_bytes);
        let prefills = matches!(outstanding, Outstanding::Prefill { .. });
        let continued = self.stage.take().filter(|stage| stage.prefills == prefills);
        let mut stage = continued.unwrap_or_else(|| Stage { prefills, ..Stage::default() });
        match outstanding {
            Outstanding::Steps(0) => return None,
            Outstanding::Steps(left) => {
                stage.done += stage.left.saturating_sub(left);
                stage.left = left;
            }
            Outstanding::Prefill { done, total } => {
                // A prefill that has just begun is not stalled, and neither is one that passes empty groups.
                has_moved |= stage.moved_at.is_none() || done > stage.done;
                stage.done = done;
                stage.left = total.saturating_sub(done);
            }
        }
        if has_moved {
            stage.moved_at = Some(now);
        }
        stage.sample(now);
        Some(self.stage.insert(stage).report(now))
    }
}

impl Stage {
    fn sample(&mut self, now: Instant) {
        // A prefill may begin again.
        self.samples.retain(|(_, done)| *done <= self.done);
        if self.samples.back().is_none_or(|(at, _)| now >= *at + SAMPLE_EVERY) {
            self.samples.push_back((now, self.done));
        }
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
    }

    fn report(&self, now: Instant) -> Rebalancing {
        Rebalancing {
            prefills: self.prefills,
            done: self.done,
            left: self.left,
            remaining_s: self.remaining_s(now),
            idle_s: self.moved_at.map(|at| now.since(at).as_secs()),
        }
    }

    fn remaining_s(&self, now: Instant) -> Option<u64> {
        let (since, done_then) = *self.samples.front()?;
        let elapsed = now.since(since);
        let steps = self.done - done_then;
        let has_pace = steps > 0 && elapsed >= SAMPLE_EVERY;
        has_pace.then(|| (elapsed.as_secs_f64() * self.left as f64 / steps as f64).ceil() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::Outstanding::{Prefill, Steps};
    use super::*;

    /// The report after one sample a second, each of the moved bytes and the outstanding work.
    fn after(samples: impl IntoIterator<Item = (u64, Outstanding)>) -> Option<Rebalancing> {
        let mut estimator = Estimator::default();
        let mut report = None;
        for (second, (bytes, outstanding)) in (0..).zip(samples) {
            report = estimator.observe(Instant::from_millis(second * 1_000), bytes, outstanding);
        }
        report
    }

    #[test]
    fn the_remaining_time_follows_the_recent_pace() {
        let fast = (0..5).map(|second| (0, Steps(1_000 - 100 * second)));
        let slow = (0..=10).map(|second| (0, Steps(500 - 10 * second)));
        assert_eq!(after(fast.clone()).unwrap().remaining_s, Some(6));
        assert_eq!(after(fast.chain(slow)).unwrap().remaining_s, Some(40));
    }

    #[test]
    fn new_work_takes_nothing_from_what_is_done() {
        let report = after([100, 60, 200].map(|left| (0, Steps(left)))).unwrap();
        assert_eq!((report.done, report.left, report.idle_s), (40, 200, None));
    }

    #[test]
    fn one_long_step_flows_for_as_long_as_its_bytes_do() {
        assert!(after((0..60).map(|second| (second, Steps(1)))).unwrap().is_flowing());
        let stalled = after((0..60_u64).map(|second| (second.min(9), Steps(1)))).unwrap();
        assert_eq!((stalled.remaining_s, stalled.idle_s), (None, Some(50)));
    }

    #[test]
    fn each_stage_has_its_own_pace() {
        let prefill = |done| (0, Prefill { done, total: 100 });
        assert_eq!(after([prefill(10), prefill(20)]).unwrap().remaining_s, Some(8));
        assert_eq!(after([prefill(10), prefill(20), prefill(0)]).unwrap().remaining_s, None);
        assert_eq!(after([prefill(10), prefill(20), (0, Steps(5))]).unwrap().done, 0);
        assert_eq!(after([prefill(10), (0, Steps(0))]), None);
    }
}
