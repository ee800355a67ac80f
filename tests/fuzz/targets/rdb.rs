//! Any file for `swimring data import`: reading it does not panic, and what was read survives an export.
#![no_main]

use libfuzzer_sys::fuzz_target;
use swimring::rdb::{Item, Reader, Record, Writer};

/// The records up to the end or the first error, and whether the end was reached.
fn read(file: &[u8]) -> (Vec<Record>, bool) {
    let mut records = Vec::new();
    let Ok(mut reader) = Reader::new(file) else { return (records, false) };
    loop {
        match reader.read() {
            Ok(Some(Item::Record(record))) => records.push(record),
            Ok(Some(Item::Skipped(_))) => {}
            ended => return (records, ended.is_ok()),
        }
    }
}

fuzz_target!(|input: &[u8]| {
    for header in [&b""[..], b"REDIS0014", b"VALKEY080"] {
        let (records, _) = read(&[header, input].concat());
        let mut writer = Writer::new(Vec::new(), 0).expect("memory takes everything");
        records.iter().for_each(|record| writer.write(record).expect("what was read can be written"));
        assert_eq!(read(&writer.finish().expect("memory takes everything")), (records, true));
    }
});
