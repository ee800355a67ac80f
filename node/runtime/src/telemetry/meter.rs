//! The rate, the errors and the latency of one Redis command, service or kind of actor, at the node that answers it.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};
use swimring_membership::Instant;
use swimring_proto::load::printable;
use swimring_proto::requests::{Cause, RequestKind, SLOW_FROM, SlowRequest};

use super::metrics::{
    ACTOR_COMMANDS, ACTOR_SECONDS, REDIS_CALLS, REDIS_SECONDS, SERVICE_CALLS, SERVICE_SECONDS, SLOW_REQUESTS,
};
use super::requests::{Record, Requests};
use crate::calls::Calls;
use crate::lock::Lock;
use crate::os::system::Clock;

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
    requests: Arc<Requests>,
    record: Arc<Record>,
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
    pub(crate) fn of_service(name: &Arc<str>, clock: &Clock, requests: &Arc<Requests>) -> Self {
        let counter =
            |outcome: &&'static str| counter!(SERVICE_CALLS, "service" => Arc::clone(name), "outcome" => *outcome);
        let outcomes = OUTCOMES[..Ending::Refused as usize].iter().map(counter).collect();
        let record = requests.add_record(RequestKind::Service, Arc::clone(name));
        Self::new(clock, requests, record, outcomes, histogram!(SERVICE_SECONDS, "service" => Arc::clone(name)))
    }

    pub fn of_actor(name: &'static str, calls: &Calls) -> Self {
        let outcomes = OUTCOMES.map(|outcome| counter!(ACTOR_COMMANDS, "actor" => name, "outcome" => outcome));
        let record = calls.requests.add_record(RequestKind::Actor, name.into());
        Self::new(&calls.clock, &calls.requests, record, outcomes.into(), histogram!(ACTOR_SECONDS, "actor" => name))
    }

    pub fn of_redis_command(name: &'static str, calls: &Calls) -> Self {
        let counter = |outcome: &&'static str| counter!(REDIS_CALLS, "command" => name, "outcome" => *outcome);
        let outcomes = OUTCOMES[..Ending::Cancelled as usize].iter().map(counter).collect();
        let record = calls.requests.add_record(RequestKind::Redis, name.into());
        Self::new(&calls.clock, &calls.requests, record, outcomes, histogram!(REDIS_SECONDS, "command" => name))
    }

    fn new(
        clock: &Clock,
        requests: &Arc<Requests>,
        record: Arc<Record>,
        outcomes: Vec<Counter>,
        seconds: Histogram,
    ) -> Self {
        Self {
            clock: clock.clone(),
            requests: Arc::clone(requests),
            record,
            outcomes,
            seconds,
            next_timed_at: AtomicU64::new(0),
            batches: Lock::default(),
        }
    }

    /// How many requests it has counted.
    pub fn answered(&self) -> u64 {
        self.record.answered.load(Relaxed)
    }

    #[inline]
    pub fn count(&self, ending: Ending, count: u64) {
        self.outcomes[ending as usize].increment(count);
        self.record.answered.fetch_add(count, Relaxed);
    }

    /// Passes a sample of the durations on.
    #[inline]
    pub fn time(&self, began: Instant, took: Duration) {
        if self.take_turn(began) {
            self.add_duration(began, took);
        }
    }

    fn add_duration(&self, began: Instant, took: Duration) {
        self.seconds.record(took);
        self.requests.latencies.add(began + took, took);
    }

    /// Tells operators of a request that was counted last. `error`: its kind, which all readers may see.
    #[cold]
    pub fn note_failure(&self, now: Instant, error: &str) {
        self.record.troubles.lock().note_failure(now, self.answered().saturating_sub(1), error);
    }

    #[cold]
    pub fn note_slow(&self, now: Instant, took: Duration, waited_for: Cause, key: Option<&[u8]>) {
        let Record { kind, name, troubles, .. } = &*self.record;
        counter!(SLOW_REQUESTS, "kind" => kind.label(), "name" => Arc::clone(name), "waited_for" => waited_for.label())
            .increment(1);
        let request = SlowRequest { took_ms: took.as_millis() as u64, waited_for, key: key.map(printable) };
        troubles.lock().note_slow(now, self.answered().saturating_sub(1), request);
    }

    #[inline]
    pub fn begin(&self, began: Instant) -> Measurement<'_> {
        Measurement { meter: self, timed_from: self.take_turn(began).then_some(began), ending: Some(Ending::Cancelled) }
    }

    #[inline]
    fn take_turn(&self, began: Instant) -> bool {
        let is_timed = self.is_timed(began);
        if is_timed {
            self.next_timed_at.store((began + TIMED_EVERY).as_nanos(), Relaxed);
        }
        is_timed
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
        self.count(Ending::Ok, growth);
    }
}

impl Measurement<'_> {
    /// With `None`, the call does not count.
    #[inline]
    pub fn end(mut self, ending: Option<Ending>) {
        self.ending = ending;
    }

    /// Like [`end`](Self::end). Operators see the key if the call was slow.
    #[inline]
    pub fn end_for(mut self, ending: Option<Ending>, key: &[u8]) {
        self.ending = ending;
        self.finish(Some(key));
    }

    fn finish(&mut self, key: Option<&[u8]>) {
        let Some(ending) = self.ending.take() else { return };
        let meter = self.meter;
        meter.count(ending, 1);
        match ending {
            Ending::Error => meter.note_failure(meter.clock.now(), "an error"),
            Ending::Overloaded => meter.note_failure(meter.clock.now(), "an overload"),
            Ending::Ok | Ending::Cancelled | Ending::Refused => {}
        }
        let Some(began) = self.timed_from else { return };
        let now = meter.clock.now();
        meter.add_duration(began, now.since(began));
        if now.since(began) >= SLOW_FROM {
            meter.note_slow(now, now.since(began), Cause::Handler, key);
        }
    }
}

impl Drop for Measurement<'_> {
    fn drop(&mut self) {
        self.finish(None);
    }
}
