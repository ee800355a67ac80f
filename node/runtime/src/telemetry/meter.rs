//! The rate, the errors and the latency of one service or kind of actor, at the node that runs it.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};
use swimring_membership::Instant;

use super::metrics::{ACTOR_COMMANDS, ACTOR_SECONDS, SERVICE_CALLS, SERVICE_SECONDS};
use crate::lock::Lock;
use crate::transport::system::Clock;

/// To time each call would slow a local one down by a third.
const TIMED_EVERY: Duration = Duration::from_millis(1);
/// In the order of [`Ending`].
const OUTCOMES: [&str; 5] = ["ok", "error", "cancelled", "refused", "overloaded"];

#[derive(Copy, Clone)]
#[non_exhaustive]
pub enum Ending {
    Ok,
    Error,
    Cancelled,
    /// Only actors have this one and the next.
    Refused,
    Overloaded,
}

pub struct Meter {
    clock: Clock,
    outcomes: Vec<Counter>,
    seconds: Histogram,
    /// In nanoseconds of `clock`.
    next_timed_at: AtomicU64,
    batches: Lock<Vec<Arc<Successes>>>,
}

/// The successes of one thread or task, which needs no atomic increment for them. It has cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
pub(crate) struct Successes {
    count: AtomicU64,
    reported: AtomicU64,
}

/// A call that has begun. If it is dropped, it counts as cancelled.
pub struct Measurement<'a> {
    meter: &'a Meter,
    timed_from: Option<Instant>,
    ending: Option<Ending>,
}

impl Meter {
    pub(crate) fn of_service(name: &Arc<str>, clock: &Clock) -> Self {
        let counter =
            |outcome: &&'static str| counter!(SERVICE_CALLS, "service" => Arc::clone(name), "outcome" => *outcome);
        let outcomes = OUTCOMES[..Ending::Refused as usize].iter().map(counter).collect();
        Self::new(clock, outcomes, histogram!(SERVICE_SECONDS, "service" => Arc::clone(name)))
    }

    pub fn of_actor(name: &'static str, clock: &Clock) -> Self {
        let outcomes = OUTCOMES.map(|outcome| counter!(ACTOR_COMMANDS, "actor" => name, "outcome" => outcome));
        Self::new(clock, outcomes.into(), histogram!(ACTOR_SECONDS, "actor" => name))
    }

    fn new(clock: &Clock, outcomes: Vec<Counter>, seconds: Histogram) -> Self {
        Self { clock: clock.clone(), outcomes, seconds, next_timed_at: AtomicU64::new(0), batches: Lock::default() }
    }

    #[inline]
    pub fn begin(&self, began: Instant) -> Measurement<'_> {
        let is_timed = self.is_timed(began);
        if is_timed {
            self.next_timed_at.store((began + TIMED_EVERY).as_nanos(), Relaxed);
        }
        Measurement { meter: self, timed_from: is_timed.then_some(began), ending: Some(Ending::Cancelled) }
    }

    #[inline]
    fn is_timed(&self, began: Instant) -> bool {
        began.as_nanos() >= self.next_timed_at.load(Relaxed)
    }

    pub(crate) fn add_batch(&self) -> Arc<Successes> {
        let batch = Arc::default();
        self.batches.lock().push(Arc::clone(&batch));
        batch
    }

    /// Counts a call that has succeeded without waiting.
    #[inline]
    pub(crate) fn count_in(&self, batch: &Successes, began: Instant) {
        if self.is_timed(began) {
            self.begin(began).end(Some(Ending::Ok));
        } else {
            batch.count.store(batch.count.load(Relaxed) + 1, Relaxed);
        }
    }

    pub(crate) fn report_batches(&self) {
        let mut growth = 0;
        self.batches.lock().retain_mut(|batch| {
            let is_in_use = Arc::get_mut(batch).is_none();
            let count = batch.count.load(Relaxed);
            growth += count - batch.reported.swap(count, Relaxed);
            is_in_use
        });
        self.outcomes[Ending::Ok as usize].increment(growth);
    }
}

impl Measurement<'_> {
    /// With `None`, the call does not count.
    #[inline]
    pub fn end(mut self, ending: Option<Ending>) {
        self.ending = ending;
    }
}

impl Drop for Measurement<'_> {
    fn drop(&mut self) {
        let Some(ending) = self.ending else { return };
        self.meter.outcomes[ending as usize].increment(1);
        if let Some(began) = self.timed_from {
            self.meter.seconds.record(self.meter.clock.now().since(began));
        }
    }
}
