//! Clusters that lose nodes and get them back.

use std::time::Duration;

use swimring::test_kit::Sim;
use swimring::{CallRequest, Map, Preset, Settings};

use crate::app;
use crate::pair::echoing;

fn values(sim: &Sim, number: usize) -> Map<str, u64> {
    sim.node(number).map("values")
}

fn keys_of(sim: &Sim, owner: usize) -> Vec<String> {
    (0..).map(|number| format!("k{number}")).filter(|key| sim.owner(key) == owner).take(10).collect()
}

#[test]
fn three_nodes_share_their_keys_and_two_take_over_when_one_is_killed() {
    crate::seeds(0..2).run(async |sim| {
        sim.start(3, app).await;
        let keys = keys_of(&sim, 2);
        for key in &keys {
            values(&sim, 0).put(key, &1).await.unwrap();
            assert_eq!(values(&sim, 1).get(key).await, Ok(Some(1)));
        }
        sim.kill(2).await;
        sim.settled().await;
        for key in &keys {
            assert_ne!(sim.owner(key), 2);
            values(&sim, 1).put(key, &2).await.unwrap();
            assert_eq!(values(&sim, 0).get(key).await, Ok(Some(2)));
        }
    });
}

#[test]
fn a_node_that_restarts_under_its_old_name_is_accepted_at_once() {
    crate::seeds(0..3).run(async |sim| {
        let nodes = sim.start(2, echoing).await;
        let again = sim.restart(1).await.view().me();
        let accepted =
            nodes[0].wait_for(|view| view.member(again.node).is_some_and(|it| it.record.instance() == again));
        let before_any_suspicion_ends = Duration::from_secs(2);
        tokio::time::timeout(before_any_suspicion_ends, accepted).await.expect("n0 accepts the new process");
        sim.settled().await;
    });
}

#[test]
fn nodes_that_all_restart_at_once_form_one_cluster_again() {
    crate::seeds(0..3).run(async |sim| {
        sim.start(3, echoing).await;
        tokio::join!(sim.restart(0), sim.restart(1), sim.restart(2));
        tokio::time::timeout(Duration::from_secs(20), sim.settled()).await.expect("they agree");
    });
}

#[test]
fn no_call_fails_while_a_node_restarts_gracefully() {
    crate::seeds(0..2).run(async |sim| {
        let nodes = sim.start(2, echoing).await;
        let calling = async {
            for number in 0.. {
                nodes[0].call(CallRequest::new("echo", format!("k{number}"), "x")).await.into_result().unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let restarting = async {
            sim.leave(1).await;
            sim.restart(1).await;
            sim.settled().await;
            // Longer than the other nodes wait for final answers of the old process.
            tokio::time::sleep(Duration::from_secs(4)).await;
        };
        tokio::select! {
            biased;
            () = calling => {}
            () = restarting => {}
        }
    });
}

#[test]
fn an_owner_that_was_removed_while_paused_does_not_serve_its_old_values() {
    crate::seeds(0..2).run(async |sim| {
        sim.start(2, app).await;
        let keys = keys_of(&sim, 1);
        let values = values(&sim, 0);
        for key in &keys {
            values.put(key, &1).await.unwrap();
        }
        sim.pause(1);
        sim.settled().await;
        for key in &keys {
            values.put(key, &2).await.unwrap();
        }
        sim.resume(1);
        let resumed: Map<str, u64> = sim.node(1).map("values");
        assert_eq!(resumed.get(&keys[0]).await, Ok(Some(2)), "not even before it has taken its first step");
        sim.node(0).wait_for(|view| view.ring().members().len() == 2).await;
        for key in &keys {
            assert_eq!(values.get(key).await, Ok(Some(2)), "{key}");
        }
    });
}

#[test]
fn an_owner_that_was_removed_while_paused_runs_no_write_that_its_caller_has_given_up() {
    crate::seeds(0..8).run(async |sim| {
        sim.start(3, app).await;
        let key = &keys_of(&sim, 1)[0];
        let values = values(&sim, 0).timeout(Duration::from_secs(60));
        values.put(key, &1).await.unwrap();
        sim.pause(1);
        // The owner reads this write, but not the end of the connection, just after another member has confirmed it.
        let unread_for = Duration::from_secs(6);
        sim.latency_from(0, 1, unread_for..unread_for);
        let read_at = tokio::time::Instant::now() + unread_for;
        assert!(values.put(key, &2).await.is_err());
        values.put(key, &3).await.unwrap();
        tokio::time::sleep_until(read_at - Duration::from_secs(1)).await;
        sim.resume(1);
        tokio::time::sleep_until(read_at).await;
        sim.latency_from(0, 1, Duration::from_millis(1)..Duration::from_millis(1));
        tokio::time::sleep(unread_for).await;
        sim.settled().await;
        assert_eq!(values.get(key).await, Ok(Some(3)));
    });
}

#[test]
fn a_node_that_was_suspected_while_paused_is_confirmed_without_waiting_for_its_next_probe() {
    crate::seeds(0..4).run(async |sim| {
        sim.start(3, |builder| builder.settings(Settings::preset(Preset::Wan))).await;
        sim.pause(1);
        sim.partition(&[1], &[0, 2]);
        tokio::time::sleep(Duration::from_secs(20)).await;
        sim.heal();
        sim.resume(1);
        let resumed = sim.node(1);
        resumed.wait_for(|view| !view.is_confirmed()).await;
        let confirmed = tokio::time::timeout(Duration::from_secs(1), resumed.wait_for(|view| view.is_confirmed()));
        assert!(confirmed.await.is_ok());
    });
}
