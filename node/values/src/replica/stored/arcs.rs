//! The arcs of the ring as parts of the groups of entries. If a ring has fewer arcs than groups, each group counts as one.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use swimring_ring::KeyHash;

use super::GROUPS_LOG2;
use super::cells::numbers;

pub(crate) const GROUPS: u16 = 1 << GROUPS_LOG2;

/// A set with fewer arcs for each of its words is encoded as a list.
const LISTED_PER_WORD: usize = 8;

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
    pub(crate) fn start_of(self, ArcId { group, number }: ArcId) -> KeyHash {
        let bits = self.bits_in_group();
        KeyHash((u64::from(group) << bits | u64::from(number)) << (64 - GROUPS_LOG2 - bits))
    }

    /// Adds arcs to the words of their group's cells.
    pub(crate) fn add_cells(self, arcs: &Arcs, words: &mut [u64]) {
        let cells_of_arc = 64 * words.len() / usize::from(self.arcs_of_group());
        for first in arcs.iter().map(|arc| usize::from(arc) * cells_of_arc) {
            words[first / 64] |= u64::MAX >> (64 - cells_of_arc) << (first % 64);
        }
    }
}

/// Some arcs of one group, by their numbers.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub(crate) struct Arcs {
    /// One bit for each. The last word is never 0.
    words: SmallVec<[u64; 4]>,
}

#[derive(Serialize, Deserialize)]
enum Encoded {
    Numbers(SmallVec<[u16; 32]>),
    Words(SmallVec<[u64; 4]>),
}

impl From<Arcs> for Encoded {
    fn from(arcs: Arcs) -> Self {
        if arcs.len() <= LISTED_PER_WORD * arcs.words.len() {
            Self::Numbers(arcs.iter().collect())
        } else {
            Self::Words(arcs.words)
        }
    }
}

impl From<Encoded> for Arcs {
    fn from(encoded: Encoded) -> Self {
        match encoded {
            Encoded::Numbers(numbers) => numbers.into_iter().collect(),
            Encoded::Words(mut words) => {
                words.truncate((1 << u16::BITS) / 64);
                Self::trimmed(words)
            }
        }
    }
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
    fn trimmed(words: SmallVec<[u64; 4]>) -> Self {
        let mut arcs = Self { words };
        arcs.trim();
        arcs
    }

    fn trim(&mut self) {
        while self.words.last() == Some(&0) {
            self.words.pop();
        }
    }

    fn word(&self, at: usize) -> u64 {
        self.words.get(at).copied().unwrap_or(0)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.words.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub(crate) fn has(&self, number: u16) -> bool {
        self.word((number / 64).into()) >> (number % 64) & 1 == 1
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u16> {
        numbers(&self.words)
    }

    pub(crate) fn insert(&mut self, number: u16) {
        let at = usize::from(number / 64);
        if self.words.len() <= at {
            self.words.resize(at + 1, 0);
        }
        self.words[at] |= 1 << (number % 64);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        if self.words.len() < other.words.len() {
            self.words.resize(other.words.len(), 0);
        }
        for (own, other) in self.words.iter_mut().zip(&other.words) {
            *own |= other;
        }
    }

    pub(crate) fn remove(&mut self, other: &Self) {
        for (own, other) in self.words.iter_mut().zip(&other.words) {
            *own &= !other;
        }
        self.trim();
    }

    pub(crate) fn among(&self, other: &Self) -> Self {
        Self::trimmed(self.words.iter().zip(&other.words).map(|(own, other)| own & other).collect())
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        let mut rest = Self { words: SmallVec::from_slice(&self.words) };
        rest.remove(other);
        rest
    }

    /// Splits the set into parts whose arcs are of one class.
    pub(crate) fn split_by<C: PartialEq>(&self, mut class_of: impl FnMut(u16) -> C) -> SmallVec<[(C, Self); 2]> {
        let mut parts = SmallVec::<[(C, Self); 2]>::new();
        for number in self.iter() {
            let class = class_of(number);
            match parts.iter_mut().find(|(known, _)| *known == class) {
                Some((_, part)) => part.insert(number),
                None => parts.push((class, Self::from_iter([number]))),
            }
        }
        parts
    }
}
