//! The latest edits of a large collection. With them, a store or a file that has an earlier version catches up.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Base;

/// A smaller collection has no journal, and moves as one value.
pub(crate) const LARGE_BYTES_MIN: usize = 1 << 20;
/// How much more than it adds one edit may remove, so that a long journal shrinks without holding up the store.
const TRIMMED_BYTES_MAX: usize = 64 << 10;
/// About how much memory a step takes besides its edits.
const STEP_BYTES: usize = 64;

/// Edits, and the version to which they applied.
pub(crate) type JournalStep = (Base, Arc<[u8]>);

/// How long a journal may get.
#[derive(Copy, Clone, Debug)]
pub(crate) enum Retention {
    Usual,
    /// A receiver may be catching up. With more edits than this, sending the collection again costs less.
    WhileMoving,
}

impl Retention {
    fn bytes_max(self, whole_bytes: usize) -> usize {
        match self {
            Self::Usual => whole_bytes / 8,
            Self::WhileMoving => whole_bytes,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    steps: VecDeque<JournalStep>,
    bytes: usize,
}

impl Journal {
    /// Has to get every edit of its collection.
    pub(crate) fn push(&mut self, base: Base, edits: &[u8], retention: Retention) {
        let Base(_, whole_bytes) = base;
        if whole_bytes < LARGE_BYTES_MIN {
            *self = Self::default();
            return;
        }
        self.steps.push_back((base, edits.into()));
        let bytes_max = retention.bytes_max(whole_bytes).max(self.bytes.saturating_sub(TRIMMED_BYTES_MAX));
        self.bytes += STEP_BYTES + edits.len();
        while self.bytes > bytes_max
            && let Some((_, oldest)) = self.steps.pop_front()
        {
            self.bytes -= STEP_BYTES + oldest.len();
        }
    }

    /// About how much memory it takes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// `None` if it does not reach back to that version.
    pub(super) fn since(&self, earlier: Base) -> Option<VecDeque<JournalStep>> {
        let first = self.steps.iter().rposition(|(base, _)| *base == earlier)?;
        Some(self.steps.range(first..).cloned().collect())
    }
}
