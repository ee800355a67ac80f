//! All nodes stop at about the same time. The last writes of their tasks are kept, however the application stops its node.

use std::time::Duration;

use futures_util::future::join_all;
use swimring::stopping::{Stop, StopPolicy};
use swimring::test_kit::Sim;
use swimring::{Activation, Builder, Live, MapError, Shard, Shards, Store, Swimring, Unfinished};
use tokio::time::sleep;

use crate::majority::{KEYS, SECOND, assert_all_there, numbers};

const COUNTERS: Live<(), ()> = Live::new("counters");
const SHARDS: u32 = 6;
const SAVE_TAKES: Duration = Duration::from_secs(2);
const GRACE: Duration = Duration::from_secs(25);

#[derive(Copy, Clone, Debug)]
enum Way {
    Leave,
    HandOverAndLeave,
    NotReadyAndLeave,
    /// As `serve` and the command do.
    Server,
}

impl Way {
    async fn stop(self, node: Swimring) -> Unfinished {
        match self {
            Self::Leave => node.leave(GRACE).await,
            Self::HandOverAndLeave => {
                assert!(node.hand_over().await);
                node.leave(GRACE).await
            }
            Self::NotReadyAndLeave => {
                node.set_ready(false).await;
                node.leave(GRACE).await
            }
            Self::Server => Stop::new(StopPolicy::after_values(GRACE)).run(&node).await.unfinished,
        }
    }
}

async fn count(mut live: Activation<(), ()>) -> Result<(), MapError> {
    let key = String::from_utf8_lossy(live.key()).into_owned();
    let numbers = numbers(live.node());
    let mut count = 0;
    numbers.put(&key, &count).await?;
    while let Some(((), reply)) = live.next().await {
        count += 1;
        reply.send(&());
    }
    sleep(SAVE_TAKES).await;
    numbers.put(&key, &count).await.map(drop)
}

async fn consume(shard: Shard) {
    shard.stopping().cancelled().await;
    sleep(SAVE_TAKES).await;
    let key = format!("shard {}", shard.number());
    numbers(shard.node()).put(&key, &shard.fence()).await.expect("the store still serves");
}

fn with_tasks(builder: Builder) -> Builder {
    builder.actors(COUNTERS, count).work(Shards::new("consumers", SHARDS), consume)
}

fn saving(builder: Builder) -> Builder {
    builder.store(Store::default().saved_in("/values")).expected_members(3)
}

fn syncing(builder: Builder) -> Builder {
    builder.store(Store::default().saved_in("/values").synced()).majority(3)
}

/// The signals arrive in any order, within `spread`.
async fn stop_and_start_all(sim: &Sim, way: Way, spread: Duration) {
    sleep(3 * SECOND + SAVE_TAKES).await;
    let counters = sim.node(0).actors(COUNTERS);
    join_all((0..KEYS).map(async |key| counters.call(key.to_string(), &()).await.expect("the actor answers"))).await;

    sim.on_shutdown(move |_, node| async move { assert_eq!(way.stop(node).await, Unfinished::default()) });
    let numbers = sim.numbers();
    let began = sim.elapsed();
    let stop = async |number: &usize| {
        sleep(sim.random().span(Duration::ZERO, spread)).await;
        sim.leave(*number).await;
    };
    join_all(numbers.iter().map(stop)).await;
    let took = sim.elapsed() - began;
    assert!(took < spread + SAVE_TAKES + 2 * SECOND, "the stop took {took:?}");

    join_all(numbers.iter().map(|number| sim.restart(*number))).await;
    sim.settled().await;
    assert_all_there(&sim.node(0)).await;
}

fn check_both_modes(way: Way) {
    for with_store in [saving, syncing] {
        for spread in [SECOND / 100, 4 * SECOND] {
            crate::seeds([0]).run(async |sim| {
                sim.start(3, move |builder| with_tasks(with_store(builder))).await;
                stop_and_start_all(&sim, way, spread).await;
            });
        }
    }
}

#[test]
fn leave_keeps_the_last_writes() {
    check_both_modes(Way::Leave);
}

#[test]
fn a_hand_over_before_leave_keeps_the_last_writes() {
    check_both_modes(Way::HandOverAndLeave);
}

#[test]
fn nodes_that_are_not_ready_before_they_leave_keep_the_last_writes() {
    check_both_modes(Way::NotReadyAndLeave);
}

#[test]
fn a_server_keeps_the_last_writes() {
    check_both_modes(Way::Server);
}

#[test]
fn nodes_without_tasks_keep_their_stores_open_for_an_application_that_has_none() {
    crate::seeds([0]).run(async |sim| {
        sim.start(3, saving).await;
        sim.start(2, |builder| with_tasks(builder.services_only())).await;
        stop_and_start_all(&sim, Way::Server, SECOND / 20).await;
    });
}

#[test]
fn a_dead_member_does_not_hold_the_others_for_their_grace_period() {
    for with_store in [saving, syncing] {
        crate::seeds([0]).run(async |sim| {
            sim.start(3, move |builder| with_tasks(with_store(builder))).await;
            sim.kill(2).await;
            sleep(10 * SECOND).await;
            let counters = sim.node(0).actors(COUNTERS);
            join_all((0..KEYS).map(async |key| counters.call(key.to_string(), &()).await.unwrap())).await;
            sim.on_shutdown(async |_, node| assert_eq!(node.leave(GRACE).await, Unfinished::default()));
            let stops = join_all([0, 1].map(|number| sim.leave(number)));
            tokio::time::timeout(SAVE_TAKES + 6 * SECOND, stops).await.unwrap();
            join_all((0..3).map(|number| sim.restart(number))).await;
            sim.settled().await;
            assert_all_there(&sim.node(0)).await;
        });
    }
}
