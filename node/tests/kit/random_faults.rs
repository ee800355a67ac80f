//! Faults from the seed, and a load that runs beside them.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use swimring::test_kit::{Faults, Sim};
use swimring::{Builder, Map, Method, Swimring};
use tokio::time::sleep;

use super::app;
use crate::faults::present;

const SECOND: Duration = Duration::from_secs(1);
const KEYS: u64 = 10;
const APPEND: Method<Vec<u64>, u64, ()> = Method::new("append");

fn appending(builder: Builder) -> Builder {
    builder.method(APPEND, |list, number, _| list.push(number))
}

fn lists(node: &Swimring) -> Map<str, Vec<u64>> {
    node.map("lists")
}

/// Appends numbers through any node while the faults continue. Checks that each acknowledged one is there, and none twice.
async fn append_under(sim: &Sim, faults: Faults, duration: Duration) {
    let end = sim.elapsed() + duration;
    let load = async {
        let mut acknowledged = BTreeSet::new();
        let mut number = 0;
        while sim.elapsed() < end {
            number += 1;
            let key = (number % KEYS).to_string();
            let append = async move |node| lists(&node).call(APPEND, &key, &number).await;
            if let Some(Ok(())) = sim.on_any_node(append).await {
                acknowledged.insert(number);
            }
            sleep(SECOND / 10).await;
        }
        acknowledged
    };
    let (acknowledged, ()) = tokio::join!(load, sim.random_faults(faults, duration));

    let lists = lists(&sim.node(sim.any_node()));
    let mut kept = BTreeSet::new();
    for key in 0..KEYS {
        let list = lists.get(&key.to_string()).await.expect("the cluster has settled");
        for number in list.unwrap_or_default() {
            assert!(kept.insert(number), "{number} was appended twice");
        }
    }
    assert!(!acknowledged.is_empty());
    assert_eq!(acknowledged.difference(&kept).next(), None, "it was acknowledged, and is lost");
}

#[test]
fn one_copy_survives_crashes_deploys_and_pauses() {
    crate::seeds([0]).run(async |sim| {
        sim.start(3, appending).await;
        append_under(&sim, Faults::none().crashes().deploys().pauses(), 40 * SECOND).await;
    });
}

#[test]
fn with_the_majority_rule_it_survives_all_faults_and_each_run_is_the_same() {
    crate::seeds([0]).twice().run(async |sim| {
        sim.start(3, |builder| appending(builder).majority(3)).await;
        append_under(&sim, Faults::all(), 30 * SECOND).await;
    });
}

/// What a test can see of the faults.
#[derive(Default, PartialEq, Debug)]
struct Symptoms {
    /// A node did not run.
    was_down: bool,
    /// A node that ran got no requests.
    was_avoided: bool,
    /// A node has removed a member.
    was_removed: bool,
}

/// Watches three nodes until the faults have caused the `expected` symptoms, and no others.
fn assert_symptoms(faults: Faults, expected: &Symptoms) {
    crate::seeds([0]).run(async |sim| {
        sim.start(3, app).await;
        let mut seen = Symptoms::default();
        while seen != *expected {
            assert!(sim.elapsed() < 600 * SECOND, "{seen:?}");
            // Not `sim.elapsed()`, which lags behind timers by up to a step.
            let end = tokio::time::Instant::now() + 15 * SECOND;
            tokio::select! {
                biased;
                () = sim.random_faults(faults, 15 * SECOND) => {}
                () = watch(&sim, &mut seen) => {}
            }
            assert!(tokio::time::Instant::now() >= end);
            assert_eq!([0, 1, 2].map(|number| present(&sim.node(number))), [3, 3, 3]);
        }
    });
}

async fn watch(sim: &Sim, seen: &mut Symptoms) {
    loop {
        let running = sim.numbers();
        let chosen: BTreeSet<usize> = (0..100).map(|_| sim.any_node()).collect();
        assert!(chosen.len() >= 2, "one fault at a time leaves more than {chosen:?}");
        seen.was_down |= running.len() < 3;
        seen.was_avoided |= chosen.len() < running.len();
        seen.was_removed |= chosen.iter().any(|number| present(&sim.node(*number)) < 3);
        sleep(SECOND / 20).await;
    }
}

#[test]
fn crashes_end_nodes_for_long_enough_to_be_removed() {
    assert_symptoms(Faults::none().crashes(), &Symptoms { was_down: true, was_avoided: false, was_removed: true });
}

#[test]
fn a_deploy_takes_requests_away_from_its_node_before_that_ends() {
    assert_symptoms(Faults::none().deploys(), &Symptoms { was_down: true, was_avoided: true, was_removed: true });
}

#[test]
fn pauses_stop_nodes_for_long_enough_to_be_removed() {
    assert_symptoms(Faults::none().pauses(), &Symptoms { was_down: false, was_avoided: true, was_removed: true });
}

#[test]
fn partitions_last_long_enough_for_nodes_to_be_removed() {
    assert_symptoms(Faults::none().partitions(), &Symptoms { was_down: false, was_avoided: false, was_removed: true });
}

#[test]
fn without_kinds_only_the_time_passes() {
    crate::seeds([0]).run(async |sim| {
        sim.start(1, app).await;
        let begun = sim.elapsed();
        sim.random_faults(Faults::none(), 5 * SECOND).await;
        assert_eq!((sim.elapsed() - begun + SECOND / 2).as_secs(), 5);
    });
}

#[test]
#[should_panic(expected = "random faults need two nodes")]
fn a_single_node_is_refused() {
    crate::seeds([0]).run(async |sim| {
        sim.start(1, app).await;
        sim.random_faults(Faults::all(), 5 * SECOND).await;
    });
}

#[test]
fn a_request_waits_for_its_paused_node_and_ends_with_a_killed_one() {
    crate::seeds([0]).run(async |sim| {
        sim.start(1, app).await;
        let is_resumed = Cell::new(false);
        let request = async || {
            let answer = sim.on_any_node(async |_| sleep(SECOND).await).await;
            answer.map(|()| is_resumed.get())
        };
        let pause = async {
            sim.pause(0);
            sleep(3 * SECOND).await;
            sim.resume(0);
            is_resumed.set(true);
        };
        assert_eq!(tokio::join!(biased; request(), pause), (Some(true), ()));
        assert_eq!(tokio::join!(biased; request(), sim.kill(0)), (None, ()));
    });
}

#[test]
#[should_panic(expected = "the balance is negative")]
fn a_request_that_panics_fails_the_test() {
    swimring::test_kit::seeds([0]).run(async |sim| {
        sim.start(1, app).await;
        sim.on_any_node(async |_| panic!("the balance is negative")).await;
    });
}
