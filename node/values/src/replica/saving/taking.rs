//! How a store takes saved entries at its start, and by which clock it judges their deadlines.

use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::footprint::log_bytes_max;

use super::Saving;
use super::notes::Moment;
use super::rewrite::Rewrite;
use super::start::{Resumption, Saved};
use crate::replica::stored::entries::{Change, deletion_ends};
use crate::replica::stored::versions::{EARLIEST_TIME, written_at};
use crate::replica::stored::{Stored, VersionRef};

/// The changes that wait for the disk take at most one of so many parts of the budget, unless that holds no long value.
const LOG_PARTS_OF_BUDGET: usize = 16;
const LOG_BYTES_MIN: usize = 20 << 20;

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

impl Taking {
    pub(crate) fn doubts(self, change: &Change) -> bool {
        self.doubted_until.is_some_and(|until| written_at(change.version) <= until)
    }
}

impl Saving {
    /// Continues the time and the history of the saved values.
    pub(crate) fn continue_history<W>(&mut self, now: Instant, stored: &mut Stored<W>, resumption: &Resumption) {
        stored.clock.hear(now, resumption.time_of_others);
        // The files of a cluster that began with 0.1.1 count from the uptime of a machine.
        if (1..EARLIEST_TIME.as_nanos() as u64).contains(&resumption.time_of_files) {
            stored.clock.begin();
        }
        stored.clock.hear(now, resumption.time_of_files);
        stored.past.history.hear(resumption.history);
        self.complete_until = resumption.complete_until;
        stored.past.coverage = Some(resumption.coverage_at(stored.time(now)));
        stored.past.downtime = resumption.downtime;
        self.logged_until = stored.time(now);
        self.is_exact = stored.entries.is_empty() && stored.entries.deleted() == 0;
    }

    /// Decides how to take the entries of one node's files. `is_own`: the node continues with them.
    pub(crate) fn begin_taking<W>(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        time_of_day: Duration,
        resumption: &Resumption,
        saved: &Saved,
        is_own: bool,
    ) -> Taking {
        let time_of_day_ms = time_of_day.as_millis() as u64;
        let time = stored.time(now);
        let written = saved.facts.written;
        let present_ms = written.map_or(time_of_day_ms, |written| written.present_ms(time, time_of_day_ms));
        if is_own {
            self.clock_offset_ms = Some(offset_ms(now, present_ms) as u64);
        }
        if let Some(saved) = written.filter(|written| time_of_day_ms < written.time_of_day_ms) {
            let offset_ms = offset_ms(now, time_of_day_ms);
            let clock = UnsetClock { saved, taken_at: now, taken_time: time, offset_ms, deadlines: Vec::new() };
            self.unset_clock.get_or_insert(clock);
        }
        let is_doubtful = resumption.is_doubtful(saved);
        Taking { present_ms, began: now, doubted_until: is_doubtful.then_some(resumption.history.forgotten) }
    }

    /// Notes that the files have an entry which the store has not taken.
    pub(crate) fn note_left_out(&mut self) {
        self.is_exact = false;
    }

    /// Turns the saved deadline of an entry into one by the node's clock.
    pub(crate) fn restore_deadline<W>(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        change: &mut Change,
        taking: Taking,
    ) {
        if change.is_deleted {
            change.expires = Some(deletion_ends(now));
        } else if let Some(deadline_ms) = change.expires.map(Instant::as_millis) {
            // A value that has expired stays as a tombstone, so that no earlier version of its key comes back.
            let left = Duration::from_millis(deadline_ms.saturating_sub(taking.present_ms));
            change.expires = Some(taking.began + left);
            self.remember_deadline(stored, change, taking.began + left);
        }
    }

    fn remember_deadline<W>(&mut self, stored: &Stored<W>, change: &Change, deadline: Instant) {
        let group = stored.group(change.place);
        if let Some(clock) = &mut self.unset_clock {
            let key = stored.entries.key_number(change.content.key());
            clock.deadlines.push((VersionRef { group, key, version: change.version }, deadline));
        }
    }

    /// Ends the start: the store has all its saved values, answers claims, and logs its changes.
    pub(crate) fn resume<W>(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        time_of_day: Duration,
        has_files_to_replace: bool,
    ) {
        self.is_exact &= !has_files_to_replace;
        stored.past.has_files = false;
        stored.past.is_loading = false;
        self.saved_revision = None;
        let within_budget = (stored.entries.budget.room() / LOG_PARTS_OF_BUDGET).max(LOG_BYTES_MIN);
        stored.entries.log.changes_max = log_bytes_max(stored.config.limits.bytes_max).min(within_budget);
        let of_machine = offset_ms(now, time_of_day.as_millis() as u64) as u64;
        stored.entries.log.begin(*self.clock_offset_ms.get_or_insert(of_machine));
    }

    /// Follows the machine's clock. If it was not set at the start and is now, the time for which the cluster was down passes. Returns whether it has.
    pub(crate) fn follow_clock<W>(&mut self, now: Instant, stored: &mut Stored<W>, time_of_day: Duration) -> bool {
        self.unset_clock.take_if(|clock| clock.taken_at + CLOCK_SET_WITHIN <= now);
        let Some(clock) = &mut self.unset_clock else { return false };
        let time_of_day_ms = time_of_day.as_millis() as u64;
        let offset_before_ms = std::mem::replace(&mut clock.offset_ms, offset_ms(now, time_of_day_ms));
        if clock.offset_ms - offset_before_ms <= JUMP_MIN_MS {
            return false;
        }
        let Some(time) = clock.saved.time_at(time_of_day_ms) else { return false };
        let counted = Duration::from_nanos(clock.taken_time) + now.since(clock.taken_at);
        let downtime = Duration::from_nanos(time).saturating_sub(counted);
        for (taken, deadline) in std::mem::take(&mut clock.deadlines) {
            stored.entries.expire_by(taken.group.into(), taken.key, taken.version, deadline - downtime);
        }
        self.unset_clock = None;
        stored.clock.hear(now, time);
        // The files have the earlier deadlines.
        self.is_exact = false;
        self.rewrite = self.rewrite.take().map(|_| Rewrite::default());
        true
    }
}
