//! Saved values come back after all nodes have stopped, and deleted or replaced ones do not.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use swimring::test_kit::{DiskFault, Sim};
use swimring::{Builder, Map, Store};
use tokio::time::sleep;

const KEYS: u64 = 120;
const ALL: [usize; 5] = [0, 1, 2, 3, 4];
const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn saving(builder: Builder) -> Builder {
    builder.store(Store::default().saved_in("/values"))
}

/// Five nodes that save, and what their keys should have.
struct Cluster {
    sim: Sim,
    model: RefCell<BTreeMap<String, Option<u64>>>,
}

impl Cluster {
    async fn start(sim: &Sim) -> Self {
        sim.start(5, saving).await;
        let cluster = Self { sim: sim.clone(), model: RefCell::default() };
        cluster.change(0, 1).await;
        cluster.change(0, 2).await;
        cluster
    }

    fn map(&self, node: usize) -> Map<str, u64> {
        self.sim.node(node).map("numbers").timeout(30 * SECOND)
    }

    /// Writes most keys and deletes some, other ones in each round.
    async fn change(&self, node: usize, round: u64) {
        let change = async |number: u64| {
            let key = format!("k{number}");
            let value = (number % 4 != round % 4).then_some(round * 1_000 + number);
            match value {
                Some(value) => _ = self.map(node).put(&key, &value).await.expect("it is stored"),
                None => _ = self.map(node).delete(&key).await.expect("it is deleted"),
            }
            self.model.borrow_mut().insert(key, value);
        };
        join_all((0..KEYS).map(change)).await;
    }

    /// The keys whose value differs from the model.
    async fn wrong(&self, node: usize) -> Vec<(String, Option<u64>)> {
        let model = self.model.borrow().clone();
        let read = async |(key, value): (String, Option<u64>)| {
            let found = self.map(node).get(&key).await.expect("it answers");
            (found != value).then_some((key, found))
        };
        join_all(model.into_iter().map(read)).await.into_iter().flatten().collect()
    }

    async fn power_cut(&self) {
        sleep(SECOND).await;
        join_all(self.sim.numbers().into_iter().map(|node| self.sim.kill(node))).await;
    }

    /// Starts nodes in a random order, with random pauses.
    async fn restart(&self, nodes: &[usize]) {
        let mut nodes = nodes.to_vec();
        self.sim.random().shuffle(&mut nodes);
        self.restart_in_order(&nodes).await;
    }

    /// Starts nodes in this order, with random pauses.
    async fn restart_in_order(&self, nodes: &[usize]) {
        for &node in nodes {
            self.sim.restart(node).await;
            sleep(Duration::from_millis([0, 5, 700, 3_000][self.sim.random().index(4)])).await;
        }
    }

    async fn assert_not_yet(&self, node: usize) {
        let failure = self.map(node).get("k1").await.expect_err("it cannot know");
        assert!(failure.is_not_executed(), "{failure}");
    }

    /// Reads at once, and again when the nodes have exchanged everything.
    async fn assert_right(&self, node: usize) {
        assert_eq!(self.wrong(node).await, []);
        self.sim.settled().await;
        assert_eq!(self.wrong(node).await, []);
    }
}

#[test]
fn values_survive_a_power_cut_and_a_graceful_stop_of_all_nodes_at_once() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim).await;
        cluster.power_cut().await;
        cluster.restart(&ALL).await;
        cluster.assert_right(sim.random().index(5)).await;

        cluster.change(0, 3).await;
        join_all(ALL.map(|node| sim.leave(node))).await;
        cluster.restart(&ALL).await;
        cluster.assert_right(sim.random().index(5)).await;
    });
}

/// The order in which nodes start after they have left one by one. The last to leave has taken over all values.
enum StartOrder {
    FirstToLeaveFirst,
    LastToLeaveFirst,
}

async fn stop_one_by_one_and_start(sim: Sim, order: StartOrder) {
    let cluster = Cluster::start(&sim).await;
    for node in ALL {
        sim.leave(node).await;
    }
    match order {
        StartOrder::FirstToLeaveFirst => cluster.restart_in_order(&ALL).await,
        StartOrder::LastToLeaveFirst => cluster.restart_in_order(&[4, 3, 2, 1, 0]).await,
    }
    cluster.assert_right(sim.random().index(5)).await;
}

#[test]
fn values_survive_if_nodes_leave_one_by_one_and_start_in_the_same_order() {
    crate::seeds([0]).run(async |sim| stop_one_by_one_and_start(sim, StartOrder::FirstToLeaveFirst).await);
}

#[test]
fn values_survive_if_nodes_leave_one_by_one_and_start_in_reverse_order() {
    crate::seeds([0]).run(async |sim| stop_one_by_one_and_start(sim, StartOrder::LastToLeaveFirst).await);
}

#[test]
#[ignore = "slow"]
fn a_node_that_starts_long_before_the_others_says_not_yet_and_what_expires_meanwhile_is_gone() {
    crate::seeds([1]).run(async |sim| {
        let cluster = Cluster::start(&sim).await;
        for (key, seconds, left) in [("k1", 60, None), ("k3", 3_600, Some(7))] {
            cluster.map(0).expires_after(seconds * SECOND).put(key, &7).await.unwrap();
            cluster.model.borrow_mut().insert(key.into(), left);
        }
        cluster.power_cut().await;
        cluster.restart(&[0]).await;
        sleep(600 * SECOND).await;
        cluster.assert_not_yet(0).await;
        cluster.restart(&[1, 2]).await;
        cluster.assert_not_yet(1).await;
        cluster.restart(&[3, 4]).await;
        cluster.assert_right(0).await;
    });
}

#[test]
#[ignore = "slow"]
fn one_lost_disk_costs_nothing_even_if_its_node_starts_first_or_never() {
    crate::seeds([2]).run(async |sim| {
        let cluster = Cluster::start(&sim).await;
        cluster.power_cut().await;
        sim.restart_without_state(0).await;
        // It may have begun a cluster of its own, which drops tombstones meanwhile.
        if cluster.map(0).put("other", &1).await.is_ok() {
            cluster.map(0).delete("other").await.unwrap();
        }
        sleep(200 * SECOND).await;
        cluster.restart(&[1, 2]).await;
        sim.eventually("n0 knows of the others", async || sim.node(0).members().len() == 3).await;
        sleep(SECOND).await;
        assert!(cluster.map(0).get("k1").await.is_err());
        cluster.restart(&[3, 4]).await;
        cluster.assert_right(0).await;

        cluster.change(0, 3).await;
        join_all(ALL.map(|node| sim.leave(node))).await;
        cluster.restart(&[0, 1, 2, 4]).await;
        cluster.assert_right(1).await;
    });
}

#[test]
#[ignore = "slow"]
fn an_operator_can_go_on_without_nodes_whose_values_come_back_with_them() {
    crate::seeds([3]).run(async |sim| {
        let stores = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
        let made = std::sync::Arc::clone(&stores);
        sim.start(5, move |builder| {
            let store = Store::default().saved_in("/values");
            made.lock().unwrap().push(store.clone());
            builder.store(store)
        })
        .await;
        let cluster = Cluster { sim: sim.clone(), model: RefCell::default() };
        cluster.change(0, 1).await;
        cluster.power_cut().await;
        cluster.restart(&[0, 1, 2]).await;
        cluster.assert_not_yet(0).await;
        let last = stores.lock().unwrap().pop().unwrap();
        assert!(last.is_awaiting_nodes() && last.resume());
        let missing = cluster.wrong(0).await;
        assert!(!missing.is_empty() && missing.iter().all(|(_, found)| found.is_none()), "{missing:?}");
        let deleted = cluster
            .model
            .borrow()
            .keys()
            .filter(|key| missing.iter().all(|(lost, _)| lost != *key))
            .cloned()
            .collect::<Vec<_>>();
        for key in deleted {
            cluster.map(0).delete(&key).await.unwrap();
            cluster.model.borrow_mut().insert(key, None);
        }
        sleep(300 * SECOND).await;
        cluster.restart(&[3, 4]).await;
        sim.settled().await;
        assert_eq!(cluster.wrong(0).await, []);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_comes_back_into_a_living_cluster_brings_nothing_old_back() {
    crate::seeds([4]).run(async |sim| {
        let cluster = Cluster::start(&sim).await;
        // Tombstones are kept for two minutes after a leave, and for an hour after a crash.
        for (round, crashes, away_s) in [(3, true, 5), (4, false, 5), (5, false, 300), (6, true, 300)] {
            sleep(SECOND).await;
            if crashes {
                sim.kill(4).await
            } else {
                sim.leave(4).await
            }
            sim.settled().await;
            cluster.change(0, round).await;
            sleep(away_s * SECOND).await;
            sim.restart(4).await;
            cluster.assert_right(4).await;
        }
    });
}

#[test]
fn a_node_that_left_long_before_a_power_cut_brings_nothing_old_back() {
    crate::seeds([5]).run(async |sim| {
        let cluster = Cluster::start(&sim).await;
        sim.leave(1).await;
        cluster.change(0, 3).await;
        sleep(300 * SECOND).await;
        cluster.power_cut().await;
        cluster.restart(&ALL).await;
        cluster.assert_right(1).await;
    });
}

#[test]
fn two_nodes_that_crash_together_bring_back_what_only_they_had() {
    crate::seeds([6]).run(async |sim| {
        let cluster = Cluster::start(&sim).await;
        sleep(SECOND).await;
        join_all([3, 4].map(|node| sim.kill(node))).await;
        sim.settled().await;
        assert_ne!(cluster.wrong(0).await, []);
        sleep(SECOND).await;
        cluster.restart(&[3, 4]).await;
        sim.settled().await;
        assert_eq!(cluster.wrong(0).await, []);
    });
}

#[test]
#[ignore = "slow"]
fn nodes_serve_on_while_their_disks_fail_and_save_everything_afterwards() {
    crate::seeds([7]).run(async |sim| {
        let cluster = Cluster::start(&sim).await;
        for (round, fault) in [(3, DiskFault::Full), (4, DiskFault::ReadOnly)] {
            for node in &ALL {
                sim.fail_disk(*node, Some(fault));
            }
            cluster.change(0, round).await;
            sleep(150 * SECOND).await;
            assert_eq!(cluster.wrong(1).await, []);
            for node in &ALL {
                sim.fail_disk(*node, None);
            }
            sleep(31 * SECOND).await;
            cluster.power_cut().await;
            cluster.restart(&ALL).await;
            cluster.assert_right(2).await;
        }
    });
}

#[test]
fn the_copies_replace_what_a_torn_or_damaged_file_has_lost() {
    crate::seeds([8]).run(async |sim| {
        let cluster = Cluster::start(&sim).await;
        for round in 3..6 {
            cluster.power_cut().await;
            let mut random = sim.random();
            sim.damage_saved(round as usize % 5, |files| {
                for file in files {
                    let at = random.index(file.len());
                    match round {
                        3 => file.truncate(at),
                        4 => file[at] ^= 0xff,
                        _ => file.fill(0),
                    }
                }
            });
            cluster.restart(&ALL).await;
            cluster.assert_right(0).await;
            cluster.change(0, round).await;
        }
    });
}

#[test]
fn a_single_node_that_stops_right_after_its_disk_was_repaired_keeps_its_values() {
    crate::seeds([9]).run(async |sim| {
        sim.start(1, saving).await;
        let cluster = Cluster { sim: sim.clone(), model: RefCell::default() };
        cluster.change(0, 1).await;
        sleep(5 * SECOND).await;
        sim.fail_disk(0, Some(DiskFault::Full));
        cluster.change(0, 2).await;
        sleep(300 * SECOND).await;
        sim.fail_disk(0, None);
        sim.leave(0).await;
        sim.restart(0).await;
        cluster.assert_right(0).await;
    });
}
