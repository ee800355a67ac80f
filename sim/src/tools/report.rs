//! Turns a recording into one HTML page that loads nothing else.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::checks::Property;
use crate::incident::page::{impact, operations};
use crate::world::recording::{ARCS, Believed, Event, Recording, Tail};

const PAGE: &str = include_str!("report.html");
/// The text in the page that the data replaces.
const PLACEHOLDER: &str = "/*DATA*/null";

/// The HTML page of a recording.
pub fn page(recording: &Recording) -> String {
    let data = data(recording).to_string();
    let history = recording.tail.history.as_ref();
    // Nothing in the data may end the element that holds it.
    PAGE.replacen(PLACEHOLDER, &data.replace("</", "<\\/"), 1)
        .replacen("<!--IMPACT-->", &history.map(impact).unwrap_or_default(), 1)
        .replacen("<!--OPERATIONS-->", &history.map(operations).unwrap_or_default(), 1)
}

fn data(recording: &Recording) -> Value {
    let tail = &recording.tail;
    let mut lanes = vec![];
    let mut faults = vec![];
    let mut views = vec![];
    let mut calls = vec![];
    let mut violations = vec![];
    let mut owner_times = Vec::new();
    let mut owners = Vec::new();
    let mut beliefs = Vec::new();
    let mut quiet = Value::Null;
    for (at, event) in &recording.events {
        match event {
            Event::Up { node } => {
                lanes.push(json!([at, node, 1]));
                push_belief(&mut beliefs, *at, *node, ALL_MEMBERS, Believed::Unknown);
            }
            Event::Down { node } => lanes.push(json!([at, node, 0])),
            Event::Fault { kind, text, until_ms, nodes } => faults.push(json!([at, until_ms, kind, text, nodes])),
            Event::Belief { by, of, state } => push_belief(&mut beliefs, *at, *by, *of, *state),
            Event::Views { count } => push_step(&mut views, *at, *count),
            Event::Owners { claims } => {
                owner_times.push(*at);
                for claims in claims {
                    push_claims(&mut owners, claims);
                }
            }
            Event::Call { call, key, node } => calls.push(json!([call, "call", at, node, key])),
            Event::Run { call, node } => calls.push(json!([call, "run", at, node, ""])),
            Event::Refused { call, node, why } => calls.push(json!([call, "refused", at, node, why])),
            Event::Outcome { call, outcome, hops } => calls.push(json!([call, "end", at, hops, outcome])),
            Event::Quiet { core } => quiet = json!([at, core]),
            Event::Violation { violation, past } => violations.push(json!([violation, past])),
        }
    }
    let properties: Vec<Value> =
        tail.checks.iter().map(|(property, count)| json!([property.name(), count, property.statement()])).collect();
    let unchecked: Vec<&str> =
        Property::ALL.iter().filter(|one| tail.checks.of(**one) == 0).map(|one| one.name()).collect();
    json!({
        "plan": recording.head.plan,
        "seed": recording.head.seed,
        "tail": Tail { history: None, ..tail.clone() },
        "lanes": lanes,
        "faults": faults,
        "views": views,
        "beliefs": BASE64_STANDARD.encode(beliefs),
        "arcs": ARCS,
        "owner_times": owner_times,
        "owners": BASE64_STANDARD.encode(owners),
        "calls": calls,
        "quiet": quiet,
        "violations": violations,
        "properties": properties,
        "unchecked": unchecked,
    })
}

/// Stands for all members in a belief: a process that starts knows none of them.
const ALL_MEMBERS: usize = u16::MAX as usize;

/// Appends nine bytes: the time in milliseconds, the observer, the member, and the state.
fn push_belief(bytes: &mut Vec<u8>, at: f64, by: usize, of: usize, state: Believed) {
    bytes.extend_from_slice(&(at as u32).to_le_bytes());
    bytes.extend_from_slice(&(by as u16).to_le_bytes());
    bytes.extend_from_slice(&(of as u16).to_le_bytes());
    bytes.push(state as u8);
}

/// Appends three bytes: the first node that claims the arc (all ones if none does), and the number of nodes that do.
fn push_claims(bytes: &mut Vec<u8>, claims: &[usize]) {
    let first = claims.first().map_or(u16::MAX, |first| *first as u16);
    bytes.extend_from_slice(&first.to_le_bytes());
    bytes.push(claims.len().min(255) as u8);
}

/// Appends a count, and replaces an earlier one from the same millisecond.
fn push_step(steps: &mut Vec<Value>, at: f64, count: usize) {
    let at = at.floor();
    if steps.last().is_some_and(|last| last[0] == at) {
        steps.pop();
    }
    steps.push(json!([at, count]));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;
    use crate::world::World;

    const PLAN: &str = "plan 1\nworld nodes=4 arcs=2^8\nload rate=5\nat 20s cut half for 20s\nquiet at 50s core=70%\n";

    #[test]
    fn the_page_contains_the_data_and_loads_nothing_else() {
        let mut world = World::new(Plan::parse(PLAN).expect("the plan is right"), 5);
        world.record();
        world.run(None);
        let hash = world.trace.hash();
        let page = page(&world.recording().expect("it was recorded"));
        assert!(page.contains(&hash) && !page.contains(PLACEHOLDER));
        for outside in ["http://", "https://", "src=", "@import", "url("] {
            assert!(!page.contains(outside), "{outside}");
        }
    }

    #[test]
    fn recording_does_not_change_the_run_and_reads_back_unchanged() {
        let run = |record: bool| {
            let mut world = World::new(Plan::parse(PLAN).expect("the plan is right"), 5);
            if record {
                world.record();
            }
            world.run(None);
            (world.trace.hash(), world.recording())
        };
        let (hash, recording) = run(true);
        assert_eq!(hash, run(false).0);
        let recording = recording.expect("it was recorded");
        let path = std::env::temp_dir().join(format!("swimring-recording-{}", std::process::id()));
        recording.write(&path).expect("the temporary directory is writable");
        let read = Recording::read(&path).expect("the recording was just written");
        std::fs::remove_file(&path).expect("the recording was just written");
        assert_eq!(data(&read), data(&recording));
    }
}
