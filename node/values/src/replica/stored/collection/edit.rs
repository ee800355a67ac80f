//! The edits of collections, and their encoding.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Slice};

/// One change of a collection. Nodes send these to each other, and save them, so new forms come at the end.
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Edit<'a> {
    /// Gives a name a value.
    Put(#[serde(borrow)] Slice<'a>, #[serde(borrow)] Slice<'a>),
    /// Removes a name.
    Remove(#[serde(borrow)] Slice<'a>),
    /// Inserts a value into a list, before a position.
    Insert(usize, #[serde(borrow)] Slice<'a>),
    /// From a position on, removes so many elements.
    Cut(usize, usize),
}

/// Encodes edits, one after the other.
pub fn encode_edits<'a>(edits: impl IntoIterator<Item = Edit<'a>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for edit in edits {
        codec::encode(&edit, &mut bytes);
    }
    bytes
}

pub(super) fn decode_edits(mut bytes: &[u8]) -> impl Iterator<Item = Edit<'_>> {
    std::iter::from_fn(move || {
        let edit;
        (edit, bytes) = codec::decode_long_prefix(bytes).ok()?;
        Some(edit)
    })
}

/// At most how many elements these edits add, and how many bytes to the whole value.
pub fn growth(edits: &[u8]) -> (usize, usize) {
    let added = decode_edits(edits).filter(|edit| matches!(edit, Edit::Put(..) | Edit::Insert(..))).count();
    (added, if added > 0 { edits.len() } else { 0 })
}
