//! For `tests/fuzz`: decodes any bytes as each message of this package.

use std::fmt::Debug;

use serde::{Deserialize, Serialize};
use swimring_membership::codec;

use crate::hello::{Hello, HelloReply};
use crate::load::ProxiedCounts;
use crate::reach::ReachMessage;
use crate::{detours, majority, member_state, support};

/// If `input` is a `T`, encodes that into `buffer`, and panics unless it is decoded as the same value again.
pub fn assert_round_trip<'a, T>(input: &'a [u8], buffer: &'a mut Vec<u8>)
where
    T: Serialize + Deserialize<'a> + PartialEq + Debug,
{
    let Ok(value) = codec::decode_long::<T>(input) else { return };
    buffer.clear();
    codec::encode(&value, buffer);
    assert_eq!(codec::decode_long::<T>(buffer), Ok(value));
}

/// Panics if a decoder does, or if a message changes in a round trip.
pub fn check_decoders(input: &[u8]) {
    _ = Hello::decode(input);
    _ = HelloReply::decode(input);
    _ = detours::parts::Reassembly::default().add(input);
    if let Some(Ok(message)) = ReachMessage::decode(input) {
        assert_eq!(ReachMessage::decode(&message.encode()), Some(Ok(message)));
    }
    // The envelope cannot state a greater length.
    if input.len() <= usize::from(u16::MAX)
        && let Some(Ok(message)) = majority::Message::decode(input)
    {
        assert_eq!(majority::Message::decode(&message.encode()), Some(Ok(message)));
    }
    if let Some(Ok(message)) = support::Message::decode(&input[..input.len().min(u16::MAX.into())]) {
        assert_eq!(support::Message::decode(&message.encode()), Some(Ok(message)));
    }
    let buffer = &mut Vec::new();
    assert_round_trip::<detours::packet::Header>(input, buffer);
    assert_round_trip::<crate::ejection::Message>(input, buffer);
    assert_round_trip::<crate::eligibility::removals::Testimony>(input, buffer);
    assert_round_trip::<crate::affiliation::Affiliated>(input, buffer);
    assert_round_trip::<crate::hello::Appendix>(input, buffer);
    assert_round_trip::<member_state::Subscription>(input, buffer);
    assert_round_trip::<member_state::Batch>(input, buffer);
    assert_round_trip::<ProxiedCounts>(input, buffer);
}
