//! Under epochs: which of a store's changes are on its disk, and for which processes its files are complete.

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;

use super::positions::Scheme;

/// Numbers the changes of one process, of whatever arc.
pub(crate) type Step = u64;

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum SavePolicy {
    #[default]
    Never,
    /// Replies do not wait for the disk.
    Behind,
    Synced,
}

#[derive(Debug, Default)]
pub(crate) struct Durability {
    pub(crate) policy: SavePolicy,
    pub(crate) last_step: Step,
    pub(crate) saved_step: Step,
    /// The earlier processes whose complete files this one has.
    pub(crate) predecessors: Vec<u64>,
    /// They had ended by this time, at which this process held the lock of the files.
    pub(crate) locked_at: Instant,
    /// Whether the files may have acknowledged writes that the cluster lacks. They are set aside before the next batch.
    pub(crate) is_overruled: bool,
}

impl Durability {
    pub(crate) fn next_step(&mut self) -> Step {
        self.last_step += 1;
        self.last_step
    }

    /// Whether this store may confirm a change.
    pub(crate) fn may_confirm(&self, step: Step) -> bool {
        self.policy != SavePolicy::Synced || step <= self.saved_step
    }
}

/// Precedes each checkpoint. Files whose last checkpoint has none were continued without epochs, and have no positions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Seal {
    pub(crate) scheme: Option<Scheme>,
    /// The processes that have confirmed nothing which the files lack.
    pub(crate) complete_for: Vec<u64>,
}
