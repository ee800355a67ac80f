//! Receipts: the answers to writes that their callers may send again after a failover.
//!
//! A receipt is a tombstone with a value, at the key hash of its write. So it is replicated and saved together with that write,
//! no client and no export sees it, and a full store still takes it. As with [`CallId`](super::entity::CallId), a
//! process uses a slot for one write at a time, so a key hash has one receipt for each slot, however many writes it gets.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Slice};
use swimring_ring::KeyHash;

use super::encoding::{encode, encode_long};
use super::entries::{Entries, Entry, KeyValue};

/// For how long a caller may repeat a write.
pub const REPEATED_FOR: Duration = Duration::from_secs(30);
/// The shortest life of a receipt. The last attempt may arrive late.
pub(crate) const LIFETIME_MIN: Duration = Duration::from_secs(45);
/// Of a longer answer, the receipt only says that there was one.
const ANSWER_BYTES_MAX: usize = 512 << 10;
/// The caller of a write releases a longer answer once it has it. A shorter one is not worth another write.
pub const KEPT_ANSWER_BYTES_MAX: usize = 1 << 10;
/// The key of a map with so long a name would be longer than that of a receipt.
pub(super) const KEY_PREFIX: u8 = 0x7f;

/// Names a write in all its attempts.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct WriteId {
    pub process: u64,
    pub slot: u32,
    /// Rises with each write of the process.
    pub number: u64,
}

/// What a store knows of a write.
#[derive(PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Recalled<'a> {
    /// It has not run.
    Nothing,
    Answer(&'a [u8]),
    /// It must not run: its answer was too long to keep, or its caller has gone on to a later write.
    Closed,
}

impl WriteId {
    /// The numbers of a process's writes leave one free for each release.
    pub const NUMBER_STEP: u64 = 2;

    /// The id that releases the answer of this write. It closes this write, and no later one in its slot.
    pub fn of_release(self) -> Self {
        Self { number: self.number + 1, ..self }
    }

    /// The stored key of its receipt.
    pub fn key(self, key_hash: KeyHash) -> Vec<u8> {
        encode(&(KEY_PREFIX, key_hash.0, self.process, self.slot))
    }

    pub(crate) fn receipt(self, key_hash: KeyHash, answer: &[u8]) -> KeyValue {
        let answer = Some(answer).filter(|answer| answer.len() <= ANSWER_BYTES_MAX);
        let value = encode_long(&(self.number, answer.map(Slice)), 0, answer.map_or(0, <[u8]>::len));
        KeyValue::new(&self.key(key_hash), &value)
    }
}

pub(crate) fn is_receipt(entry: &Entry) -> bool {
    entry.is_deleted() && !entry.content().value().is_empty()
}

impl Entries {
    #[doc(hidden)]
    pub fn recall(&self, key_hash: KeyHash, id: WriteId) -> Recalled<'_> {
        let receipt = self.find(key_hash, &id.key(key_hash)).map(|entry| entry.content().value());
        match receipt.and_then(|receipt| codec::decode_long::<(u64, Option<Slice<'_>>)>(receipt).ok()) {
            Some((number, Some(answer))) if number == id.number => Recalled::Answer(answer.0),
            Some((number, _)) if number >= id.number => Recalled::Closed,
            _ => Recalled::Nothing,
        }
    }

    /// Whether the receipt in the slot of a write has a long answer.
    #[doc(hidden)]
    pub fn has_long_receipt(&self, key_hash: KeyHash, id: WriteId) -> bool {
        self.find(key_hash, &id.key(key_hash)).is_some_and(|receipt| receipt.whole_bytes() > KEPT_ANSWER_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::stored::cells::Layout;
    use crate::replica::stored::entries::{Change, StoreLimits};

    const ID: WriteId = WriteId { process: 1, slot: 2, number: 3 };
    const KEY_HASH: KeyHash = KeyHash(7);

    fn with_receipt(answer: &[u8]) -> Entries {
        let mut entries = Entries::new(Layout::new(1, 1), StoreLimits::default(), 0);
        let content = ID.receipt(KEY_HASH, answer);
        entries.replace(Change {
            place: KEY_HASH,
            content,
            version: 1,
            expires: None,
            writes: 0,
            copies: 0,
            is_deleted: true,
        });
        entries
    }

    #[test]
    fn a_receipt_answers_its_write_and_closes_the_earlier_ones_of_its_slot() {
        let entries = with_receipt(b"job");
        assert_eq!(entries.recall(KEY_HASH, ID), Recalled::Answer(b"job"));
        assert_eq!(entries.recall(KEY_HASH, WriteId { number: 2, ..ID }), Recalled::Closed);
        for other in [WriteId { number: 4, ..ID }, WriteId { slot: 0, ..ID }, WriteId { process: 0, ..ID }] {
            assert_eq!(entries.recall(KEY_HASH, other), Recalled::Nothing);
        }
        assert_eq!(with_receipt(&vec![0; ANSWER_BYTES_MAX + 1]).recall(KEY_HASH, ID), Recalled::Closed);
    }

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_receipt_stay_the_same() {
        let receipt = ID.receipt(KEY_HASH, b"a");
        assert_eq!([receipt.key(), receipt.value()], [b"\x7f\x07\x01\x02", b"\x03\x01\x01a"]);
    }
}
