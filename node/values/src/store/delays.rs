//! Why operations on a store have taken long.

use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::requests::Cause;

use super::{Replica, Store};

/// The claims after a change of the ring usually end within this time.
const CLAIMED_WITHIN: Duration = Duration::from_secs(1);

impl Store {
    /// Whether an operation that has begun at this time may have waited for its key to move.
    #[doc(hidden)]
    pub fn has_moved_keys_since(&self, began: Instant) -> bool {
        began < self.ring_changed_at() + CLAIMED_WITHIN || self.with(Replica::serves_all_owned) == Some(false)
    }

    /// Why changes have waited for their confirmation from `began` until `now`.
    #[doc(hidden)]
    pub fn cause_of_late_copies(&self, began: Instant, now: Instant) -> Cause {
        let write_time =
            self.saving().filter(|_| self.syncs()).map(|saving| saving.state().write_timer.write_time(now));
        // A change may wait for the write before its own.
        if write_time.is_some_and(|write_time| 3 * write_time >= now.since(began)) {
            Cause::Disk
        } else if self.ring_changed_at() > began {
            Cause::Move
        } else {
            Cause::Peer
        }
    }
}
