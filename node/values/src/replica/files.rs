//! A start from saved values, and the batches for the files. These need all parts of the replica.

use std::time::Duration;

use swimring_membership::Instant;

use super::Replica;
use super::outages::Losses;
use super::saving::blocks::Batch;
use super::saving::reading::Reader;
use super::saving::start::{Resumption, StartStatus};
use super::saving::taking::Taking;

impl<W> Replica<W> {
    /// What to tell a store that starts, apart from this node's files.
    pub(crate) fn start_status(&self, now: Instant) -> StartStatus {
        let mut status = StartStatus { time: self.stored.time(now), ..StartStatus::default() };
        status.addendum.members = Some(self.moving.members());
        // A store that is just taking its files does not serve yet.
        if !self.stored.past.has_files {
            status.history = self.stored.history(now);
            status.addendum.losses = Losses {
                outages: self.moving.outages.gaps().told(now),
                missing: self.moving.outages.missing().told(now),
            };
        }
        status
    }

    /// Continues the time, the history and the gaps of the saved values. To be called before they are taken.
    pub(crate) fn continue_history(&mut self, now: Instant, resumption: &Resumption) {
        self.saving.continue_history(now, &mut self.stored, resumption);
        self.moving.continue_outages(
            now,
            &self.stored,
            resumption.losses_with_lacking(),
            resumption.lacking.keys().copied(),
        );
    }

    /// Takes the entries of one group of saved values, whatever the limits say. Returns how many values it has left out.
    pub(crate) fn take_saved(&mut self, now: Instant, reader: &mut Reader, group: usize, taking: Taking) -> usize {
        let mut left_out = 0;
        for mut change in reader.entries.take_group(group) {
            if taking.doubts(&change) && !self.moving.outages.gaps().cover(change.place, change.copies) {
                left_out += usize::from(!change.is_deleted);
                continue;
            }
            self.saving.restore_deadline(now, &self.stored, &mut change, taking);
            self.moving.take_saved_entry(now, &mut self.stored, change);
        }
        left_out
    }

    pub(crate) fn resume(&mut self, now: Instant, time_of_day: Duration, has_files_to_replace: bool) {
        self.saving.resume(now, &mut self.stored, time_of_day, has_files_to_replace);
        self.moving.check_all(now);
    }

    /// Whether changes are missing in the files and in the log.
    pub(crate) fn has_unsaved(&self) -> bool {
        self.stored.entries.log.has_gap
    }

    pub(crate) fn take_batch(
        &mut self,
        now: Instant,
        time_of_day: Duration,
        hash_sample: u64,
        copies: u8,
    ) -> Option<Batch> {
        if self.saving.follow_clock(now, &mut self.stored, time_of_day) {
            // Timers may be due.
            self.moving.check_all(now);
        }
        self.saving.take_batch(now, &mut self.stored, &self.moving.outages, time_of_day, hash_sample, copies)
    }
}
