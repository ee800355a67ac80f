//! What a store tells when it has too many tombstones, and drops some that missing members still need.

use std::time::Duration;

use swimring_membership::Instant;
use swimring_runtime::log_event;
use swimring_runtime::telemetry::metrics;

use super::Store;
use crate::replica::DroppedTombstones;

/// A busy store drops tombstones for as long as the members are missing.
const WARNS_EVERY: Duration = Duration::from_secs(600);

/// What the log has said about dropped tombstones.
#[derive(Default)]
pub(super) struct TombstoneWarnings {
    reported: DroppedTombstones,
    silent_until: Instant,
}

impl Store {
    /// How many tombstones this store has dropped while a missing member may have needed them, because they were too many for
    /// [`entries_max`](super::StoredData::entries_max) or for its memory.
    pub fn dropped_tombstones(&self) -> DroppedTombstones {
        self.with(|replica| replica.stored.dropped_tombstones()).unwrap_or_default()
    }

    pub(super) fn report_dropped_tombstones(&self, now: Instant, warnings: &mut TombstoneWarnings) {
        let total = self.dropped_tombstones();
        metrics::observe_dropped_tombstones(total.deletions + total.evictions);
        if total == warnings.reported || now < warnings.silent_until {
            return;
        }
        log_event!(
            self.log(),
            WARN,
            event = "tombstones_dropped",
            deletions = total.deletions - warnings.reported.deletions,
            evictions = total.evictions - warnings.reported.evictions,
            "the store has no room for the tombstones that it keeps for a member which is missing or has just come back, \
             so removed values may return: raise --memory or --max-entries, and for evictions also --max-memory"
        );
        *warnings = TombstoneWarnings { reported: total, silent_until: now + WARNS_EVERY };
    }
}
