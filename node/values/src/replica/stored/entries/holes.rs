//! Counts the allocations of plain values that were freed, and that no value of their size has taken since. It
//! also counts what open collections have freed.
//!
//! That is an upper bound: the allocator returns a page that consists of holes only.

use crate::replica::stored::budget::{ENTRY_BYTES, PAGES_FROM, allocated};

/// The allocator has four sizes from one power of two to the next.
const SIZES_PER_DOUBLING: usize = 4;
const SIZES: usize = (PAGES_FROM.ilog2() as usize + 1) * SIZES_PER_DOUBLING;

#[derive(Debug)]
pub(super) struct Holes {
    by_size: [usize; SIZES],
    /// With the places of their entries.
    memory: usize,
    /// What open collections have freed. Each edit changes the size of a leaf, so these holes have no count by size.
    among_leaves: usize,
    /// The memory of the collection that was taken away last. An edit counts it again at once.
    last_collection: usize,
}

impl Default for Holes {
    fn default() -> Self {
        Self { by_size: [0; SIZES], memory: 0, among_leaves: 0, last_collection: 0 }
    }
}

impl Holes {
    pub(super) fn memory(&self) -> usize {
        self.memory + self.among_leaves
    }

    /// Whether they are a good part of all holes. Otherwise moving all leaves would free little.
    pub(super) fn lie_among_leaves(&self) -> bool {
        self.among_leaves > self.memory / 16
    }

    /// Notes that an open collection with so much memory is removed, or is about to change.
    pub(super) fn add_collection(&mut self, memory: usize) {
        self.among_leaves += memory;
        self.last_collection = memory;
    }

    /// Notes an open collection that is new or has changed. Its growth fills no holes, because they may have other sizes.
    pub(super) fn return_collection(&mut self, memory: usize) {
        self.among_leaves -= memory.min(std::mem::take(&mut self.last_collection));
    }

    /// Notes that a key and a value of so many bytes were freed.
    pub(super) fn add(&mut self, bytes: usize) {
        if let Some(count) = self.count_for(bytes) {
            *count += 1;
            self.memory += allocated(bytes) + ENTRY_BYTES;
        }
    }

    /// Returns whether there has been one for so many bytes.
    pub(super) fn fill(&mut self, bytes: usize) -> bool {
        let Some(count) = self.count_for(bytes).filter(|count| **count > 0) else { return false };
        *count -= 1;
        self.memory -= allocated(bytes) + ENTRY_BYTES;
        true
    }

    /// `None` for a length that leaves no hole.
    fn count_for(&mut self, bytes: usize) -> Option<&mut usize> {
        if !(1..PAGES_FROM).contains(&bytes) {
            return None;
        }
        let size = allocated(bytes);
        let doublings = size.ilog2();
        let step = ((size * SIZES_PER_DOUBLING) >> doublings) % SIZES_PER_DOUBLING;
        Some(&mut self.by_size[doublings as usize * SIZES_PER_DOUBLING + step])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collection_leaves_holes_as_it_shrinks_and_fills_none_as_it_grows() {
        let mut holes = Holes::default();
        for (before, after, expected) in [(1_000, 1_000, 0), (1_000, 400, 600), (400, 5_000, 600)] {
            holes.add_collection(before);
            holes.return_collection(after);
            assert_eq!(holes.memory(), expected);
        }
        assert!(holes.lie_among_leaves());
    }

    #[test]
    fn only_a_value_of_the_same_allocated_size_fills_a_hole() {
        for freed in (1..PAGES_FROM).step_by(997).chain(1..200) {
            for taken in [freed / 2, freed - 1, freed + 1, freed + 16, freed / 4 * 5, 2 * freed] {
                let mut holes = Holes::default();
                holes.add(freed);
                let fits = taken < PAGES_FROM && allocated(taken) == allocated(freed);
                assert_eq!(holes.fill(taken), fits, "{taken} bytes after {freed}");
                assert_eq!(holes.memory() == 0, fits);
            }
        }
    }
}
