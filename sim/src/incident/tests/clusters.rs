//! Two clusters with one token stay apart, and the parts of one cluster still find each other.

use super::*;
use crate::incident::history::Crossed;

const QUIET: &str = "data rate=2 keys=6";

#[test]
fn a_node_moves_to_another_cluster_without_merging_the_two() {
    passes("mended/node-moves-to-another-cluster", "");
}

#[test]
fn a_node_that_moves_with_its_values_sets_them_aside() {
    assert_eq!(passes("mended/node-moves-with-its-values", "").history.set_aside.len(), 1);
}

#[test]
fn a_namesake_at_a_reused_address_takes_no_name() {
    passes("mended/namesake-gets-the-address-of-a-crashed-pod", "");
}

#[test]
fn the_checker_sees_clusters_of_0_1_6_merge() {
    let nodes = "nodes 4 release=0.1.6 ; nodes 3 release=0.1.6 cluster=second";
    let incident = run(&format!("{nodes} ; {QUIET} ; at 1s leave n4 ; then move n4 ; then start n4 ; then 15s settle"));
    let crossed = Vec::from_iter(incident.history.crossings.iter().map(|crossing| crossing.what));
    assert_eq!(crossed, [Crossed::Name, Crossed::Value]);
    assert!(incident.findings.broken.contains_key(&Property::ClustersStayApart));
}

#[test]
fn a_seed_that_moves_is_named_by_the_cluster_that_it_has_left() {
    let steps = "at 1s leave n3 ; then move n3 ; then start n3 ; then 30s run status at n1";
    let incident = run(&format!("nodes 4 ; nodes 3 cluster=second ; {QUIET} ; {steps}"));
    assert_eq!(incident.verdict(), Verdict::Clean, "{:?}", incident.findings.violations);
    assert!(has_reported(&incident, 0, "other_cluster"));
}

#[test]
fn a_partition_heals_after_either_side_has_restarted_without_its_state() {
    for side in ["nodes(n1 n2 n3)", "nodes(n1 n4)", "nodes(n4 n5)"] {
        let restart = format!("at 10s crash {side} ; then disk {side} wiped ; then start {side}");
        allowed(&format!("nodes 5 ; {QUIET} ; at 1s cut {side} for 50s ; {restart}"));
    }
}

#[test]
fn a_cluster_that_has_upgraded_from_0_1_6_keeps_another_one_out() {
    let nodes = "nodes 4 release=0.1.6 ; nodes 3 release=0.1.6 cluster=second";
    let steps = "at 1s upgrade all ; then settle ; then leave n4 ; then move n4 ; then start n4 ; then 15s settle";
    allowed(&format!("{nodes} ; {QUIET} ; {steps}"));
}
