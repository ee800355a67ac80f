//! Plans with bandwidth and stored data.

use std::time::Duration;

use super::*;
use crate::incident::history::Outcome;

#[test]
fn a_scaled_move_takes_the_time_and_the_bytes_of_its_full_size() {
    for limited in ["link", "disk"] {
        let history = run(&format!(
            "nodes 2 ; options --copies 0 --save /values ; data rate=0 keys=1
             bandwidth {limited}=256MiB/s ; stored 512MiB tagged=512MiB scale=1024
             at 0s leave owner(\"register0\") ; then leave all"
        ))
        .history;
        let traffic = Impact::of(&history).traffic.unwrap();
        for bytes in [traffic.sent_bytes, traffic.written_bytes] {
            assert!((512 << 20..2 << 30).contains(&(bytes * traffic.scale)), "{limited}: {traffic}");
        }
        assert!(history.steps[1].periods[0].end > Duration::from_secs(2), "{limited}");
    }
}

#[test]
fn each_stored_value_is_verified_at_the_end() {
    let (cost, _) = allowed("nodes 1 ; data rate=0 keys=1 ; stored 2000B value=100B ; at 1s crash all for 1s");
    assert_eq!(cost.lost_writes, 21);
}

#[test]
fn a_node_that_stops_being_ready_excuses_no_failure_in_a_planned_change() {
    let script = Script::parse("plan 2 ; nodes 1 ; data keys=1 ; stored 1KiB value=100B").unwrap();
    let mut history = Incident::run(&script, 0).history;
    let read = history.operations.iter_mut().rfind(|read| !read.is_probe && read.verb == script::Verb::Read).unwrap();
    read.outcome = Outcome::NotExecuted;
    let mut unready = history.snapshots.last().unwrap().clone();
    unready.at = read.time.start;
    unready.nodes[0].is_ready = false;
    history.add_snapshot(unready);
    assert_eq!(checks::check(&mut history, Settings::of(&script)).oracle(), "PlannedChange");
}
