//! Full stores under faults.

use super::*;

#[test]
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
fn status_reports_the_second_loss_of_a_full_cluster() {
    let full = "nodes 4 ; options --memory 256KiB ; stored 768KiB value=4KiB scale=1 ; data rate=2 keys=8";
    let incident = run(&format!("{full} ; at 1s leave n4 ; then 3s kill n3 ; then 3s run status at n1"));
    assert!(has_reported(&incident, 0, "gaps"));
}
