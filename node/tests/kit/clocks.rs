//! A `tokio::time::Instant` means the same in the test and on all nodes.

use std::time::Duration;

use swimring::test_kit::Sim;
use tokio::time::{Instant, sleep, sleep_until};

/// Checks that a task of the node reads the clock of the test, and wakes at an instant of the test.
async fn assert_same_clock(sim: &Sim, number: usize) {
    let before = Instant::now();
    let there = sim.spawn_on(number, async { Instant::now() }).await.expect("the node runs");
    // The test and the nodes take their steps in turn, and a step takes up to 4 ms.
    assert!(there + Duration::from_millis(4) >= before, "n{number} is {:?} behind", before - there);
    assert!(there < Instant::now() + Duration::from_millis(1), "n{number} is {:?} ahead", there - before);

    let deadline = Instant::now() + Duration::from_secs(1);
    let sleeper = async move {
        sleep_until(deadline).await;
        deadline.elapsed()
    };
    let late = sim.spawn_on(number, sleeper).await.expect("the node runs");
    assert!(late < Duration::from_millis(1), "n{number} wakes {late:?} late");
}

#[test]
fn nodes_that_start_restart_or_resume_later_have_the_clock_of_the_test() {
    crate::seeds([0]).run(async |sim| {
        sim.start(2, |builder| builder).await;
        assert_same_clock(&sim, 0).await;
        sleep(Duration::from_secs(10)).await;
        sim.restart(1).await;
        assert_same_clock(&sim, 1).await;
        sim.start(1, |builder| builder).await;
        assert_same_clock(&sim, 2).await;
        sim.pause(0);
        sleep(Duration::from_secs(1)).await;
        sim.resume(0);
        sim.settled().await;
        sleep(Duration::from_millis(10)).await;
        assert_same_clock(&sim, 0).await;
    });
}

#[test]
fn a_node_that_starts_after_much_computing_has_the_clock_of_the_test() {
    crate::seeds([0]).run(async |sim| {
        // Real time gets ahead of virtual time.
        std::thread::sleep(Duration::from_millis(50));
        sim.start(1, |builder| builder).await;
        assert_same_clock(&sim, 0).await;
    });
}

#[test]
fn instants_of_one_millisecond_are_in_the_order_in_which_their_processes_started() {
    crate::seeds([0]).run(async |sim| {
        sim.launch(6, |_, builder| builder).await;
        let deadline = Instant::now() + Duration::from_millis(10);
        let read_clock = async move || {
            sleep_until(deadline).await;
            Instant::now()
        };
        let readers: Vec<_> = (0..6).map(|number| sim.spawn_on(number, async move { read_clock().await })).collect();
        let mut instants = vec![deadline];
        for reader in readers {
            instants.push(reader.await.unwrap());
        }
        assert!(instants.is_sorted(), "{instants:?}");
    });
}
