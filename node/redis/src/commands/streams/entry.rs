//! The ids and the stored form of a stream's entries.
//!
//! The first element of a stream has only an id: the highest one when entries were last removed. So an empty stream stays, and
//! no id is given twice. Each further element is an id, and the encoded fields and values.

use std::fmt;

use swimring_membership::codec::{self, Slice};

use crate::commands::reply::Reply;

/// Milliseconds in the upper half, and a sequence number in the lower one.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct StreamId(pub(crate) u128);

impl StreamId {
    pub(crate) const MIN: Self = Self(0);
    pub(crate) const MAX: Self = Self(u128::MAX);

    pub(crate) fn new(ms: u64, sequence: u64) -> Self {
        Self(u128::from(ms) << 64 | u128::from(sequence))
    }

    pub(crate) fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(crate) fn sequence(self) -> u64 {
        self.0 as u64
    }

    pub(crate) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// Reads `ms-sequence`, or only `ms`.
    pub(crate) fn parse(text: &[u8], default_sequence: u64) -> Result<Self, Reply> {
        let parse = || {
            let text = std::str::from_utf8(text).ok()?;
            Some(match text.split_once('-') {
                Some((ms, sequence)) => Self::new(ms.parse().ok()?, sequence.parse().ok()?),
                None => Self::new(text.parse().ok()?, default_sequence),
            })
        };
        parse().ok_or_else(|| Reply::error("Invalid stream ID specified as stream command argument"))
    }

    /// The id with which an element begins.
    pub(crate) fn of(element: &[u8]) -> Self {
        Self(element.first_chunk().map_or(0, |id| u128::from_be_bytes(*id)))
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms(), self.sequence())
    }
}

/// `strings`: fields and values in turn.
pub(crate) fn encode(id: StreamId, strings: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut element = id.0.to_be_bytes().to_vec();
    for string in strings {
        codec::encode(&Slice(string.as_ref()), &mut element);
    }
    element
}

pub(crate) fn header(last: StreamId) -> Vec<u8> {
    last.0.to_be_bytes().into()
}

/// The fields and values of an element.
pub(crate) fn strings(element: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = element.get(size_of::<StreamId>()..).unwrap_or_default();
    std::iter::from_fn(move || {
        let string;
        (Slice(string), rest) = codec::decode_long_prefix(rest).ok()?;
        Some(string)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_an_entry_stay_the_same() {
        let bytes = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\x01f\x01v";
        assert_eq!(encode(StreamId::new(1, 2), &["f", "v"]), bytes);
        assert_eq!(StreamId::of(bytes).to_string(), "1-2");
        assert!(strings(bytes).eq([b"f", b"v"]));
    }
}
