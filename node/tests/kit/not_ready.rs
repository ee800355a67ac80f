//! A node that cannot become ready says why: when asked, in the errors of calls and maps, and in the router's responses.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use axum::response::Response;
use axum::routing::get;
use futures_util::FutureExt;
use swimring::ring::Hashing;
use swimring::router::{AtOwner, KeyFrom};
use swimring::server::readiness::{Departure, Health};
use swimring::test_kit::Sim;
use swimring::{Builder, CallRequest, Map, Name, NotExecuted, Outcome, Swimring, Why};
use tokio::time::sleep;
use tower::ServiceExt;

use crate::app;
use crate::saving::saving;

struct Instance {
    node: Swimring,
    router: Router,
}

fn service() -> AtOwner {
    AtOwner::new("rooms", KeyFrom::path_segment(1))
}

impl Instance {
    async fn launch(sim: &Sim, configure: fn(Builder) -> Builder) -> Self {
        let service = Arc::new(service());
        let registered = Arc::clone(&service);
        let mut nodes = sim.launch(1, move |_, builder| configure(app(builder)).http_service(&registered)).await;
        Self::of(nodes.remove(0), &service)
    }

    fn of(node: Swimring, service: &AtOwner) -> Self {
        let router = service.wrap(&node, Router::new().route("/{room}", get(async || "hello")));
        Self { node, router }
    }

    async fn request(&self) -> Response {
        let request = Request::get("/lobby").body(Body::empty()).expect("the request is valid");
        let Ok(response) = self.router.clone().oneshot(request).await;
        response
    }

    /// Checks that each way to use the node gives a reason with these words. Returns the body of the router's response.
    async fn assert_says(&self, words: &str) -> String {
        let response = self.request().await;
        assert_eq!(response.status(), 503);
        assert_eq!(response.headers()["x-swimring-outcome"], "not_executed");
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("the body is complete");
        let body = String::from_utf8_lossy(&body).into_owned();
        let map: Map<str, u64> = self.node.map("numbers");
        let call = self.node.call(CallRequest::new("any", "key", "")).await;
        let texts = [
            body.clone(),
            self.node.why_not_ready().expect("the node is not ready"),
            Health::of(&self.node, 1, &Departure::default()).missing.concat(),
            call.into_result().expect_err("the call fails").to_string(),
            map.get("key").await.expect_err("the read fails").to_string(),
            format!("{:?}", map.put("key", &1).await),
        ];
        assert!(texts.iter().all(|text| text.contains(words)), "{texts:#?}");
        body
    }
}

#[test]
fn a_seed_that_does_not_resolve_is_reported_without_its_name() {
    crate::seeds([0]).run(async |sim| {
        let instance = Instance::launch(&sim, |builder| builder.seed("rooms.internal:7946")).await;
        let body = instance.assert_says("resolved").await;
        assert!(!body.contains("rooms.internal"), "{body}");

        let call = instance.node.call(CallRequest::new("any", "key", "")).await;
        assert_eq!(call.outcome, Outcome::NotExecuted(NotExecuted::because(Why::NoOwner)));
    });
}

#[test]
fn requests_stop_waiting_for_a_silent_seed_and_succeed_once_it_starts() {
    crate::seeds([0]).run(async |sim| {
        let instance = Instance::launch(&sim, |builder| builder.seed("n1:7946")).await;
        instance.assert_says("no other node has answered").await;
        assert_eq!(instance.request().now_or_never().expect("the request does not wait").status(), 503);

        Instance::launch(&sim, |builder| builder).await;
        sim.settled().await;
        assert_eq!(instance.node.why_not_ready(), None);
        assert_eq!(instance.request().await.status(), 200);
    });
}

#[test]
fn a_request_waits_for_a_short_join_even_if_a_seed_does_not_resolve() {
    crate::seeds([0]).run(async |sim| {
        let instance = Instance::launch(&sim, |builder| builder.seed("rooms.internal:7946").seed("n1:7946")).await;
        let late_seed = async {
            sleep(Duration::from_secs(3)).await;
            Instance::launch(&sim, |builder| builder).await
        };
        let (response, _seed) = tokio::join!(instance.request(), late_seed);
        assert_eq!(response.status(), 200);
    });
}

#[test]
fn a_seed_of_another_cluster_is_reported_rather_than_the_missing_majority() {
    crate::seeds([0]).run(async |sim| {
        sim.start(1, app).await;
        let instance = Instance::launch(&sim, |builder| builder.hashing(Hashing::Fast).majority(3)).await;
        instance.assert_says("another cluster").await;
    });
}

#[test]
fn a_name_that_is_taken_is_reported() {
    // With the last two seeds, the refused process has learned of the other member.
    crate::seeds([0, 6, 7]).run(async |sim| {
        sim.use_token();
        sim.start(2, app).await;
        let instance = Instance::launch(&sim, |builder| builder.name(Name::new("n0").unwrap())).await;
        instance.assert_says("a name of its own").await;
    });
}

#[test]
fn a_majority_that_has_not_formed_or_is_lost_is_reported() {
    crate::seeds([0]).run(async |sim| {
        let instance = Instance::launch(&sim, |builder| builder.majority(3)).await;
        instance.assert_says("no majority").await;

        for _ in 0..2 {
            Instance::launch(&sim, |builder| builder.majority(3)).await;
        }
        sim.settled().await;
        // Long enough for all three to become voters.
        sleep(Duration::from_secs(10)).await;
        sim.partition(&[0], &[1, 2]);
        sim.eventually("the majority is lost", async || !instance.node.has_majority()).await;
        instance.assert_says("no majority").await;
    });
}

#[test]
fn the_wait_for_nodes_with_saved_values_is_reported() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, saving).await;
        nodes[0].map::<str, u64>("numbers").put("key", &1).await.unwrap();
        // Long enough to save the value and the members.
        sleep(Duration::from_secs(3)).await;
        for number in 0..3 {
            sim.kill(number).await;
        }
        let instance = Instance::of(sim.restart(0).await, &service());
        instance.assert_says("saved values").await;
    });
}
