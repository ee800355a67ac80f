//! Whether a store has saved the entries that it has taken from other stores.
//!
//! The only owner of a cluster lets a leaving node drop an entry only then. If it crashed earlier, it would return with
//! files that look complete, so the entry would be missing without a gap.

use std::time::Duration;

use swimring_membership::Instant;

use crate::replica::stored::Stored;
use crate::replica::stored::durability::{SavePolicy, Step};

/// A disk that hangs or is full must not keep other nodes from leaving. Their files keep what they hand over.
const AWAITED_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Intake {
    /// The step whose batch has all that was taken.
    step: Step,
    awaited_until: Instant,
}

impl Intake {
    pub(super) fn note_taken<W>(&mut self, now: Instant, stored: &mut Stored<W>) {
        if stored.durability.policy == SavePolicy::Behind {
            *self = Self { step: stored.durability.next_step(), awaited_until: now + AWAITED_FOR };
        }
    }

    pub(super) fn awaits_disk<W>(&self, now: Instant, stored: &Stored<W>) -> bool {
        let is_saved = self.step <= stored.durability.saved_step && stored.entries.log.deferred.is_empty();
        !is_saved && now < self.awaited_until
    }
}
