//! What stores ask each other about room, in either mode. They go only to members with `Formats::SHARED_ROOM`.

use serde::{Deserialize, Serialize};
use swimring_membership::codec;

use crate::replica::stored::encoding::encode;

/// The first byte of a [`Request`].
const ROOM: u8 = 66;

pub(crate) fn is_request(body: &[u8]) -> bool {
    body.first() == Some(&ROOM)
}

/// A later release may append variants and fields.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// The sender is full. The receiver shall evict so many of the values that the sender holds for it.
    Evict { entries: usize, bytes: usize },
    /// What is the receiver's [horizon](super::releasing)? `time` is the sender's HLC time.
    Horizon { time: u64 },
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    Evicted { entries: usize },
    Horizon { horizon: u64, time: u64 },
}

impl Request {
    pub(super) fn encode(&self) -> Vec<u8> {
        encode(&(ROOM, self))
    }

    pub(super) fn decode(body: &[u8]) -> Option<Self> {
        codec::decode_prefix(body.strip_prefix(&[ROOM])?).ok().map(|(request, _)| request)
    }
}

impl Answer {
    pub(super) fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    pub(super) fn decode(body: &[u8]) -> Option<Self> {
        codec::decode_prefix(body).ok().map(|(answer, _)| answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let requests = [Request::Evict { entries: 2, bytes: 3 }, Request::Horizon { time: 4 }];
        assert_eq!(requests.map(|request| request.encode()), [&[66, 0, 2, 3][..], &[66, 1, 4]]);
        let answers = [Answer::Evicted { entries: 2 }, Answer::Horizon { horizon: 3, time: 4 }];
        assert_eq!(answers.map(|answer| answer.encode()), [&[0, 2][..], &[1, 3, 4]]);
        assert_eq!(Request::decode(&[66, 1, 4, 9]), Some(requests[1]));
    }
}
