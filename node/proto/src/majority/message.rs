//! The message of the majority rule, in the envelope of gossip. Releases that do not know its kind skip it.

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;
use swimring_membership::codec::{self, Malformed};

use super::paxos::{Request, Rider, Vote};
use super::precedence::Stake;
use super::voters::{Edition, Voter};
use crate::envelope::{self, nanos};
use crate::epochs::{EpochId, StoreStatus};
use crate::support::Report;

/// Its kind in the envelope: the number after those of [`ReachMessage`](crate::reach::ReachMessage).
const MAJORITY: u8 = 67;

/// A later release may append fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(super) kind: Kind,
    /// By the sender's clock.
    #[serde(with = "nanos")]
    pub(super) sent: Instant,
    /// What was left of the sender's lease.
    pub(super) lease_ms: u16,
    /// A digest of the sender's view.
    pub(super) view: u32,
    pub(super) status: Status,
    /// The sender's voters, if the receiver may lack them.
    pub(super) members: Option<Vec<Voter>>,
    /// What belongs to the voters in `members`, or to those of the request. It is appended since 0.1.4.
    #[serde(skip)]
    pub(super) rider: Option<Rider>,
    /// It is appended since 0.1.5.
    #[serde(skip)]
    pub(super) stake: Option<Stake>,
    /// The promises that the next voters have to keep. They are appended since 0.1.7.
    #[serde(skip)]
    pub(crate) bequest: Report,
}

/// Answers and grants repeat when the message before them was sent. That proves a round trip since then, without any common clock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Kind {
    Poll(Option<Request>),
    Answer(#[serde(with = "nanos")] Instant),
    Grant(#[serde(with = "nanos")] Instant),
}

/// What a node says of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) token: u64,
    pub(super) edition: Option<Edition>,
    /// It wants no vote: it leaves, or may not take keys.
    pub(super) is_leaving: bool,
    /// On the list after `edition`.
    pub(super) vote: Option<Vote>,
    #[serde(skip)]
    pub(super) addendum: Addendum,
}

/// The part of a [`Status`] that is appended to the message since 0.1.4.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Addendum {
    pub(super) process_id: u64,
    /// What belongs to the voters that it has accepted. It is long, so only the answer to a `Prepare` has it.
    pub(super) accepted: Option<Rider>,
    pub(super) omits_accepted: bool,
    /// Whether the process wants to be an owner in the epoch after the one that it knows.
    pub(super) asks_to_own: bool,
    /// `None`: epochs are off.
    pub(super) settled: Option<EpochId>,
    pub(super) store: StoreStatus,
    /// Whether it has given up its keys until its disk works again. It is appended last, since 0.1.7.
    #[serde(skip)]
    pub(super) disk_fails: bool,
}

impl Message {
    pub(crate) fn has_voters(&self) -> bool {
        self.members.is_some()
    }

    pub(crate) fn is_answer(&self) -> bool {
        matches!(self.kind, Kind::Answer(_))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let addendum = &self.status.addendum;
        if addendum.disk_fails {
            let fields = (self, addendum, &self.rider, self.stake, &self.bequest, addendum.disk_fails);
            return envelope::encode(MAJORITY, &fields);
        }
        if !self.bequest.is_empty() {
            return envelope::encode(MAJORITY, &(self, addendum, &self.rider, self.stake, &self.bequest));
        }
        if self.stake.is_some() {
            return envelope::encode(MAJORITY, &(self, addendum, &self.rider, self.stake));
        }
        if self.rider.is_none() && *addendum == Addendum::default() {
            return envelope::encode(MAJORITY, self);
        }
        envelope::encode(MAJORITY, &(self, addendum, &self.rider))
    }

    /// `None` if the message is of another kind.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Result<Self, Malformed>> {
        envelope::body(MAJORITY, bytes).map(Self::decode_body)
    }

    fn decode_body(body: &[u8]) -> Result<Self, Malformed> {
        let (mut message, mut appended): (Self, _) = codec::decode_long_prefix(body)?;
        if !appended.is_empty() {
            ((message.status.addendum, message.rider), appended) = codec::decode_long_prefix(appended)?;
            message.stake = codec::decode_appended(&mut appended);
            if !appended.is_empty() {
                (message.bequest, appended) = codec::decode_long_prefix(appended)?;
                message.status.addendum.disk_fails = codec::decode_appended(&mut appended);
            }
        }
        let mut riders = message.rider.iter().chain(&message.status.addendum.accepted);
        if riders.all(Rider::is_valid) { Ok(message) } else { Err(Malformed::OutOfRange("the lists of owners")) }
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::NodeId;

    use super::super::paxos::Ballot;
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_message_stay_the_same() {
        let ballot = Ballot { round: 1, proposal: 2 };
        let members = vec![Voter { node: NodeId::from_u128(3), token: 4 }];
        let vote = Some(Vote { promised: ballot, accepted: Some((ballot, members.clone())) });
        let status = Status {
            token: 5,
            edition: Some(Edition { founding: 6, number: 7 }),
            is_leaving: true,
            vote,
            addendum: Addendum::default(),
        };
        let echo = Instant::from_nanos(11);
        for (kind, bytes) in [
            (Kind::Poll(Some(Request::Prepare(ballot))), &[0, 1, 0, 1, 2][..]),
            (Kind::Poll(Some(Request::Accept(ballot, members.clone()))), &[0, 1, 1, 1, 2, 1, 3, 4]),
            (Kind::Answer(echo), &[1, 11]),
            (Kind::Grant(echo), &[2, 11]),
        ] {
            let sent = Instant::from_nanos(8);
            let message = Message {
                kind,
                sent,
                lease_ms: 9,
                view: 10,
                status: status.clone(),
                members: Some(members.clone()),
                rider: None,
                stake: None,
                bequest: Report::default(),
            };
            let rest = [8, 9, 10, 5, 1, 6, 7, 1, 1, 1, 2, 1, 1, 2, 1, 3, 4, 1, 1, 3, 4];
            assert_eq!(message.encode(), [&[67, 1, (bytes.len() + rest.len()) as u8, 0], bytes, &rest].concat());
            assert_eq!(Message::decode(&message.encode()), Some(Ok(message)));
        }
    }
}
