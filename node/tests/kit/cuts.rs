//! Partitions, and links that are broken between two nodes.

use std::time::Duration;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use swimring::test_kit::Sim;
use swimring::{Builder, Copies, Event, Map, Swimring};

use super::app;
use crate::key_of;
use crate::pair::Pair;

/// Shorter than the cuts, so that connections from before do not survive them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);

fn impatient(builder: Builder) -> Builder {
    app(builder).idle_timeout(IDLE_TIMEOUT)
}

fn values(node: &Swimring) -> Map<str, String> {
    node.map("values")
}

#[test]
#[ignore = "slow"]
fn both_halves_of_a_partition_serve_and_merge_without_removing_a_healthy_member() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(6, impatient).await;
        sim.partition(&[0, 1, 2], &[3, 4, 5]);
        sim.settled().await;
        for (half, value) in [(&nodes[..3], "left"), (&nodes[3..], "right")] {
            for number in 0..30 {
                let key = format!("k{number}");
                let writer = &half[number % 3];
                let reader = &half[(number + 1) % 3];
                values(writer).put(&key, &value.to_owned()).await.unwrap();
                assert_eq!(values(reader).get(&key).await.unwrap().as_deref(), Some(value));
            }
        }
        tokio::time::sleep(IDLE_TIMEOUT * 2).await;

        let mut events: Vec<_> = nodes.iter().map(Swimring::events).collect();
        sim.heal();
        sim.settled().await;
        for (number, events) in events.iter_mut().enumerate() {
            while let Ok(event) = events.try_recv() {
                let is_removal = matches!(&event, Event::Changed { before: Some((before, _)), state, .. }
                    if before.is_present() && !state.is_present());
                assert!(!is_removal, "n{number} removed a member: {event:?}");
            }
        }
        for number in 0..30 {
            for node in &nodes {
                let value = values(node).get(&format!("k{number}")).await.unwrap();
                assert_eq!(value.as_deref(), Some("right"), "the later value of k{number} wins");
            }
        }
    });
}

#[test]
fn a_write_for_an_owner_that_was_cut_off_two_seconds_ago_waits_for_the_next_owner() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, |builder| app(builder).majority(3)).await;
        let key = key_of(&sim, 2);
        let values = values(&nodes[0]);
        values.put(&key, &"before".into()).await.unwrap();
        sim.partition(&[0, 1], &[2]);
        tokio::time::sleep(Duration::from_secs(2)).await;
        values.put(&key, &"after".into()).await.expect("it was not sent into the cut");
    });
}

/// Breaks the link between two of three nodes for longer than a connection may be silent.
async fn call_around_a_cut(sim: Sim, relayed: impl Fn() -> u64) {
    let nodes = sim.start(3, impatient).await;
    let key = key_of(&sim, 1);
    let values = values(&nodes[0]);
    let before = relayed();
    sim.cut(0, 1);
    tokio::time::sleep(Duration::from_secs(5)).await;
    let cut = sim.elapsed();
    while sim.elapsed() < cut + IDLE_TIMEOUT * 2 {
        // Shorter than a packet, and longer than what fits a lane.
        for value in ["short".to_owned(), "long ".repeat(20_000)] {
            values.put(&key, &value).await.expect("a call goes around the cut");
            assert_eq!(values.get(&key).await, Ok(Some(value)));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    assert!(relayed() > before && nodes[0].view().ring().members().len() == 3);
    sim.heal();
    tokio::time::sleep(Duration::from_secs(20)).await;
    let before = relayed();
    values.put(&key, &"directly".into()).await.expect("the link works again");
    assert_eq!(relayed(), before);
}

#[test]
fn nodes_that_cannot_reach_each_other_call_each_other_through_a_third_one() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let relayed = || count(&recorder, r#"swimring_packets_relayed_total{outcome="passed_on"}"#);
    // All nodes run on this thread.
    metrics::with_local_recorder(&recorder, || {
        // With the second seed, the cut inflates the round-trip time, so each lost packet costs over a second.
        crate::seeds([0, 1_798_684_559_013]).run(async |sim| call_around_a_cut(sim, relayed).await);
    });
}

#[test]
#[ignore = "slow"]
fn a_silent_connection_is_closed_and_calls_succeed_on_a_new_one_after_the_cut() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let closed = || count(&recorder, "swimring_connections_silent_total");
    let test = async |sim: Sim| {
        // With a third node, calls would go through it.
        let pair = Pair::start(&sim, app).await;
        // Copies would travel in the direction that still works, and show that the other process is alive.
        let key = pair.key_owned_by(&pair.two);
        let map = values(&pair.one).copies(Copies::None);
        let put = async |value: &str| map.put(&key, &value.into()).await;
        put("before").await.unwrap();
        let before = closed();
        let cut = sim.elapsed();
        sim.cut_calls_one_way(0, 1);
        assert!(!put("lost").await.unwrap_err().is_not_executed(), "it was sent, so its outcome is unknown");
        sim.eventually("a silent connection is closed", async || closed() > before).await;
        sim.eventually("calls are no longer sent", async || put("never sent").await.unwrap_err().is_not_executed())
            .await;
        assert!(sim.elapsed() < cut + Duration::from_secs(60));
        assert_eq!(values(&pair.two).get(&key).await.unwrap().as_deref(), Some("before"));
        sim.heal();
        sim.eventually("a new connection carries calls", async || put("after").await.is_ok()).await;
        assert_eq!(values(&pair.two).get(&key).await.unwrap().as_deref(), Some("after"));
    };
    metrics::with_local_recorder(&recorder, || crate::seeds(0..2).run(test));
}

/// The sum of a counter over all nodes.
fn count(recorder: &PrometheusRecorder, counter: &str) -> u64 {
    let text = recorder.handle().render();
    let counts = text.lines().filter(|line| line.starts_with(counter)).filter_map(|line| line.rsplit(' ').next());
    counts.map(|count| count.parse::<u64>().expect("a counter is a number")).sum()
}
