//! For `tests/fuzz`: decodes any bytes as each message of this package.

use swimring_proto::fuzzing::assert_round_trip;

use crate::handover;

/// Panics if a decoder does, or if a message changes in a round trip.
pub fn check_decoders(input: &[u8]) {
    let buffer = &mut Vec::new();
    assert_round_trip::<handover::Question>(input, buffer);
    assert_round_trip::<handover::Answer>(input, buffer);
    assert_round_trip::<handover::keys::Question>(input, buffer);
    assert_round_trip::<Option<handover::keys::Answer>>(input, buffer);
}
