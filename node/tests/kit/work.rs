//! Owned work: each shard runs at one member, and the next owner starts only after the last one has stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use swimring::test_kit::{Runs, Sim};
use swimring::{Builder, InvalidWork, Map, Shard, Shards, StartError, Store};
use tokio::time::sleep;

use self::ledger::{Ledger, Overlap};

mod jobs;
mod ledger;
mod singletons;
mod trouble;

const SECOND: Duration = Duration::from_secs(1);

/// Starts nodes whose tasks take `stop_time` to stop, and waits until all shards run.
async fn start(sim: &Sim, nodes: usize, shards: &Shards, count: u32, stop_time: Duration) -> Ledger {
    let ledger = Ledger::new(sim, Overlap::Never);
    let app = ledger.app(shards.clone(), stop_time);
    sim.launch(nodes, app).await;
    sim.settled().await;
    sleep(3 * SECOND).await;
    ledger.wait_for_all(count).await;
    ledger
}

#[test]
fn shards_are_spread_evenly_and_wait_for_their_last_owner() {
    crate::seeds([0]).run(async |sim| {
        let ledger = start(&sim, 5, &Shards::new("orders", 16), 16, SECOND).await;
        assert_eq!(ledger.loads(), [3, 3, 3, 3, 4]);
        sim.leave(4).await;
        ledger.wait_for_all(16).await;
        assert_eq!(ledger.loads(), [4, 4, 4, 4]);
        sim.node(3).cordon(true).await;
        sleep(2 * SECOND).await;
        assert_eq!(ledger.loads(), [5, 5, 6]);
        assert_eq!(ledger.dropped(), 0, "each task had time to stop");
        ledger.assert_clean();
    });
}

#[test]
fn a_task_that_does_not_stop_is_dropped_at_its_time_limit() {
    crate::seeds([0]).run(async |sim| {
        let singleton = Shards::new("leader", 1).stop_within(3 * SECOND);
        let ledger = start(&sim, 2, &singleton, 1, 1_000 * SECOND).await;
        let first = ledger.node_of(0);
        // The shard may have moved when the second node joined.
        let dropped_before = ledger.dropped();
        sim.node(first).cordon(true).await;
        sleep(2 * SECOND).await;
        assert_eq!(ledger.node_of(0), first);
        sleep(2 * SECOND).await;
        assert_eq!(ledger.node_of(0), 1 - first);
        assert_eq!(ledger.dropped(), dropped_before + 1);
        ledger.assert_clean();
    });
}

#[test]
fn a_task_does_not_go_on_after_a_pause_in_which_it_was_replaced() {
    crate::seeds([0]).run(async |sim| {
        let ledger = start(&sim, 3, &Shards::new("leader", 1), 1, SECOND).await;
        let first = ledger.node_of(0);
        ledger.pause(first);
        sleep(10 * SECOND).await;
        assert_ne!(ledger.node_of(0), first);
        sim.resume(first);
        sleep(5 * SECOND).await;
        assert_eq!(ledger.node_of(0), first, "it has started again");
        ledger.assert_clean();
    });
}

#[test]
fn both_sides_of_a_partition_run_a_shard_and_afterwards_one_does_under_a_higher_fence() {
    crate::seeds([0]).run(async |sim| {
        let ledger = Ledger::new(&sim, Overlap::WhileApart);
        sim.launch(3, ledger.app(Shards::new("leader", 1), Duration::ZERO)).await;
        sleep(5 * SECOND).await;
        let first = ledger.node_of(0);
        let others: Vec<usize> = (0..3).filter(|number| *number != first).collect();
        sim.partition(&[first], &others);
        sim.eventually("both sides run it", async || ledger.loads() == [1, 1]).await;
        let highest = ledger.fences().into_iter().max().unwrap();
        sim.heal();
        sim.settled().await;
        sleep(SECOND).await;
        assert!(matches!(ledger.fences()[..], [fence] if fence > highest), "{:?} after {highest}", ledger.fences());
    });
}

#[test]
fn a_deploy_that_changes_the_number_of_shards_never_runs_both_numbers() {
    crate::seeds([0]).run(async |sim| {
        let ledger = Ledger::new(&sim, Overlap::Never);
        let count = Arc::new(AtomicU32::new(4));
        let app = {
            let ledger = ledger.clone();
            let count = Arc::clone(&count);
            move |number, builder| {
                ledger.app(Shards::new("orders", count.load(Ordering::Relaxed)), SECOND / 2)(number, builder)
            }
        };
        sim.launch(3, app).await;
        ledger.wait_for_all(4).await;
        count.store(8, Ordering::Relaxed);
        for number in 0..3 {
            ledger.wait_for_all(4).await;
            sim.leave(number).await;
            sim.restart(number).await;
            sleep(4 * SECOND).await;
        }
        ledger.wait_for_all(8).await;
        ledger.assert_clean();
    });
}

#[test]
fn a_task_that_fails_starts_again_after_growing_pauses() {
    // The application panics on purpose.
    swimring::test_kit::seeds([0]).run(async |sim| {
        let runs = Runs::default();
        let noted = runs.clone();
        let fails = move |_: Shard| {
            let count = noted.note("start");
            async move {
                assert!(count != 2, "a bug");
                Err("the database is down")
            }
        };
        sim.start(1, move |builder| builder.work(Shards::new("orders", 1), fails.clone())).await;
        sim.eventually("it starts", async || runs.count("start") == 1).await;
        sleep(8 * SECOND).await;
        assert_eq!(runs.count("start"), 4, "after 1, 3 and 7 s");
    });
}

#[test]
fn the_task_of_the_last_node_saves_its_position_when_the_node_leaves() {
    crate::seeds([0]).run(async |sim| {
        let saves = async |shard: Shard| {
            shard.stopping().cancelled().await;
            shard.node().map("positions").put("orders", &7_u64).await.map(drop)
        };
        let app = move |builder: Builder| {
            builder.store(Store::default().saved_in("values")).work(Shards::new("orders", 1), saves)
        };
        sim.start(1, app).await;
        sleep(3 * SECOND).await;
        sim.leave(0).await;
        let positions: Map<str, u64> = sim.restart(0).await.map("positions");
        sim.settled().await;
        assert_eq!(positions.get("orders").await, Ok(Some(7)));
    });
}

#[tokio::test]
async fn invalid_work_is_refused_before_the_node_starts() {
    let refusal = async |builder: Builder| match builder.start().await {
        Err(StartError::Work(problem)) => problem,
        other => panic!("{other:?}"),
    };
    let with = |shards| Builder::new("nowhere").work(shards, async |_: Shard| ());
    assert_eq!(refusal(with(Shards::new("a b", 1))).await, InvalidWork::Name("a b".into()));
    assert_eq!(refusal(with(Shards::new("a", 0))).await, InvalidWork::Shards(0));
    assert_eq!(refusal(with(Shards::new("a", 4_097))).await, InvalidWork::Shards(4_097));
    assert_eq!(
        refusal(with(Shards::new("a", 1)).every("a", SECOND, async |_| ())).await,
        InvalidWork::Taken("a".into())
    );
    assert_eq!(
        refusal(with(Shards::new("a", 1)).every("b", Duration::ZERO, async |_| ())).await,
        InvalidWork::Period("b".into())
    );
    let many = (0..32)
        .fold(with(Shards::new("a", 1)), |builder, number| builder.every(&number.to_string(), SECOND, async |_| ()));
    assert_eq!(refusal(many).await, InvalidWork::TooMany);
}

#[test]
#[ignore = "fifty whole nodes take a while"]
fn five_hundred_shards_on_fifty_members_are_ten_or_eleven_each() {
    crate::seeds([0]).run(async |sim| {
        let ledger = start(&sim, 50, &Shards::new("orders", 512), 512, Duration::ZERO).await;
        let loads = ledger.loads();
        assert_eq!([loads.len(), loads[0], loads[49]], [50, 10, 11]);
        ledger.assert_clean();
    });
}
