//! Turns epochs on and off as the voters decide, and tells the voters whether the store is ready for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{Instant, NodeId};
use swimring_proto::epochs::{Lists, Readiness, StoreStatus};

use super::Replica;
use super::epochs::Epochs;
use super::mode::Mode;
use super::outages::gaps::{OutageReport, Return};
use super::stored::budget::Level;
use super::stored::durability::SavePolicy;
use super::stored::entries::{COPIES_MAX, Entry, Room};
use super::stored::view::{Chosen, ClusterView};

/// How often, and by about how many entries, the store estimates whether more copies would fit.
const ESTIMATED_EVERY: Duration = Duration::from_secs(1);
const SAMPLE_ENTRIES: usize = 4_000;

/// What outlasts an era.
#[derive(Debug, Default)]
pub(super) struct Switch {
    /// The most copies that the settings or the maps have asked for.
    pub(super) wanted_copies: u8,
    fitting_copies: u8,
    estimate_at: Instant,
    /// The store has gone on without epochs after these, so it cannot return to them.
    ended_eras: Vec<u64>,
    /// It has voided its positions in these, because other voters have prevailed.
    left_eras: BTreeSet<u64>,
    last_request: u64,
}

impl<W> Replica<W> {
    /// Follows a new view. To be called before any operation runs under it.
    pub(crate) fn follow(&mut self, now: Instant, view: ClusterView) {
        self.follow_members_for_room(now, &view);
        let view = Arc::new(view);
        self.stored.follow(Arc::clone(&view));
        let chosen = view.majority.as_ref().and_then(|majority| majority.chosen.clone());
        let chosen = chosen.filter(|chosen| !self.switch.ended_eras.contains(&chosen.lists.era()));
        let era_before = self.scheme().map(|scheme| scheme.era);
        let awaited = self.end_other_era(chosen.as_ref().map(|chosen| &chosen.lists));
        if let Some(chosen) = &chosen {
            self.begin_era(now, &view, chosen, era_before);
        }
        match &mut self.mode {
            Mode::Epochs(epochs, retired) => {
                let chosen = chosen.expect("an era ends with its lists");
                if chosen.lists.is_settled() {
                    // A start from the files without epochs has to know where the values are.
                    retired.outages.note_restored(now, self.stored.time(now), &chosen.ring, |_, _| Return::WithValues);
                }
                epochs.follow(now, &mut self.stored, Arc::clone(&view), chosen);
            }
            Mode::Moving(moving) => {
                moving.follow(now, &mut self.stored, Arc::clone(&view));
                if let Some(awaited) = awaited {
                    let outages = awaited.into_iter().map(OutageReport::of_unknown_member).collect();
                    moving.outages.hear(now, &view.ring, outages);
                }
            }
        }
        self.mode.transfers_mut().follow(now, &view);
        self.take_transferred(now, &[]);
        self.saving.follow(&mut self.stored, &view);
    }

    /// Ends the present era unless these lists continue it. Returns the absent holders for which it has waited.
    fn end_other_era(&mut self, lists: Option<&Lists>) -> Option<Vec<NodeId>> {
        let Mode::Epochs(epochs, retired) = &mut self.mode else { return None };
        let era = epochs.positions.scheme.era;
        if lists.is_some_and(|lists| lists.era() == era && !lists.precedes_reset_to(epochs.followed())) {
            return None;
        }
        let awaited = epochs.awaited_nodes();
        epochs.close(&mut self.stored);
        if lists.is_none() {
            self.switch.ended_eras.push(era);
        } else if epochs.followed() > 0 {
            self.switch.left_eras.insert(era);
        }
        self.switch.last_request = epochs.last_request();
        self.switch.wanted_copies = epochs.wanted_copies;
        self.stored.durability.predecessors.clear();
        self.stored.entries.log.has_positions = false;
        self.mode = Mode::Moving(Box::new(retired.resume(self.stored.config)));
        Some(awaited)
    }

    /// Does nothing if epochs are on.
    fn begin_era(&mut self, now: Instant, view: &Arc<ClusterView>, chosen: &Arc<Chosen>, era_before: Option<u64>) {
        let Mode::Moving(moving) = &mut self.mode else { return };
        let stored = &mut self.stored;
        stored.entries.log_removal_of_moved(now, Duration::ZERO);
        stored.entries.log_deferred(usize::MAX);
        stored.entries.log.has_positions = true;
        let mut epochs = Epochs::new(stored, Arc::clone(view), Arc::clone(chosen), self.switch.last_request);
        epochs.wanted_copies = self.switch.wanted_copies;
        epochs.note_copies(self.switch.wanted_copies);
        let (retired, callers) = moving.retire(stored);
        for (key_hash, caller) in callers {
            epochs.inherit(now, key_hash, caller);
        }
        if self.switch.left_eras.contains(&chosen.lists.era()) {
            epochs.begin_again();
            // The files may still have positions of this era.
            if stored.entries.log.is_on() {
                self.saving.abandon_log(stored);
            }
        }
        if era_before == Some(chosen.lists.era()) {
            epochs.note_undone_reset();
        }
        // This node was in a second cluster, whose values give way.
        if era_before.is_some() && !stored.entries.is_empty() {
            epochs.set_files_aside(stored);
            if let Some(own) = &view.own {
                epochs.note_loss(now, own.name.to_string());
            }
        }
        self.mode = Mode::Epochs(Box::new(epochs), Box::new(retired));
    }

    /// Sets how many copies the store's own services want, and whether it saves. To be called before the first view.
    pub(crate) fn configure(&mut self, copies: u8, policy: SavePolicy) {
        self.switch.wanted_copies = copies;
        self.stored.durability.policy = policy;
        self.stored.past.is_loading = policy != SavePolicy::Never;
    }

    pub(crate) fn follows_epochs(&self) -> bool {
        matches!(self.mode, Mode::Epochs(..))
    }

    pub(crate) fn status(&self) -> StoreStatus {
        let moving = match &self.mode {
            Mode::Epochs(epochs, _) => return epochs.status(&self.stored),
            Mode::Moving(moving) => moving,
        };
        let past = &self.stored.past;
        let is_blank = !past.has_files && past.history.since == 0 && self.stored.entries.is_empty();
        let majority = self.stored.view.as_ref().and_then(|view| view.majority.as_ref());
        let has_gap = || !moving.outages.gaps().awaited(None, self.switch.wanted_copies).is_empty();
        let readiness = match (is_blank, past.is_loading) {
            _ if majority.is_none_or(|majority| majority.chosen.is_some()) => Readiness::Unable,
            (true, true) => Readiness::Starting,
            (true, false) => Readiness::Blank,
            (false, false) if moving.has_passed_barrier() && !has_gap() => Readiness::Ready,
            (false, _) => Readiness::Busy,
        };
        StoreStatus {
            readiness,
            wanted_copies: self.switch.wanted_copies.min(COPIES_MAX as u8),
            fitting_copies: self.switch.fitting_copies,
            has_values: !self.stored.entries.is_empty(),
            ..StoreStatus::default()
        }
    }

    /// Under epochs, all values get the same number of copies. Finds out how many this store could take.
    pub(super) fn estimate_fitting_copies(&mut self, now: Instant) {
        let Some(view) =
            self.stored.view.as_ref().filter(|view| view.majority.is_some() && now >= self.switch.estimate_at)
        else {
            return;
        };
        self.switch.estimate_at = now + ESTIMATED_EVERY;
        let entries = &self.stored.entries;
        let stride = (entries.len() / SAMPLE_ENTRIES).max(1);
        let sample = || {
            (0..self.stored.config.layout.groups())
                .step_by(stride)
                .flat_map(|group| entries.group(group))
                .filter(|entry| !entry.is_deleted())
        };
        let holders = |copies: u8| (usize::from(copies) + 1).min(view.ring.members().len().max(1));
        let fits = |copies: &u8| {
            let growth = |entry: &Entry| {
                holders(*copies).saturating_sub(holders(entry.copies())) as f64 / holders(entry.copies()) as f64
            };
            let sum = |size: fn(&Entry) -> usize| {
                sample().map(|entry| growth(entry) * size(entry) as f64).sum::<f64>().ceil() as usize * stride
            };
            let room = Room { entries: sum(|_| 1), bytes: sum(Entry::bytes) };
            room.entries == 0 || entries.fits(room, Level::Clients)
        };
        self.switch.wanted_copies = sample().map(Entry::demanded_copies).fold(self.switch.wanted_copies, u8::max);
        self.switch.fitting_copies = (0..=COPIES_MAX as u8).rfind(fits).unwrap_or(0);
    }
}
