//! The commands that a client's node sends to the owner of their keys, and the replies.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use swimring_membership::codec::{self, Slice};
use swimring_runtime::os::system::Clock;
use swimring_runtime::service::ServiceError;
use swimring_values::replica::stored::encoding::encode_long;
use swimring_values::replica::stored::receipts::WriteId;

use crate::commands::reply::Reply;

/// The service that runs commands.
pub const SERVICE: &str = "swimring.redis";

/// Commands for the keys of one node. Those with the same key hash are adjacent, and nothing else runs between them.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Batch<'a> {
    /// The number of the database.
    pub database: u8,
    /// Nothing runs unless these keys still have these versions. They have the first command's key hash.
    #[serde(borrow)]
    pub watched: Vec<(Slice<'a>, u64)>,
    /// Each command with its arguments. The first argument is a key.
    #[serde(borrow)]
    pub commands: Vec<SmallVec<[Slice<'a>; 5]>>,
}

impl<'a> Batch<'a> {
    /// Encodes the batch with this node's time of day. The owner judges absolute times by that, so its own clock may be wrong.
    /// An owner with 0.1.1 uses its own clock.
    pub fn encode(&self, clock: &Clock) -> Bytes {
        self.encode_with(clock, &Senders::default(), &[])
    }

    pub(crate) fn encode_with(&self, clock: &Clock, senders: &Senders, further_programs: &[ProgramStart<'_>]) -> Bytes {
        let bytes = self.commands.iter().flatten().map(|argument| argument.0.len()).sum();
        let mut body = encode_long(&(self, Some(unix_ms(clock))), self.commands.len(), bytes);
        senders.append_to(&mut body, further_programs);
        body.into()
    }
}

/// The position in a batch at which the program of another key hash begins, and its routing key.
pub(crate) type ProgramStart<'a> = (usize, Slice<'a>);

/// A [`Batch`] as it arrives at the owner, with the fields that later releases have appended.
#[derive(PartialEq, Debug)]
pub(crate) struct ReceivedBatch<'a> {
    pub(crate) batch: Batch<'a>,
    /// The time of day at the client's node. 0.1.1 sends none.
    pub(crate) unix_ms: Option<i64>,
    pub(crate) senders: Senders,
    /// Since 0.1.6.
    pub(crate) further_programs: Vec<ProgramStart<'a>>,
}

/// Whose commands a batch has.
#[derive(PartialEq, Debug, Default)]
pub(crate) struct Senders {
    /// In a `SharedBatch`, the positions at which the commands of another client begin.
    pub(crate) further_clients: Vec<usize>,
    /// Since 0.1.5.
    pub(crate) tickets: Tickets,
    /// Since 0.1.6. Earlier writes of the connection have not ended, so [signals](crate::owner::signals) must not run.
    pub(crate) is_early: bool,
    /// Since 0.1.7. The client's node has memory for so many bytes of replies. The owner runs no step that would need more.
    pub(crate) allowance: Option<usize>,
}

impl Senders {
    /// Leaves out the last fields if they are empty, because the releases before them may refuse them.
    pub(super) fn append_to(&self, body: &mut Vec<u8>, further_programs: &[ProgramStart<'_>]) {
        let has_programs = self.allowance.is_some() || self.is_early || !further_programs.is_empty();
        let has_tickets = has_programs || !self.tickets.is_empty();
        if has_tickets || self.are_several() {
            codec::encode(&self.further_clients, body);
        }
        if has_tickets {
            codec::encode(&self.tickets, body);
        }
        if has_programs {
            codec::encode(&(self.is_early, further_programs), body);
        }
        if self.allowance.is_some() {
            codec::encode(&self.allowance, body);
        }
    }

    pub(crate) fn are_several(&self) -> bool {
        !self.further_clients.is_empty()
    }

    pub(crate) fn ticket_at(&self, position: usize) -> Option<Ticket> {
        self.tickets.binary_search_by_key(&position, |(at, _)| *at).ok().map(|found| self.tickets[found].1)
    }
}

impl<'a> ReceivedBatch<'a> {
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, ServiceError> {
        let (batch, mut rest) = codec::decode_long_prefix(bytes).map_err(|_| "these are not commands")?;
        let unix_ms = codec::decode_appended(&mut rest);
        let further_clients = codec::decode_appended(&mut rest);
        let tickets = codec::decode_appended(&mut rest);
        let is_early = codec::decode_appended(&mut rest);
        let (further_programs, mut rest) = codec::decode_long_prefix(rest).unwrap_or_default();
        let allowance = codec::decode_appended(&mut rest);
        let senders = Senders { further_clients, tickets, is_early, allowance };
        Ok(Self { batch, unix_ms, senders, further_programs })
    }
}

/// The replies to a [`Batch`]. `None`: nothing has run, because a watched key has changed.
///
/// A command without a reply has not run: this node does not serve its key, a script or a rename has reserved the key, or the
/// batch has reached a limit. The first command always has a reply, except in a `SharedBatch` and among several programs. If there are no replies at
/// all, the owner needs the text of a script.
pub type BatchReplies = Option<Vec<Option<Reply>>>;

/// Soft limits for one batch: commands, and bytes of replies. Beyond them, only the commands
/// at the current key hash still run.
pub(crate) const COMMANDS_MAX: usize = 256;
pub(crate) const ANSWER_BYTES_MAX: usize = 1 << 20;
/// A reply exists twice at each node: encoded, and decoded.
pub(crate) const REPLY_COPIES: usize = 2;

/// Accompanies the adjacent commands of one client at one key hash.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub(crate) id: WriteId,
    /// Whether an earlier attempt may have run, or may still arrive.
    pub(crate) is_repeated: bool,
}

/// Each with the position of its first command in a batch.
pub(crate) type Tickets = Vec<(usize, Ticket)>;

/// The time of day, in milliseconds since 1970.
pub(crate) fn unix_ms(clock: &Clock) -> i64 {
    clock.time_of_day().as_millis() as i64
}

#[cfg(test)]
mod tests {
    use swimring_values::encode;

    use super::*;
    use crate::owner::signals::held;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let commands = vec![smallvec::smallvec![Slice(b"SET"), Slice(b"k"), Slice(b"v")]];
        let replies = vec![
            Reply::Null,
            Reply::Integer(5),
            Reply::text("t"),
            Reply::ok(),
            Reply::error("e"),
            Reply::Array(vec![Reply::Null]),
            Reply::Map(vec![(Reply::Null, Reply::Null)]),
            Reply::NullArray,
        ];
        let bytes = [
            encode(&(Batch { database: 1, watched: vec![(Slice(b"k"), 7)], commands }, Some(1_000_i64))),
            encode(&Some(replies.into_iter().map(Some).collect::<Vec<_>>())),
        ];
        let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(bytes.each_ref().map(hex), GOLDEN);
        let early = [&*bytes[0], &[0, 0, 1]].concat();
        assert!(ReceivedBatch::decode(&early).unwrap().senders.is_early);
        let two_programs = [&*bytes[0], &[0, 0, 0], &[1, 1, 1, b't']].concat();
        assert_eq!(ReceivedBatch::decode(&two_programs).unwrap().further_programs, [(1, Slice(b"t"))]);
        let with_allowance = [&*bytes[0], &[0, 0, 0, 0], &[1, 9]].concat();
        assert_eq!(ReceivedBatch::decode(&with_allowance).unwrap().senders.allowance, Some(9));
        assert_eq!(*encode(&held()), [9, 0]);
    }

    const GOLDEN: [&str; 2] = [
        // Up to the time of day, as in 0.1.1.
        "0101016b07010303534554016b0176\
         01fbd007",
        "0108010001010a010201740103024f4b01040545525220650105010001060100000107",
    ];
}
