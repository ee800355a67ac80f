//! What another node may send: gossip, member records with their offers, frames of calls, votes, and claims of shards.
#![no_main]

use libfuzzer_sys::fuzz_target;
use swimring_forwarder::wire::{ExchangeHeader, Frame, Prefix, StreamHeader};
use swimring_membership::{Name, Offers, Record};
use swimring_proto::fuzzing::{assert_round_trip, check_decoders};

/// A record up to its offers.
const RECORD: &[u8] = b"\x01a\x01\0\x01\0\0\x7f\0\0\x01\xfb\x0a\x1f\0\x7f\0\0\x01\xfb\x0b\x1f\0\x01\0\0\x3f";

fuzz_target!(|input: &[u8]| {
    _ = swimring_membership::wire::Message::decode(input);
    let mut frames = input;
    while let Ok(Some((_, rest))) = Frame::decode(frames) {
        assert!(rest.len() < frames.len(), "a frame has a length");
        frames = rest;
    }
    if let Ok((prefix, header, _)) = Prefix::split(input) {
        _ = StreamHeader::decode(&prefix, header);
        _ = ExchangeHeader::decode(&prefix, header);
    }
    let cluster = Name::new("fuzz").expect("the name is valid");
    for bytes in [input.to_vec(), [RECORD, input].concat()] {
        if let Ok(record) = Record::parse(&cluster, bytes.clone()) {
            assert_eq!(record.bytes(), bytes);
        }
    }
    assert_round_trip::<Offers>(input, &mut Vec::new());
    check_decoders(input);
    swimring_work::fuzzing::check_decoders(input);
});
