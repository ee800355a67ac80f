//! How a store takes saved entries at its start, and by which clock it judges their deadlines.

use std::time::Duration;

use swimring_membership::codec::Slice;
use swimring_membership::{Instance, Instant};
use swimring_proto::footprint::log_bytes_max;

use super::notes::Moment;
use super::reading::Reader;
use super::start::{Resumption, Saved};
use crate::replica::Replica;
use crate::replica::entries::{Change, deletion_ends};
use crate::replica::guesses::{EARLIEST_TIME, written_at};
use crate::replica::message::Item;
use crate::replica::peer::VersionRef;

/// The deadlines that were taken while the machine's clock showed an earlier time than the files. The store then cannot know for how
/// long the cluster was down.
#[derive(Debug)]
pub(super) struct UnsetClock {
    saved: Moment,
    /// When they were taken, by the node's clock and in HLC time.
    taken_at: Instant,
    taken_time: u64,
    /// What the machine's clock showed at the last reading, minus the node's clock.
    offset_ms: i64,
    deadlines: Vec<(VersionRef, Instant)>,
}

/// A clock that is not set by then probably never will be.
const CLOCK_SET_WITHIN: Duration = Duration::from_secs(3_600);
/// A clock that goes forward by more between two readings has been set.
const JUMP_MIN_MS: i64 = 1_000;

fn offset_ms(now: Instant, time_of_day_ms: u64) -> i64 {
    time_of_day_ms.wrapping_sub(now.as_millis()) as i64
}

/// How the entries of one node's files are taken.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Taking {
    /// The deadlines of the files count from this time of day, which was the present at `began`.
    present_ms: u64,
    began: Instant,
    /// For doubtful files: an entry up to this version may have been deleted since, and is taken only if it fills a gap.
    doubted_until: Option<u64>,
}

impl<W> Replica<W> {
    /// Continues the time, the history and the gaps of the saved values. To be called before they are taken.
    pub(crate) fn continue_history(&mut self, now: Instant, resumption: &Resumption) {
        self.clock.hear(now, resumption.time_of_others);
        // The files of a cluster that began with 0.1.1 count from the uptime of a machine.
        if (1..EARLIEST_TIME.as_nanos() as u64).contains(&resumption.time_of_files) {
            self.clock.begin();
        }
        self.clock.hear(now, resumption.time_of_files);
        self.saving.history.hear(resumption.history);
        self.saving.complete_until = resumption.complete_until;
        self.saving.coverage = Some(resumption.coverage_at(self.time(now)));
        self.saving.logged_until = self.time(now);
        self.saving.is_exact = self.entries.is_empty() && self.entries.deleted() == 0;

        let losses = resumption.losses_with_lacking();
        self.missing.hear(now, losses.missing, |node| node == self.config.me || self.peers.contains(&node));
        if let Some(view) = &self.view {
            self.gaps.hear(now, &view.ring, losses.outages);
        }
        for node in resumption.lacking.keys() {
            if *node != self.config.me && !self.peers.contains(node) {
                self.missing.note_down(now, Instance { node: *node, life: 0 });
            }
        }
        self.begin_barrier(now);
    }

    /// Decides how to take the entries of one node's files. `is_own`: the node goes on with them.
    pub(crate) fn begin_taking(
        &mut self,
        now: Instant,
        time_of_day: Duration,
        resumption: &Resumption,
        saved: &Saved,
        is_own: bool,
    ) -> Taking {
        let time_of_day_ms = time_of_day.as_millis() as u64;
        let time = self.time(now);
        let written = saved.facts.written;
        let present_ms = written.map_or(time_of_day_ms, |written| written.present_ms(time, time_of_day_ms));
        if is_own {
            self.saving.clock_offset_ms = Some(offset_ms(now, present_ms) as u64);
        }
        if let Some(saved) = written.filter(|written| time_of_day_ms < written.time_of_day_ms) {
            let offset_ms = offset_ms(now, time_of_day_ms);
            let clock = UnsetClock { saved, taken_at: now, taken_time: time, offset_ms, deadlines: Vec::new() };
            self.saving.unset_clock.get_or_insert(clock);
        }
        let is_doubtful = resumption.is_doubtful(saved);
        self.saving.is_exact &= !is_doubtful;
        Taking { present_ms, began: now, doubted_until: is_doubtful.then_some(resumption.history.forgotten) }
    }

    /// Takes the entries of one group of saved values, whatever the limits say. Returns how many values it has left out.
    pub(crate) fn take_saved(&mut self, now: Instant, reader: &mut Reader, group: usize, taking: Taking) -> usize {
        let mut left_out = 0;
        for mut change in reader.entries.take_group(group) {
            let is_doubted = taking.doubted_until.is_some_and(|until| written_at(change.version) <= until);
            if is_doubted && !self.gaps.cover(change.place, change.copies) {
                left_out += usize::from(!change.is_deleted);
                continue;
            }
            if change.is_deleted {
                change.expires = Some(deletion_ends(now));
            } else if let Some(deadline_ms) = change.expires.map(Instant::as_millis) {
                // A value that has expired stays as a tombstone, so that no earlier version of its key comes back.
                let left = Duration::from_millis(deadline_ms.saturating_sub(taking.present_ms));
                change.expires = Some(taking.began + left);
                self.remember_deadline(&change, taking.began + left);
            }
            self.take_saved_entry(now, change);
        }
        left_out
    }

    fn remember_deadline(&mut self, change: &Change, deadline: Instant) {
        let group = self.group(change.place);
        if let Some(clock) = &mut self.saving.unset_clock {
            let key = self.entries.key_number(change.content.key());
            clock.deadlines.push((VersionRef { group, key, version: change.version }, deadline));
        }
    }

    fn take_saved_entry(&mut self, now: Instant, change: Change) {
        self.versions.raise_to(written_at(change.version));
        if self.entries.find(change.place, change.content.key()).is_none() {
            return self.entries.replace(change);
        }
        let Change { place: key_hash, ref content, version, expires, writes, copies, is_deleted } = change;
        let key = Slice(content.key());
        let value = Slice(content.value());
        let ttl_ms = expires.map(|at| at.since(now).as_millis() as u64);
        let item = Item { place: key_hash.0, version, writes, copies, is_deleted, ttl_ms, key, value };
        if self.merge(now, &item, Default::default()).is_err()
            && self.entries.find(key_hash, key.0).is_some_and(|held| held.version() < version)
        {
            self.entries.replace(change);
        }
    }

    /// Ends the start: the store has all its saved values, answers claims, and logs its changes.
    pub(crate) fn resume(&mut self, now: Instant, time_of_day: Duration, has_files_to_replace: bool) {
        self.saving.is_exact &= !has_files_to_replace;
        self.saving.has_files = false;
        self.saving.has_new_losses = true;
        self.entries.log.changes_max = log_bytes_max(self.config.limits.bytes_max);
        let of_machine = offset_ms(now, time_of_day.as_millis() as u64) as u64;
        self.entries.log.begin(*self.saving.clock_offset_ms.get_or_insert(of_machine));
        self.checks.begin_all(now);
    }

    /// Follows the machine's clock. If it was not set at the start and is now, the time for which the cluster was down passes.
    pub(super) fn follow_clock(&mut self, now: Instant, time_of_day: Duration) {
        self.saving.unset_clock.take_if(|clock| clock.taken_at + CLOCK_SET_WITHIN <= now);
        let Some(clock) = &mut self.saving.unset_clock else { return };
        let time_of_day_ms = time_of_day.as_millis() as u64;
        let offset_before_ms = std::mem::replace(&mut clock.offset_ms, offset_ms(now, time_of_day_ms));
        if clock.offset_ms - offset_before_ms <= JUMP_MIN_MS {
            return;
        }
        let Some(time) = clock.saved.time_at(time_of_day_ms) else { return };
        let counted = Duration::from_nanos(clock.taken_time) + now.since(clock.taken_at);
        let downtime = Duration::from_nanos(time).saturating_sub(counted);
        for (taken, deadline) in std::mem::take(&mut clock.deadlines) {
            self.entries.expire_by(taken.group.into(), taken.key, taken.version, deadline - downtime);
        }
        self.saving.unset_clock = None;
        self.clock.hear(now, time);
        // The files have the earlier deadlines.
        self.saving.is_exact = false;
        self.saving.rewrite = self.saving.rewrite.map(|_| 0);
        // Timers may be due.
        self.checks.begin_all(now);
    }
}
