//! How outbound calls have ended, and how long those to other nodes took. Only a sample of the calls is timed,
//! which is enough for percentiles.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use swimring_forwarder::Outcome;
use swimring_membership::Instant;
use swimring_proto::report::{CallCounts, SERVICE};

use super::Calls;
use crate::telemetry::metrics;

/// The sampling rate of latencies.
pub(crate) const TIMED_ONE_IN: u64 = 16;
/// The histogram has 2 to this power steps for each doubling of the latency.
const STEPS_LOG2: u32 = 2;
/// Latencies up to half an hour, in microseconds.
const STEPS: usize = 32 << STEPS_LOG2;
const MINUTE: u64 = 60_000_000_000;

/// Counts since the start, and latencies of this minute and the last one.
#[derive(Debug, Default)]
pub(super) struct Tally {
    failed: AtomicU64,
    not_executed: AtomicU64,
    unknown: AtomicU64,
    /// Calls over the general path that ran on this node, and those that took two hops. All others took one.
    stayed: AtomicU64,
    took_two: AtomicU64,
    minutes: [Minute; 2],
}

/// How many calls of one minute had each latency.
#[derive(Debug)]
struct Minute {
    number: AtomicU64,
    steps: [AtomicU32; STEPS],
}

impl Default for Minute {
    fn default() -> Self {
        Self { number: AtomicU64::new(0), steps: [const { AtomicU32::new(0) }; STEPS] }
    }
}

fn step_of(latency: Duration) -> usize {
    let micros = (latency.as_micros() as u64).max(1 << STEPS_LOG2);
    let doublings = micros.ilog2();
    let within = (micros >> (doublings - STEPS_LOG2)) & ((1 << STEPS_LOG2) - 1);
    (((doublings << STEPS_LOG2) as u64 | within) as usize).min(STEPS - 1)
}

/// The upper end of a step, in microseconds.
fn micros_of(step: usize) -> u64 {
    let doublings = step as u32 >> STEPS_LOG2;
    let within = step as u64 & ((1 << STEPS_LOG2) - 1);
    ((1 << STEPS_LOG2) + within + 1) << doublings.saturating_sub(STEPS_LOG2)
}

impl Tally {
    /// Counts the hops of a call over the general path. Nearly all take one, which costs nothing.
    #[inline]
    pub(super) fn count_hops(&self, hops: u8) {
        match hops {
            0 => _ = self.stayed.fetch_add(1, Ordering::Relaxed),
            1 => {}
            _ => _ = self.took_two.fetch_add(1, Ordering::Relaxed),
        }
    }

    /// Counts a call that did not succeed.
    pub(super) fn count_failure<B>(&self, outcome: &Outcome<B>) {
        let count = match outcome {
            Outcome::Ok(_) => return,
            Outcome::Executed(_) => &self.failed,
            Outcome::NotExecuted(_) => &self.not_executed,
            Outcome::Unknown(_) => &self.unknown,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes how long a call took.
    pub(super) fn time(&self, now: Instant, latency: Duration) {
        let number = now.as_nanos() / MINUTE;
        let minute = &self.minutes[number as usize % 2];
        if minute.number.swap(number, Ordering::Relaxed) != number {
            for step in &minute.steps {
                step.store(0, Ordering::Relaxed);
            }
        }
        minute.steps[step_of(latency)].fetch_add(1, Ordering::Relaxed);
    }

    /// The counts for a report.
    pub(super) fn counts(&self, now: Instant, ok: u64, running: u64) -> CallCounts {
        let number = now.as_nanos() / MINUTE;
        let mut steps = [0; STEPS];
        let recent = self.minutes.iter().filter(|minute| minute.number.load(Ordering::Relaxed) + 1 >= number);
        for minute in recent {
            for (sum, step) in steps.iter_mut().zip(&minute.steps) {
                *sum += u64::from(step.load(Ordering::Relaxed));
            }
        }
        let all: u64 = steps.iter().sum();
        let percentile = |percent: u64| {
            if all == 0 {
                return None;
            }
            let mut left = (all * percent).div_ceil(100);
            let found = steps.iter().position(|count| {
                left = left.saturating_sub(*count);
                left == 0
            });
            found.map(micros_of)
        };
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        CallCounts {
            ok,
            failed: load(&self.failed),
            not_executed: load(&self.not_executed),
            unknown: load(&self.unknown),
            running,
            p50_us: percentile(50),
            p99_us: percentile(99),
        }
    }
}

impl Calls {
    /// Notes the latency of a call to another node.
    #[cold]
    pub(super) fn note_latency(&self, began: Instant, service: &str) {
        // Reports wait for members that do not answer, which says nothing of the calls of applications.
        if service != SERVICE {
            let now = self.clock.now();
            let latency = now.since(began);
            self.tally.time(now, latency);
            metrics::call_took(service, latency);
        }
    }

    /// Returns how many outbound calls have succeeded.
    pub(super) fn succeeded(&self) -> u64 {
        self.counts.succeeded() + self.threads.succeeded()
    }

    /// How many calls have ended after no hop, one, and two.
    pub(super) fn hops(&self) -> [u64; 3] {
        let stayed = self.tally.stayed.load(Ordering::Relaxed);
        let took_two = self.tally.took_two.load(Ordering::Relaxed);
        let general = self.counts.succeeded();
        [self.threads.succeeded() + stayed, general.saturating_sub(stayed + took_two), took_two]
    }

    /// The calls of this node, for a report.
    pub(crate) fn call_counts(&self) -> CallCounts {
        self.tally.counts(self.clock.now(), self.succeeded(), self.inbound.running() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_right_within_a_fifth_and_forget_earlier_minutes() {
        let tally = Tally::default();
        let at = |minute: u64| Instant::from_nanos(minute * MINUTE + 5);
        assert_eq!(tally.counts(at(100), 0, 0).p50_us, None);
        for micros in 1..=1_000 {
            tally.time(at(100), Duration::from_micros(micros));
        }
        let counts = tally.counts(at(101), 0, 0);
        let p50 = counts.p50_us.unwrap();
        let p99 = counts.p99_us.unwrap();
        assert!((500..=640).contains(&p50) && (990..=1_280).contains(&p99), "{p50} {p99}");
        tally.time(at(102), Duration::from_secs(1));
        assert!(tally.counts(at(102), 0, 0).p50_us.unwrap() >= 1_000_000);
        assert_eq!(tally.counts(at(110), 0, 0).p99_us, None);
    }
}
