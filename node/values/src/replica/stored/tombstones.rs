//! Decides which expired entries are kept as tombstones, and counts the tombstones that do not fit.

use std::time::Duration;

use swimring_membership::Instant;

use super::Stored;
use super::entries::Entry;
use super::receipts::is_receipt;
use super::versions::written_at;

/// A tombstone that expires at a lower age is that of an eviction in a busy cache. All others last twice as long.
const SURPLUS_AGE_MAX: Duration = Duration::from_secs(60);

/// How many tombstones a store has dropped for lack of room, while a missing member may have needed them.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct DroppedTombstones {
    /// Those of values that were deleted or have expired. These values may come back with the member.
    pub deletions: u64,
    /// Those of evictions in a busy cache. These keys may come back with the values that the member has.
    pub evictions: u64,
}

impl<W> Stored<W> {
    pub(crate) fn dropped_tombstones(&self) -> DroppedTombstones {
        self.dropped_tombstones
    }

    /// Removes some expired entries. Returns false if there are none. `is_needed`: whether a lost member needs the tombstone of an entry.
    pub(crate) fn sweep(&mut self, now: Instant, is_needed: impl Fn(&Entry) -> bool) -> bool {
        let has_room = self.entries.has_room_for_tombstones();
        let time = self.time(now);
        let lately = time.saturating_sub(SURPLUS_AGE_MAX.as_nanos() as u64)..=time;
        self.entries.sweep_next(now, |entry| {
            if !entry.is_deleted() {
                return has_room || is_needed(entry);
            }
            if is_receipt(entry) || !is_needed(entry) {
                return false;
            }
            // If the surplus were kept, it would displace the tombstones of deletions.
            let is_surplus = lately.contains(&written_at(entry.version()));
            if is_surplus {
                self.dropped_tombstones.evictions += 1;
                return false;
            }
            if !has_room {
                self.dropped_tombstones.deletions += 1;
            }
            has_room
        })
    }
}
