//! What a store saves in files, and how it takes saved values back. `FILES.md` describes the files.
//!
//! The store adds each change to a `Log`, which the driver appends to a file. From time to time the store rewrites all
//! entries, so that older files can go. At a start, [`reading`] replays the files, and `start` decides whether they are current.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instant, Name, NodeId};

use self::blocks::{Batch, Trailer};
use self::notes::{Moment, Stamp};
use self::rewrite::{PIECE_BYTES, Rewrite};
use self::taking::UnsetClock;
use super::outages::Outages;
use super::stored::Stored;
use super::stored::durability::SavePolicy;
use super::stored::log::Checkpoint;
use super::stored::past::Coverage;
use super::stored::positions::Positions;
use super::stored::view::ClusterView;

pub(crate) mod blocks;
#[cfg(test)]
mod golden;
pub(crate) mod notes;
pub mod reading;
mod rewrite;
pub(crate) mod start;
pub(crate) mod taking;

/// The least that a rewrite adds to a batch. Changes wait for the disk behind it.
const REWRITE_BATCH_BYTES_MIN: usize = 4 << 20;
/// The same if replies wait for each batch. A disk of 20 MB/s takes 50 ms for it.
const AWAITED_BATCH_BYTES_MIN: usize = 1 << 20;

/// How many bytes of deferred entries one batch gets.
const DEFERRED_BATCH_BYTES: usize = 8 << 20;
/// A rewrite has to repeat what has just moved, in one batch. So a compaction waits until that is little.
const MOVED_BYTES_MAX: usize = 8 << 20;
/// How long the files keep what has moved to other nodes. These have it in memory only at first.
const KEPT_FOR: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Saving {
    /// See [`Checkpoint::complete_until`].
    complete_until: u64,
    /// Whether the files have nothing but the present entries, apart from the log.
    is_exact: bool,
    rewrite: Option<Rewrite>,
    /// Up to this time, the files lack no change.
    logged_until: u64,
    /// The revision of the outages that the files have. `None`: the next batch has to say who is lost in any case.
    saved_revision: Option<u64>,
    /// The clock of the files minus the node's clock, in milliseconds. See [`Moment::file_time_ms`].
    clock_offset_ms: Option<u64>,
    unset_clock: Option<UnsetClock>,
    /// The members whose files a start of the whole cluster needs.
    members: BTreeMap<NodeId, Name>,
}

impl Saving {
    /// Follows the present members that have a weight, this node included.
    pub(super) fn follow<W>(&mut self, stored: &mut Stored<W>, view: &ClusterView) {
        // What a node without keys drops stays in its files. If the whole cluster stops, no value then depends on the disk of the last node.
        let keeps_files = !stored.owns_keys();
        stored.entries.log.omits_removals = keeps_files;
        if keeps_files && !stored.entries.log.has_gap {
            self.rewrite = None;
        }
        // A store that saves nothing would never forget them.
        if stored.durability.policy != SavePolicy::Never {
            for member in view.present().filter(|member| member.has_weight) {
                self.members.insert(member.process.node, member.name.clone());
            }
        }
    }

    /// Whether only a rewrite can bring the files up to date. `is_large`: they are much larger than the entries.
    pub(crate) fn needs_rewrite<W>(&self, stored: &Stored<W>, is_large: bool) -> bool {
        let would_shrink = is_large && !stored.entries.log.keeps_moved_above(MOVED_BYTES_MAX);
        let is_wanted = stored.owns_keys() && (would_shrink || !self.is_exact) && !stored.entries.log.has_drafts();
        self.rewrite.is_none() && (is_wanted || stored.entries.log.has_gap)
    }

    /// Begins to add all entries to the log. Once they are written, earlier files are not needed.
    pub(crate) fn begin_rewrite<W>(&mut self, stored: &mut Stored<W>) {
        stored.entries.log.begin(self.clock_offset_ms.expect("the store has resumed"));
        self.rewrite = Some(Rewrite::default());
        self.saved_revision = None;
    }

    /// Up to how many bytes a rewrite fills the next batch. It adds twice as much as the changes, so that it ends however fast they come.
    pub(crate) fn rewrite_batch_bytes<W>(&self, stored: &Stored<W>) -> usize {
        let log = &stored.entries.log;
        let is_awaited = stored.durability.policy == SavePolicy::Synced && !log.has_gap;
        let bytes_min = if is_awaited { AWAITED_BATCH_BYTES_MIN } else { REWRITE_BATCH_BYTES_MIN };
        log.len() + (2 * log.changed_bytes()).min(log.changes_max / 4).max(bytes_min)
    }

    /// Does a little of a rewrite, unless the log has `bytes_max`. Returns whether it has done something.
    pub(crate) fn continue_rewrite<W>(
        &mut self,
        stored: &mut Stored<W>,
        positions: Option<&Positions>,
        bytes_max: usize,
    ) -> bool {
        let Some(rewrite) = self.rewrite.as_mut().filter(|_| stored.entries.log.is_on()) else { return false };
        let until = bytes_max.min(stored.entries.log.len() + PIECE_BYTES);
        let mut has_advanced = false;
        stored.entries.log.is_rewriting = true;
        while rewrite.group < stored.config.layout.groups() && stored.entries.log.len() < until {
            rewrite.log_piece(&mut stored.entries, positions, stored.config.message_bytes_max);
            has_advanced = true;
        }
        stored.entries.log.is_rewriting = false;
        has_advanced
    }

    /// Notes that the last batch of a rewrite is written, and that earlier files no longer count.
    pub(crate) fn end_rewrite<W>(&mut self, stored: &mut Stored<W>) {
        if self.rewrite.take().is_some() && stored.entries.log.is_on() {
            self.is_exact = stored.owns_keys();
            stored.entries.log.has_gap = false;
        }
    }

    /// Notes that a batch could not be written.
    pub(crate) fn abandon_log<W>(&mut self, stored: &mut Stored<W>) {
        stored.entries.log.abandon();
        self.is_exact = false;
        self.rewrite = None;
    }

    /// Takes what has to be written. `None`: the log has overflowed, or was abandoned.
    pub(super) fn take_batch<W>(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        outages: &Outages,
        time_of_day: Duration,
        hash_sample: u64,
        copies: u8,
    ) -> Option<Batch> {
        stored.entries.log_removal_of_moved(now, KEPT_FOR);
        // The earlier files go with the last batch of a rewrite.
        let ends_rewrite = self.rewrite.as_ref().is_some_and(|rewrite| rewrite.group == stored.config.layout.groups());
        stored.entries.log_deferred(if ends_rewrite { usize::MAX } else { DEFERRED_BATCH_BYTES });
        let has_all = stored.entries.log.deferred.is_empty();
        let rewritten = self.rewrite.as_ref().map(|_| ends_rewrite);
        if ends_rewrite {
            stored.entries.log.is_rewriting = true;
            stored.entries.log_moved(now);
            stored.entries.log.is_rewriting = false;
        }
        if !stored.entries.log.is_on() {
            self.abandon_log(stored);
            return None;
        }
        let at = stored.time(now).max(stored.versions.last());
        self.is_exact &= !std::mem::take(&mut stored.entries.log.has_omitted);
        if has_all && self.is_exact && stored.past.has_caught_up && stored.owns_keys() {
            self.complete_until = at;
        }
        self.forget_members(now, stored, outages, copies);
        let complete_until = self.complete_until;
        let mut history = stored.history(now);
        // Files that lag behind must not outdate themselves.
        history.forgotten = history.forgotten.min(complete_until);
        let members = self.members.values().map(Name::to_string).collect();
        let mut checkpoint = Checkpoint { hash_sample, at, complete_until, history, copies, members };
        if !stored.owns_keys() && stored.view.as_ref().is_some_and(|view| !view.ring.members().is_empty()) {
            // Other nodes continue without this one. Their checkpoints count, and fewer nodes than usual may have saved their values.
            checkpoint.at = complete_until;
            checkpoint.copies = 0;
        }
        let file_time_ms = now.as_millis().wrapping_add(self.clock_offset_ms?);
        let written = Moment { time: at, time_of_day_ms: time_of_day.as_millis() as u64, file_time_ms };
        if has_all && !stored.entries.log.has_gap {
            self.logged_until = at;
        }
        let coverage = Coverage { until: self.logged_until, ..stored.past.coverage.unwrap_or_default() };
        let stamp = Stamp { written, coverage, files: Vec::new() };
        let has_new_losses = self.saved_revision.replace(outages.revision()) != Some(outages.revision());
        let losses = has_new_losses.then(|| outages.saved(now));
        let trailer = Trailer {
            stamp,
            losses,
            seal: None,
            lineage: None,
            overrules_files: std::mem::take(&mut stored.durability.is_overruled),
            step: stored.durability.last_step,
            checkpoint,
            rewritten,
        };
        Some(Batch { records: stored.entries.log.take(), trailer })
    }

    /// Forgets the members that are gone, unless some values may be in their files only. A node without keys cannot know.
    fn forget_members<W>(&mut self, now: Instant, stored: &Stored<W>, outages: &Outages, copies: u8) {
        let Some(view) = stored.view.as_ref().filter(|_| stored.owns_keys()) else { return };
        self.members.retain(|node, _| {
            let is_present = *node == stored.config.me || view.others.contains_key(node);
            is_present || outages.missing().is_down(now, *node) && outages.gaps().depend_on(*node, copies)
        });
    }
}
