//! The order of all writes of a key, as callers see it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use swimring_membership::Instant;

/// Writes that are closer together count as simultaneous: the clocks of two sides of a partition drift apart.
pub(super) const SIMULTANEOUS: Duration = Duration::from_secs(2);

/// The writes of each key: when they were acknowledged, and the highest version until then.
#[derive(Debug, Default)]
pub(super) struct WriteOrder(BTreeMap<usize, Vec<(Instant, u64)>>);

impl WriteOrder {
    /// Notes a write. Returns what is wrong if an earlier write has a higher version, and would win against it.
    pub(super) fn note(&mut self, key: usize, during: Range<Instant>, version: u64) -> Result<(), String> {
        let writes = self.0.entry(key).or_default();
        let earlier =
            writes[..writes.partition_point(|(ended, _)| *ended + SIMULTANEOUS < during.start)].last().copied();
        let highest = writes.last().map_or(0, |(_, highest)| *highest);
        writes.push((during.end, highest.max(version)));
        match earlier.filter(|(_, highest)| *highest > version) {
            Some((ended, highest)) => {
                let before = during.start.since(ended);
                Err(format!("a write of k{key} has version {version}, and one from {before:?} before {highest}"))
            }
            None => Ok(()),
        }
    }
}
