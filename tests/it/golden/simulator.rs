//! The file formats of the simulator's plans and recordings.

use serde_json::Value;
use swimring_sim::plan::Plan;
use swimring_sim::world::recording::Recording;

use super::{file, text};

/// Whether `now` contains everything in `then`. Objects may have additional fields.
pub(super) fn contains_all(now: &Value, then: &Value) -> bool {
    match (now, then) {
        (Value::Object(now), Value::Object(then)) => {
            then.iter().all(|(key, then)| now.get(key).is_some_and(|now| contains_all(now, then)))
        }
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| contains_all(now, then))
        }
        _ => now == then,
    }
}

#[test]
fn plans_of_the_first_release_are_parsed_and_printed_unchanged() {
    let pinned = text("everything.plan");
    let plan = Plan::parse(&pinned).expect("every statement of 0.1.0 is known");
    assert_eq!(plan.to_string(), pinned);
}

#[test]
fn recordings_of_the_first_release_are_read_without_losing_fields() {
    let recording = Recording::read(&file("everything.recording")).expect("every event of 0.1.0 is known");
    let copy = std::env::temp_dir().join(format!("swimring-golden-{}", std::process::id()));
    recording.write(&copy).expect("the file is writable");
    let written = std::fs::read_to_string(&copy).expect("the copy exists");
    std::fs::remove_file(copy).expect("the copy exists");
    let pinned = text("everything.recording");
    assert_eq!(written.lines().count(), pinned.lines().count());
    for (now, then) in written.lines().zip(pinned.lines()) {
        let now: Value = serde_json::from_str(now).expect("a line is JSON");
        let then: Value = serde_json::from_str(then).expect("a line is JSON");
        assert!(contains_all(&now, &then), "{then} became {now}");
    }
}
