//! Puts the messages of this package into the envelope of gossip.

use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_membership::codec::{self, Malformed};
use swimring_membership::wire::{ENVELOPE_BYTES, VERSION};

pub(crate) fn encode(kind: u8, message: &impl Serialize) -> Vec<u8> {
    let mut out = vec![kind, VERSION, 0, 0];
    codec::encode(message, &mut out);
    let length = u16::try_from(out.len() - ENVELOPE_BYTES).expect("the longest message has voters and owners twice");
    out[2..ENVELOPE_BYTES].copy_from_slice(&length.to_le_bytes());
    out
}

/// `None` if the message is of another kind.
pub(crate) fn decode<T: DeserializeOwned>(kind: u8, bytes: &[u8]) -> Option<Result<T, Malformed>> {
    body(kind, bytes).map(codec::decode_long)
}

/// `None` if the message is of another kind.
pub(crate) fn body(kind: u8, bytes: &[u8]) -> Option<&[u8]> {
    let (envelope, body) = bytes.split_first_chunk::<ENVELOPE_BYTES>()?;
    envelope.starts_with(&[kind, VERSION]).then_some(body)
}

/// An instant of the sender's clock, as a field of a message.
pub(crate) mod nanos {
    use serde::{Deserialize, Deserializer, Serializer};
    use swimring_membership::Instant;

    pub(crate) fn serialize<S: Serializer>(at: &Instant, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(at.as_nanos())
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(deserializer: D) -> Result<Instant, D::Error> {
        u64::deserialize(deserializer).map(Instant::from_nanos)
    }
}
