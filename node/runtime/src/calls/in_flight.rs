//! Counts outbound calls, and which of them are in flight. Calls that begin and end in the caller's thread are counted
//! in `local.rs`.

use std::sync::atomic::{AtomicU64, Ordering};

/// Totals since the start.
#[derive(Debug, Default)]
pub(super) struct Counts {
    begun: AtomicU64,
    /// Calls that their handlers answered.
    succeeded: AtomicU64,
    /// Calls that ended in any other way.
    ended: AtomicU64,
}

/// A call without an outcome. Counts as failed when it is dropped.
pub(super) struct InFlight<'a>(&'a Counts);

impl Counts {
    pub(super) fn begin(&self) -> InFlight<'_> {
        self.begun.fetch_add(1, Ordering::Relaxed);
        InFlight(self)
    }

    pub(super) fn succeeded(&self) -> u64 {
        self.succeeded.load(Ordering::Relaxed)
    }

    /// Whether at least `count` calls are in flight.
    pub(super) fn has_at_least(&self, count: u64) -> bool {
        // Counted twice: if this thread is paused while it counts, it misses the calls that end meanwhile but not those
        // that begin, and the result is too high.
        self.in_flight() >= count && self.in_flight() >= count
    }

    /// Returns the number of calls in flight, never too low.
    pub(super) fn in_flight(&self) -> u64 {
        // Loaded first: a call that ends before the next load then still counts as in flight.
        let ended = self.succeeded.load(Ordering::Acquire) + self.ended.load(Ordering::Acquire);
        self.begun.load(Ordering::Relaxed).saturating_sub(ended)
    }
}

impl InFlight<'_> {
    pub(super) fn succeeds(self) {
        self.0.succeeded.fetch_add(1, Ordering::Release);
        std::mem::forget(self);
    }
}

/// The call has failed, or its caller has dropped it.
impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_in_flight_until_it_succeeds_or_is_dropped() {
        let counts = Counts::default();
        let answered = counts.begin();
        let failed = counts.begin();
        let _unfinished = counts.begin();
        assert_eq!(counts.in_flight(), 3);
        answered.succeeds();
        drop(failed);
        assert_eq!(counts.in_flight(), 1);
        assert_eq!(counts.succeeded(), 1);
    }
}
