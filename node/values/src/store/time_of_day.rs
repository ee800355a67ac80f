//! Relates times of day to the node's clock, so that the same time of day is the same instant for each command that names it.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use swimring_membership::Instant;

use super::Store;

/// The offset follows the machine's clock once they differ by more than this. Reading two clocks takes far less.
const DRIFT_MAX_MS: u64 = 20;
/// Another node's time of day that differs by less is this node's. Most of such a difference is the time that its message took.
const SKEW_MAX_MS: u64 = 250;

/// The time of day minus the node's clock, in milliseconds.
#[derive(Debug, Default)]
pub(super) struct DayOffset(AtomicI64);

impl DayOffset {
    fn follow(&self, measured: i64) -> i64 {
        let known = self.0.load(Relaxed);
        if known.abs_diff(measured) <= DRIFT_MAX_MS {
            return known;
        }
        self.0.store(measured, Relaxed);
        measured
    }
}

fn millis(instant: Instant) -> i64 {
    (instant.as_nanos() / 1_000_000) as i64
}

impl Store {
    /// The time of day at `now`, in milliseconds since 1970, for a command that a node has sent at `sent_ms` by its own clock.
    #[doc(hidden)]
    pub fn unix_ms_at(&self, now: Instant, sent_ms: i64) -> i64 {
        let Some((_, clock)) = self.0.node.get() else { return sent_ms };
        let measured = clock.time_of_day().as_millis() as i64 - millis(clock.now());
        let own = millis(now) + self.0.day_offset.follow(measured);
        if own.abs_diff(sent_ms) <= SKEW_MAX_MS { own } else { sent_ms }
    }
}
