//! Moves values into the holes that removals have left, so that the allocator can return whole pages.
//!
//! Without this, memory that small values have freed would never hold longer ones, and the reverse. Each pass vacates one *stripe* of
//! the addresses. If values moved in any order, each would fill the hole of another, and no page would become free.

use super::content::Content;
use super::holes::Holes;
use super::{Entries, KeyValue};
use crate::replica::stored::budget::ENTRY_BYTES;
use crate::replica::stored::stripe::Stripe;

/// One step moves about so much memory.
const STEP_BYTES: usize = 512 << 10;
/// Looking at an entry costs about as much as moving so many bytes.
const VISIT_BYTES: usize = 32;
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
    stripe: Stripe,
    /// The position of the next entry, and that of the next leaf if it is an open collection.
    group: usize,
    at: usize,
    within: usize,
}

impl Pass {
    /// Moves an entry, or a part of it, out of the stripe. Returns about how much memory has moved.
    fn vacate(&mut self, content: &mut Content, holes: &mut Holes) -> usize {
        let within = std::mem::take(&mut self.within);
        let mut work_bytes = 0;
        match content {
            Content::Flat(KeyValue::Owned(_, bytes)) if self.stripe.covers(bytes) && holes.fill(bytes.len()) => {
                let mut copy = self.stripe.allocate_elsewhere(|| Vec::with_capacity(bytes.len()));
                copy.extend_from_slice(bytes);
                *bytes = copy.into();
                work_bytes = ENTRY_BYTES + bytes.len();
            }
            Content::Open(open) if holes.lie_among_leaves() => {
                let vacated = open.collection.vacate(&mut self.stripe, within);
                self.within = vacated.next.unwrap_or(0);
                work_bytes = vacated.work_bytes;
            }
            _ => {}
        }
        self.at += usize::from(self.within == 0);
        work_bytes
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

    /// Like [`repack_after_replay`](Self::repack_after_replay), once the entries and the holes nearly fill the budget. A replay repeats
    /// all deletions since the last rewrite, and would otherwise add the later values on top of their holes.
    pub(crate) fn repack_during_replay(&mut self) {
        if self.sums.memory() + self.sums.holes.memory() > self.budget.room() / 4 * 3 {
            self.repack_after_replay();
        }
    }

    /// Repacks at once if there are many holes. The store that takes these entries will not know of them.
    pub(crate) fn repack_after_replay(&mut self) {
        if self.budget.covers_process() && self.sums.holes.memory() > self.budget.room() / 16 {
            let mut repacking = Some(self.begin_repacking());
            while let Some(rest) = repacking {
                repacking = self.repack(rest);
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
                pass = Pass { stripe: pass.stripe.next()?, ..Pass::default() };
                break;
            };
            let Some(entry) = group.entries.get_mut(pass.at) else {
                if pass.stripe.is_first() {
                    group.repack(&self.hasher);
                    work_bytes += pass.at * ENTRY_BYTES;
                }
                pass.group += 1;
                pass.at = 0;
                continue;
            };
            work_bytes += pass.vacate(&mut entry.content, &mut holes);
        }
        Some(Repacking { holes, pass })
    }
}
