//! The messages about support, in the envelope of gossip. A later release may append fields to each.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Malformed};
use swimring_membership::{Incarnation, Instant, NodeId};

use super::lengths::Lengths;
use super::promises::Report;
use crate::envelope::{self, nanos};
use crate::majority::Seat;

/// Its kind in the envelope: the number after that of [`Affiliated`](crate::affiliation::Affiliated).
const SUPPORT: u8 = 70;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// One that names no member is a *roll call*.
    Poll {
        #[serde(with = "nanos")]
        sent: Instant,
        /// Sorted by node.
        named: Vec<Named>,
    },
    Answer(Answer),
    Grant(Grant),
    /// Asks the receiver to poll soon, and to name the sender.
    Request(Voice),
}

/// What a node says of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Voice {
    pub(super) seat: Seat,
    /// `None`: it needs no lease.
    pub(super) wish: Option<Wish>,
}

/// The lease that a process asks for.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Wish {
    pub(super) boot: u32,
    pub(super) lengths: Lengths,
    /// It serves no keys until the other holders know its record of this incarnation.
    pub(super) awaits: Option<Incarnation>,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Named {
    pub(super) node: NodeId,
    pub(super) wish: Wish,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// When the poll was sent, by the poller's clock.
    #[serde(with = "nanos")]
    pub(super) echo: Instant,
    #[serde(with = "nanos")]
    pub(super) sent: Instant,
    pub(super) voice: Voice,
    /// The promises that this poll has not replaced.
    pub(super) promises: Report,
    /// For how long a promise of the sender's last process may still be open.
    pub(super) doubts_ms: u32,
    /// The named members whose awaited records the sender lacks.
    pub(super) unknown: Vec<NodeId>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// When the answer was sent, by the receiver's clock.
    #[serde(with = "nanos")]
    pub(super) echo: Instant,
    /// How long before that the poll has begun, at most.
    pub(super) age_ms: u32,
    pub(super) lengths: Lengths,
    /// The members that may have a lease beyond those of this poll.
    pub(super) holders: Vec<Holder>,
    pub(super) recognition: Option<Recognition>,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Holder {
    pub(super) node: NodeId,
    /// 0: unknown.
    pub(super) boot: u32,
    /// Whether it may serve keys. It may run tasks in any case.
    pub(super) has_keys: bool,
}

/// The reply to [`Wish::awaits`].
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Recognition {
    pub(super) incarnation: Incarnation,
    /// For how long a member that lacks that record may still serve.
    pub(super) wait_ms: u32,
}

impl Message {
    pub(crate) fn encode(&self) -> Vec<u8> {
        envelope::encode(SUPPORT, self)
    }

    /// `None` if the message is of another kind.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Result<Self, Malformed>> {
        envelope::body(SUPPORT, bytes).map(Self::decode_body)
    }

    fn decode_body(body: &[u8]) -> Result<Self, Malformed> {
        match codec::decode_long_prefix(body)? {
            (Self::Poll { named, .. }, _) if !named.is_sorted_by(|one, next| one.node < next.node) => {
                Err(Malformed::OutOfRange("the members of a poll"))
            }
            (message, _) => Ok(message),
        }
    }

    /// The sender's place among the voters.
    pub(crate) fn seat(&self) -> Option<&Seat> {
        match self {
            Self::Answer(Answer { voice, .. }) | Self::Request(voice) => Some(&voice.seat),
            Self::Poll { .. } | Self::Grant(_) => None,
        }
    }
}

/// Finds a member in the list of a poll.
pub(super) fn wish_of(named: &[Named], node: NodeId) -> Option<Wish> {
    let index = named.binary_search_by_key(&node, |named| named.node).ok()?;
    Some(named[index].wish)
}
