//! What another node may send about values: the messages of stores, maps and Redis, and entities with their outboxes.
#![no_main]

use libfuzzer_sys::fuzz_target;
use swimring_values::replica::stored::entity::Entity;

fuzz_target!(|input: &[u8]| {
    let notes = Entity::of(input).notes();
    assert_eq!(Entity::of(&notes.encode()).notes(), notes);
    swimring_values::replica::fuzzing::check_decoders(input);
    swimring_values::map::fuzzing::check_decoders(input);
    swimring_redis::fuzzing::check_decoders(input);
});
