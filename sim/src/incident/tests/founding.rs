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
