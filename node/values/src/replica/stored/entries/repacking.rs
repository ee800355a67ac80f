//! Moves values into the holes that removals have left, so that the allocator can return whole pages.
//!
//! Without this, memory that small values have freed would never hold longer ones, and the reverse. Each pass vacates one *stripe* of
//! the addresses. If values moved in any order, each would fill the hole of another, and no page would become free.

use super::content::Content;
use super::holes::Holes;
use super::{Entries, KeyValue};
use crate::replica::stored::budget::ENTRY_BYTES;

/// One step moves about so much memory.
const STEP_BYTES: usize = 512 << 10;
/// Looking at an entry costs about as much as moving so many bytes.
const VISIT_BYTES: usize = 32;
/// A stripe consists of runs of this length. Each has several of the allocator's pages.
const RUN_BYTES: usize = 4 << 20;
const STRIPES: usize = 32;
/// So many groups move for each one that grows. About a sixteenth of their memory then lies in holes.
const RELOCATED_PER_GROWTH: usize = 16;

/// A repacking in progress.
#[derive(Debug)]
pub(crate) struct Repacking {
    /// Those that it has not filled yet. Without one, a value would move to a new page.
    holes: Holes,
    pass: Pass,
}

#[derive(Debug, Default)]
struct Pass {
    stripe: usize,
    /// The position of the next entry.
    group: usize,
    at: usize,
    /// They keep the allocator from offering the holes of the stripe again.
    plugs: Vec<Vec<u8>>,
}

impl Pass {
    fn covers(&self, bytes: &[u8]) -> bool {
        bytes.as_ptr().addr() / RUN_BYTES % STRIPES == self.stripe
    }

    fn copy_elsewhere(&mut self, bytes: &[u8]) -> Box<[u8]> {
        loop {
            let mut copy = Vec::with_capacity(bytes.len());
            if !self.covers(&copy) {
                copy.extend_from_slice(bytes);
                return copy.into();
            }
            self.plugs.push(copy);
        }
    }
}

impl Entries {
    /// Whether the allocator keeps so much that the store is nearly full, and removals since the last repacking may be the cause.
    pub(crate) fn needs_repacking(&self) -> bool {
        self.budget.lacks_uncounted_memory(self.sums.memory()) && self.sums.holes.memory() > self.budget.room() / 32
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

    pub(crate) fn begin_repacking(&mut self) -> Repacking {
        Repacking { holes: std::mem::take(&mut self.sums.holes), pass: Pass::default() }
    }

    /// Does one step. Returns what is left to do.
    pub(crate) fn repack(&mut self, Repacking { mut holes, mut pass }: Repacking) -> Option<Repacking> {
        let mut work_bytes = 0;
        while work_bytes < STEP_BYTES {
            work_bytes += VISIT_BYTES;
            let Some(group) = self.groups.get_mut(pass.group) else {
                pass = Pass { stripe: pass.stripe + 1, ..Pass::default() };
                break;
            };
            let Some(entry) = group.entries.get_mut(pass.at) else {
                if pass.stripe == 0 {
                    group.repack(&self.hasher);
                    work_bytes += pass.at * ENTRY_BYTES;
                }
                pass.group += 1;
                pass.at = 0;
                continue;
            };
            if let Content::Flat(KeyValue::Owned(_, bytes)) = &mut entry.content
                && pass.covers(bytes)
                && holes.fill(bytes.len())
            {
                *bytes = pass.copy_elsewhere(bytes);
                work_bytes += ENTRY_BYTES + bytes.len();
            }
            pass.at += 1;
        }
        (pass.stripe < STRIPES).then_some(Repacking { holes, pass })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_lies_outside_the_stripe_although_that_has_holes() {
        let mut values: Vec<Box<[u8]>> = (0..100).map(|byte| vec![byte; 1_000].into()).collect();
        let value = values.swap_remove(50);
        drop(values);
        let mut pass = Pass { stripe: value.as_ptr().addr() / RUN_BYTES % STRIPES, ..Pass::default() };
        let copy = pass.copy_elsewhere(&value);
        assert_eq!(copy, value);
        assert!(!pass.covers(&copy));
    }
}
