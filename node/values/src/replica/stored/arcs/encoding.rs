//! A set of arcs in messages and files: a list of its numbers if they are few, and otherwise its words.

use std::fmt;

use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

use super::{Arcs, INLINE_WORDS};

/// A set with fewer arcs for each of its words is encoded as a list.
const LISTED_PER_WORD: usize = 8;

/// The arcs of further words would have no number.
const WORDS_MAX: usize = (1 << u16::BITS) / 64;

#[derive(Serialize, Deserialize)]
enum Encoded<N> {
    Numbers(N),
    Words(SmallVec<[u64; INLINE_WORDS]>),
}

/// Writes the list of numbers straight from a set.
struct NumbersOf<'a> {
    arcs: &'a Arcs,
    len: usize,
}

/// Reads the list of numbers straight into a set.
struct Collected(Arcs);

impl Serialize for Arcs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let len = self.len();
        let words = self.count_words();
        let encoded = if len <= LISTED_PER_WORD * words {
            Encoded::Numbers(NumbersOf { arcs: self, len })
        } else {
            Encoded::Words((0..words).map(|at| self.word(at)).collect())
        };
        encoded.serialize(serializer)
    }
}

impl Serialize for NumbersOf<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len))?;
        for number in self.arcs.iter() {
            list.serialize_element(&number)?;
        }
        list.end()
    }
}

impl<'de> Deserialize<'de> for Arcs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match Encoded::<Collected>::deserialize(deserializer)? {
            Encoded::Numbers(Collected(arcs)) => arcs,
            Encoded::Words(words) => Self::from_words(&words[..words.len().min(WORDS_MAX)]),
        })
    }
}

impl<'de> Deserialize<'de> for Collected {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Arcs::default()))
    }
}

impl<'de> Visitor<'de> for Collected {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the numbers of arcs")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(number) = list.next_element()? {
            self.0.insert(number);
        }
        Ok(self)
    }
}
