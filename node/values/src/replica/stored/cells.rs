//! Which parts of the ring a node owns, and which it serves: one bit for each cell.
//!
//! A cell is an arc, or a part of one if there are few arcs. So each group of entries has the same number of cells, in whole words.

use swimring_membership::NodeId;
use swimring_ring::{KeyHash, Ring};

/// How the ring is divided into groups and cells.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Layout {
    /// The number of groups, as a power of two.
    pub groups_log2: u32,
    /// The number of cells, as a power of two.
    cells_log2: u32,
}

/// The number of cells in a word, as a power of two.
const WORD_LOG2: u32 = 6;

impl Layout {
    /// The layout for a ring with 2^`arcs_log2` arcs.
    pub fn new(groups_log2: u32, arcs_log2: u32) -> Self {
        Self { groups_log2, cells_log2: arcs_log2.max(groups_log2 + WORD_LOG2) }
    }

    /// The number of groups.
    pub fn groups(self) -> usize {
        1 << self.groups_log2
    }

    /// The group of a key hash.
    pub fn group_of(self, key_hash: KeyHash) -> usize {
        (key_hash.0 >> (64 - self.groups_log2)) as usize
    }

    /// The number of cells in each group, a power of two.
    pub(crate) fn cells_of_group(self) -> usize {
        1 << (self.cells_log2 - self.groups_log2)
    }

    pub(crate) fn cell_of(self, key_hash: KeyHash) -> usize {
        (key_hash.0 >> (64 - self.cells_log2)) as usize
    }

    /// The words of a group's cells.
    fn words_of(self, group: usize) -> std::ops::Range<usize> {
        let words = 1 << (self.cells_log2 - self.groups_log2 - WORD_LOG2);
        group * words..(group + 1) * words
    }

    /// The released name of [`start_of_cell`](Self::start_of_cell).
    #[doc(hidden)]
    pub fn place_of(self, group: usize, cell: u16) -> KeyHash {
        self.start_of_cell(group, cell)
    }

    /// Where a cell of a group begins, by its number in the group.
    pub fn start_of_cell(self, group: usize, cell: u16) -> KeyHash {
        let cell = self.words_of(group).start * 64 + usize::from(cell);
        KeyHash((cell as u64) << (64 - self.cells_log2))
    }
}

/// A set of cells.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cells {
    layout: Layout,
    words: Box<[u64]>,
}

impl Cells {
    /// No cells.
    pub fn none(layout: Layout) -> Self {
        Self { layout, words: vec![0; layout.words_of(layout.groups() - 1).end].into() }
    }

    /// The cells that a node owns.
    pub fn owned(layout: Layout, ring: &Ring, me: NodeId) -> Self {
        let cells_of_arc = 1_usize << (layout.cells_log2 - ring.placement().arcs_log2);
        if cells_of_arc == 1 {
            return Self { layout, words: ring.owned_bits(me).into() };
        }
        let mut owned = Self::none(layout);
        for arc in ring.owned_arcs(me) {
            let first = arc.0 as usize * cells_of_arc;
            for cell in first..first + cells_of_arc {
                owned.words[cell / 64] |= 1 << (cell % 64);
            }
        }
        owned
    }

    /// Whether the cell of a key hash is in the set.
    pub fn has(&self, key_hash: KeyHash) -> bool {
        let cell = self.layout.cell_of(key_hash);
        self.words[cell / 64] >> (cell % 64) & 1 == 1
    }

    /// The words of a group.
    pub fn group(&self, group: usize) -> &[u64] {
        &self.words[self.layout.words_of(group)]
    }

    /// The words of a group, to change them.
    pub fn group_mut(&mut self, group: usize) -> &mut [u64] {
        &mut self.words[self.layout.words_of(group)]
    }

    /// Removes all cells.
    pub fn clear(&mut self) {
        self.words.fill(0);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    pub(crate) fn is_among(&self, others: &Self) -> bool {
        self.words.iter().zip(&others.words).all(|(own, other)| own & !other == 0)
    }

    /// How many cells there are.
    pub fn count(&self) -> u32 {
        self.words.iter().map(|word| word.count_ones()).sum()
    }
}

/// The numbers of the cells in the words of a group.
pub fn numbers(words: &[u64]) -> impl Iterator<Item = u16> {
    words.iter().enumerate().flat_map(|(at, word)| {
        let mut left = *word;
        std::iter::from_fn(move || {
            let bit = (left != 0).then(|| left.trailing_zeros())?;
            left &= left - 1;
            Some((at * 64) as u16 + bit as u16)
        })
    })
}

#[cfg(test)]
mod tests {
    use swimring_ring::{Placement, RingMember};

    use super::*;

    #[test]
    fn a_key_hash_is_in_the_set_if_the_node_owns_its_arc() {
        let member = |number: u128| RingMember { id: NodeId::from_u128(number), weight: 1, zone: None };
        for arcs_log2 in [8, 14] {
            let ring = Ring::build(Placement { arcs_log2 }, [member(1), member(2)]);
            let layout = Layout::new(4, arcs_log2);
            let owned = Cells::owned(layout, &ring, NodeId::from_u128(1));
            for key_hash in (0..10_000_u64).map(|step| KeyHash(step.wrapping_mul(0x9E37_79B9_7F4A_7C15))) {
                assert_eq!(owned.has(key_hash), ring.owner(key_hash) == Ok(NodeId::from_u128(1)));
            }
            assert_eq!(
                Cells::owned(layout, &Ring::build(Placement { arcs_log2 }, []), NodeId::from_u128(1)),
                Cells::none(layout)
            );
            let listed: usize = (0..layout.groups()).map(|group| numbers(owned.group(group)).count()).sum();
            assert_eq!(listed as u32, owned.count());
            let first = numbers(owned.group(3)).next().expect("it owns some of every group");
            assert!(owned.has(layout.start_of_cell(3, first)) && layout.group_of(layout.start_of_cell(3, first)) == 3);
        }
    }
}
