//! The percentiles of the latencies of this minute and the last one.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use swimring_membership::Instant;

/// The histogram has 2 to this power steps for each doubling of the latency.
const STEPS_LOG2: u32 = 2;
/// Latencies up to half an hour, in microseconds.
const STEPS: usize = 32 << STEPS_LOG2;
const MINUTE: u64 = 60_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct Latencies {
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

impl Latencies {
    pub(crate) fn add(&self, now: Instant, latency: Duration) {
        let number = now.as_nanos() / MINUTE;
        let minute = &self.minutes[number as usize % 2];
        if minute.number.swap(number, Ordering::Relaxed) != number {
            for step in &minute.steps {
                step.store(0, Ordering::Relaxed);
            }
        }
        minute.steps[step_of(latency)].fetch_add(1, Ordering::Relaxed);
    }

    /// In microseconds. `None` without any latency.
    pub(crate) fn percentile(&self, now: Instant, percent: u64) -> Option<u64> {
        let number = now.as_nanos() / MINUTE;
        let mut steps = [0; STEPS];
        let recent = self.minutes.iter().filter(|minute| minute.number.load(Ordering::Relaxed) + 1 >= number);
        for minute in recent {
            for (sum, step) in steps.iter_mut().zip(&minute.steps) {
                *sum += u64::from(step.load(Ordering::Relaxed));
            }
        }
        let all: u64 = steps.iter().sum();
        if all == 0 {
            return None;
        }
        let mut left = (all * percent).div_ceil(100);
        let found = steps.iter().position(|count| {
            left = left.saturating_sub(*count);
            left == 0
        });
        found.map(micros_of)
    }
}
