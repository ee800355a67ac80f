//! The limits of WebSockets and event streams, which are too high to reach through the API in a short test.

use std::convert::Infallible;

use axum::body::Body;
use axum::routing::get;
use bytes::Bytes;
use hyper::{Request, StatusCode};
use swimring_runtime::lock::Lock;
use tower::ServiceExt;

use super::*;
use crate::test_kit::{self, Sim};

/// The wrapped router of a node, with its state.
#[derive(Clone)]
struct Instance {
    app: Router,
    wrapped: Arc<Wrapped>,
}

async fn start(sim: &Sim) -> Instance {
    let started = Arc::new(Lock::new(None));
    let slot = Arc::clone(&started);
    sim.start_with(1, move |builder| {
        let slot = Arc::clone(&slot);
        async move {
            let endless = async || Body::from_stream(futures_util::stream::pending::<Result<Bytes, Infallible>>());
            let service = AtOwner::new("endless", KeyFrom::path_segment(1));
            let node = builder.http_service(&service).start().await?;
            let app = service.wrap(&node, Router::new().route("/{key}", get(endless)));
            let wrapped = service.slot.wrapped().await.unwrap();
            *slot.lock() = Some(Instance { app, wrapped });
            Ok(node)
        }
    })
    .await;
    started.lock().take().unwrap()
}

/// Leaves one of the permits that `limit` picks, of the node that accepts the requests or of their owner.
fn assert_room_for_requests(limit: fn(&Wrapped, &Wrapped) -> Arc<Semaphore>) {
    test_kit::seeds([0]).run(async |sim| {
        let entry = start(&sim).await;
        let owner = start(&sim).await;
        let key = (0..).map(|number| format!("k{number}")).find(|key| sim.owner(key) == 1).unwrap();
        let permits = limit(&entry.wrapped, &owner.wrapped);
        permits.forget_permits(permits.available_permits() - 1);
        let ask = async |accepted: &str| {
            let request = Request::get(format!("/{key}")).header("accept", accepted).body(Body::empty()).unwrap();
            entry.app.clone().oneshot(request).await.unwrap()
        };

        let first = ask("text/event-stream").await;
        assert_eq!(first.status(), StatusCode::OK);
        let second = ask("text/event-stream").await;
        assert_eq!(second.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(second.headers()["x-swimring-outcome"], "not_executed");
        assert_eq!(ask("*/*").await.status(), StatusCode::OK);

        drop(first);
        sim.eventually("the permit is free", async || permits.available_permits() == 1).await;
        assert_eq!(ask("text/event-stream").await.status(), StatusCode::OK);
    });
}

#[test]
fn the_streams_that_a_node_forwards_leave_room_for_requests() {
    assert_room_for_requests(|entry, _| Arc::clone(&entry.lasting));
}

#[test]
fn the_streams_that_an_owner_serves_leave_room_for_requests() {
    assert_room_for_requests(|_, owner| Arc::clone(&owner.served));
}
