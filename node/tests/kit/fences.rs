//! What a handler learns of its ownership: fences that never fall, and each move of its key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::{Router, body::Body, http::Request, routing::get};
use futures_util::FutureExt;
use swimring::router::{AtOwner, KeyFrom, Owned};
use swimring::test_kit::Sim;
use swimring::{Shard, Shards};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;
use tower::ServiceExt;

use crate::key_of;

const SECOND: Duration = Duration::from_secs(1);

/// Three nodes with three shards, whose handler passes on what it has extracted.
#[derive(Clone, Default)]
struct App {
    routers: Arc<Lock<BTreeMap<String, Router>>>,
    last: Arc<Lock<Option<Owned>>>,
}

impl App {
    async fn start(sim: &Sim, place: fn(AtOwner) -> AtOwner) -> Self {
        let app = Self::default();
        let shared = app.clone();
        sim.start_with(3, move |builder| {
            let Self { routers, last } = shared.clone();
            async move {
                let rooms = place(AtOwner::new("rooms", KeyFrom::path_segment(1)));
                let task = async |shard: Shard| {
                    shard.stopping().cancelled().await;
                    sleep(SECOND).await;
                };
                let node = builder.work(Shards::new("orders", 3), task).http_service(&rooms).start().await?;
                let router = Router::new().route("/{room}", get(async move |owned: Owned| *last.lock() = Some(owned)));
                routers.lock().insert(node.name().to_string(), rooms.wrap(&node, router));
                Ok(node)
            }
        })
        .await;
        sleep(5 * SECOND).await;
        app
    }

    /// The status if no handler has run.
    async fn open(&self, sim: &Sim, key: &str) -> Result<Owned, u16> {
        let router = self.routers.lock()["n0"].clone();
        let request = Request::get(format!("/{key}")).body(Body::empty()).expect("the path is valid");
        let response = sim.spawn_on(0, router.oneshot(request)).await.expect("the node runs").unwrap();
        self.last.lock().take().ok_or(response.status().as_u16())
    }
}

/// `take_away` lets other nodes own the keys of n2 for a while.
fn assert_move_is_noticed(take_away: impl AsyncFn(&Sim)) {
    crate::seeds([0]).run(async |sim| {
        let app = App::start(&sim, |rooms| rooms).await;
        let owned = app.open(&sim, &key_of(&sim, 2)).await.expect("the owner serves");
        sim.leave(1).await;
        sim.restart(1).await;
        sim.settled().await;
        assert!(owned.moved().now_or_never().is_none(), "only other keys have moved");
        take_away(&sim).await;
        sim.settled().await;
        assert!(owned.moved().now_or_never().is_some());
    });
}

#[test]
fn a_key_that_was_away_during_a_pause_has_moved() {
    assert_move_is_noticed(async |sim| {
        sim.pause(2);
        sleep(15 * SECOND).await;
        sim.resume(2);
    });
}

#[test]
fn a_key_that_was_away_during_a_partition_has_moved() {
    assert_move_is_noticed(async |sim| {
        sim.partition(&[0, 1], &[2]);
        sleep(20 * SECOND).await;
        sim.heal();
    });
}

#[test]
fn a_key_that_was_away_before_its_handler_asked_has_moved() {
    assert_move_is_noticed(async |sim| {
        sim.node(2).cordon(true).await;
        sleep(SECOND).await;
        sim.node(2).uncordon().await;
    });
}

#[test]
fn the_fences_of_keys_and_shards_rise_when_all_nodes_are_replaced() {
    for place in [|rooms| rooms, |rooms: AtOwner| rooms.on_shards("orders")] {
        crate::seeds([0]).run(async |sim| {
            let app = App::start(&sim, place).await;
            sim.leave(1).await;
            sim.restart(1).await;
            sleep(5 * SECOND).await;
            let before = app.open(&sim, "lobby").await.unwrap().fence();
            for node in 0..3 {
                sim.kill(node).await;
            }
            for node in 0..3 {
                sim.restart_without_state(node).await;
            }
            sim.settled().await;
            assert!(app.open(&sim, "lobby").await.unwrap().fence() > before);
        });
    }
}

#[test]
fn a_floor_at_one_node_raises_the_fences_of_all() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, |builder| builder).await;
        sim.start(1, |builder| builder.fence_above(1 << 47)).await;
        sim.eventually("all are above the floor", async || nodes[0].view().fence() > 1 << 47).await;
        assert!(nodes[1].raise_fences_above(u64::MAX).await.is_err());
        nodes[1].raise_fences_above(1 << 48).await.unwrap();
        assert!(nodes[1].view().fence() > 1 << 48);
        sim.eventually("all are above the next one", async || nodes[0].view().fence() > 1 << 48).await;
    });
}

#[test]
fn a_request_for_a_shard_waits_until_its_next_task_runs() {
    crate::seeds([0]).run(async |sim| {
        let app = App::start(&sim, |rooms| rooms.on_shard_numbers("orders")).await;
        for unknown in ["3", "x"] {
            assert_eq!(app.open(&sim, unknown).await.unwrap_err(), 404);
        }
        let mut before = Vec::new();
        for number in ["0", "1", "2"] {
            before.push(app.open(&sim, number).await.unwrap());
        }
        sim.node(2).cordon(true).await;
        sleep(SECOND / 10).await;
        let moved = before.iter().find(|owned| owned.moved().now_or_never().is_some()).unwrap();
        let began = sim.elapsed();
        let next = app.open(&sim, &moved.shard().unwrap().to_string()).await.unwrap();
        assert!(next.fence() > moved.fence() && sim.elapsed() - began > SECOND / 2);
    });
}
