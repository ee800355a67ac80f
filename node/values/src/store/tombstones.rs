//! What a store tells when it has too many tombstones, and drops some that missing members still need.

use std::time::Duration;

use swimring_membership::Instant;
use swimring_runtime::log_event;
use swimring_runtime::telemetry::metrics;

use super::{Replica, Store};

/// A busy store drops tombstones for as long as the members are missing.
const WARNS_EVERY: Duration = Duration::from_secs(600);

/// What the log has said about dropped tombstones.
#[derive(Default)]
pub(super) struct TombstoneWarnings {
    reported: u64,
    silent_until: Instant,
}

impl Store {
    /// How many tombstones this store has dropped while a missing member needed them, because it had more than
    /// [`entries_max`](super::StoredData::entries_max). The deleted values may come back with that member.
    pub fn dropped_tombstones(&self) -> u64 {
        self.with(Replica::dropped_tombstones).unwrap_or(0)
    }

    pub(super) fn report_dropped_tombstones(&self, now: Instant, warnings: &mut TombstoneWarnings) {
        let total = self.dropped_tombstones();
        metrics::observe_dropped_tombstones(total);
        let count = total - warnings.reported;
        if count == 0 || now < warnings.silent_until {
            return;
        }
        *warnings = TombstoneWarnings { reported: total, silent_until: now + WARNS_EVERY };
        log_event!(
            self.log(),
            WARN,
            event = "tombstones_dropped",
            count,
            "the store has more tombstones than its limit of entries, so deleted values may come back with a missing member"
        );
    }
}
