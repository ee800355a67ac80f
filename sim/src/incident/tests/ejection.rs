//! Members that gossip, but serve no calls.

use std::time::Duration;

use super::*;

/// Runs a plan that must lose nothing.
fn lossless(statements: &str) -> History {
    let incident = run(&format!("{statements} ; data rate=10 keys=20 deadline=1s ; expect lost<=0"));
    assert_eq!(incident.verdict(), Verdict::Clean, "{:?}", incident.findings.violations);
    incident.history
}

fn most_ejected(history: &History) -> usize {
    history.snapshots.iter().map(|now| now.nodes_with(|node| node.is_ejected).len()).max().unwrap()
}

#[test]
fn an_impaired_member_loses_its_keys_and_shards_within_15_s_and_returns_by_itself() {
    let stuck = ("stuck n2", "runtime_stuck");
    let blocked = ("firewall n2 port=calls", "calls_unreachable");
    for (nodes, (fault, problem)) in [(2, stuck), (3, stuck), (3, blocked), (5, blocked)] {
        let history =
            lossless(&format!("nodes {nodes} ; work w shards=5 ; at 0s {fault} for 20s ; at 15s run status at n1"));
        let late = history.operations.iter().filter(|operation| operation.time.start > Duration::from_secs(15));
        assert!(late.filter(|operation| operation.node != 1).all(|operation| operation.is_done()), "{fault}");
        assert!(Impact::of(&history).work[0].idle_ms < 15_000);
        assert_eq!(history.statuses.iter().find(|status| !status.is_probe).unwrap().problems, [problem]);
        assert_eq!(history.reported_lost_writes, 0);
        assert!(history.snapshots.last().unwrap().nodes[1].is_ready);
    }
}

#[test]
fn writes_that_a_blocked_member_could_not_acknowledge_do_not_count_as_lost() {
    let plan = "nodes 3 ; data rate=40 keys=10 kinds=lists deadline=1s ; at 0s firewall n2 port=calls for 15s";
    assert_eq!(run(plan).history.reported_lost_writes, 0);
}

#[test]
fn a_short_stall_or_one_accuser_ejects_no_member() {
    assert_eq!(most_ejected(&lossless("nodes 3 ; at 0s stuck n2 for 6s every 8s times 2")), 0);
    assert_eq!(most_ejected(&lossless("nodes 2 ; at 0s firewall n2 port=calls for 20s")), 0);
}

#[test]
fn at_most_half_of_the_members_are_ejected_even_if_all_fail_at_once() {
    assert_eq!(most_ejected(&run("nodes 5 ; data rate=0 keys=1 ; at 0s stuck all for 20s").history), 2);
}
