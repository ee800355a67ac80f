//! Entries as bytes, for messages and for files.

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;
use swimring_membership::codec::{self, Malformed, Slice};
use swimring_ring::KeyHash;

use super::entries::{Change, Entry, KeyValue};

/// An item has at most about so many bytes besides its key and value.
const ITEM_BYTES: usize = 48;
/// A further copy of a longer value matters to the budget of a small node.
pub(crate) const LONG_BYTES: usize = 1 << 20;
/// The longest value that a Redis client can write is shorter.
const LONGEST_ITEM_BYTES: usize = 16 << 20;

/// At most about how many bytes an entry takes in a message.
pub fn bytes_of(entry: &Entry) -> usize {
    entry.content().key().len() + entry.whole_bytes() + ITEM_BYTES
}

/// An entry on its way.
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Item<'a> {
    /// The key hash on the ring.
    pub place: u64,
    /// The version.
    pub version: u64,
    /// How often a value was stored since the key was last absent.
    pub writes: u32,
    /// How many copies there should be.
    pub copies: u8,
    /// Whether this is a tombstone.
    pub is_deleted: bool,
    /// The time until it expires, in milliseconds. A duration, because clocks differ.
    pub ttl_ms: Option<u64>,
    /// The key.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The value.
    #[serde(borrow)]
    pub value: Slice<'a>,
}

impl<'a> Item<'a> {
    pub(crate) fn key_hash(&self) -> KeyHash {
        KeyHash(self.place)
    }

    /// Whether an entry can have a key of this length.
    pub(crate) fn has_valid_key(&self) -> bool {
        self.key.0.len() <= usize::from(u16::MAX)
    }

    /// Its entry, with this key and value.
    pub(crate) fn to_change(self, content: KeyValue, expires: Option<Instant>) -> Change {
        let Self { version, writes, copies, is_deleted, .. } = self;
        Change { place: self.key_hash(), content, version, expires, writes, copies, is_deleted }
    }

    /// See [`receipts`](super::receipts).
    pub(crate) fn is_receipt(&self) -> bool {
        self.is_deleted && !self.value.0.is_empty()
    }

    /// Whether it has a value that has not expired.
    pub(crate) fn is_live(&self) -> bool {
        !self.is_deleted && self.ttl_ms != Some(0)
    }

    /// Its `ttl_ms` is a deadline by this node's clock. That is rounded up, so that no copy expires before the original.
    pub(crate) fn with_deadline(entry: &'a Entry, value: &'a [u8]) -> Self {
        Self::of(entry, value, |at| at.as_nanos().div_ceil(1_000_000))
    }

    /// An entry with this value. `ttl_ms` says how it expires.
    pub(crate) fn of(entry: &'a Entry, value: &'a [u8], ttl_ms: impl FnOnce(Instant) -> u64) -> Self {
        Self {
            place: entry.key_hash().0,
            version: entry.version(),
            writes: entry.writes(),
            copies: entry.copies(),
            is_deleted: entry.is_deleted(),
            ttl_ms: entry.expires().map(ttl_ms),
            key: Slice(entry.content().key()),
            value: Slice(value),
        }
    }
}

/// Encodes a message.
pub fn encode(message: &impl Serialize) -> Vec<u8> {
    encode_long(message, 0, 0)
}

/// Encodes a message that has so many items, with so many further bytes. A buffer that grows would copy them again.
pub fn encode_long(message: &impl Serialize, items: usize, content_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64 + items * ITEM_BYTES + content_bytes);
    codec::encode(message, &mut bytes);
    bytes
}

/// Appends what precedes the value of an item, which has to be the last field of `message`, and empty there.
pub(crate) fn encode_before_value(message: &impl Serialize, value_bytes: usize, out: &mut Vec<u8>) {
    codec::encode(message, out);
    let empty_length = out.pop();
    debug_assert_eq!(empty_length, Some(0), "the value is the last field of its message");
    codec::encode(&value_bytes, out);
}

/// Adds the next part of a message. A long one gets all room at once, because a buffer that grows is copied. Only its filled pages
/// take memory.
pub(crate) fn append_part(message: &mut Vec<u8>, part: &[u8]) {
    if message.len() > LONG_BYTES {
        message.reserve(LONGEST_ITEM_BYTES.saturating_sub(message.len()));
    }
    message.extend_from_slice(part);
}

/// Decodes a message.
///
/// # Errors
/// If the bytes are not one.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Malformed> {
    codec::decode_long(bytes)
}
