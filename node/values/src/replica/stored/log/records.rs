//! Encoded records, and where the blocks of a file end among them. Long values stay in the memory that the store has given them.

use bytes::Bytes;
use swimring_membership::codec;

use super::Record;
use crate::replica::stored::encoding::{Item, encode_before_value};

/// A block ends after so many bytes. Damage costs a whole block.
const BLOCK_BYTES: usize = 16 << 10;
/// Most memory that is reserved for the next batch.
const ROOM_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct Records {
    /// All but the long values.
    bytes: Vec<u8>,
    /// Each with the position in `bytes` at which it belongs. That is the end of its record.
    long_values: Vec<(usize, Bytes)>,
    long_value_bytes: usize,
    /// Where blocks end in `bytes`.
    ends: Vec<usize>,
    /// The length of the blocks that have ended.
    ended_bytes: usize,
}

impl Records {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() + self.long_value_bytes
    }

    pub(super) fn push(&mut self, record: &Record<'_>) {
        codec::encode(record, &mut self.bytes);
    }

    /// Adds a [`Record::Put`] without copying its value. `head` has an empty one.
    pub(super) fn push_put(&mut self, head: Item<'_>, value: Bytes) {
        encode_before_value(&Record::Put(head), value.len(), &mut self.bytes);
        self.long_value_bytes += value.len();
        self.long_values.push((self.bytes.len(), value));
    }

    pub(super) fn allow_end_of_block(&mut self) {
        if self.len() - self.ended_bytes >= BLOCK_BYTES {
            self.ends.push(self.bytes.len());
            self.ended_bytes = self.len();
        }
    }

    /// Takes all, and keeps room for a few more than these.
    pub(super) fn take(&mut self) -> Self {
        let room = Vec::with_capacity((self.bytes.len() + self.bytes.len() / 4).min(ROOM_BYTES_MAX));
        std::mem::replace(self, Self { bytes: room, ..Self::default() })
    }

    /// The records of each block, in parts.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = Vec<&[u8]>> {
        let mut long_values = self.long_values.iter().peekable();
        let mut start = 0;
        let last_end = Some(self.bytes.len()).filter(|_| self.len() > self.ended_bytes);
        self.ends.iter().copied().chain(last_end).map(move |end| {
            let mut parts = Vec::new();
            while let Some((position, value)) = long_values.next_if(|(position, _)| *position <= end) {
                parts.extend([&self.bytes[start..*position], value]);
                start = *position;
            }
            parts.push(&self.bytes[start..end]);
            start = end;
            parts
        })
    }

    #[cfg(test)]
    pub(crate) fn to_vec(&self) -> Vec<u8> {
        self.blocks().flatten().flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec::Slice;

    use super::*;

    fn item(value: &[u8]) -> Item<'_> {
        let key = Slice(b"k");
        Item { place: 7, version: 1, writes: 1, copies: 1, is_deleted: false, ttl_ms: None, key, value: Slice(value) }
    }

    #[test]
    fn a_shared_value_gives_the_same_blocks_as_a_copied_one() {
        let mut copied = Records::default();
        let mut shared = Records::default();
        for length in [10, BLOCK_BYTES, 300, 0, 100_000, BLOCK_BYTES - 1, 5] {
            let value = Bytes::from(vec![length as u8; length]);
            copied.push(&Record::Put(item(&value)));
            shared.push_put(item(b""), value);
            copied.allow_end_of_block();
            shared.allow_end_of_block();
        }
        let blocks = |records: &Records| Vec::from_iter(records.blocks().map(|parts| parts.concat()));
        assert_eq!(blocks(&copied).len(), 4);
        assert!(blocks(&shared) == blocks(&copied));
        assert_eq!(shared.len(), copied.len());
        assert!(shared.bytes.len() < 200);
    }
}
