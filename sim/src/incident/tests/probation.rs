//! Members whose links keep failing.

use super::findings::Property;
use super::*;

const MODES: [&str; 2] = ["options --expect 4", "options --expect 4 --majority"];
const ROUNDS: &str = "for 5s every 9s times 5";

fn on_probation(history: &History) -> Vec<usize> {
    let is_on_probation =
        |node: &usize| history.snapshots.iter().any(|now| now.nodes[*node].reason.as_deref() == Some("flapping"));
    history.all_nodes().into_iter().filter(is_on_probation).collect()
}

fn clean(mode: &str, statements: &str) -> Incident {
    let incident = run(&format!("nodes 4 ; {mode} ; data rate=10 keys=20 kinds=registers ; {statements}"));
    assert_eq!(incident.verdict(), Verdict::Clean, "{mode}: {:?}", incident.findings.violations);
    incident
}

#[test]
fn a_member_with_a_flapping_link_stays_without_keys_until_it_is_steady() {
    for mode in MODES {
        let incident = clean(mode, &format!("at 0s cut n4 {ROUNDS} ; at 46s run status at n1"));
        assert_eq!(incident.findings.checks.get(&Property::FlappingIsCheap), Some(&1));
        assert_eq!(on_probation(&incident.history), [3]);
        assert!(has_reported(&incident, 0, "flapping"));
        assert!(incident.history.snapshots.last().unwrap().nodes[3].is_ready);
    }
}

#[test]
fn the_outage_of_another_member_does_not_merge_two_of_its_own() {
    let steps = "at 0s cut n1 for 4s every 8s times 2 ; at 3s cut n5 for 6500ms";
    let incident = run(&format!("nodes 5 ; options --expect 5 ; data rate=10 keys=20 kinds=registers ; {steps}"));
    assert_eq!(incident.verdict(), Verdict::Clean, "{:?}", incident.findings.violations);
    assert_eq!(on_probation(&incident.history), [0]);
}

#[test]
fn a_member_that_the_voters_have_refused_ends_no_probation() {
    let nodes = "nodes 3 ; nodes 1 spare --no-majority ; options --expect 3 --majority";
    let steps = format!("at 0s start n4 ; at 2s cut n3 {ROUNDS}");
    let incident = run(&format!("{nodes} ; data rate=10 keys=20 kinds=registers ; {steps}"));
    assert_eq!(incident.verdict(), Verdict::Clean, "{:?}", incident.findings.violations);
    assert_eq!(on_probation(&incident.history), [2]);
}

#[test]
fn outages_of_the_whole_network_put_no_member_on_probation() {
    for mode in MODES {
        let cuts = ["n1", "n2", "n3"].map(|node| format!("at 0s cut {node} {ROUNDS}")).join(" ; ");
        assert_eq!(on_probation(&clean(mode, &cuts).history), [0; 0]);
    }
}

#[test]
fn a_member_on_probation_takes_keys_as_soon_as_the_others_are_no_majority() {
    for mode in MODES {
        let steps = "at 0s cut n4 for 5s every 25s times 2 ; at 35s leave n1 ; then leave n2";
        let history = clean(mode, &format!("{steps} ; expect lost<=0 at n3")).history;
        assert_eq!(on_probation(&history), [3]);
        let back = history.snapshots.iter().rfind(|now| !now.nodes[3].is_ready).unwrap();
        assert!(back.at.as_secs() < 45, "it would have waited for 50 s: {:?}", back.at);
    }
}
