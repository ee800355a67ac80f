//! Nodes that start before their volumes are mounted.

use super::*;

#[test]
#[ignore = "slow"]
fn with_require_init_no_fault_of_late_volumes_remains() {
    for plan in [
        "known-faults/empty-volumes-found-a-second-cluster",
        "known-faults/stand-ins-take-the-majority-with-them",
        "known-faults/late-volumes-hide-their-stand-ins",
        "known-faults/stand-ins-meet-a-member-that-remembers",
        "mended/return-to-a-volume-delays-requests",
    ] {
        let incident = passes(plan, "options --require-init");
        let mut refusals = incident.history.statuses.iter().filter(|status| status.problems == ["start"]);
        assert!(refusals.any(|refusal| refusal.summary.contains("swimring init")), "{plan}");
        assert_eq!(Impact::of(&incident.history).total.lost_writes, 0, "{plan}");
    }
}
