//! Moves values into new allocations. An allocator fills one page after the other, so those that removals have left sparse become free.
//!
//! Without this, memory that small values have freed would never hold longer ones, and the reverse.

use super::content::Content;
use super::{Entries, KeyValue};
use crate::replica::stored::budget::ENTRY_BYTES;

/// One step moves about so much memory.
const STEP_BYTES: usize = 512 << 10;
/// So many groups move for each one that grows. About a sixteenth of their memory then lies in holes.
const RELOCATED_PER_GROWTH: usize = 16;

/// The next entry to move.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RepackCursor {
    group: usize,
    at: usize,
}

impl Entries {
    /// Whether the allocator keeps so much that the store is nearly full, and removals since the last pass may be the cause.
    pub(crate) fn needs_repacking(&self) -> bool {
        self.budget.lacks_uncounted_memory(self.sums.memory()) && self.sums.freed_memory > self.budget.room() / 32
    }

    /// All groups outgrow their allocations at about the same time, and nothing else would fill the holes that they leave. In a
    /// store of short values, those would take a third of the budget.
    pub(super) fn fill_holes_of_groups(&mut self) {
        if self.sums.memory() > self.budget.room() / 2 {
            for _ in 0..RELOCATED_PER_GROWTH {
                self.relocated_group = (self.relocated_group + 1) % self.groups.len();
                self.groups[self.relocated_group].relocate();
            }
        }
    }

    pub(crate) fn begin_repacking(&mut self) -> RepackCursor {
        self.sums.freed_memory = 0;
        RepackCursor::default()
    }

    /// Returns where to continue. `None`: the pass is complete.
    pub(crate) fn repack(&mut self, RepackCursor { mut group, mut at }: RepackCursor) -> Option<RepackCursor> {
        let mut moved_bytes = 0;
        while moved_bytes < STEP_BYTES {
            let Some(entry) = self.groups.get_mut(group)?.entries.get_mut(at) else {
                self.groups[group].repack(&self.hasher);
                group += 1;
                at = 0;
                continue;
            };
            if let Content::Flat(content @ KeyValue::Owned(..)) = &mut entry.content {
                *content = content.clone();
                moved_bytes += content.bytes();
            }
            moved_bytes += ENTRY_BYTES;
            at += 1;
        }
        Some(RepackCursor { group, at })
    }
}
