//! For `tests/fuzz`: decodes any bytes as the messages that nodes send for their Redis clients.

use swimring_proto::fuzzing::assert_round_trip;

use crate::channels::interest::Summary;
use crate::channels::{PubSubRequest, PubSubResponse};
use crate::clients::renames::Transfer;
use crate::owner::keyspace::Keyspace;
use crate::owner::waiting::Waiter;
use crate::wire::parcels::Slip;
use crate::wire::{Batch, Tickets};

/// Panics if a decoder does, or if a message changes in a round trip.
pub fn check_decoders(input: &[u8]) {
    let buffer = &mut Vec::new();
    assert_round_trip::<Batch<'_>>(input, buffer);
    assert_round_trip::<(PubSubRequest<'_>, bool)>(input, buffer);
    assert_round_trip::<(PubSubResponse, Option<Summary>)>(input, buffer);
    assert_round_trip::<Tickets>(input, buffer);
    assert_round_trip::<Slip>(input, buffer);
    assert_round_trip::<Waiter>(input, buffer);
    assert_round_trip::<Transfer>(input, buffer);
    _ = Keyspace::decode(input);
}
