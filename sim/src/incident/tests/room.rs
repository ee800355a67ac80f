//! Full stores under faults.

use super::*;

#[test]
#[ignore = "slow"]
fn the_faults_of_full_stores_stay_mended() {
    for plan in [
        "cache-acknowledges-without-a-replica",
        "full-cache-refuses-under-all-well",
        "full-cluster-keeps-a-leaving-node",
        "full-node-tears-a-transaction",
        "refused-write-takes-effect",
    ] {
        passes(&format!("mended/{plan}"), "");
    }
}

#[test]
#[ignore = "slow"]
fn a_cache_evicts_nothing_for_the_leftovers_of_a_settled_epoch() {
    let plan = std::fs::read_to_string("plans/mended/settled-cache-evicts-for-leftovers.plan").unwrap();
    assert!(Incident::run(&Script::parse(&plan).unwrap(), 9_100_665).findings.violations.is_empty());
}

#[test]
fn status_reports_the_second_loss_of_a_full_cluster() {
    let full = "nodes 4 ; options --memory 256KiB ; stored 768KiB value=4KiB scale=1 ; data rate=2 keys=8";
    let incident = run(&format!("{full} ; at 1s leave n4 ; then 3s kill n3 ; then 3s run status at n1"));
    assert!(has_reported(&incident, 0, "gaps"));
}

#[test]
fn the_only_replica_of_a_write_may_lose_in_a_merge_that_status_reports() {
    let plan = "plan 2 ; nodes 5 ; options --memory 384KiB ; link loss=0.5% latency=2ms..20ms dup=1% ; \
                stored 1152KiB value=4KiB scale=1 ; \
                data rate=40 keys=80 kinds=stocks,registers,locks,counters deadline=2s ; \
                work queue shards=6 ; job report every=2s ; tasks 6 save=3s ; \
                at 1870ms leave n4 for 1425ms ; at 3295ms oneway others -> n3 for 4550ms";
    let incident = Incident::run(&Script::parse(&plan.replace(" ; ", "\n")).unwrap(), 8_370_336);
    assert_eq!(incident.verdict(), Verdict::Clean, "{:?}", incident.findings.violations);
}
