//! What stores know of values that died with members.

use super::*;
use crate::replica::compat::StoreView;
use crate::replica::stored::cells::Layout;
use crate::replica::stored::entries::{KeyValue, StoreLimits};

/// Whether values are lost, as the store of a node sees it.
fn are_lost(cluster: &Cluster, node: usize) -> Option<bool> {
    let toll = cluster.nodes[node].store.as_ref().unwrap().toll(cluster.now, cluster.copies);
    toll.map(|toll| toll.loses_values)
}

/// Ends a process, and tells the others.
fn kill(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].store = None;
    let others: Vec<usize> = (0..NODES).filter(|other| cluster.nodes[*other].store.is_some()).collect();
    for other in others {
        cluster.give_up(other, node);
    }
}

#[test]
fn values_are_lost_only_if_their_owner_and_its_copies_die_at_once() {
    let mut cluster = Cluster::new(5, 1, Trouble::Crashes);
    for node in 0..5 {
        for key in 0..KEYS.len() {
            cluster.write(node, key, false);
        }
    }
    cluster.settle(false);
    assert_eq!(are_lost(&cluster, 0), None);
    kill(&mut cluster, 4);
    let missing = |cluster: &Cluster| -> usize {
        let stores = cluster.nodes.iter().filter_map(|node| node.store.as_ref());
        stores.map(Replica::missing_copies).sum()
    };
    let before = missing(&cluster);
    cluster.settle(false);
    assert_eq!(are_lost(&cluster, 0), Some(false));
    assert!(before > 0 && missing(&cluster) == 0, "{before} copies were missing");
    // The copies exist again, so the next death costs nothing either.
    cluster.now = cluster.now + Duration::from_secs(10);
    kill(&mut cluster, 3);
    assert_eq!(are_lost(&cluster, 0), Some(false));
    // This one dies at the same time, and no store knows that all copies existed again in between.
    kill(&mut cluster, 2);
    assert_eq!(are_lost(&cluster, 0), Some(true));
    cluster.settle(false);
    kill(&mut cluster, 1);
    assert_eq!(are_lost(&cluster, 0), Some(true), "a later death that costs nothing does not hide the gap");
}

#[test]
fn a_process_that_was_only_cut_off_has_taken_nothing_along() {
    let mut cluster = Cluster::new(3, 1, Trouble::Crashes);
    for other in &[1, 2] {
        cluster.give_up(0, *other);
    }
    assert_eq!(are_lost(&cluster, 0), Some(true));
    // They hear that they were given up, and object.
    for other in &[1, 2, 1, 2] {
        cluster.meet(0, *other);
    }
    cluster.settle(false);
    assert_eq!(are_lost(&cluster, 0), None);
}

/// Crashes nodes together, and starts them again before any is declared dead.
fn restart(cluster: &mut Cluster, nodes: &[usize]) {
    for node in nodes {
        cluster.start(*node);
    }
    cluster.settle(false);
}

/// How many losses the first store logs.
fn count_losses(cluster: &mut Cluster) -> usize {
    let store = cluster.nodes[0].store.as_mut().unwrap();
    std::iter::from_fn(|| store.poll_lost_values(1)).count()
}

#[test]
fn members_that_come_back_empty_together_are_one_loss_for_ten_minutes() {
    let mut cluster = Cluster::new(4, 1, Trouble::Crashes);
    restart(&mut cluster, &[2]);
    restart(&mut cluster, &[3]);
    assert_eq!(count_losses(&mut cluster), 0, "the copies existed again in between");

    restart(&mut cluster, &[2, 3]);
    assert_eq!(count_losses(&mut cluster), 1);
    assert_eq!(are_lost(&cluster, 0), Some(true));

    cluster.now = cluster.now + Duration::from_secs(600);
    cluster.tick(0);
    assert_eq!(are_lost(&cluster, 0), None);
}

#[test]
fn a_gap_becomes_a_loss_when_it_is_given_up() {
    let mut cluster = Cluster::new(4, 1, Trouble::Crashes);
    kill(&mut cluster, 2);
    kill(&mut cluster, 3);
    cluster.settle(false);
    assert_eq!(count_losses(&mut cluster), 0);
    cluster.nodes[0].store.as_mut().unwrap().give_up_gaps(cluster.now);
    assert_eq!(count_losses(&mut cluster), 1);
}

#[test]
fn no_value_dies_with_a_zone() {
    let member = |node: usize| {
        let zone = Some(["x", "y"][node % 2].parse().expect("the zone is valid"));
        RingMember { id: id(node), weight: 1, zone }
    };
    let ring = Arc::new(Ring::build(PLACEMENT, (0..4).map(member)));
    let layout = Layout::new(2, PLACEMENT.arcs_log2);
    let process = |node: usize| Instance { node: id(node), life: 1 };
    let view = |others: &[usize], down: &[usize]| StoreView {
        ring: Arc::clone(&ring),
        owned: Arc::new(Cells::owned(layout, &ring, id(0))),
        others: others.iter().map(|node| (process(*node), false)).collect(),
        down: down.iter().map(|node| process(*node)).collect(),
        retaken: false,
    };
    let loses = |down: &[usize], others: &[usize]| {
        let limits = StoreLimits::default();
        let message_bytes_max = 16 << 20;
        let allocate = KeyValue::new;
        let config = StoreConfig { me: id(0), process_id: 1, layout, limits, message_bytes_max, seed: 1, allocate };
        let mut store = Replica::<u64>::new(config);
        store.observe(Instant::ORIGIN, view(&[1, 2, 3], &[]));
        store.observe(Instant::ORIGIN, view(others, down));
        store.toll(Instant::ORIGIN, 1).is_some_and(|toll| toll.loses_values)
    };
    assert!(!loses(&[1, 3], &[2]), "the copies are in the other zone");
    assert!(loses(&[1, 2], &[3]));
}
