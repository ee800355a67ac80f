//! What another node may send: gossip, frames of calls, and what stores say to each other.
#![no_main]

use libfuzzer_sys::fuzz_target;
use swimring::proto::store::entity::Entity;
use swimring::proto::store::message::{Request, Response, decode};
use swimring_forwarder::wire::Frame;

fuzz_target!(|input: &[u8]| {
    _ = swimring_membership::wire::Message::decode(input);
    let mut frames = input;
    while let Ok(Some((_, rest))) = Frame::decode(frames) {
        assert!(rest.len() < frames.len(), "a frame has a length");
        frames = rest;
    }
    _ = decode::<Request<'_>>(input);
    _ = decode::<Response<'_>>(input);
    let notes = Entity::of(input).notes();
    assert_eq!(Entity::of(&notes.encode()).notes(), notes);
});
