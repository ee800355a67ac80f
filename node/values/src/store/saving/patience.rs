//! When a node that syncs gives up its keys because of a slow disk, and when it takes them again.
//!
//! Each change costs an epoch. So the node stays out until a write is quick. If the cluster cannot do without it, it
//! stays in instead, because slow writes are better than none.

use std::time::Duration;

/// Calls have a deadline of 5 s by default.
const HANGS_AFTER: Duration = Duration::from_secs(4);
/// A disk that is known to be slow hangs if a write takes so many times as long as the last one. New files need more syncs.
const MARGIN: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Patience {
    /// The duration of the last write, if that was too long.
    slow_write: Option<Duration>,
    /// Whether the cluster has needed this node since its last quick write.
    is_needed: bool,
}

impl Patience {
    /// `is_needed`: whether the other owners are too few for a majority.
    pub(super) fn note_write(&mut self, took: Duration, is_needed: bool) {
        // The lower limit keeps a disk that is close to the upper one from going in and out.
        let limit = if self.slow_write.is_some() { HANGS_AFTER / 2 } else { HANGS_AFTER };
        self.slow_write = (took > limit).then_some(took);
        self.is_needed = self.slow_write.is_some() && (self.is_needed || is_needed);
    }

    /// After what time in one write the node gives up its keys.
    pub(super) fn hangs_after(&self) -> Duration {
        self.slow_write.filter(|_| self.is_needed).map_or(HANGS_AFTER, |took| MARGIN * took)
    }

    pub(super) fn stays_out(&self) -> bool {
        self.slow_write.is_some() && !self.is_needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(writes: &[(u64, bool)]) -> Patience {
        let mut patience = Patience::default();
        for (seconds, is_needed) in writes {
            patience.note_write(Duration::from_secs(*seconds), *is_needed);
        }
        patience
    }

    #[test]
    fn a_node_stays_out_until_a_write_is_quick() {
        assert!(!after(&[(3, false)]).stays_out());
        assert!(after(&[(5, false), (3, false)]).stays_out());
        assert!(!after(&[(5, false), (1, false)]).stays_out());
    }

    #[test]
    fn a_node_that_was_needed_stays_in_while_its_disk_is_as_slow() {
        let needed = after(&[(5, true), (5, false)]);
        assert!(!needed.stays_out() && needed.hangs_after() > Duration::from_secs(5));
        assert_eq!(after(&[(5, true), (0, true)]).hangs_after(), HANGS_AFTER);
    }
}
