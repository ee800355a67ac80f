//! A node gets only the values that it lacks, and before it gets their keys. What it has got in advance never comes back stale.

use futures_util::future::join_all;
use swimring::test_kit::Sim;
use swimring::{Builder, Map, Store, Swimring};
use tokio::time::sleep;

use super::epochs::{crash_all_and_restart, syncing};
use super::majority::SECOND;

const KEYS: usize = 90;
const VALUE_BYTES: usize = 20_000;

fn default_mode(builder: Builder) -> Builder {
    builder.store(Store::default().saved_in("/values"))
}

/// A key has the same owner in both maps, so one of its values can go while the other one stays.
fn maps(node: &Swimring) -> [Map<str, String>; 2] {
    ["kept", "changed"].map(|name| node.map(name))
}

async fn fill(node: &Swimring) {
    let value = "x".repeat(VALUE_BYTES);
    for map in maps(node) {
        for key in 0..KEYS {
            map.put(&key.to_string(), &value).await.expect("the call succeeds");
        }
    }
}

fn changed_value(key: usize) -> Option<String> {
    key.is_multiple_of(2).then(|| "new".into())
}

/// On a link that a prefill saturates, a write can miss its deadline. It is then repeated once.
async fn change(node: &Swimring) {
    let [_, changed] = maps(node);
    let attempt = async |key: usize| match changed_value(key) {
        Some(value) => changed.put(&key.to_string(), &value).await.map(drop),
        None => changed.delete(&key.to_string()).await.map(drop),
    };
    let change = async |key| {
        if attempt(key).await.is_err() {
            attempt(key).await.expect("the call succeeds");
        }
    };
    join_all((0..KEYS).map(change)).await;
}

async fn assert_changed(node: &Swimring) {
    let [kept, changed] = maps(node);
    for key in 0..KEYS {
        assert_eq!(
            kept.get(&key.to_string()).await.expect("the call succeeds").map(|value| value.len()),
            Some(VALUE_BYTES)
        );
        assert!(changed.get(&key.to_string()).await.expect("the call succeeds") == changed_value(key), "key {key}");
    }
}

async fn assert_changed_also_in_files(sim: &Sim) {
    sim.settled().await;
    assert_changed(&sim.node(0)).await;
    sleep(SECOND).await;
    let node = crash_all_and_restart(sim, &sim.numbers()).await;
    sim.settled().await;
    assert_changed(&node).await;
}

#[test]
fn a_node_that_restarts_with_its_files_gets_only_the_changes() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, default_mode).await;
        fill(&nodes[0]).await;
        sim.leave(2).await;
        change(&nodes[0]).await;
        let sent = || sim.sent_bytes(0) + sim.sent_bytes(1);
        let before = sent();
        sim.restart(2).await;
        sim.settled().await;
        // It holds two thirds of the kept values. The rest is the price of any change of the ring.
        assert!(sent() - before < (KEYS * VALUE_BYTES / 2) as u64, "{}", sent() - before);
        assert_changed_also_in_files(&sim).await;
    });
}

#[test]
fn under_epochs_old_files_bring_back_no_value_whose_tombstone_is_gone() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, syncing).await;
        fill(&nodes[0]).await;
        sim.leave(2).await;
        change(&nodes[0]).await;
        sleep(130 * SECOND).await;
        sim.restart(2).await;
        assert_changed_also_in_files(&sim).await;
    });
}

#[test]
fn values_that_change_after_a_joiner_has_prefilled_them_stay_changed() {
    for mode in [default_mode, syncing] {
        crate::seeds([0]).run(async |sim| {
            let nodes = sim.start(3, mode).await;
            fill(&nodes[0]).await;
            for number in 0..3 {
                sim.limit_link(number, Some(200_000));
            }
            let change_meanwhile = async {
                sleep(2 * SECOND).await;
                assert_eq!(nodes[0].view().ring().members().len(), 3, "the joiner has no keys yet");
                change(&nodes[0]).await;
                for number in 0..3 {
                    sim.limit_link(number, None);
                }
            };
            tokio::join!(sim.start(1, mode), change_meanwhile);
            assert_changed_also_in_files(&sim).await;
        });
    }
}

/// A successor pulls its first megabytes from the leaver in any case.
const LARGE_KEYS: usize = 800;
const LARGE_VALUE_BYTES: usize = 100_000;

async fn fill_with_large_values(sim: &Sim) {
    sim.settled().await;
    let value = "x".repeat(LARGE_VALUE_BYTES);
    let [map, _] = maps(&sim.node(0));
    for key in 0..LARGE_KEYS {
        map.put(&key.to_string(), &value).await.expect("the call succeeds");
    }
}

/// The part of all traffic during a leave that the leaving node sends.
async fn share_of_the_leaver(sim: &Sim, leaver: usize) -> f64 {
    fill_with_large_values(sim).await;
    sim.limit_link(leaver, Some(100_000_000));
    let numbers = sim.numbers();
    let sent_by_all = || numbers.iter().map(|number| sim.sent_bytes(*number)).sum::<u64>();
    let by_all_before = sent_by_all();
    let by_leaver_before = sim.sent_bytes(leaver);
    sim.leave(leaver).await;
    sim.settled().await;
    (sim.sent_bytes(leaver) - by_leaver_before) as f64 / (sent_by_all() - by_all_before) as f64
}

#[test]
#[ignore = "slow"]
fn the_successors_of_a_leaver_also_pull_from_the_owners() {
    for mode in [default_mode, syncing] {
        crate::seeds([0]).run(async |sim| {
            sim.start(4, mode).await;
            let share = share_of_the_leaver(&sim, 3).await;
            assert!(share < 0.9, "the leaver has sent {share}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_values_of_a_leaver_stay_in_its_zone() {
    // With seed 6, the successor has scanned the other zone for its own join.
    crate::seeds([0, 6]).run(async |sim| {
        sim.start(2, |builder| default_mode(builder).zone("east")).await;
        sim.start(2, |builder| default_mode(builder).zone("west")).await;
        let share = share_of_the_leaver(&sim, 3).await;
        assert!(share > 0.9, "it has sent only {share}");
    });
}

#[test]
#[ignore = "slow"]
fn a_leave_loses_nothing_if_an_owner_crashes_while_it_supplies_the_successors() {
    crate::seeds([0]).run(async |sim| {
        sim.start(4, default_mode).await;
        fill_with_large_values(&sim).await;
        sim.limit_link(3, Some(100_000_000));
        let sent_before = sim.sent_bytes(2);
        let crash_the_supplier = async {
            while sim.sent_bytes(2) - sent_before < 5 * LARGE_VALUE_BYTES as u64 {
                sleep(SECOND / 1_000).await;
            }
            assert_eq!(sim.node(0).view().ring().members().len(), 4, "the leaver still has its keys");
            sim.kill(2).await;
        };
        tokio::join!(sim.leave(3), crash_the_supplier);
        sim.settled().await;

        let [map, _] = maps(&sim.node(0));
        for key in 0..LARGE_KEYS {
            let value = map.get(&key.to_string()).await.expect("the call succeeds");
            assert_eq!(value.map(|value| value.len()), Some(LARGE_VALUE_BYTES), "key {key}");
        }
    });
}
