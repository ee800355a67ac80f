//! All nodes that save stop while clients write, or start again as a different cluster.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use swimring::test_kit::Sim;
use swimring::{Copies, Map, Store, StoreLimits};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use crate::saving::saving;

const NODES: usize = 5;
const KEYS: u64 = 60;
const SECOND: Duration = Duration::from_secs(1);

fn map(sim: &Sim, node: usize) -> Map<str, u64> {
    sim.node(node).map("numbers").timeout(30 * SECOND)
}

pub(crate) async fn kill_all(sim: &Sim) {
    join_all(sim.numbers().into_iter().map(|node| sim.kill(node))).await;
}

async fn restart(sim: &Sim, nodes: Range<usize>) {
    for node in nodes {
        sim.restart(node).await;
    }
}

#[derive(Clone)]
struct AcknowledgedWrite {
    key: String,
    at: Duration,
}

/// A task on each node that writes new keys until its process ends.
#[derive(Clone, Default)]
struct Writers(Arc<Lock<Vec<AcknowledgedWrite>>>);

impl Writers {
    /// Starts the nodes, and lets them write for a few seconds.
    async fn start(sim: &Sim) -> Self {
        sim.start(NODES, saving).await;
        let writers = Self::default();
        for node in 0..NODES {
            sim.spawn_on(node, writers.clone().write(sim.clone(), node));
        }
        sleep(4 * SECOND).await;
        writers
    }

    async fn write(self, sim: Sim, node: usize) {
        let map = map(&sim, node);
        for number in 0..u64::MAX {
            let key = format!("n{node}.{number}");
            if map.put(&key, &number).await.is_ok() {
                let write = AcknowledgedWrite { key, at: sim.elapsed() };
                self.0.lock().push(write);
            }
            sleep(SECOND / 10).await;
        }
    }

    /// Expects the cluster to have every write that was acknowledged up to the time `until`.
    async fn assert_kept(&self, sim: &Sim, until: Duration) {
        let mut writes = self.0.lock().clone();
        writes.retain(|write| write.at <= until);
        assert!(writes.len() >= 50, "only {} writes were acknowledged", writes.len());
        for AcknowledgedWrite { key, at } in writes {
            let value = map(sim, 0).get(&key).await.expect("the cluster serves");
            assert!(value.is_some(), "{key} was acknowledged at {at:?}, and is lost");
        }
    }
}

#[test]
fn killing_all_nodes_under_load_loses_at_most_the_last_second() {
    crate::seeds([0]).run(async |sim| {
        let writers = Writers::start(&sim).await;
        let killed_at = sim.elapsed();
        kill_all(&sim).await;
        restart(&sim, 0..NODES).await;
        writers.assert_kept(&sim, killed_at.saturating_sub(SECOND)).await;
    });
}

#[test]
fn nodes_that_leave_at_once_under_load_lose_no_acknowledged_write() {
    crate::seeds([1]).run(async |sim| {
        let writers = Writers::start(&sim).await;
        join_all((0..NODES).map(|node| sim.leave(node))).await;
        restart(&sim, 0..NODES).await;
        writers.assert_kept(&sim, sim.elapsed()).await;
    });
}

#[test]
fn nodes_that_leave_one_by_one_under_load_lose_no_acknowledged_write() {
    crate::seeds([2]).run(async |sim| {
        let writers = Writers::start(&sim).await;
        for node in 0..NODES {
            sim.leave(node).await;
        }
        restart(&sim, 0..NODES).await;
        writers.assert_kept(&sim, sim.elapsed()).await;
    });
}

/// The value that a round gives a key. Each round deletes another quarter of the keys.
fn value_in(round: u64, key: u64) -> Option<u64> {
    if key % 4 == round % 4 { None } else { Some(round) }
}

/// Writes or deletes every key, waits until that is saved, and kills all nodes.
async fn write_and_kill(sim: &Sim, round: u64, copies: u8) {
    sim.settled().await;
    let map = map(sim, 0).copies(Copies::Before(copies));
    for key in 0..KEYS {
        let name = format!("k{key}");
        match value_in(round, key) {
            Some(value) => _ = map.put(&name, &value).await.expect("it is stored"),
            None => _ = map.delete(&name).await.expect("it is deleted"),
        }
    }
    sleep(4 * SECOND).await;
    kill_all(sim).await;
}

/// Reads all keys at once, without waiting for the cluster: a node that is still loading must not call a key absent.
async fn assert_values_of(sim: &Sim, round: u64) {
    let check = async |key: u64| {
        let value = map(sim, 0).get(&format!("k{key}")).await;
        assert_eq!(value, Ok(value_in(round, key)), "k{key}");
    };
    join_all((0..KEYS).map(check)).await;
}

/// Only the first `count` nodes start after round 1. The others return after round 2, with outdated files.
async fn continue_with(sim: &Sim, count: usize, copies: u8) {
    restart(sim, 0..count).await;
    assert_values_of(sim, 1).await;
    write_and_kill(sim, 2, copies).await;
    restart(sim, 0..NODES).await;
    assert_values_of(sim, 2).await;
    sim.settled().await;
    assert_values_of(sim, 2).await;
}

#[test]
#[ignore = "slow"]
fn four_of_five_killed_nodes_have_all_values_and_the_fifth_brings_nothing_old_back() {
    crate::seeds([3]).run(async |sim| {
        sim.start(NODES, saving).await;
        write_and_kill(&sim, 1, 1).await;
        continue_with(&sim, 4, 1).await;
    });
}

#[test]
fn three_of_five_nodes_have_all_values_with_two_copies() {
    crate::seeds([4]).run(async |sim| {
        let copies = 2;
        let store = move || Store::new(StoreLimits::default(), copies).saved_in("/values");
        sim.start(NODES, move |builder| builder.store(store())).await;
        write_and_kill(&sim, 1, copies).await;
        continue_with(&sim, 3, copies).await;
    });
}

#[test]
fn three_of_five_nodes_have_all_values_with_the_files_of_the_other_two() {
    crate::seeds([5]).run(async |sim| {
        sim.start(NODES, saving).await;
        write_and_kill(&sim, 1, 1).await;
        for (removed, remaining) in [(3, 0), (4, 1)] {
            let mut files = sim.saved_files(remaining);
            files.extend(sim.saved_files(removed));
            sim.replace_saved_files(remaining, files);
        }
        continue_with(&sim, 3, 1).await;
    });
}

#[test]
fn values_survive_if_the_nodes_start_with_other_weights() {
    crate::seeds([6]).run(async |sim| {
        // The first processes get the weights 1 to 5, and those after the restart 6 to 10.
        let next_weight = AtomicU16::new(1);
        sim.start(NODES, move |builder| saving(builder).weight(next_weight.fetch_add(1, Ordering::Relaxed))).await;
        write_and_kill(&sim, 1, 1).await;
        restart(&sim, 0..NODES).await;
        assert_values_of(&sim, 1).await;
    });
}
