//! The arcs of the ring as parts of the groups of entries. If a ring has fewer arcs than groups, each group counts as one.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use swimring_ring::KeyHash;

use super::GROUPS_LOG2;

mod encoding;
#[cfg(test)]
mod tests;

pub(crate) const GROUPS: u16 = 1 << GROUPS_LOG2;

/// The words of a group with the default number of arcs.
const INLINE_WORDS: usize = 4;

/// An arc, by its group and its number there.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct ArcId {
    pub(crate) group: u16,
    pub(crate) number: u16,
}

/// How many arcs the ring has, as a power of two.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Division(pub(crate) u32);

impl Division {
    #[inline]
    fn bits_in_group(self) -> u32 {
        self.0.clamp(GROUPS_LOG2, swimring_ring::ARCS_LOG2_MAX) - GROUPS_LOG2
    }

    pub(crate) fn arcs_of_group(self) -> u16 {
        1 << self.bits_in_group()
    }

    pub(crate) fn arc_of(self, key_hash: KeyHash) -> ArcId {
        let bits = self.bits_in_group();
        let index = key_hash.0 >> (64 - GROUPS_LOG2 - bits);
        ArcId { group: (index >> bits) as u16, number: index as u16 & (self.arcs_of_group() - 1) }
    }

    /// The first key hash of an arc.
    #[inline]
    pub(crate) fn start_of(self, ArcId { group, number }: ArcId) -> KeyHash {
        let bits = self.bits_in_group();
        KeyHash((u64::from(group) << bits | u64::from(number)) << (64 - GROUPS_LOG2 - bits))
    }

    /// The first key hash of each arc, in order.
    pub(crate) fn starts_of(self, group: u16, arcs: &Arcs) -> Vec<KeyHash> {
        let mut starts = Vec::with_capacity(arcs.len());
        starts.extend(arcs.iter().map(|number| self.start_of(ArcId { group, number })));
        starts
    }

    /// The arcs of a group, from one bit for each arc of the ring.
    pub(crate) fn arcs_in(self, ring_bits: &[u64], group: u16) -> Arcs {
        let first = self.start_of(ArcId { group, number: 0 }).arc(self.0).0 as usize;
        let count = usize::from(self.arcs_of_group());
        if count < 64 {
            Arcs::from_words(&[ring_bits[first / 64] >> (first % 64) & !(u64::MAX << count)])
        } else {
            Arcs::from_words(&ring_bits[first / 64..][..count / 64])
        }
    }

    /// Adds arcs to the words of their group's cells.
    pub(crate) fn add_cells(self, arcs: &Arcs, words: &mut [u64]) {
        let cells_of_arc = 64 * words.len() / usize::from(self.arcs_of_group());
        if cells_of_arc == 1 {
            for (at, word) in words.iter_mut().enumerate() {
                *word |= arcs.word(at);
            }
            return;
        }
        for first in arcs.iter().map(|arc| usize::from(arc) * cells_of_arc) {
            words[first / 64] |= u64::MAX >> (64 - cells_of_arc) << (first % 64);
        }
    }
}

/// Some arcs of one group, with one bit for each number.
///
/// An epoch combines millions of these sets. With the default number of arcs, that takes no loop and no allocation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Arcs {
    inline: [u64; INLINE_WORDS],
    /// The words that follow, if there are any. The last one is never 0.
    #[expect(clippy::box_collection, reason = "it is rare, and a thin pointer keeps all bundles small")]
    further: Option<Box<Vec<u64>>>,
}

impl FromIterator<u16> for Arcs {
    fn from_iter<I: IntoIterator<Item = u16>>(numbers: I) -> Self {
        let mut arcs = Self::default();
        for number in numbers {
            arcs.insert(number);
        }
        arcs
    }
}

impl Arcs {
    fn from_words(words: &[u64]) -> Self {
        let mut arcs = Self::default();
        for (at, word) in words.iter().enumerate() {
            arcs.add_word(at, *word);
        }
        arcs
    }

    #[inline]
    fn further(&self) -> &[u64] {
        self.further.as_deref().map_or(&[], Vec::as_slice)
    }

    #[inline]
    fn word(&self, at: usize) -> u64 {
        match self.inline.get(at) {
            Some(word) => *word,
            None => self.further().get(at - INLINE_WORDS).copied().unwrap_or(0),
        }
    }

    /// The number of words up to the last one with an arc.
    #[inline]
    fn count_words(&self) -> usize {
        match &self.further {
            Some(further) => INLINE_WORDS + further.len(),
            None => (0..INLINE_WORDS).fold(0, |count, at| if self.inline[at] == 0 { count } else { at + 1 }),
        }
    }

    #[inline]
    fn add_word(&mut self, at: usize, bits: u64) {
        match self.inline.get_mut(at) {
            Some(word) => *word |= bits,
            None => self.add_further_word(at - INLINE_WORDS, bits),
        }
    }

    #[cold]
    fn add_further_word(&mut self, at: usize, bits: u64) {
        if bits != 0 {
            let further = self.further.get_or_insert_default();
            if further.len() <= at {
                further.resize(at + 1, 0);
            }
            further[at] |= bits;
        }
    }

    /// Replaces each word with a function of it and the word of `other`.
    #[inline]
    fn combine(&mut self, other: &Self, operation: impl Fn(u64, u64) -> u64) {
        for at in 0..INLINE_WORDS {
            self.inline[at] = operation(self.inline[at], other.inline[at]);
        }
        if self.further.is_some() || other.further.is_some() {
            self.combine_further(other.further(), operation);
        }
    }

    #[cold]
    fn combine_further(&mut self, other: &[u64], operation: impl Fn(u64, u64) -> u64) {
        let mut further = self.further.take().unwrap_or_default();
        if further.len() < other.len() {
            further.resize(other.len(), 0);
        }
        for (at, word) in further.iter_mut().enumerate() {
            *word = operation(*word, other.get(at).copied().unwrap_or(0));
        }
        while further.last() == Some(&0) {
            further.pop();
        }
        self.further = (!further.is_empty()).then_some(further);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.inline == [0; INLINE_WORDS] && self.further.is_none()
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.inline.iter().chain(self.further()).map(|word| word.count_ones() as usize).sum()
    }

    #[inline]
    pub(crate) fn has(&self, number: u16) -> bool {
        self.word((number / 64).into()) >> (number % 64) & 1 == 1
    }

    #[inline]
    pub(crate) fn iter(&self) -> impl Iterator<Item = u16> {
        let words = self.count_words();
        let mut at = 0;
        let mut left = self.inline[0];
        std::iter::from_fn(move || {
            while left == 0 {
                at += 1;
                if at >= words {
                    return None;
                }
                left = self.word(at);
            }
            let bit = left.trailing_zeros();
            left &= left - 1;
            Some((at * 64) as u16 + bit as u16)
        })
    }

    #[inline]
    pub(crate) fn insert(&mut self, number: u16) {
        self.add_word((number / 64).into(), 1 << (number % 64));
    }

    #[inline]
    pub(crate) fn add(&mut self, other: &Self) {
        self.combine(other, |own, other| own | other);
    }

    #[inline]
    pub(crate) fn remove(&mut self, other: &Self) {
        self.combine(other, |own, other| own & !other);
    }

    #[inline]
    pub(crate) fn among(&self, other: &Self) -> Self {
        let mut common = self.clone();
        common.combine(other, |own, other| own & other);
        common
    }

    #[inline]
    pub(crate) fn without(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        rest.remove(other);
        rest
    }

    /// Splits the set into parts whose arcs are of one class, in the order of their first arcs.
    pub(crate) fn split_by<C: PartialEq>(&self, class_of: impl FnMut(u16) -> C) -> SmallVec<[(C, Self); 2]> {
        // In a loop of their own, the lookups behind the classes overlap.
        let mut classes = Vec::with_capacity(self.len());
        classes.extend(self.iter().map(class_of));
        SmallVec::from_vec(self.split(classes))
    }

    /// The same with the class of each arc, in order.
    pub(crate) fn split<C: PartialEq>(&self, classes: Vec<C>) -> Vec<(C, Self)> {
        let mut parts = Vec::<(C, Self)>::with_capacity(classes.len().min(16));
        for (number, class) in self.iter().zip(classes) {
            // Classes are few and come at random, so a search that ended early would cost more in mispredicted branches.
            let mut found = parts.len();
            for (at, (known, _)) in parts.iter().enumerate() {
                found = std::hint::select_unpredictable(*known == class, at, found);
            }
            if found == parts.len() {
                parts.push((class, Self::default()));
            }
            parts[found].1.insert(number);
        }
        parts
    }
}
