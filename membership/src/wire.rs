//! The messages of membership and their envelope.
//!
//! Envelope: kind (1 byte), version (1), body length (2, little endian), body. A datagram or a stream carries one
//! message. A message of an unknown kind is skipped, and one of an unknown version is refused.
//!
//! # What a later release may change
//!
//! - **A new kind of message** can be sent to every node, because releases that do not know it skip it.
//! - **A new field** goes after the last field of a message, never into [`Header`] or another type inside a message. It
//!   is read with [`codec::decode_appended`]. Only nodes whose hello offers protocol version 2 or later skip unknown
//!   fields. 0.1.0 offers version 1: it refuses the message and closes the connection.
//! - **A new value** of [`Update`] or [`State`] needs a new kind of message. Every release refuses a message with an
//!   unknown value, because the length of that value is unknown too.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::codec::{self, BODY_BYTES_MAX, Blob, Malformed};
use crate::{Incarnation, NodeId, Peer, State};

/// The protocol version of this release.
pub const VERSION: u8 = 1;
/// The length of the envelope before the body, in bytes.
pub const ENVELOPE_BYTES: usize = 4;
/// The most observers' marks in one update. A mark is the first two bytes of an observer's id.
pub const MARKS_MAX: usize = 16;
/// The most updates in one message.
pub const UPDATES_MAX: usize = 128;
/// The most rows in one reconciliation message.
pub const ROWS_MAX: usize = 64;
/// The most ranges in one reconciliation message.
pub const RANGES_MAX: usize = 256;
/// The most summaries in one reconciliation message.
pub const SUMMARIES_MAX: usize = 1_024;

/// What a node believes of another one: its state and incarnation, or `None` if it does not know the node.
pub type Belief = Option<(State, Incarnation)>;

/// An update about a member, carried by other messages.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Update {
    /// The subject's record, which says that it is alive.
    Alive(Blob),
    /// The subject has a new record that is too long for a datagram. The receiver can request it.
    Notice(NodeId, Incarnation),
    /// The node in the last field suspects the subject.
    Suspect(NodeId, Incarnation, NodeId),
    /// The subject is down. The observers with these marks reported it silent.
    Down(NodeId, Incarnation, Vec<u16>),
    /// The subject has left.
    Left(NodeId, Incarnation),
}

impl Update {
    fn keeps_caps(&self) -> bool {
        !matches!(self, Self::Down(_, _, marks) if marks.len() > MARKS_MAX)
    }
}

/// What every gossip message says about its sender.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Header {
    /// What the sender believes of the receiver.
    pub belief: Belief,
    /// The digest of the sender's view.
    pub digest: u128,
    /// The fence under which the sender owns keys by that view, or 0 if it owns none by it yet.
    pub fence: u64,
    /// The highest fence that the sender knows.
    pub fence_heard: u64,
    /// Updates about members.
    pub updates: Vec<Update>,
}

/// A member as the sender sees it, in a reconciliation or a join.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct RowBody {
    /// The subject.
    pub id: NodeId,
    /// The state that the sender believes.
    pub state: State,
    /// The highest incarnation that the sender knows.
    pub incarnation: Incarnation,
    /// The subject's newest record, if the sender still has it.
    pub record: Option<Blob>,
}

/// A summary of the members with ids from `low` to `high`, both inclusive.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Range {
    /// The first id.
    pub low: NodeId,
    /// The last id.
    pub high: NodeId,
    /// The number of present members in the range.
    pub count: u32,
    /// The sum of their record hashes.
    pub digest: u128,
}

/// A present member of a range. Enough to tell whether two views differ about it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Summary {
    /// The member.
    pub id: NodeId,
    /// The incarnation of the sender's record of the member.
    pub incarnation: Incarnation,
    /// The first 64 bits of the hash of that record.
    pub hash: u64,
}

/// A gossip message between two nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Message {
    /// Asks whether the receiver is alive.
    Ping {
        /// The number of the probe, which the answer repeats.
        seq: u32,
        /// About the sender.
        header: Header,
    },
    /// Answers a ping.
    Ack {
        /// The number from the ping.
        seq: u32,
        /// About the sender.
        header: Header,
    },
    /// Asks the receiver to ping `target` for the sender.
    PingReq {
        /// The number of the sender's probe, which the answer repeats.
        seq: u32,
        /// The node to ping.
        target: Peer,
        /// How long the sender will wait, in milliseconds.
        budget_ms: u32,
        /// About the sender.
        header: Header,
    },
    /// Answers a ping request: the target has answered.
    Reached {
        /// The number from the ping request.
        seq: u32,
        /// About the sender.
        header: Header,
    },
    /// Answers a ping request: the target has not answered yet, but the helper itself is fine.
    Nack {
        /// The number from the ping request.
        seq: u32,
        /// About the sender.
        header: Header,
    },
    /// Carries updates without a ping or an answer.
    Rumours {
        /// About the sender.
        header: Header,
    },
    /// Asks to join the cluster.
    JoinRequest {
        /// The joiner's record.
        record: Blob,
    },
    /// Admits the joiner and lists the other members. A long list takes several messages.
    JoinReply {
        /// Identifies the list: the version of the sender's view.
        list: u64,
        /// The index of this part. Parts may arrive in any order.
        part: u16,
        /// The number of parts.
        parts: u16,
        /// Whether the sender has joined a cluster itself. If not, it is another joiner.
        settled: bool,
        /// The highest fence that the sender knows.
        fence: u64,
        /// The rows of this part.
        rows: Vec<RowBody>,
    },
    /// Tells the joiner that its name was used up to this incarnation. The joiner must start above it and ask again.
    JoinHeld {
        /// The highest known incarnation of the name.
        incarnation: Incarnation,
    },
    /// Refuses the joiner, because a live process has its name.
    JoinRefused {
        /// The process that has the name.
        holder: Peer,
    },
    /// Summarises the sender's view by ranges. The receiver answers for those that differ in its view.
    Ranges {
        /// The ranges.
        ranges: Vec<Range>,
    },
    /// Lists the sender's members in small ranges.
    Summaries {
        /// The ranges, each with its first and last id.
        ranges: Vec<(NodeId, NodeId)>,
        /// All present members in the ranges.
        members: Vec<Summary>,
    },
    /// Sends rows that the receiver lacks or that differ in its view.
    Rows {
        /// The highest fence that the sender knows. A node that gains keys through these rows must own them above it.
        fence: u64,
        /// The rows.
        rows: Vec<RowBody>,
    },
    /// Requests the receiver's rows of these members.
    Want {
        /// The ids of the members.
        ids: Vec<NodeId>,
    },
}

macro_rules! kinds {
    ($($kind:literal => $variant:ident { $($field:ident),* },)*) => {
        impl Message {
            /// The name of the kind, for metrics.
            pub fn kind(&self) -> &'static str {
                match self { $(Self::$variant { .. } => stringify!($variant),)* }
            }

            /// Appends the message with its envelope to `out`.
            ///
            /// # Panics
            /// If the body exceeds the length field of the envelope, because the sender did not split it.
            pub fn encode(&self, out: &mut Vec<u8>) {
                let start = out.len();
                match self {
                    $(Self::$variant { $($field),* } => {
                        out.extend_from_slice(&[$kind, VERSION, 0, 0]);
                        codec::encode(&($($field,)*), out);
                    })*
                }
                let body = u16::try_from(out.len() - start - ENVELOPE_BYTES).expect("senders keep bodies below 64 KiB");
                out[start + 2..start + ENVELOPE_BYTES].copy_from_slice(&body.to_le_bytes());
            }

            fn decode_body(kind: u8, body: &[u8]) -> Result<Option<Self>, Malformed> {
                Ok(Some(match kind {
                    $($kind => {
                        let ($($field,)*) = codec::decode_known(body)?;
                        Self::$variant { $($field),* }
                    })*
                    _ => return Ok(None),
                }))
            }
        }
    };
}

kinds! {
    1 => Ping { seq, header },
    2 => Ack { seq, header },
    3 => PingReq { seq, target, budget_ms, header },
    4 => Reached { seq, header },
    5 => Nack { seq, header },
    6 => Rumours { header },
    7 => JoinRequest { record },
    8 => JoinReply { list, part, parts, settled, fence, rows },
    9 => JoinHeld { incarnation },
    10 => JoinRefused { holder },
    11 => Ranges { ranges },
    12 => Summaries { ranges, members },
    13 => Rows { fence, rows },
    14 => Want { ids },
}

impl Message {
    /// Decodes one message. Returns `Ok(None)` for a kind of a later release, which is skipped.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, Malformed> {
        let (&[kind, version, low, high], rest) = bytes.split_first_chunk().ok_or(Malformed::Truncated)?;
        if version != VERSION {
            return Err(Malformed::Version(version));
        }
        let length = usize::from(u16::from_le_bytes([low, high]));
        if rest.len() < length {
            return Err(Malformed::Truncated);
        }
        if rest.len() > length {
            return Err(Malformed::Trailing);
        }
        let message = Self::decode_body(kind, rest)?;
        if let Some(message) = &message {
            message.check_caps()?;
        }
        Ok(message)
    }

    /// Checks the length limit of each collection. They are lower than what the body limit allows.
    fn check_caps(&self) -> Result<(), Malformed> {
        let within = match self {
            Self::Ping { header, .. }
            | Self::Ack { header, .. }
            | Self::PingReq { header, .. }
            | Self::Reached { header, .. }
            | Self::Nack { header, .. }
            | Self::Rumours { header } => {
                header.updates.len() <= UPDATES_MAX && header.updates.iter().all(Update::keeps_caps)
            }
            Self::JoinRequest { .. } | Self::JoinHeld { .. } | Self::JoinRefused { .. } => true,
            Self::JoinReply { part, parts, rows, .. } => part < parts && rows.len() <= ROWS_MAX,
            Self::Rows { rows, .. } => rows.len() <= ROWS_MAX,
            Self::Ranges { ranges } => ranges.len() <= RANGES_MAX,
            Self::Summaries { ranges, members } => ranges.len() <= RANGES_MAX && members.len() <= SUMMARIES_MAX,
            Self::Want { ids } => ids.len() <= ROWS_MAX,
        };
        if within { Ok(()) } else { Err(Malformed::TooLong) }
    }
}

/// The encoded length of an update in a header, in bytes.
pub(crate) fn update_bytes(update: &Update, scratch: &mut Vec<u8>) -> usize {
    scratch.clear();
    codec::encode(update, scratch);
    scratch.len()
}

const _: () = assert!(BODY_BYTES_MAX <= 1 << 16);
const _: () = assert!(ROWS_MAX * 900 < BODY_BYTES_MAX, "rows of ordinary length fit a message");
