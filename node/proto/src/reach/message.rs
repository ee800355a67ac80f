//! The messages with which members test whether they can dial each other. Releases that do not know these kinds skip
//! them.

use std::net::SocketAddr;

use swimring_membership::codec::{self, Malformed};
use swimring_membership::wire::{ENVELOPE_BYTES, VERSION};

use super::Ports;

/// Message kinds in the envelope of gossip. Membership numbers its own from 1.
const ASK: u8 = 64;
const ANSWER: u8 = 65;
const DIAL_ME: u8 = 66;

/// A message about whether members can dial each other.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum ReachMessage {
    /// "Dial my gossip port and my port for calls, and tell me the results."
    Ask {
        /// The round's number, which comes back with the answers.
        round: u32,
        /// Where the sender listens for calls.
        calls: SocketAddr,
    },
    /// The results so far. The first answer only says that the member will dial.
    Answer {
        /// The round of the question.
        round: u32,
        /// The results for gossip and for calls.
        ports: Ports,
    },
    /// "I cannot dial you for calls. Dial me."
    DialMe,
}

impl ReachMessage {
    /// Encodes the message.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![0, VERSION, 0, 0];
        out[0] = match self {
            Self::Ask { round, calls } => {
                codec::encode(&(round, calls), &mut out);
                ASK
            }
            Self::Answer { round, ports } => {
                codec::encode(&(round, ports), &mut out);
                ANSWER
            }
            Self::DialMe => DIAL_ME,
        };
        let length = (out.len() - ENVELOPE_BYTES) as u16;
        out[2..ENVELOPE_BYTES].copy_from_slice(&length.to_le_bytes());
        out
    }

    /// Decodes a message. Ignores fields that a later release has appended. `None` if the message is of another kind.
    ///
    /// # Errors
    /// If the message is of one of these kinds and malformed.
    pub fn decode(bytes: &[u8]) -> Option<Result<Self, Malformed>> {
        let (&[kind, version, ..], body) = bytes.split_first_chunk::<ENVELOPE_BYTES>()?;
        match kind {
            _ if version != VERSION => None,
            ASK => Some(codec::decode_prefix(body).map(|((round, calls), _)| Self::Ask { round, calls })),
            ANSWER => Some(codec::decode_prefix(body).map(|((round, ports), _)| Self::Answer { round, ports })),
            DIAL_ME => Some(Ok(Self::DialMe)),
            _ => None,
        }
    }
}
