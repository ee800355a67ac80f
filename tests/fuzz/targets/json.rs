//! The formats that are JSON: the reports of members, the votes in a state directory, and the events of `swimring run`.
#![no_main]

use std::fmt::Debug;

use libfuzzer_sys::fuzz_target;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring::server::work::Event;
use swimring_proto::majority::Remembered;
use swimring_proto::member_report::MemberReport;
use swimring_runtime::host::report_json;

fn assert_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(input: &[u8]) {
    let Ok(value) = serde_json::from_slice::<T>(input) else { return };
    let text = serde_json::to_vec(&value).expect("the value came from JSON");
    assert_eq!(serde_json::from_slice::<T>(&text).expect("the text is valid"), value);
}

fuzz_target!(|input: &[u8]| {
    _ = report_json::decode(input);
    assert_round_trip::<MemberReport>(input);
    assert_round_trip::<Remembered>(input);
    assert_round_trip::<Event>(input);
});
