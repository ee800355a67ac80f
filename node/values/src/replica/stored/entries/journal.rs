//! The latest edits of a large collection. With them, a store or a file that has an earlier version catches up.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Base;

/// A smaller collection has no journal, and moves as one value.
pub(crate) const LARGE_BYTES_MIN: usize = 1 << 20;
/// A collection is at least so many times as large as its journal.
const SIZE_RATIO: usize = 8;
/// About how much memory a step takes besides its edits.
const STEP_BYTES: usize = 64;

/// Edits, and the version to which they applied.
pub(crate) type JournalStep = (Base, Arc<[u8]>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    steps: VecDeque<JournalStep>,
    bytes: usize,
}

impl Journal {
    /// Has to get every edit of its collection.
    pub(crate) fn push(&mut self, base: Base, edits: &[u8]) {
        let Base(_, whole_bytes) = base;
        if whole_bytes < LARGE_BYTES_MIN {
            *self = Self::default();
            return;
        }
        self.steps.push_back((base, edits.into()));
        self.bytes += STEP_BYTES + edits.len();
        while self.bytes > whole_bytes / SIZE_RATIO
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
