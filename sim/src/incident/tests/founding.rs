//! New nodes whose seeds are silent.

use super::*;

const NEW_PODS: &str = "nodes 2 ; nodes 2 spare ; seeds discovered ; at 0s start nodes(n3 n4)
                        data rate=10 keys=10 kinds=stocks,transfers,counters deadline=1s";

#[test]
fn new_nodes_that_are_admitted_late_wait_for_the_cluster() {
    let (cost, _) = allowed(&format!("{NEW_PODS} ; at 0s cut nodes(n3 n4) for 10s"));
    assert_eq!(cost.stale_reads + cost.lost_writes, 0);
}

#[test]
fn new_nodes_that_go_on_without_their_seeds_have_a_gap_and_erase_nothing() {
    let incident = run(&format!("{NEW_PODS} ; at 0s cut nodes(n3 n4) for 40s"));
    assert_eq!(incident.verdict(), Verdict::Clean, "{:?}", incident.findings.violations);
    let lost = Vec::from_iter(incident.history.operations.iter().filter(|write| write.lost_at.is_some()));
    assert!(!lost.is_empty() && lost.iter().all(|write| write.node >= 2 && write.is_in_gap), "{lost:?}");
}

#[test]
fn under_the_majority_rule_one_silent_seed_of_a_list_only_delays_the_first_start() {
    let plan = "nodes 3 ; options --majority --expect 3 ; seeds discovered ; data rate=4 keys=4 deadline=1s
                at 0s crash all ; then disk all wiped ; then start n3 ; at 0s cut n3 for 40s ; at 1s start nodes(n1 n2)";
    let history = run(plan).history;
    let served = history.operations.iter().filter(|operation| operation.is_done());
    let first = served.map(|operation| operation.time.end.as_secs()).find(|second| *second > 1);
    assert!(first.is_some_and(|second| (30..40).contains(&second)), "{first:?}");
}
