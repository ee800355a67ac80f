//! A start from saved values, and the batches for the files. These need all parts of the replica.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::Instant;

use super::Replica;
use super::mode::Mode;
use super::moving::Moving;
use super::saving::blocks::Batch;
use super::saving::reading::Reader;
use super::saving::start::{Resumption, StartStatus};
use super::saving::taking::Taking;
use super::stored::durability::{SavePolicy, Seal, Step};
use super::stored::lineage::Lineage;
use super::stored::positions::Scheme;

/// For how many of the earliest and of the latest processes a store vouches while no epoch settles.
const PREDECESSORS_AT_EACH_END: usize = 64;

impl<W> Replica<W> {
    /// What to tell a store that starts, apart from this node's files.
    pub(crate) fn start_status(&self, now: Instant) -> StartStatus {
        let mut status = StartStatus { time: self.stored.time(now), ..StartStatus::default() };
        status.addendum.members = Some(self.mode.moving().map_or(0, Moving::members));
        status.lists = self.mode.epochs().map(|epochs| (epochs.lists().era(), epochs.list_digests().clone()));
        // A store that is just taking its files does not serve yet.
        if !self.stored.past.has_files {
            status.history = self.stored.history(now);
            status.downtime = self.stored.past.downtime;
            status.addendum.losses = self.mode.outages().told(now);
        }
        status
    }

    /// Continues the time, the history and the gaps of the saved values. To be called before they are taken.
    pub(crate) fn continue_history(&mut self, now: Instant, resumption: &Resumption) {
        self.saving.continue_history(now, &mut self.stored, resumption);
        let Mode::Moving(moving) = &mut self.mode else { return };
        moving.continue_outages(
            now,
            &self.stored,
            resumption.losses_with_lacking(),
            resumption.lacking.keys().copied(),
        );
    }

    /// Whether these files are from a cluster or a reset that has given way to the present voters. Their positions are void then.
    pub(crate) fn overrule_foreign(&mut self, reader: &mut Reader) -> bool {
        let Mode::Epochs(epochs, _) = &mut self.mode else { return false };
        let lists = epochs.lists();
        let Some(positions) = &reader.positions else { return false };
        let is_of_era = positions.scheme.era == lists.era();
        let is_of_refused_reset = is_of_era && lists.precedes_reset_to(positions.last_stamp());
        // Until an epoch is settled, the owners merge the values from before the era.
        let is_foreign = is_of_refused_reset || !is_of_era && lists.settled() > 0;
        if is_of_refused_reset {
            epochs.note_undone_reset();
        }
        if is_foreign {
            reader.positions = None;
            reader.seal = None;
            if !reader.entries.is_empty() {
                epochs.set_files_aside(&mut self.stored);
            }
        }
        is_foreign
    }

    /// Whether these files are from epochs that were chosen again. Their stamps then rank below the cluster's.
    pub(crate) fn overrule_forked(&mut self, reader: &mut Reader, resumption: &Resumption) -> bool {
        let Mode::Epochs(epochs, _) = &mut self.mode else { return false };
        let scheme = epochs.positions.scheme;
        let Some(positions) = reader.positions.as_mut().filter(|saved| saved.scheme == scheme) else { return false };
        let of_era = resumption.lists.iter().filter(|(era, _)| *era == scheme.era);
        let forks = of_era.filter_map(|(_, lists)| Some((reader.lineage.fork_from(lists)?, lists)));
        let Some((fork, lists)) = forks.min() else { return false };
        reader.lineage.lists = lists.clone();
        if fork <= positions.last_stamp() {
            epochs.note_followed(positions.last_stamp());
            epochs.set_files_aside(&mut self.stored);
            positions.rank_below(fork);
        }
        true
    }

    /// To be called once all files are taken. `saved` has those that are not foreign, by the names of their nodes.
    pub(crate) fn continue_lineages(&mut self, saved: BTreeMap<String, Lineage>) {
        if let Mode::Epochs(epochs, _) = &mut self.mode {
            epochs.continue_lineages(&mut self.stored, saved);
        }
    }

    /// Takes the entries of one group of saved values, whatever the limits say. Returns how many values it has left out.
    pub(crate) fn take_saved(&mut self, now: Instant, reader: &mut Reader, group: usize, taking: Taking) -> usize {
        let moving = match &mut self.mode {
            Mode::Moving(moving) => moving,
            Mode::Epochs(epochs, _) => {
                let mut entries = reader.entries.take_group(group);
                for saved in &mut entries {
                    self.saving.restore_deadline(now, &self.stored, &mut saved.change, taking);
                }
                epochs.take_saved(now, &mut self.stored, group as u16, reader.positions.as_ref(), entries);
                return 0;
            }
        };
        let mut left_out = 0;
        for mut saved in reader.entries.take_group(group) {
            let change = &mut saved.change;
            if taking.doubts(change) && !moving.outages.gaps().cover(change.place, change.copies) {
                left_out += usize::from(!change.is_deleted);
                self.saving.note_left_out();
                continue;
            }
            self.saving.restore_deadline(now, &self.stored, change, taking);
            moving.take_saved_entry(now, &mut self.stored, saved);
        }
        left_out
    }

    pub(crate) fn resume(&mut self, now: Instant, time_of_day: Duration, has_files_to_replace: bool) {
        self.saving.resume(now, &mut self.stored, time_of_day, has_files_to_replace);
        match &mut self.mode {
            Mode::Moving(moving) => {
                moving.check_all(now);
                moving.expect_prefill(now);
            }
            Mode::Epochs(epochs, _) => {
                // New notes would not follow from what this node's own files have.
                if has_files_to_replace {
                    self.saving.abandon_log(&mut self.stored);
                }
                epochs.begin_epoch(now, &mut self.stored);
            }
        }
    }

    /// What positions have to refer to, under epochs.
    pub(crate) fn scheme(&self) -> Option<Scheme> {
        self.mode.epochs().map(|epochs| epochs.positions.scheme)
    }

    /// Lets the store vouch for the processes whose files it has taken under its present scheme.
    pub(crate) fn inherit(&mut self, seal: &Seal) {
        if seal.scheme.is_none() || seal.scheme == self.scheme() {
            let predecessors = &mut self.stored.durability.predecessors;
            let is_current =
                |process: &&u64| self.mode.epochs().is_none_or(|epochs| !epochs.has_old_files_of(**process));
            predecessors.extend(seal.complete_for.iter().filter(is_current));
            // In a crash loop, the first ones were owners, and perhaps the last.
            if predecessors.len() > 2 * PREDECESSORS_AT_EACH_END {
                predecessors.drain(PREDECESSORS_AT_EACH_END..predecessors.len() - PREDECESSORS_AT_EACH_END);
            }
        }
    }

    pub(crate) fn continue_rewrite(&mut self, bytes_max: usize) -> bool {
        self.saving.continue_rewrite(&mut self.stored, self.mode.epochs().map(|epochs| &epochs.positions), bytes_max)
    }

    /// Confirms nothing more, so that the last batch can say that the files are complete.
    pub(crate) fn close(&mut self) {
        self.stored.entries.log_deferred(usize::MAX);
        if let Mode::Epochs(epochs, _) = &mut self.mode {
            epochs.close(&mut self.stored);
        }
    }

    /// Notes that the batch with this step is on the disk.
    pub(crate) fn note_saved(&mut self, now: Instant, step: Step) {
        if !self.has_unsaved() {
            self.stored.durability.saved_step = step;
            let saved = self.unsynced.partition_point(|(awaited, _)| *awaited <= step);
            self.stored.released.extend(self.unsynced.drain(..saved).map(|(_, caller)| caller));
        }
        if let Mode::Epochs(epochs, _) = &mut self.mode {
            epochs.on_saved(now, &mut self.stored);
        }
    }

    /// Without epochs: lets a caller wait until this store's writes so far are on its disk, if it syncs.
    pub(crate) fn await_disk(&mut self, caller: impl FnOnce() -> W) {
        let step = self.stored.durability.last_step;
        if !self.stored.durability.may_confirm(step) {
            self.unsynced.push((step, caller()));
        }
    }

    fn seal(&self) -> Option<Seal> {
        let syncs = self.stored.durability.policy == SavePolicy::Synced;
        let has_ended = self.mode.epochs().is_some_and(|epochs| epochs.is_closed()) && !self.has_unsaved();
        let mut complete_for =
            if self.follows_epochs() { self.stored.durability.predecessors.clone() } else { Vec::new() };
        complete_for.extend((syncs || has_ended).then_some(self.stored.config.process_id));
        (self.follows_epochs() || syncs && self.stored.past.history.since == 0)
            .then(|| Seal { scheme: self.scheme(), complete_for })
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
        if self.saving.follow_clock(now, &mut self.stored, time_of_day)
            && let Mode::Moving(moving) = &mut self.mode
        {
            // Timers may be due.
            moving.check_all(now);
        }
        let mut batch =
            self.saving.take_batch(now, &mut self.stored, self.mode.outages(), time_of_day, hash_sample, copies)?;
        batch.trailer.seal = self.seal();
        if let Mode::Epochs(epochs, _) = &mut self.mode {
            batch.trailer.lineage = epochs.take_unsaved_lineage(&self.stored, batch.trailer.rewritten == Some(true));
        }
        Some(batch)
    }
}
