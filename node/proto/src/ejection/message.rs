//! What a node and its silent witnesses say by gossip. Releases that do not know this kind skip it.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::Malformed;

use crate::envelope;

/// Its kind in the envelope: the number after that of the majority rule.
const EJECTION: u8 = 68;

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// "You do not answer on the port for calls. Do your calls work?"
    Ask { round: u32 },
    /// "My runtime is punctual, and another member answers me."
    Accuse { round: u32 },
}

impl Message {
    pub(crate) fn encode(&self) -> Vec<u8> {
        envelope::encode(EJECTION, self)
    }

    /// `None` if the message is of another kind.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Result<Self, Malformed>> {
        envelope::decode(EJECTION, bytes)
    }
}
