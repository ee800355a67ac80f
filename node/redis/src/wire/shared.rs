//! A batch with the commands of several clients.

use bytes::Bytes;
use swimring_membership::codec::{self, Slice};
use swimring_values::store::pool::SHORT_REPLY_BYTES;

use super::{ANSWER_BYTES_MAX, Senders, Ticket};
use crate::commands::split::Command;

/// A [`Batch`](super::Batch) that is encoded as the commands come. It ends with the positions at which the commands of a further client begin.
///
/// If there are any, the owner runs only what it can at once: it leaves out keys that it does not serve yet, and large values. Releases
/// without [`Formats::COLLECTIONS`](swimring_membership::Formats::COLLECTIONS) do not know these rules.
pub(crate) struct SharedBatch {
    database: u8,
    commands: Vec<u8>,
    count: usize,
    senders: Senders,
}

impl SharedBatch {
    /// `has_allowance`: whether all owners take [one](Senders::allowance).
    pub(crate) fn new(database: u8, has_allowance: bool) -> Self {
        let allowance = has_allowance.then_some(0);
        let senders = Senders { further_clients: Vec::with_capacity(16), allowance, ..Senders::default() };
        Self { database, commands: Vec::with_capacity(2 << 10), count: 0, senders }
    }

    /// Adds the commands of one client.
    pub(crate) fn push<'a>(&mut self, commands: impl Iterator<Item = &'a Command>, tickets: &[(usize, Ticket)]) {
        let senders = &mut self.senders;
        senders.allowance = senders.allowance.map(|bytes| (bytes + SHORT_REPLY_BYTES).min(ANSWER_BYTES_MAX));
        senders.tickets.extend(tickets.iter().map(|(at, ticket)| (self.count + at, *ticket)));
        if self.count > 0 {
            senders.further_clients.push(self.count);
        }
        for command in commands {
            codec::encode(&command.len(), &mut self.commands);
            for argument in command {
                codec::encode(&Slice(argument), &mut self.commands);
            }
            self.count += 1;
        }
    }

    /// The number of commands.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn bytes(&self) -> usize {
        self.commands.len()
    }

    /// Encodes it with the time of day at this node.
    pub(crate) fn encode(&self, unix_ms: i64) -> Bytes {
        let mut body = Vec::with_capacity(32 + self.commands.len() + self.count);
        let watched = 0_usize;
        codec::encode(&(self.database, watched, self.count), &mut body);
        body.extend_from_slice(&self.commands);
        codec::encode(&Some(unix_ms), &mut body);
        self.senders.append_to(&mut body, &[]);
        body.into()
    }
}

#[cfg(test)]
mod tests {
    use swimring_values::encode;
    use swimring_values::replica::stored::receipts::WriteId;

    use super::*;
    use crate::wire::{Batch, ReceivedBatch};

    /// Nodes of all later releases have to read these.
    #[test]
    fn a_shared_batch_is_a_batch_with_more_fields() {
        let mut shared = SharedBatch::new(1, false);
        let get = Command::from(["GET", "k"].map(Bytes::from));
        shared.push([&get, &get].into_iter(), &[]);
        let ticket = Ticket { id: WriteId { process: 7, slot: 8, number: 9 }, is_repeated: true };
        shared.push([&get].into_iter(), &[(0, ticket)]);
        let commands = vec![smallvec::smallvec![Slice(b"GET"), Slice(b"k")]; 3];
        let plain = encode(&(Batch { database: 1, watched: Vec::new(), commands }, Some(1_000_i64)));
        let shared = shared.encode(1_000);
        assert_eq!(shared, [&*plain, &[1, 2], &[1, 2, 7, 8, 9, 1]].concat());
        let plain = ReceivedBatch::decode(&plain).unwrap();
        assert_eq!(plain.senders, Senders::default());
        assert_eq!(
            ReceivedBatch::decode(&shared).unwrap(),
            ReceivedBatch {
                senders: Senders { further_clients: vec![2], tickets: vec![(2, ticket)], ..Senders::default() },
                ..plain
            }
        );
    }
}
