//! For `tests/fuzz`: decodes any bytes as each message of maps, as the record of a job, and as a typed key.

use swimring_proto::fuzzing::assert_round_trip;

use super::inspect::Inspection;
use super::wire::{InGap, Operation, Policy, Reply};
use super::{Encoding, Failed, FailedEffect, Key, ListedKey};

/// Panics if a decoder does, or if a message changes in a round trip.
pub fn check_decoders(input: &[u8]) {
    let buffer = &mut Vec::new();
    assert_round_trip::<(Operation<'_>, InGap)>(input, buffer);
    assert_round_trip::<Reply<'_>>(input, buffer);
    assert_round_trip::<Policy>(input, buffer);
    assert_round_trip::<Vec<FailedEffect>>(input, buffer);
    if let Ok(inspection) = Encoding::Named.decode::<Inspection>(input) {
        let bytes = Encoding::Named.encode(&inspection).expect("an inspection can be encoded");
        assert_eq!(Encoding::Named.decode(&bytes), Ok(inspection));
    }
    _ = Encoding::Named.decode::<Failed<String>>(input);
    _ = Encoding::Named.decode::<u64>(input);
    if let Some(key) = <(String, (Vec<u8>, i64))>::from_bytes(input.into()) {
        assert_eq!(<(String, (Vec<u8>, i64))>::from_bytes(key.to_bytes().into()), Some(key));
    }
}
