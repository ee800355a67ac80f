//! Each fault does to the nodes what its name says, and ends.

use std::time::Duration;

use bytes::Bytes;
use swimring::test_kit::{Runs, Sim};
use swimring::{CallRequest, Outcome, Request, Swimring, handler};

use super::app;
use crate::key_of;

/// How many members a node sees.
pub(crate) fn present(node: &Swimring) -> usize {
    node.members().iter().filter(|member| member.state.is_present()).count()
}

async fn echoing(sim: &Sim, count: usize) -> Vec<Swimring> {
    sim.start(count, |builder| app(builder).service("echo", handler(async |request: Request| Ok(request.body)))).await
}

/// Calls a key that node `owner` owns.
async fn call(sim: &Sim, caller: &Swimring, owner: usize) -> Outcome<Bytes> {
    let key = key_of(sim, owner);
    caller.call(CallRequest::new("echo", key, "x").timeout(Duration::from_secs(2))).await.outcome
}

#[test]
fn the_tasks_of_an_application_end_with_its_node_and_begin_again_with_it() {
    crate::seeds([1]).run(async |sim| {
        let ticks = Runs::default();
        let counted = ticks.clone();
        let start = move |builder| {
            let ticks = counted.clone();
            async move {
                let node = app(builder).start().await?;
                let name = node.name().to_string();
                tokio::spawn(async move {
                    loop {
                        tokio::time::sleep(Duration::from_secs(1)).await;
                        ticks.note(&name);
                    }
                });
                Ok(node)
            }
        };
        sim.start_with(3, start).await;
        sim.kill(2).await;
        let before = ticks.count("n2");
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(ticks.count("n2"), before);
        assert!(ticks.count("n1") >= 20);
        sim.restart(2).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(ticks.count("n2") >= before + 4);
    });
}

#[test]
fn a_paused_node_is_removed_and_comes_back() {
    crate::seeds([1]).run(async |sim| {
        let nodes = echoing(&sim, 3).await;
        sim.pause(2);
        sim.eventually("n2 is removed", async || present(&nodes[0]) == 2).await;
        let paused = sim.elapsed();
        assert_eq!(present(&nodes[2]), 3, "it has noticed nothing yet");
        sim.resume(2);
        sim.settled().await;
        assert!(sim.elapsed() > paused && present(&nodes[0]) == 3);
        assert!(matches!(call(&sim, &nodes[0], 2).await, Outcome::Ok(_)));
    });
}

#[test]
fn a_node_that_leaves_is_gone_at_once_and_can_return() {
    crate::seeds([1]).run(async |sim| {
        let nodes = echoing(&sim, 3).await;
        sim.leave(1).await;
        assert_eq!(present(&nodes[0]), 2);
        assert_eq!(sim.numbers(), [0, 2]);
        sim.restart(1).await;
        sim.settled().await;
        assert_eq!(present(&nodes[0]), 3);
    });
}

#[test]
fn calls_find_a_way_around_a_cut_but_not_out_of_a_partition() {
    crate::seeds([1]).run(async |sim| {
        let nodes = echoing(&sim, 3).await;
        sim.cut(0, 1);
        tokio::time::sleep(Duration::from_secs(10)).await;
        sim.settled().await;
        assert!(matches!(call(&sim, &nodes[0], 1).await, Outcome::Ok(_)), "n2 relays the call");
        sim.partition(&[0], &[1, 2]);
        sim.settled().await;
        assert_eq!([0, 1, 2].map(|number: usize| present(&nodes[number])), [1, 2, 2]);
        sim.heal();
        sim.settled().await;
        assert_eq!(present(&nodes[0]), 3);
    });
}

#[test]
fn a_node_whose_clock_is_wrong_by_centuries_finds_all_certificates_expired() {
    crate::seeds([1]).run(async |sim| {
        let nodes = echoing(&sim, 3).await;
        sim.set_clock_ahead(2, 200 * 365 * 86_400_000);
        sim.restart(2).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(present(&nodes[0]), 2);
        sim.set_clock_ahead(2, 0);
        sim.settled().await;
    });
}

#[test]
#[should_panic(expected = "the test is not over after 60 s of virtual time")]
fn a_test_that_waits_for_ever_fails() {
    crate::seeds([1]).time_limit(Duration::from_secs(60)).run(async |_| std::future::pending().await);
}
