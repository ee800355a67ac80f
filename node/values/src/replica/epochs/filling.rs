//! How a store gets the further replicas that it will hold, while the epoch has fewer than the cluster wants.
//!
//! After a crash, an epoch with one copy less serves all arcs on their remaining holders. The voters raise the number again once
//! each owner has prefilled. Nothing here is needed for safety: it only decides when an epoch begins.

use std::time::Duration;

use swimring_membership::Instant;

use super::Epochs;
use crate::replica::stored::entries::COPIES_MAX;

/// How often the store looks whether its prefill has ended.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// How often it catches up while other stores still prefill.
const REPEAT_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Filling {
    /// The most copies that the settings or an epoch have had.
    usual_copies: u8,
    progress: Progress,
}

/// Within one epoch.
#[derive(Debug, Default)]
struct Progress {
    has_begun: bool,
    is_filled: bool,
    check_at: Instant,
}

impl Filling {
    pub(super) fn end_epoch(&mut self) {
        self.progress = Progress::default();
    }
}

impl<W> Epochs<W> {
    pub(crate) fn note_copies(&mut self, copies: u8) {
        self.filling.usual_copies = self.filling.usual_copies.max(copies);
    }

    /// Whether the epoch has fewer copies than usual, so that a further one has to follow.
    pub(super) fn lacks_copies(&self) -> bool {
        (1..self.filled_copies()).contains(&self.chosen.present.copies)
    }

    fn filled_copies(&self) -> u8 {
        self.wanted_copies.min(self.filling.usual_copies).min(COPIES_MAX as u8)
    }

    /// A write that asks for more copies than this waits for the next epoch.
    pub(super) fn acceptable_copies(&self) -> u8 {
        if self.lacks_copies() { self.filled_copies() } else { self.chosen.present.copies }
    }

    fn has_to_fill(&self) -> bool {
        self.is_active && self.lacks_copies() && self.own_index().is_some()
    }

    /// The most copies that the next epoch should have.
    pub(super) fn fitting_copies(&self) -> u8 {
        let is_filling = self.has_to_fill() && !self.filling.progress.is_filled;
        if is_filling { self.chosen.present.copies } else { COPIES_MAX as u8 }
    }

    pub(super) fn poll_filling_timeout(&self) -> Option<Instant> {
        self.has_to_fill().then_some(self.filling.progress.check_at)
    }

    pub(super) fn advance_filling(&mut self, now: Instant) {
        if self.poll_filling_timeout().is_none_or(|at| now < at) {
            return;
        }
        let have_all_claimed = self.claims.finished.len() + self.claims.awaited_by.len() >= self.count_owners();
        let copies = self.filled_copies();
        let progress = &mut self.filling.progress;
        progress.check_at = now + CHECK_EVERY;
        if !have_all_claimed || self.transfers.is_prefilling() {
            return;
        }
        if std::mem::take(&mut progress.has_begun) {
            progress.is_filled = true;
            progress.check_at = now + REPEAT_EVERY;
        } else {
            progress.has_begun = true;
            self.transfers.prefill_copies(now, &self.view, copies);
        }
    }
}
