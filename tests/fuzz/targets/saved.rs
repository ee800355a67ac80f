//! Any file with saved values, and any records in a block whose checksum is right: reading them does not panic.
#![no_main]

use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use swimring::membership::Instant;
use swimring::proto::store::entries::KeyValue;
use swimring::proto::store::saving::reading::Reader;

fuzz_target!(|input: &[u8]| {
    let mut reader = Reader::new(Instant::from_millis(1_000), Duration::from_secs(5), 1, KeyValue::new);
    if let Ok(damage) = reader.read(0, input) {
        assert!(damage.within + damage.at_end <= input.len());
    }
    if let Ok(damage) = reader.read_records(input) {
        assert_eq!(damage, Default::default());
    }
});
