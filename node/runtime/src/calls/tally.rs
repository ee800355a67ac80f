//! How outbound calls have ended, and how long those to other nodes took. Only a sample of the calls is timed,
//! which is enough for percentiles.

use std::sync::atomic::{AtomicU64, Ordering};

use swimring_forwarder::Outcome;
use swimring_membership::Instant;
use swimring_proto::report::{CallCounts, SERVICE};

use super::Calls;
use crate::telemetry::latencies::Latencies;
use crate::telemetry::metrics;

/// The sampling rate of latencies.
pub(crate) const TIMED_ONE_IN: u64 = 16;

/// Counts since the start, and latencies of this minute and the last one.
#[derive(Debug, Default)]
pub(super) struct Tally {
    failed: AtomicU64,
    not_executed: AtomicU64,
    unknown: AtomicU64,
    /// Calls over the general path that ran on this node, and those that took two hops. All others took one.
    stayed: AtomicU64,
    took_two: AtomicU64,
    latencies: Latencies,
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

    /// The counts for a report.
    pub(super) fn counts(&self, now: Instant, ok: u64, running: u64) -> CallCounts {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        CallCounts {
            ok,
            failed: load(&self.failed),
            not_executed: load(&self.not_executed),
            unknown: load(&self.unknown),
            running,
            p50_us: self.latencies.percentile(now, 50),
            p99_us: self.latencies.percentile(now, 99),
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
            self.tally.latencies.add(now, latency);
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
    use std::time::Duration;

    use super::*;

    const MINUTE: u64 = 60_000_000_000;

    #[test]
    fn percentiles_are_right_within_a_fifth_and_forget_earlier_minutes() {
        let tally = Tally::default();
        let at = |minute: u64| Instant::from_nanos(minute * MINUTE + 5);
        assert_eq!(tally.counts(at(100), 0, 0).p50_us, None);
        for micros in 1..=1_000 {
            tally.latencies.add(at(100), Duration::from_micros(micros));
        }
        let counts = tally.counts(at(101), 0, 0);
        let p50 = counts.p50_us.unwrap();
        let p99 = counts.p99_us.unwrap();
        assert!((500..=640).contains(&p50) && (990..=1_280).contains(&p99), "{p50} {p99}");
        tally.latencies.add(at(102), Duration::from_secs(1));
        assert!(tally.counts(at(102), 0, 0).p50_us.unwrap() >= 1_000_000);
        assert_eq!(tally.counts(at(110), 0, 0).p99_us, None);
    }
}
