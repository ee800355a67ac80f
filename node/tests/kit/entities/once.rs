//! Each call takes effect once: through deploys, crashes and partitions.

use std::cell::Cell;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::*;

const KEYS: u64 = 40;

/// Makes a call every few milliseconds while `faults` run, and checks that each has taken effect once. Returns how long each took.
async fn under_load(
    sim: &Sim,
    callers: &[Map<str, Tally>],
    every: Duration,
    faults: impl Future<Output = ()>,
) -> Vec<Duration> {
    let mut calls = Vec::new();
    let mut faults = std::pin::pin!(faults);
    while tokio::time::timeout(every, &mut faults).await.is_err() {
        let call = calls.len() as u64;
        let caller = callers[calls.len() / 3 % callers.len()].clone();
        calls.push(tokio::spawn(async move {
            let begun = tokio::time::Instant::now();
            caller.call(NOTE, &format!("k{}", call % KEYS), &call).await.map(|_| begun.elapsed())
        }));
    }
    let took: Vec<_> =
        join_all(calls).await.into_iter().map(|took| took.expect("no task panics").expect("no call fails")).collect();
    sim.settled().await;
    for key in 0..KEYS {
        let runs = read(&callers[0], &format!("k{key}")).await.runs;
        for call in (key..took.len() as u64).step_by(KEYS as usize) {
            assert_eq!(runs.get(&call), Some(&1), "runs of call {call} of {} on k{key}", took.len());
        }
    }
    took
}

async fn deploy(sim: &Sim, node: usize) {
    sim.leave(node).await;
    sim.restart(node).await;
    sim.settled().await;
}

#[test]
fn in_a_rolling_restart_no_call_fails_waits_long_or_counts_twice() {
    crate::seeds([0]).run(async |sim| {
        sim.start(3, app).await;
        let restarts = async {
            deploy(&sim, 1).await;
            deploy(&sim, 2).await;
        };
        let took = under_load(&sim, &[map(&sim, 0, "plain")], 5 * MILLISECOND, restarts).await;
        let slow: Vec<_> = took.iter().filter(|took| **took > 100 * MILLISECOND).collect();
        assert!(slow.len() <= took.len() / 1_000, "of {}: {slow:?}", took.len());
    });
}

/// The node that dies while keys move.
enum Victim {
    /// The cordoned node, which hands its keys over.
    OldOwner,
    /// One of the nodes that take the keys over.
    NewOwner,
}

async fn crash_during_a_move(sim: Sim, victim: Victim) {
    let nodes = sim.start(4, app).await;
    let delay = sim.random().below(10) as u32 * MILLISECOND;
    let faults = async {
        sleep(SECOND).await;
        nodes[1].cordon(true).await;
        sleep(delay).await;
        match victim {
            Victim::OldOwner => sim.kill(1).await,
            Victim::NewOwner => sim.kill(2).await,
        }
        sleep(SECOND).await;
    };
    under_load(&sim, &[map(&sim, 0, "plain")], 3 * MILLISECOND, faults).await;
}

#[test]
fn no_call_is_lost_if_the_old_owner_dies_in_the_middle_of_a_move() {
    crate::seeds([0]).run(async |sim| crash_during_a_move(sim, Victim::OldOwner).await);
}

#[test]
fn no_call_is_lost_if_a_new_owner_dies_in_the_middle_of_a_move() {
    crate::seeds([0]).run(async |sim| crash_during_a_move(sim, Victim::NewOwner).await);
}

#[test]
fn a_call_whose_owner_dies_between_storing_and_answering_gets_its_first_answer() {
    crate::seeds([0]).run(async |sim| {
        sim.start(2, app).await;
        sim.start(1, |builder| app(builder).weight(0)).await;
        let key = key_of(&sim, 1);
        let noted = map(&sim, 2, "noted");
        let taken = map(&sim, 2, "taken");
        taken.call(NOTE, &key, &7).await.unwrap();
        sim.cut_one_way(1, 2);
        let is_killed = Cell::new(false);
        let kill = async {
            sleep(30 * MILLISECOND).await;
            let beside = map(&sim, 0, "noted");
            assert_eq!(beside.call(NOTE, &key, &2).await, Ok(2), "the first call is stored");
            beside.put(&key, &read(&beside, &key).await).await.unwrap();
            sim.kill(1).await;
            is_killed.set(true);
        };
        let note = async { (noted.call(NOTE, &key, &1).await, is_killed.get()) };
        assert_eq!(tokio::join!(note, taken.call(TAKE, &key, &()), kill), ((Ok(1), true), Ok(1), ()));
        assert_eq!(read(&noted, &key).await.total(), 2);
        assert_eq!(taken.get(&key).await, Ok(None));
    });
}

#[test]
fn more_calls_than_a_connection_carries_all_succeed_right_after_a_restart() {
    crate::seeds([0]).run(async |sim| {
        sim.start(2, app).await;
        sim.start(1, |builder| app(builder).weight(0)).await;
        let tallies = map(&sim, 2, "plain");
        sim.kill(1).await;
        sim.restart(1).await;
        // The first 200 are for one key.
        let keys: Vec<String> = (0..10_000).map(|key| key.max(199).to_string()).collect();
        let totals = join_all(keys.iter().map(|key| tallies.call(NOTE, key, &1))).await;
        assert_eq!(totals.into_iter().sum::<Result<u64, _>>(), Ok(9_800 + (1..=200).sum::<u64>()));
    });
}

#[derive(Clone, Copy)]
enum Fault {
    Deploy,
    Crash,
    Partition,
}

/// Hits one of nodes 2 to 4, and waits until the cluster has recovered. A partition separates nodes 0 and 1.
async fn inject(sim: &Sim, fault: Fault) {
    let mut random = sim.random();
    let node = 2 + random.index(3);
    sleep(random.span(Duration::ZERO, SECOND)).await;
    match fault {
        Fault::Deploy => deploy(sim, node).await,
        Fault::Crash => {
            sim.kill(node).await;
            sleep(random.span(Duration::ZERO, 5 * SECOND)).await;
            sim.restart(node).await;
        }
        Fault::Partition => {
            let others: Vec<_> = (1..5).filter(|other| *other != node).collect();
            sim.partition(&[0, node], &others);
            sleep(random.span(Duration::ZERO, 15 * SECOND)).await;
            sim.heal();
        }
    }
    sim.settled().await;
}

/// Injects all `faults`, in a random order, while nodes 0 and 1 call the map with this name.
async fn calls_under_faults(sim: Sim, map_name: &'static str, faults: &[Fault]) {
    sim.start(5, app).await;
    let mut faults = faults.to_vec();
    sim.random().shuffle(&mut faults);
    let inject_all = async {
        for fault in faults {
            inject(&sim, fault).await;
        }
    };
    let callers = [0, 1].map(|node| map(&sim, node, map_name));
    under_load(&sim, &callers, 25 * MILLISECOND, inject_all).await;
}

#[test]
fn each_call_counts_once_through_deploys_and_crashes() {
    let faults = [Fault::Deploy, Fault::Crash, Fault::Crash];
    crate::seeds([0]).run(async |sim| calls_under_faults(sim, "plain", &faults).await);
}

#[test]
#[ignore = "slow"]
fn with_a_merge_function_each_call_counts_once_through_partitions_as_well() {
    let faults = [Fault::Deploy, Fault::Crash, Fault::Partition, Fault::Partition];
    // With the second seed, keys move away from calls that wait for them, and the connection to their next owner breaks.
    crate::seeds([0, 1_798_713_225_017]).run(async |sim| calls_under_faults(sim, "merged", &faults).await);
}
