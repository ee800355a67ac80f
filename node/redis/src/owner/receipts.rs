//! The owner's side of writes that may be repeated: it runs each once, and answers later attempts from its receipt.

use swimring_membership::codec;
use swimring_ring::KeyHash;
use swimring_values::replica::stored::receipts::Recalled;
use swimring_values::store::Replica;

use crate::commands::refusal::OwnerRefusal;
use crate::commands::reply::Reply;
use crate::wire::{BatchReplies, Ticket};

impl Ticket {
    /// The replies of an earlier attempt, if the commands must not run again. They are missing if they were too long to keep.
    pub(crate) fn recall(self, replica: &Replica, key_hash: KeyHash) -> Option<RecalledReplies> {
        let replies = match replica.entries().recall(key_hash, self.id) {
            Recalled::Nothing => return None,
            Recalled::Answer(answer) => codec::decode_long::<BatchReplies>(answer).ok().flatten(),
            Recalled::Closed => None,
        };
        Some(RecalledReplies(replies.unwrap_or_default().into_iter()))
    }

    /// Whether its receipt has room, or replaces another one. A repetition has to run, so that no earlier attempt can.
    pub(crate) fn fits(self, replica: &Replica, key_hash: KeyHash) -> bool {
        let entries = replica.entries();
        self.is_repeated || entries.has_room_for_receipts() || entries.find(key_hash, &self.id.key(key_hash)).is_some()
    }

    /// A pop of an empty list needs no write, unless an earlier attempt could still take an element, or the new receipt
    /// frees the long reply of an earlier write.
    pub(crate) fn needs_receipt(self, replica: &Replica, key_hash: KeyHash, has_had_effects: bool) -> bool {
        has_had_effects || self.is_repeated || replica.entries().has_long_receipt(key_hash, self.id)
    }
}

pub(crate) struct RecalledReplies(std::vec::IntoIter<Option<Reply>>);

impl RecalledReplies {
    pub(crate) fn take_next(&mut self) -> Result<Reply, OwnerRefusal> {
        self.0.next().flatten().ok_or(OwnerRefusal::ReplyLost)
    }
}
