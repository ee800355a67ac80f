//! An axum server with a node inside, which is operated like `swimring node` and shuts down gracefully. See docs/embedded.md.

use std::error::Error;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::routing::{get, post};
use futures_util::StreamExt;
use swimring::{Builder, Map, Method, Turn};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Trip {
    phase: String,
}

const ENTER: Method<Trip, String, ()> = Method::new("trip.enter");

fn enter(trip: &mut Trip, phase: String, turn: &mut Turn<Trip>) {
    turn.cancel(ENTER);
    if phase == "requested" {
        turn.later(Duration::from_secs(600), ENTER, "abandoned".into());
    }
    trip.phase = phase;
}

#[derive(Clone)]
struct App {
    trips: Map<str, Trip>,
    stopping: CancellationToken,
}

async fn change(State(app): State<App>, Path((trip, phase)): Path<(String, String)>) -> impl IntoResponse {
    let changed = app.trips.call(ENTER, &trip, &phase).await;
    changed.map_err(|problem| (StatusCode::SERVICE_UNAVAILABLE, problem.to_string()))
}

async fn events(State(app): State<App>, Path(trip): Path<String>) -> impl IntoResponse {
    let events = app.trips.watch(&trip).map(|trip| Event::default().json_data(trip.map_err(axum::Error::new)?));
    // axum waits for every response, and this one would never end. The browser connects again, to another instance.
    Sse::new(events.take_until(app.stopping.cancelled_owned())).keep_alive(KeepAlive::default())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let address = std::env::args().nth(1).unwrap_or("127.0.0.1:0".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let node = Builder::from_env()?.admin().method(ENTER, enter).start().await?;
    println!("http://{} gossip {}", listener.local_addr()?, node.gossip_address());

    let stopping = CancellationToken::new();
    let app = App { trips: node.map("trips").expires_after(Duration::from_secs(86_400)), stopping: stopping.clone() };
    let routes = Router::new().route("/trips/{trip}/{phase}", post(change)).route("/trips/{trip}", get(events));
    let server =
        axum::serve(listener, routes.with_state(app)).with_graceful_shutdown(stopping.clone().cancelled_owned());
    let server = tokio::spawn(server.into_future());

    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        lost = node.name_lost() => return Err(lost.into()),
        () = node.ended() => return Err("the node has failed".into()),
    }
    // 1. Accept no more connections, and end the event streams.
    stopping.cancel();
    // 2. Let requests finish while the node still makes calls. A client that reads nothing must not hold up the deploy.
    if tokio::time::timeout(Duration::from_secs(10), server).await.is_err() {
        eprintln!("some clients have not taken their responses");
    }
    // 3. Hand the values over, and leave the cluster.
    node.leave(Duration::from_secs(15)).await;
    Ok(())
}
