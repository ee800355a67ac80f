//! In majority mode, the voters end leases: failover is quick, and a mistake restarts no task.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use swimring::test_kit::{Sim, driven};
use swimring::{Builder, CallRequest, Outcome, Shard, Shards, Store, Swimring};
use tokio::time::sleep;

use super::majority::{SECOND, assert_all_there, write_all};

const SHARDS: u32 = 10;

/// How often a task of a shard has started, at any node.
#[derive(Clone, Default)]
struct Starts(Arc<AtomicU32>);

impl Starts {
    fn count(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds a service and shards.
    fn app(&self, builder: Builder) -> Builder {
        let starts = self.clone();
        let run = move |shard: Shard| {
            starts.0.fetch_add(1, Ordering::Relaxed);
            async move { shard.stopping().cancelled().await }
        };
        let echo = tower::service_fn(|request: swimring::Request| async { Ok(request.body) });
        builder.service("echo", echo).work(Shards::new("queue", SHARDS), run)
    }
}

/// Returns once the nodes trust verdicts, and all shards run.
async fn start(sim: &Sim, count: usize, configure: fn(Builder) -> Builder) -> (Vec<Swimring>, Starts) {
    let starts = Starts::default();
    let counted = starts.clone();
    let nodes = sim.start(count, move |builder| counted.app(configure(builder))).await;
    sleep(8 * SECOND).await;
    (nodes, starts)
}

fn with_values(builder: Builder) -> Builder {
    builder.store(Store::default()).majority(3)
}

fn key_of(node: &Swimring) -> String {
    let is_its_key = |key: &String| node.owner_of("echo", key.as_bytes()) == Some(node.id());
    (0..1_000).map(|number| format!("k{number}")).find(is_its_key).expect("each node owns some keys")
}

/// Repeats the call if its outcome is unknown.
async fn call(node: &Swimring, key: String) {
    let outcome = node.call(CallRequest::new("echo", key, "hello").idempotent()).await.outcome;
    assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
}

async fn time_of(sim: &Sim, action: impl Future<Output = ()>) -> Duration {
    let began = sim.elapsed();
    action.await;
    sim.elapsed() - began
}

#[test]
fn a_host_that_vanishes_costs_calls_and_values_a_second_and_shards_two_and_a_half() {
    crate::seeds([0, 1]).run(async |sim| {
        let (nodes, starts) = start(&sim, 5, with_values).await;
        assert!(write_all(&nodes[0], 1).await.iter().all(Result::is_ok));
        let before = starts.count();
        sim.partition(&[0, 1, 2, 3], &[4]);
        let restart = async {
            while starts.count() < before + SHARDS / 5 {
                sleep(SECOND / 100).await;
            }
        };
        let (of_calls, of_values, of_shards) = tokio::join!(
            time_of(&sim, call(&nodes[0], key_of(&nodes[4]))),
            time_of(&sim, assert_all_there(&nodes[0])),
            time_of(&sim, restart)
        );
        assert!(of_calls <= SECOND, "{of_calls:?}");
        assert!(of_values <= SECOND * 11 / 10, "{of_values:?}");
        assert!((2 * SECOND..=SECOND * 5 / 2).contains(&of_shards), "{of_shards:?}");
    });
}

#[test]
fn calls_fail_over_within_a_second_without_a_store_too() {
    crate::seeds([0]).run(async |sim| {
        let (nodes, _) = start(&sim, 3, |builder| builder.majority(3)).await;
        let key = key_of(&nodes[2]);
        sim.kill(2).await;
        let took = time_of(&sim, call(&nodes[0], key)).await;
        assert!(took <= SECOND, "{took:?}");
    });
}

#[test]
fn a_node_without_a_lease_holds_its_calls_until_it_has_one_again() {
    crate::seeds([0]).run(async |sim| {
        let (nodes, _) = start(&sim, 3, with_values).await;
        let key = key_of(&nodes[2]);
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            sim.cut(one, other);
        }
        sleep(SECOND * 3 / 4).await;
        assert!(!nodes[2].is_ready());
        assert_eq!(nodes[2].owner(key.as_bytes()).ok(), None);
        let heal = async {
            sleep(SECOND / 2).await;
            sim.heal();
        };
        let (took, ()) = tokio::join!(time_of(&sim, call(&nodes[2], key)), heal);
        assert!((SECOND / 2..SECOND).contains(&took), "{took:?}");
        sleep(SECOND).await;
        assert!(nodes.iter().all(|node| node.lost_members().is_empty()));
    });
}

#[test]
fn a_node_that_stutters_is_removed_once_and_keeps_its_tasks() {
    crate::seeds([0, 1]).run(async |sim| {
        let (nodes, starts) = start(&sim, 3, with_values).await;
        let before = starts.count();
        for _ in 0..4 {
            sim.pause(2);
            sleep(SECOND * 14 / 10).await;
            sim.resume(2);
            sleep(3 * SECOND).await;
        }
        assert_eq!(nodes[0].lost_members().len(), 1);
        assert_eq!(starts.count(), before);
        let problems = driven::problems(&nodes[0]).await;
        let slow = problems.iter().find(|problem| problem.kind == "slow_failover").expect("status says so");
        assert_eq!(slow.members.len(), 1);
    });
}

#[test]
fn a_pause_that_outlasts_the_majority_lease_is_a_hiccup_too() {
    crate::seeds([0]).run(async |sim| {
        let (nodes, _) = start(&sim, 3, with_values).await;
        for pause in [5 * SECOND, SECOND * 14 / 10] {
            sim.pause(2);
            sleep(pause).await;
            sim.resume(2);
            sleep(10 * SECOND).await;
        }
        assert_eq!(nodes[0].lost_members().len(), 1);
    });
}

#[test]
fn a_silence_within_the_tolerance_moves_nothing_in_either_mode() {
    let modes: [fn(Builder) -> Builder; 2] = [
        |builder| with_values(builder).tolerate(10 * SECOND),
        |builder| builder.store(Store::default()).tolerate(10 * SECOND),
    ];
    for configure in modes {
        crate::seeds([0]).run(async |sim| {
            let (nodes, starts) = start(&sim, 3, configure).await;
            sleep(8 * SECOND).await;
            assert!(write_all(&nodes[0], 1).await.iter().all(Result::is_ok));
            let before = starts.count();
            let silence = async || tokio::join!(sleep(SECOND * 19 / 2), write_all(&nodes[0], 1));

            sim.pause(2);
            silence().await;
            sim.resume(2);
            sleep(5 * SECOND).await;
            sim.partition(&[0, 1], &[2]);
            silence().await;
            assert!(nodes[2].is_ready());
            sim.heal();
            sleep(15 * SECOND).await;
            assert!(nodes.iter().all(|node| node.lost_members().is_empty()));
            assert_eq!(starts.count(), before);

            sim.partition(&[0, 1], &[2]);
            sleep(16 * SECOND).await;
            assert!(starts.count() > before, "a longer silence causes a failover");
            assert_all_there(&nodes[0]).await;
        });
    }
}
