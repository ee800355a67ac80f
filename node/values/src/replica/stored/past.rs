//! Which earlier values a store has, and what it knows of the past of its cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;

use super::Stored;
use super::entries::{EVICTED_FOR, TOMBSTONE_LIFETIME};
use super::log::Checkpoint;

/// How far the files of a healthy node may lag behind what others know of it. It writes a checkpoint every 10 s, and is suspected some
/// seconds after its end.
const LAG_MAX: Duration = Duration::from_secs(20);

/// A span of HLC time. Saved files, and the process that has read them, have what their node had at any time within it.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Coverage {
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl Coverage {
    /// Of the files of 0.1.2, and of a member that is known to be back.
    pub(crate) const ALL: Self = Self { from: 0, until: u64::MAX };
    /// Of a directory that is empty or damaged, until the store has a time.
    pub(crate) const NOT_BEGUN: Self = Self { from: u64::MAX, until: 0 };

    pub(crate) fn until(until: u64) -> Self {
        Self { from: 0, until }
    }

    pub(crate) fn begun_at(time: u64) -> Self {
        if time == 0 { Self::NOT_BEGUN } else { Self { from: time, until: time } }
    }

    pub(crate) fn has(self, time: u64) -> bool {
        self.from <= time && !self.ends_before(time)
    }

    pub(crate) fn ends_before(self, time: u64) -> bool {
        self.until.saturating_add(LAG_MAX.as_nanos() as u64) < time
    }
}

impl Default for Coverage {
    fn default() -> Self {
        Self::ALL
    }
}

/// The HLC times between a stop of the whole cluster and its start from files. Nothing was written meanwhile.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Downtime {
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl Downtime {
    /// Files that were current at the stop are still current at the start.
    pub(crate) fn extend(self, coverage: Coverage) -> Coverage {
        if coverage.has(self.from) { Coverage { until: coverage.until.max(self.until), ..coverage } } else { coverage }
    }
}

/// What a cluster knows of its past. It tells whether saved values may be merged without bringing back deleted ones.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// When the cluster began to serve values, by the hybrid logical clock. A start from saved values keeps it. 0: it has not begun.
    pub(crate) since: u64,
    /// Tombstones up to this time may have been dropped.
    pub(crate) forgotten: u64,
}

impl History {
    /// Learns the history of another store. The older of two counts: the other is that of a node that began without its files.
    pub(crate) fn hear(&mut self, other: Self) {
        if self.is_related(other) {
            self.since = self.since.min(other.since);
            self.forgotten = self.forgotten.max(other.forgotten);
        } else if self.since == 0 || (1..self.since).contains(&other.since) {
            *self = other;
        }
    }

    /// Whether both are the same history, or one has been [closed](Self::close_to_earlier) since the other began.
    pub(crate) fn is_related(self, other: Self) -> bool {
        let includes = |closed: Self, open: Self| closed.since == 1 && (1..=closed.forgotten).contains(&open.since);
        self.since == other.since || includes(self, other) || includes(other, self)
    }

    /// Takes everything from before this history for deleted. It then is the oldest of all, and earlier files are outdated.
    pub(crate) fn close_to_earlier(&mut self) {
        self.forgotten = self.forgotten.max(self.since);
        self.since = 1;
    }

    /// Whether the cluster with this history ran when a checkpoint was written.
    pub(crate) fn covers(self, checkpoint: &Checkpoint) -> bool {
        (1..=checkpoint.at.max(checkpoint.history.since)).contains(&self.since)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Past {
    pub(crate) history: History,
    /// When the store gave up a history of its own for an older one. Its tombstones until then say nothing about the
    /// files of others.
    replaced_at: u64,
    /// Whether the node has saved values that this store has not taken or rejected yet.
    pub(crate) has_files: bool,
    /// Whether the store saves, and has not begun to log yet. It may have no files.
    pub(crate) is_loading: bool,
    /// Of the files with which the process has started. `None`: it saves nothing.
    pub(crate) coverage: Option<Coverage>,
    /// The last one of the cluster, as the store has learned it at its start.
    pub(crate) downtime: Option<Downtime>,
    /// Whether the store has all tombstones from the time in which its node was away.
    pub(crate) has_caught_up: bool,
}

impl<W> Stored<W> {
    pub(crate) fn history(&self, now: Instant) -> History {
        // A store with too many tombstones drops some early. The files of nodes that are running must not count as outdated for that.
        let remembered = if self.evictions.count > 0 { EVICTED_FOR } else { TOMBSTONE_LIFETIME };
        let own = self.entries.forgotten().min(self.time(now).saturating_sub(remembered.as_nanos() as u64));
        let own = if own > self.past.replaced_at { own } else { 0 };
        History { forgotten: self.past.history.forgotten.max(own), ..self.past.history }
    }

    pub(crate) fn hear_history(&mut self, now: Instant, other: History) {
        if (1..self.past.history.since).contains(&other.since) && !self.past.history.is_related(other) {
            self.past.replaced_at = self.time(now);
        }
        self.past.history.hear(other);
    }

    /// Notes that an operator imports values. They take the place of any that were saved before the cluster began.
    pub(crate) fn note_import(&mut self) {
        self.past.history.close_to_earlier();
    }

    pub(crate) fn begin_history(&mut self, now: Instant) {
        if self.past.history.since == 0 {
            self.past.history.since = self.time(now);
        }
        if self.past.coverage == Some(Coverage::NOT_BEGUN) {
            self.past.coverage = Some(Coverage::begun_at(self.time(now)));
        }
    }

    /// Lets claims of other nodes wait until this store has taken its saved values.
    pub(crate) fn expect_files(&mut self, now: Instant) {
        self.durability.locked_at = now;
        self.past.has_files = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::stored::log::Checkpoint;

    #[test]
    fn an_import_shuts_out_earlier_files_and_forgets_nothing_that_other_stores_know() {
        let retired = Checkpoint {
            at: 90,
            complete_until: 90,
            history: History { since: 10, forgotten: 0 },
            ..Checkpoint::default()
        };
        let mut importer = History { since: 100, forgotten: 0 };
        importer.close_to_earlier();
        importer.hear(retired.history);
        assert!(importer.covers(&retired) && importer.forgotten > retired.complete_until);
        importer.hear(History { since: 100, forgotten: 500 });
        assert_eq!(importer, History { since: 1, forgotten: 500 });
    }
}
