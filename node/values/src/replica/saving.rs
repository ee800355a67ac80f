//! What a store saves in files, and how it takes saved values back. docs/saving.md describes the files.
//!
//! The store adds each change to a `Log`, which the driver appends to a file. From time to time the store rewrites all
//! entries, so that older files can go. At a start, [`reading`] replays the files, and `start` decides whether they are current.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instance, Instant, NodeId};

use self::log::{Batch, Checkpoint, Trailer};
use self::notes::{Losses, Moment, Stamp};
use self::start::StartStatus;
use self::taking::UnsetClock;
use super::Replica;
use super::entries::{TOMBSTONE_LIFETIME, deletion_ends};
use super::writes::EVICTED_FOR;

#[cfg(test)]
mod golden;
pub(crate) mod log;
pub(crate) mod notes;
pub mod reading;
pub(crate) mod start;
pub(crate) mod taking;

/// About how many bytes a rewrite adds to the log while it holds the store.
const REWRITE_STEP_BYTES: usize = 128 << 10;
/// The least that a rewrite adds to a batch. Changes wait for the disk behind it.
const REWRITE_BATCH_BYTES_MIN: usize = 4 << 20;

/// How long the files keep what has moved to other nodes. These have it in memory only at first.
const KEPT_FOR: Duration = Duration::from_secs(3);
/// How far the files of a healthy node may lag behind what others know of it. It writes a checkpoint every 10 s, and is suspected some
/// seconds after its end.
const LAG_MAX: Duration = Duration::from_secs(20);

/// A span of HLC time. Saved files, and the process that has read them, have what their node had at any time within it.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Coverage {
    pub(super) from: u64,
    pub(super) until: u64,
}

impl Coverage {
    /// Of the files of 0.1.2, and of a member that is known to be back.
    pub(super) const ALL: Self = Self { from: 0, until: u64::MAX };
    /// Of a directory that is empty or damaged, until the store has a time.
    const NOT_BEGUN: Self = Self { from: u64::MAX, until: 0 };

    fn until(until: u64) -> Self {
        Self { from: 0, until }
    }

    fn begun_at(time: u64) -> Self {
        if time == 0 { Self::NOT_BEGUN } else { Self { from: time, until: time } }
    }

    pub(super) fn has(self, time: u64) -> bool {
        self.from <= time && !self.ends_before(time)
    }

    fn ends_before(self, time: u64) -> bool {
        self.until.saturating_add(LAG_MAX.as_nanos() as u64) < time
    }
}

impl Default for Coverage {
    fn default() -> Self {
        Self::ALL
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
    fn is_related(self, other: Self) -> bool {
        let includes = |closed: Self, open: Self| closed.since == 1 && (1..=closed.forgotten).contains(&open.since);
        self.since == other.since || includes(self, other) || includes(other, self)
    }

    /// Takes everything from before this history for deleted. It then is the oldest of all, and earlier files are outdated.
    fn close_to_earlier(&mut self) {
        self.forgotten = self.forgotten.max(self.since);
        self.since = 1;
    }

    /// Whether the cluster with this history ran when a checkpoint was written.
    fn covers(self, checkpoint: &Checkpoint) -> bool {
        (1..=checkpoint.at.max(checkpoint.history.since)).contains(&self.since)
    }
}

#[derive(Debug, Default)]
pub(super) struct Saving {
    history: History,
    /// When the store gave up a history of its own for an older one. Its tombstones until then say nothing about the files of others.
    replaced_at: u64,
    /// Whether the node has saved values that this store has not taken or rejected yet.
    has_files: bool,
    /// Whether another node waits for more saved values, and so do the claims of this one.
    awaits_files: bool,
    /// See [`Checkpoint::complete_until`].
    complete_until: u64,
    /// Whether the files have nothing but the present entries, apart from the log.
    is_exact: bool,
    /// The next group of a rewrite.
    rewrite: Option<usize>,
    /// Of the files with which the process has started. `None`: it saves nothing.
    coverage: Option<Coverage>,
    /// Up to this time, the files lack no change.
    logged_until: u64,
    /// Whether the next batch has to say which members are lost.
    has_new_losses: bool,
    /// The clock of the files minus the node's clock, in milliseconds. See [`Moment::file_time_ms`].
    clock_offset_ms: Option<u64>,
    unset_clock: Option<UnsetClock>,
    /// Whether the store has passed a barrier as an owner. Until then, it may lack tombstones from the time in which its node was away.
    has_caught_up: bool,
    /// The members whose files a start of the whole cluster needs.
    members: BTreeMap<NodeId, String>,
}

impl Saving {
    pub(super) fn has_files(&self) -> bool {
        self.has_files
    }

    pub(super) fn coverage(&self) -> Option<Coverage> {
        self.coverage
    }

    pub(super) fn note_new_losses(&mut self) {
        self.has_new_losses = true;
    }

    pub(super) fn note_caught_up(&mut self) {
        self.has_caught_up = true;
    }
}

impl<W> Replica<W> {
    pub(crate) fn history(&self, now: Instant) -> History {
        // A store with too many tombstones drops some early. The files of nodes that are running must not count as outdated for that.
        let remembered = if self.evicted() > 0 { EVICTED_FOR } else { TOMBSTONE_LIFETIME };
        let own = self.entries.forgotten().min(self.time(now).saturating_sub(remembered.as_nanos() as u64));
        let own = if own > self.saving.replaced_at { own } else { 0 };
        History { forgotten: self.saving.history.forgotten.max(own), ..self.saving.history }
    }

    pub(super) fn hear_history(&mut self, now: Instant, other: History) {
        if (1..self.saving.history.since).contains(&other.since) && !self.saving.history.is_related(other) {
            self.saving.replaced_at = self.time(now);
        }
        self.saving.history.hear(other);
    }

    /// Notes that an operator imports values. They take the place of any that were saved before the cluster began.
    #[doc(hidden)]
    pub fn note_import(&mut self) {
        self.saving.history.close_to_earlier();
    }

    /// What to tell a store that starts, apart from this node's files.
    pub(crate) fn start_status(&self, now: Instant) -> StartStatus {
        let mut status = StartStatus { time: self.time(now), ..StartStatus::default() };
        status.addendum.members = Some(self.barrier.members());
        // A store that is just taking its files does not serve yet.
        if !self.saving.has_files {
            status.history = self.history(now);
            status.addendum.losses = Losses { outages: self.gaps.told(now), missing: self.missing.told(now) };
        }
        status
    }

    pub(super) fn begin_history(&mut self, now: Instant) {
        if self.saving.history.since == 0 {
            self.saving.history.since = self.time(now);
            self.lose_absent_voters(now);
        }
        if self.saving.coverage == Some(Coverage::NOT_BEGUN) {
            self.saving.coverage = Some(Coverage::begun_at(self.time(now)));
        }
    }

    /// Lets claims of other nodes wait until this store has [resumed](Self::resume).
    pub(crate) fn expect_files(&mut self) {
        self.saving.has_files = true;
    }

    /// Notes that a process starts with saved values that end with this checkpoint. `is_waiting`: it lacks those of other nodes.
    pub(crate) fn note_starting(&mut self, now: Instant, process: Instance, checkpoint: &Checkpoint, is_waiting: bool) {
        self.missing.expect(process, deletion_ends(now));
        self.versions.unsettle_after(checkpoint.complete_until);
        let owners = self.view.as_ref().map_or(0, |view| view.ring.members().len());
        // This node has lost its files, and has started before the others. A cluster that serves values of its own goes on.
        let began_without = !self.saving.history.covers(checkpoint) && (owners == 1 || self.entries.is_empty());
        if !began_without {
            return;
        }
        let Some(peer) = self.peers.get_mut(&process.node) else { return };
        self.saving.awaits_files |= is_waiting;
        if !std::mem::replace(&mut peer.has_earlier_values, true) {
            self.claims.stop_serving();
            self.renew_claims(now, None);
        }
    }

    /// Whether the keys of this node cannot be served until more nodes with saved values are there.
    pub(crate) fn awaits_files(&mut self) -> bool {
        self.saving.awaits_files &= !self.claims.is_empty();
        self.saving.awaits_files
    }

    /// Follows the present members that have a weight, this node included. To be called after [`observe`](Self::observe).
    pub(crate) fn observe_names(&mut self, present: impl Iterator<Item = (NodeId, String)>) {
        // What a node without keys drops stays in its files. If the whole cluster stops, no value then depends on the disk of the last node.
        let keeps_files = !self.owns_keys();
        self.entries.log.omits_removals = keeps_files;
        if keeps_files && !self.entries.log.has_gap {
            self.saving.rewrite = None;
        }
        self.saving.members.extend(present);
    }

    /// Whether only a rewrite can bring the files up to date. `is_large`: they are much larger than the entries.
    pub(crate) fn needs_rewrite(&self, is_large: bool) -> bool {
        let is_wanted = self.owns_keys() && (is_large || !self.saving.is_exact);
        self.saving.rewrite.is_none() && (is_wanted || self.entries.log.has_gap)
    }

    /// Begins to add all entries to the log. Once they are written, earlier files are not needed.
    pub(crate) fn begin_rewrite(&mut self) {
        self.entries.log.begin(self.saving.clock_offset_ms.expect("the store has resumed"));
        self.saving.rewrite = Some(0);
        self.saving.has_new_losses = true;
    }

    /// Up to how many bytes a rewrite fills the next batch. It adds twice as much as the changes, so that it ends however fast they come.
    pub(crate) fn rewrite_batch_bytes(&self) -> usize {
        let changes = self.entries.log.len();
        changes + (2 * changes).min(self.entries.log.changes_max / 4).max(REWRITE_BATCH_BYTES_MIN)
    }

    /// Does a little of a rewrite, unless the log has `bytes_max`. Returns whether it has done something.
    pub(crate) fn continue_rewrite(&mut self, bytes_max: usize) -> bool {
        let until = bytes_max.min(self.entries.log.len() + REWRITE_STEP_BYTES);
        let before = self.saving.rewrite;
        self.entries.log.is_rewriting = true;
        while let Some(group) = self.saving.rewrite.filter(|group| *group < self.config.layout.groups())
            && self.entries.log.len() < until
        {
            self.entries.log_group(group);
            self.saving.rewrite = Some(group + 1);
        }
        self.entries.log.is_rewriting = false;
        self.saving.rewrite != before
    }

    /// Notes that the last batch of a rewrite is written, and that earlier files are gone.
    pub(crate) fn end_rewrite(&mut self) {
        if self.saving.rewrite.take().is_some() && self.entries.log.is_on() {
            self.saving.is_exact = self.owns_keys();
            self.entries.log.has_gap = false;
        }
    }

    /// Notes that a batch could not be written.
    pub(crate) fn abandon_log(&mut self) {
        self.entries.log.abandon();
        self.saving.is_exact = false;
        self.saving.rewrite = None;
    }

    /// Whether changes are missing in the files and in the log.
    pub(crate) fn has_unsaved(&self) -> bool {
        self.entries.log.has_gap
    }

    /// Takes what has to be written. `None`: the log has overflowed, or was abandoned.
    pub(crate) fn take_batch(
        &mut self,
        now: Instant,
        time_of_day: Duration,
        hash_sample: u64,
        copies: u8,
    ) -> Option<Batch> {
        self.follow_clock(now, time_of_day);
        self.entries.log_removal_of_moved(now, KEPT_FOR);
        let rewritten = self.saving.rewrite.map(|group| group == self.config.layout.groups());
        if rewritten == Some(true) {
            self.entries.log.is_rewriting = true;
            self.entries.log_moved(now);
            self.entries.log.is_rewriting = false;
        }
        if !self.entries.log.is_on() {
            self.abandon_log();
            return None;
        }
        let at = self.time(now).max(self.versions.last());
        self.saving.is_exact &= !std::mem::take(&mut self.entries.log.has_omitted);
        if self.saving.is_exact && self.saving.has_caught_up && self.owns_keys() {
            self.saving.complete_until = at;
        }
        self.forget_members(now, copies);
        let complete_until = self.saving.complete_until;
        let mut history = self.history(now);
        // Files that lag behind must not outdate themselves.
        history.forgotten = history.forgotten.min(complete_until);
        let members = self.saving.members.values().cloned().collect();
        let mut checkpoint = Checkpoint { hash_sample, at, complete_until, history, copies, members };
        if !self.owns_keys() && self.view.as_ref().is_some_and(|view| !view.ring.members().is_empty()) {
            // Other nodes go on without this one. Their checkpoints count, and fewer nodes than usual may have saved their values.
            checkpoint.at = complete_until;
            checkpoint.copies = 0;
        }
        let file_time_ms = now.as_millis().wrapping_add(self.saving.clock_offset_ms?);
        let written = Moment { time: at, time_of_day_ms: time_of_day.as_millis() as u64, file_time_ms };
        if !self.entries.log.has_gap {
            self.saving.logged_until = at;
        }
        let coverage = Coverage { until: self.saving.logged_until, ..self.saving.coverage.unwrap_or_default() };
        let stamp = Stamp { written, coverage, files: Vec::new() };
        let has_new_losses = std::mem::take(&mut self.saving.has_new_losses);
        let losses = has_new_losses.then(|| Losses { outages: self.gaps.saved(now), missing: self.missing.told(now) });
        Some(self.entries.log.take(Trailer { stamp, losses, checkpoint, rewritten }))
    }

    /// Forgets the members that are gone, unless some values may be in their files only. A node without keys cannot know.
    fn forget_members(&mut self, now: Instant, copies: u8) {
        let may_lack_values = self.is_restoring() || self.toll(now, copies).is_some_and(|toll| toll.loses_values);
        let me = self.config.me;
        let owns_keys = self.owns_keys();
        self.saving.members.retain(|node, _| {
            // A member that has ended without keys and without leaving could not hand over all its values.
            let is_lost = self.missing.is_down(now, *node) && self.gaps.is_lost(*node);
            let is_needed = is_lost && (may_lack_values || !self.deaths.has(*node));
            !owns_keys || *node == me || self.peers.contains(node) || is_needed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
