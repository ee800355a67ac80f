//! Rollouts and scaling that go wrong lose no values: new nodes that are refused, a short notice, and the last node.

use futures_util::future::join_all;
use swimring::ring::Hashing;
use swimring::stopping::{Stop, StopPolicy};
use swimring::test_kit::Sim;
use swimring::{Builder, Swimring};
use swimring_proto::eligibility::Reason;
use tokio::time::{sleep, timeout};

use crate::app;
use crate::epochs::problems;
use crate::majority::{SECOND, assert_all_there, write_all};

/// Three nodes with values.
async fn start(sim: &Sim, statements: &str) -> Vec<Swimring> {
    let nodes = sim.start_for(&format!("plan 2 first=n0 ; nodes 3 ; {statements}"), Builder::start).await;
    assert!(write_all(&nodes[0], 1).await.iter().all(Result::is_ok));
    nodes
}

/// As SIGTERM does with `--linger 10`.
fn stop(sim: &Sim, number: usize) {
    let node = sim.node(number);
    sim.spawn_on(number, async move {
        let policy = StopPolicy {
            hands_over_early: true,
            awaits_successor_for: 30 * SECOND,
            ..StopPolicy::after_values(5 * SECOND)
        };
        Stop { finish_requests: Box::pin(sleep(10 * SECOND)), ..Stop::new(policy) }.run(&node).await;
    });
}

#[test]
fn new_nodes_found_no_cluster_for_as_long_as_one_seed_refuses_them() {
    crate::seeds([0]).run(async |sim| {
        let old = sim.start(1, app).await.remove(0);
        assert!(write_all(&old, 1).await.iter().all(Result::is_ok));
        let new = sim.launch(2, |_, builder| app(builder).hashing(Hashing::Fast).expected_members(3)).await;
        sleep(45 * SECOND).await;
        assert!(new.iter().all(|node| node.why_not_ready().as_deref() == Some(Reason::OtherCluster.text())));
        assert_eq!(problems(&new[0]).await[0], "seed_refuses");
        assert_all_there(&old).await;

        sim.kill(0).await;
        sim.eventually("they begin without the seed", async || new.iter().all(Swimring::is_ready)).await;
    });
}

#[test]
fn two_of_three_nodes_that_are_killed_while_they_linger_take_no_values_and_no_votes_with_them() {
    for options in ["", "options --majority --expect 3"] {
        crate::seeds([0]).run(async |sim| {
            let nodes = start(&sim, options).await;
            stop(&sim, 1);
            stop(&sim, 2);
            sleep(4 * SECOND).await;
            assert_all_there(&nodes[1]).await;
            join_all([1, 2].map(|number| sim.kill(number))).await;
            sim.settled().await;
            assert_all_there(&nodes[0]).await;
        });
    }
}

#[test]
fn nodes_that_all_stop_keep_serving_and_give_their_values_to_a_late_successor() {
    for options in ["", "options --majority --expect 3"] {
        crate::seeds([0]).run(async |sim| {
            let nodes = start(&sim, options).await;
            (0..3).for_each(|number| stop(&sim, number));
            sleep(SECOND / 5).await;
            timeout(2 * SECOND, assert_all_there(&nodes[0])).await.expect("requests wait only for a moment");
            sleep(15 * SECOND).await;
            assert_eq!(nodes[0].view().ring_members().len(), 3);
            assert_all_there(&nodes[0]).await;

            let successor = sim.launch(1, |_, builder| builder).await.remove(0);
            join_all(nodes.iter().map(Swimring::ended)).await;
            assert_all_there(&successor).await;
        });
    }
}

#[test]
fn a_cluster_that_was_scaled_to_one_survives_its_restart() {
    for options in ["", "--majority --save-sync"] {
        crate::seeds([0]).run(async |sim| {
            start(&sim, &format!("options --expect 3 --save /values {options}")).await;
            join_all([1, 2].map(|number| sim.leave(number))).await;
            sleep(15 * SECOND).await;
            sim.leave(0).await;
            let node = sim.restart(0).await;
            sleep(20 * SECOND).await;
            assert!(!node.is_ready(), "its silent seeds may have a later cluster");
            sim.settled().await;
            assert_all_there(&node).await;
        });
    }
}
