//! Old or damaged files and wrong clocks neither revive a deleted value nor hide a missing one.

use std::time::Duration;

use futures_util::future::join_all;
use swimring::test_kit::Sim;
use swimring::{Map, Store};
use tokio::time::sleep;

use super::Stores;
use crate::full_stops::kill_all;

const KEYS: usize = 30;
const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: i64 = 3_600_000;

async fn start(sim: &Sim, count: usize) -> Stores {
    Stores::start(sim, count, || Store::default().saved_in("/values")).await
}

fn map(sim: &Sim) -> Map<str, u64> {
    sim.node(0).map("numbers").timeout(30 * SECOND)
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("k{number}"))
}

/// Writes all keys, and waits until they are saved.
async fn put_all(map: Map<str, u64>) {
    join_all(keys().map(async |key| map.put(&key, &1).await.expect("it is stored"))).await;
    sleep(SECOND).await;
}

async fn count(sim: &Sim) -> usize {
    let found = join_all(keys().map(async |key| map(sim).get(&key).await.expect("it answers"))).await;
    found.into_iter().flatten().count()
}

#[test]
fn a_cluster_waits_for_volumes_that_are_not_mounted_and_they_close_the_gap_later() {
    crate::seeds([0]).run(async |sim| {
        let stores = start(&sim, 3).await;
        put_all(map(&sim)).await;
        kill_all(&sim).await;
        let volume = sim.saved_files(1);
        for number in [1, 2] {
            sim.replace_saved_files(number, Default::default());
        }
        for number in 0..3 {
            sim.restart(number).await;
        }
        sleep(15 * SECOND).await;
        assert!(stores.of(0).is_awaiting_nodes() && stores.of(0).resume());
        sim.settled().await;
        assert!(count(&sim).await < KEYS);

        sim.restart(2).await;
        sim.settled().await;
        assert_eq!(stores.of(0).gap_members(), ["n1", "n2"], "new files close no gap");
        sim.kill(1).await;
        sim.replace_saved_files(1, volume);
        sim.restart(1).await;
        sim.settled().await;
        assert_eq!(count(&sim).await, KEYS);
        assert!(stores.of(0).gap_members().is_empty());
    });
}

#[test]
fn a_node_writes_its_values_anew_if_its_files_are_removed_and_ignores_them_if_they_return() {
    crate::seeds([1]).run(async |sim| {
        start(&sim, 1).await;
        put_all(map(&sim)).await;
        let removed = sim.saved_files(0);
        map(&sim).delete("k0").await.unwrap();
        sleep(130 * SECOND).await;
        sim.replace_saved_files(0, Default::default());
        sleep(6 * SECOND).await;
        sim.kill(0).await;
        sim.replace_saved_files(0, removed.into_iter().chain(sim.saved_files(0)).collect());
        sim.restart(0).await;
        assert_eq!(count(&sim).await, KEYS - 1);
    });
}

#[test]
fn restarts_write_no_value_again() {
    crate::seeds([2]).run(async |sim| {
        start(&sim, 1).await;
        sim.node(0).map::<str, Vec<u8>>("pages").put("page", &vec![1; 100_000]).await.unwrap();
        sleep(SECOND).await;
        let first = sim.saved_files(0);
        for _ in 0..3 {
            sim.restart(0).await;
            sleep(SECOND).await;
        }
        let added = sim.saved_files(0).into_iter().filter(|(name, _)| !first.contains_key(name));
        assert!(added.map(|(_, bytes)| bytes.len()).sum::<usize>() < 10_000);
    });
}

#[test]
fn a_machine_whose_clock_is_ahead_ends_no_session_at_any_start() {
    crate::seeds([3]).run(async |sim| {
        start(&sim, 3).await;
        put_all(map(&sim).expires_after(3_600 * SECOND)).await;
        sim.set_clock_ahead(2, 2 * HOUR_MS);
        sim.restart(2).await;
        sim.settled().await;
        kill_all(&sim).await;
        sim.set_clock_ahead(2, 4 * HOUR_MS);
        for number in [2, 1, 0] {
            sim.restart(number).await;
        }
        sim.settled().await;
        assert_eq!(count(&sim).await, KEYS);
    });
}

#[test]
fn the_downtime_counts_once_the_clock_is_set() {
    crate::seeds([4]).run(async |sim| {
        start(&sim, 1).await;
        put_all(map(&sim).expires_after(60 * SECOND)).await;
        kill_all(&sim).await;
        sleep(100 * SECOND).await;
        sim.set_clock_ahead(0, -HOUR_MS);
        sim.restart(0).await;
        assert_eq!(count(&sim).await, KEYS, "it cannot know");
        sim.set_clock_ahead(0, 0);
        sleep(SECOND).await;
        assert_eq!(count(&sim).await, 0);
        sim.restart(0).await;
        assert_eq!(count(&sim).await, 0);
    });
}
