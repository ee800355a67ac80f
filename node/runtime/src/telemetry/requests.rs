//! The record of a node's requests: Redis commands, calls of services and commands for actors. Their [meters](super::meter) fill it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use swimring_membership::Instant;
use swimring_proto::requests::{Cause, RequestKind, RequestTrouble, RequestsReport, Troubles};

use super::latencies::Latencies;
use crate::lock::Lock;

/// Most names in one report.
const TROUBLES_MAX: usize = 8;

/// The requests with one name.
pub(super) struct Record {
    pub(super) kind: RequestKind,
    pub(super) name: Arc<str>,
    pub(super) answered: AtomicU64,
    pub(super) troubles: Lock<Troubles>,
}

#[derive(Default)]
pub struct Requests {
    records: Lock<Vec<Arc<Record>>>,
    pub(super) latencies: Latencies,
    redis_errors: AtomicU64,
    last_delay: Lock<Option<(Instant, Cause)>>,
}

impl Requests {
    pub(super) fn add_record(&self, kind: RequestKind, name: Arc<str>) -> Arc<Record> {
        let record = Arc::new(Record { kind, name, answered: AtomicU64::new(0), troubles: Lock::default() });
        self.records.lock().push(Arc::clone(&record));
        record
    }

    pub fn count_redis_error(&self) {
        self.redis_errors.fetch_add(1, Relaxed);
    }

    /// Notes why a step of some requests has taken long. Many clients share such a step, and their replies follow at once.
    pub fn note_delay(&self, now: Instant, cause: Cause) {
        *self.last_delay.lock() = Some((now, cause));
    }

    /// The cause of the last delay, if that has ended after `began`.
    pub fn delay_since(&self, began: Instant) -> Option<Cause> {
        self.last_delay.lock().filter(|(ended, _)| *ended > began).map(|(_, cause)| cause)
    }

    /// `None` if there is nothing to tell.
    pub(crate) fn report(&self, now: Instant) -> Option<RequestsReport> {
        let trouble_of = |record: &Arc<Record>| {
            record.troubles.lock().report(now, record.kind, &record.name, record.answered.load(Relaxed))
        };
        let mut troubles: Vec<RequestTrouble> = self.records.lock().iter().filter_map(trouble_of).collect();
        troubles.sort_by_key(|trouble| Reverse(100 * (trouble.failed + trouble.slow) / trouble.requests.max(1)));
        troubles.truncate(TROUBLES_MAX);
        let p99_us = self.latencies.percentile(now, 99);
        let report = RequestsReport { redis_errors: self.redis_errors.load(Relaxed), p99_us, troubles };
        (report != RequestsReport::default()).then_some(report)
    }
}
