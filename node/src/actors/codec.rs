//! How one side encodes and decodes the commands, replies and events of an actor.

use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_runtime::typed::Unencodable;
use swimring_runtime::typed::format::{Format, Readers, decode_either_way, encode_either_way};

use super::Declaration;
use super::frames::FRAME_BYTES_MAX;
use crate::Swimring;

/// The most bytes before a message: a head with the name and the key of the sender.
const HEAD_BYTES_MAX: usize = 1_200;

#[derive(Copy, Clone)]
pub(super) enum Codec {
    Plain(Format),
    /// With names, unless they cannot carry a message that 0.1.4 could.
    EitherWay {
        bytes_max: usize,
    },
}

impl Codec {
    pub(super) fn new(node: &Swimring, declared: &Declaration, format: Format) -> Self {
        if !declared.has_api_of_0_1_4 || format == Format::Positional {
            return Self::Plain(format);
        }
        let body_bytes_max = node.host.calls().body_bytes_max.min(FRAME_BYTES_MAX);
        Self::EitherWay { bytes_max: body_bytes_max.saturating_sub(HEAD_BYTES_MAX) }
    }

    pub(super) fn encode_for(self, readers: &Readers, message: &impl Serialize) -> Result<Vec<u8>, Unencodable> {
        match self {
            Self::Plain(format) => format.encode(message),
            Self::EitherWay { bytes_max } => encode_either_way(message, bytes_max, readers),
        }
    }

    pub(super) fn encode(self, message: &impl Serialize) -> Result<Vec<u8>, Unencodable> {
        self.encode_for(&Readers::default(), message)
    }

    pub(super) fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, String> {
        match self {
            Self::Plain(format) => format.decode(bytes),
            Self::EitherWay { .. } => decode_either_way(bytes),
        }
    }
}
