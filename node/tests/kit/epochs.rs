//! Under the majority rule, each key has one history: through crashes, failing disks, and turning the rule on and off.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use swimring::test_kit::{DiskFault, Sim, driven};
use swimring::{Builder, Copies, MapError, Store, StoreLimits, Swimring};
use tokio::time::sleep;

use super::majority::{KEYS, SECOND, assert_all_there, numbers, read_all, write_all};

pub(super) fn saving(builder: Builder) -> Builder {
    builder.store(Store::default().saved_in("/values")).majority(3)
}

pub(super) fn syncing(builder: Builder) -> Builder {
    builder.store(Store::default().saved_in("/values").synced()).majority(3)
}

pub(super) async fn start(
    sim: &Sim,
    count: usize,
    app: impl Fn(Builder) -> Builder + Send + Sync + 'static,
) -> Vec<Swimring> {
    let nodes = sim.start(count, app).await;
    assert!(write_all(&nodes[0], 1).await.iter().all(Result::is_ok));
    nodes
}

pub(super) async fn problems(node: &Swimring) -> Vec<String> {
    driven::problems(node).await.into_iter().map(|problem| problem.kind).collect()
}

pub(super) async fn reports_loss(node: &Swimring) -> bool {
    problems(node).await.iter().any(|kind| kind == "values_lost")
}

pub(super) async fn is_linearizable(node: &Swimring) -> bool {
    driven::survey_with_summary(node, 3).await.1.contains("keys are linearizable")
}

pub(super) async fn crash_all_and_restart(sim: &Sim, returning: &[usize]) -> Swimring {
    join_all(sim.numbers().into_iter().map(|number| sim.kill(number))).await;
    join_all(returning.iter().map(|number| sim.restart(*number))).await.remove(0)
}

#[test]
fn with_synced_files_a_majority_has_every_write_right_after_a_crash_of_all_nodes() {
    crate::seeds([0]).run(async |sim| {
        start(&sim, 3, syncing).await;
        let node = crash_all_and_restart(&sim, &[1, 2]).await;
        sim.settled().await;
        assert_all_there(&node).await;
        assert!(!reports_loss(&node).await);
    });
}

#[test]
fn without_sync_keys_wait_for_a_missing_machine_and_the_cluster_then_says_what_it_may_have_lost() {
    crate::seeds([0]).run(async |sim| {
        start(&sim, 3, saving).await;
        sleep(SECOND).await;
        let node = crash_all_and_restart(&sim, &[1, 2]).await;
        sim.settled().await;
        sleep(15 * SECOND).await;
        assert!(read_all(&node).await.contains(&Err(MapError::MayBeMissing)));
        sim.restart(0).await;
        sim.settled().await;
        assert_all_there(&node).await;
        assert!(reports_loss(&node).await);
    });
}

#[test]
fn a_graceful_stop_of_all_nodes_loses_nothing_and_reports_nothing() {
    crate::seeds([0]).run(async |sim| {
        start(&sim, 3, saving).await;
        join_all([0, 1, 2].map(|number| sim.leave(number))).await;
        let nodes = join_all([0, 1, 2].map(|number| sim.restart(number))).await;
        sim.settled().await;
        assert_all_there(&nodes[0]).await;
        assert!(!reports_loss(&nodes[0]).await);
    });
}

#[test]
fn after_a_stop_within_a_moment_the_cluster_goes_on_without_the_node_that_was_last() {
    crate::seeds([0]).run(async |sim| {
        start(&sim, 3, saving).await;
        let last = async {
            sleep(SECOND / 3).await;
            sim.leave(0).await;
        };
        tokio::join!(sim.leave(1), sim.leave(2), last);
        let nodes = join_all([1, 2].map(|number| sim.restart(number))).await;
        sim.settled().await;
        assert_all_there(&nodes[0]).await;
    });
}

#[test]
fn a_write_waits_for_the_disk_also_while_epochs_are_off() {
    crate::seeds([0]).run(async |sim| {
        sim.start(3, syncing).await;
        sim.start(1, |builder| builder.store(Store::default()).end_linearizability()).await;
        for number in 0..3 {
            sim.fail_disk(number, Some(DiskFault::ReadOnly));
        }
        let key = (0..KEYS).map(|key| key.to_string()).find(|key| sim.owner(key) == 0).unwrap();
        assert!(numbers(&sim.node(0)).put(&key, &1).await.is_err());
    });
}

#[test]
fn a_failed_sync_is_never_acknowledged() {
    crate::seeds([0]).run(async |sim| {
        let nodes = start(&sim, 3, syncing).await;
        for number in 0..3 {
            sim.fail_disk(number, Some(DiskFault::Full));
        }
        assert!(write_all(&nodes[0], 2).await.iter().all(Result::is_err));
        for number in 0..3 {
            sim.fail_disk(number, None);
        }
        sim.eventually("writes work again", async || write_all(&nodes[0], 1).await.iter().all(Result::is_ok)).await;
        let node = crash_all_and_restart(&sim, &[0, 1, 2]).await;
        sim.settled().await;
        assert_all_there(&node).await;
    });
}

#[test]
fn a_node_whose_disk_fails_hands_over_its_keys_and_no_write_fails() {
    crate::seeds([0]).run(async |sim| {
        let nodes = start(&sim, 3, syncing).await;
        sim.fail_disk(2, Some(DiskFault::ReadOnly));
        assert!(write_all(&nodes[0], 2).await.iter().all(Result::is_ok));
        assert!(!nodes[2].is_ready());
        sim.fail_disk(2, None);
        sim.settled().await;
        assert_eq!(read_all(&nodes[2]).await, vec![Ok(Some(2)); KEYS as usize]);
    });
}

#[test]
fn a_map_with_more_copies_gets_them_before_its_first_write_is_acknowledged() {
    crate::seeds([0]).run(async |sim| {
        let nodes = start(&sim, 5, |builder| builder.store(Store::default()).majority(5)).await;
        let map = numbers(&nodes[0]).copies(Copies::Before(2));
        assert!(
            join_all((0..KEYS).map(async |key| map.put(&key.to_string(), &1).await)).await.iter().all(Result::is_ok)
        );
        join_all([3, 4].map(|number| sim.kill(number))).await;
        sim.settled().await;
        assert_all_there(&nodes[0]).await;
    });
}

#[test]
fn if_two_stores_cannot_call_each_other_one_is_dropped() {
    crate::seeds([0]).run(async |sim| {
        let nodes = start(&sim, 3, saving).await;
        sim.cut_calls_one_way(1, 2);
        // Those that the dropped owner has begun may have run.
        write_all(&nodes[0], 3).await;
        assert!(write_all(&nodes[0], 2).await.iter().all(Result::is_ok));
        sim.heal();
        sim.settled().await;
        assert_eq!(read_all(&nodes[2]).await, vec![Ok(Some(2)); KEYS as usize]);
    });
}

/// The nodes obey the rule if it is on when they start.
fn switched(rule: &Arc<AtomicBool>, entries_max: usize) -> impl Fn(Builder) -> Builder + use<> {
    let rule = Arc::clone(rule);
    move |builder| {
        let builder = builder.store(Store::with_limits(StoreLimits { entries_max, ..StoreLimits::default() }));
        if rule.load(Relaxed) { builder.majority(3) } else { builder }
    }
}

#[test]
fn rolling_restarts_turn_epochs_on_and_off_under_load_and_with_a_crash() {
    crate::seeds([0]).run(async |sim| {
        let rule = Arc::default();
        start(&sim, 3, switched(&rule, 1_000)).await;
        let mut acknowledged = vec![1; KEYS as usize];
        let mut value = 1;
        for is_on in [true, false, true] {
            rule.store(is_on, Relaxed);
            let crashing = sim.random().index(3);
            for number in 0..3 {
                let other = sim.node((number + 1) % 3);
                let restart = async {
                    if number == crashing {
                        sim.kill(number).await
                    } else {
                        sim.leave(number).await
                    }
                    sim.restart(number).await;
                };
                let load = async {
                    for _ in 0..40 {
                        for (found, least) in read_all(&other).await.into_iter().zip(&acknowledged) {
                            assert!(found.is_err() || found.unwrap() >= Some(*least));
                        }
                        value += 1;
                        for (written, last) in write_all(&other, value).await.iter().zip(&mut acknowledged) {
                            *last = if written.is_ok() { value } else { *last };
                        }
                        sleep(SECOND / 8).await;
                    }
                };
                tokio::join!(restart, load);
                sim.settled().await;
            }
            assert_eq!(is_linearizable(&sim.node(0)).await, is_on);
        }
    });
}

#[test]
fn epochs_wait_while_the_common_number_of_copies_would_not_fit() {
    crate::seeds([0]).run(async |sim| {
        let rule = Arc::default();
        sim.start(3, switched(&rule, 150)).await;
        let cache = || numbers(&sim.node(0)).copies(Copies::None);
        let keys = Vec::from_iter((0..300).map(|key| key.to_string()));
        for key in &keys {
            cache().put(key, &1).await.unwrap();
        }
        rule.store(true, Relaxed);
        for number in 0..3 {
            sim.leave(number).await;
            sim.restart(number).await;
            sim.settled().await;
        }
        sleep(10 * SECOND).await;
        assert!(problems(&sim.node(0)).await.contains(&"not_linearizable".into()));
        cache().put("one more", &1).await.unwrap();
        for key in &keys[100..] {
            cache().delete(key).await.unwrap();
        }
        sim.eventually("epochs begin", async || is_linearizable(&sim.node(0)).await).await;
        assert_eq!(cache().count().await, Ok(101));
    });
}
