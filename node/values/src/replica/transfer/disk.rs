//! Whether transfers have to wait for the disk, because the writes of clients would queue behind them.

use std::ops::RangeInclusive;
use std::time::Duration;

use swimring_membership::Instant;

use crate::replica::stored::Stored;
use crate::replica::stored::durability::SavePolicy;

/// The longest log for which transfers continue. If replies wait for the disk, the limit follows its speed.
const LOG_BYTES: RangeInclusive<usize> = 64 << 10..=8 << 20;
/// How much longer than the quickest write a write with transferred entries should take.
const DELAY_MAX: Duration = Duration::from_millis(50);
/// A store whose disk hangs still has to get its replicas.
const HANGS_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct DiskWatch {
    synced_bytes_max: usize,
    quickest: Duration,
    behind_since: Option<Instant>,
    /// Since the last piece was asked for.
    writes: u8,
}

impl Default for DiskWatch {
    fn default() -> Self {
        Self { synced_bytes_max: *LOG_BYTES.start(), quickest: Duration::MAX, behind_since: None, writes: 0 }
    }
}

impl DiskWatch {
    pub(super) fn note_write(&mut self, bytes: usize, took: Duration) {
        self.behind_since = None;
        self.writes = self.writes.saturating_add(1);
        self.quickest = self.quickest.min(took);
        let delay = (took - self.quickest).max(DELAY_MAX / 4);
        let affordable = (bytes as f64 * DELAY_MAX.div_duration_f64(delay)) as usize;
        let least = if delay > DELAY_MAX { self.synced_bytes_max / 2 } else { self.synced_bytes_max };
        self.synced_bytes_max = affordable.max(least).clamp(*LOG_BYTES.start(), *LOG_BYTES.end());
    }

    pub(super) fn note_pull(&mut self) {
        self.writes = 0;
    }

    /// How many more bytes may be on their way.
    pub(super) fn room<W>(&mut self, now: Instant, stored: &Stored<W>) -> usize {
        let syncs = stored.durability.policy == SavePolicy::Synced;
        let bytes_max = if syncs { self.synced_bytes_max } else { *LOG_BYTES.end() };
        match bytes_max.saturating_sub(stored.entries.log.len()) {
            // Clients alone keep the disk busy, and must not starve the transfers.
            0 if syncs && self.writes > 1 => 1,
            0 if now >= *self.behind_since.get_or_insert(now) + HANGS_AFTER => bytes_max,
            room => room,
        }
    }

    pub(crate) fn is_behind<W>(&mut self, now: Instant, stored: &Stored<W>) -> bool {
        self.room(now, stored) == 0
    }
}
