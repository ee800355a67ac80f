//! Keys and values in the form in which a store keeps them.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Blob, Slice};
use swimring_values::replica::stored::collection;
use swimring_values::replica::stored::counter::KEYS_WITH_KINDS;
use swimring_values::replica::stored::entity::MARK;

use super::KEY_BYTES_MAX;
use crate::commands::{ALL_DATABASES, routing_key};

// The first byte of a stored Redis value.
pub(crate) const STRING: u8 = 0;
pub(crate) const HASH: u8 = collection::Kind::Hash as u8;
pub(crate) const LIST: u8 = collection::Kind::List as u8;
pub(crate) const SET: u8 = collection::Kind::Set as u8;
pub(crate) const SORTED_SET: u8 = collection::Kind::SortedSet as u8;
pub(crate) const STREAM: u8 = collection::Kind::Stream as u8;

/// A key with its value. Its encoding is a part of files, and never changes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Record {
    /// The stored key, which begins with the database or the map.
    pub key: Blob,
    /// The stored value. That of a Redis key begins with its kind.
    pub value: Blob,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: Option<i64>,
    /// How many copies a value of a map has. `None`: as many as the owner keeps of each value.
    pub copies: Option<u8>,
}

impl Record {
    /// About how long it is when encoded: never less.
    pub fn bytes(&self) -> usize {
        self.key.0.len() + self.value.0.len() + 24
    }
}

/// What a stored key consists of.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum KeyParts<'a> {
    /// A database, and a key in it.
    Redis(u8, &'a [u8]),
    /// The name of a map, and a key in it. The key-value service is the map `kv`.
    Map(&'a str, &'a [u8]),
}

impl<'a> KeyParts<'a> {
    /// Splits a stored key. `None` if no store can have it.
    pub fn of(stored: &'a [u8]) -> Option<Self> {
        Self::of_any_length(stored)
            .filter(|(Self::Redis(_, key) | Self::Map(_, key))| (1..=KEY_BYTES_MAX).contains(&key.len()))
    }

    /// Like [`of`](Self::of), also for the longer keys that 0.1.2 has let transactions and scripts store.
    pub(crate) fn of_any_length(stored: &'a [u8]) -> Option<Self> {
        match stored {
            [KEYS_WITH_KINDS, database @ ..ALL_DATABASES, key @ ..] => Some(Self::Redis(*database, key)),
            [] | [KEYS_WITH_KINDS | MARK, ..] => None,
            [length, rest @ ..] => {
                let (map, key) = rest.split_at_checked((length & !MARK).into())?;
                Some(Self::Map(std::str::from_utf8(map).ok()?, key))
            }
        }
    }

    /// The bytes whose hash is the key hash.
    pub fn routing_key(self) -> &'a [u8] {
        match self {
            Self::Redis(database, key) => routing_key(database, key),
            Self::Map(_, key) => key,
        }
    }
}

/// Builds the stored value of a collection, and stops growing once that is too long.
pub(super) struct Collection {
    kind: u8,
    /// The elements of a list, or alternating names and values.
    encoded: Vec<u8>,
    strings: u64,
    bytes_max: usize,
    is_too_long: bool,
}

/// What has become of a [`Collection`].
pub(super) enum Built {
    Value(Vec<u8>),
    Empty,
    TooLong,
    HasConsumerGroups,
}

impl Collection {
    pub(super) fn new(kind: u8, bytes_max: usize) -> Self {
        Self { kind, encoded: Vec::new(), strings: 0, bytes_max, is_too_long: false }
    }

    /// Adds the next string of a file: an element, a name, a value, or a score as text. `None`: one that was too long to be read.
    pub(super) fn push(&mut self, string: Option<&[u8]>) -> Result<(), &'static str> {
        if self.is_too_long {
            return Ok(());
        }
        match string {
            None => self.is_too_long = true,
            Some(text) if self.kind == SORTED_SET && self.strings % 2 == 1 => {
                let score = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
                self.push_score(score.unwrap_or(f64::NAN))?;
            }
            Some(member) if self.kind == SET => {
                self.append(member);
                self.append(b"");
            }
            Some(string) => self.append(string),
        }
        Ok(())
    }

    pub(super) fn push_score(&mut self, score: f64) -> Result<(), &'static str> {
        self.append(&score.to_be_bytes());
        if score.is_nan() { Err("a score is not a number") } else { Ok(()) }
    }

    pub(super) fn is_too_long(&self) -> bool {
        self.is_too_long
    }

    pub(super) fn prepend(&mut self, string: &[u8]) {
        let rest = std::mem::take(&mut self.encoded);
        self.append(string);
        self.encoded.extend(rest);
    }

    pub(super) fn append(&mut self, string: &[u8]) {
        self.is_too_long |= self.encoded.len() + string.len() > self.bytes_max;
        if !self.is_too_long {
            codec::encode(&Slice(string), &mut self.encoded);
            self.strings += 1;
        }
    }

    pub(super) fn finish(self) -> Result<Built, &'static str> {
        if self.is_too_long {
            return Ok(Built::TooLong);
        }
        if self.strings == 0 {
            return Ok(Built::Empty);
        }
        let has_names = !matches!(self.kind, LIST | STREAM);
        if has_names {
            if self.strings % 2 == 1 {
                return Err("a name has no value");
            }
            let mut names: Vec<&[u8]> = strings(&self.encoded).step_by(2).collect();
            names.sort_unstable();
            if names.windows(2).any(|pair| pair[0] == pair[1]) {
                return Err("a collection has the same name twice");
            }
        }
        let mut value = vec![self.kind];
        codec::encode(&if has_names { self.strings / 2 } else { self.strings }, &mut value);
        value.extend_from_slice(&self.encoded);
        Ok(Built::Value(value))
    }
}

/// The strings of a stored collection, which follow its length.
pub(crate) fn strings(mut encoded: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (Slice(string), rest) = codec::decode_long_prefix(encoded).ok()?;
        encoded = rest;
        Some(string)
    })
}
