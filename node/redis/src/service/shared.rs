//! Batches with the commands of several clients, and the rules that keep one client from delaying or failing the others.

use bytes::Bytes;
use swimring_forwarder::wire::LANE_BODY_BYTES_MAX;
use swimring_membership::codec::{self, Slice};
use swimring_values::encode;

use super::{Ticket, Tickets};
use crate::commands::inline_key;
use crate::commands::reply::Reply;
use crate::commands::run::Database;
use crate::commands::split::Command;

/// A [`Batch`](super::Batch) that is encoded as the commands come. It ends with the positions at which the commands of a further client begin.
///
/// If there are any, the owner runs only what it can at once: it leaves out keys that it does not serve yet, and large values. Releases
/// without [`Formats::COLLECTIONS`](swimring_membership::Formats::COLLECTIONS) do not know these rules.
pub(crate) struct SharedBatch {
    database: u8,
    commands: Vec<u8>,
    count: usize,
    further_clients: Vec<usize>,
    tickets: Tickets,
}

impl SharedBatch {
    pub(crate) fn new(database: u8) -> Self {
        Self {
            database,
            commands: Vec::with_capacity(2 << 10),
            count: 0,
            further_clients: Vec::with_capacity(16),
            tickets: Vec::new(),
        }
    }

    /// Adds the commands of one client.
    pub(crate) fn push<'a>(&mut self, commands: impl Iterator<Item = &'a Command>, tickets: &[(usize, Ticket)]) {
        self.tickets.extend(tickets.iter().map(|(at, ticket)| (self.count + at, *ticket)));
        if self.count > 0 {
            self.further_clients.push(self.count);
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
        codec::encode(&(Some(unix_ms), &self.further_clients), &mut body);
        if !self.tickets.is_empty() {
            codec::encode(&self.tickets, &mut body);
        }
        body.into()
    }
}

/// Whether the value of a key is so large that its answer, or its copy, would keep other clients waiting.
pub(super) fn is_large<W>(database: &Database<'_, W>, key: &[u8]) -> bool {
    let entry = database.store.entries().find(database.place, &inline_key(database.number, key));
    entry.is_some_and(|entry| entry.content().bytes() > LANE_BODY_BYTES_MAX)
}

/// Encodes answers. Those that do not fit into `bytes_max` become errors, so that the others arrive.
pub(super) fn encode_within(mut replies: Vec<Option<Reply>>, bytes_max: usize) -> Bytes {
    let body = encode(&Some(&replies));
    if body.len() <= bytes_max {
        return body;
    }
    let too_long = Some(Reply::error("the answer is too long"));
    let error_bytes = encode(&Some([&too_long].as_slice())).len();
    // Room for an error is set aside for each reply.
    let mut left = bytes_max.saturating_sub(replies.len() * error_bytes);
    for reply in &mut replies {
        match left.checked_sub(encode(reply).len().saturating_sub(error_bytes)) {
            Some(rest) => left = rest,
            None => reply.clone_from(&too_long),
        }
    }
    encode(&Some(replies))
}

#[cfg(test)]
mod tests {
    use super::super::{Batch, BatchReplies, ReceivedBatch, Senders};
    use super::*;
    use swimring_values::replica::stored::receipts::WriteId;

    /// Nodes of all later releases have to read these.
    #[test]
    fn a_shared_batch_is_a_batch_with_more_fields() {
        let mut shared = SharedBatch::new(1);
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
                senders: Senders { further_clients: vec![2], tickets: vec![(2, ticket)], is_early: false },
                ..plain
            }
        );
    }

    #[test]
    fn an_answer_that_does_not_fit_fails_without_the_others() {
        let text = |bytes| Some(Reply::text(vec![0; bytes]));
        let too_long = Some(Reply::error("the answer is too long"));
        let replies = vec![text(500), Some(Reply::ok()), text(600), Some(Reply::Integer(7)), None];
        let within = |bytes_max| {
            let body = encode_within(replies.clone(), bytes_max);
            assert!(body.len() <= bytes_max);
            codec::decode_long::<BatchReplies>(&body).unwrap().unwrap()
        };
        assert_eq!(within(1_200), replies);
        assert_eq!(within(1_000), [text(500), Some(Reply::ok()), too_long, Some(Reply::Integer(7)), None]);
    }
}
