//! An axum server with a node inside, which is operated like `swimring node` and shuts down gracefully. See docs/embedded.md.

use std::error::Error;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::routing::{get, post};
use futures_util::StreamExt;
use swimring::{Builder, DeclaredMap, MapOf, Method, Turn};

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Trip {
    phase: String,
}

const TRIPS: MapOf<str, Trip> = MapOf::new("trips").expires_after(Duration::from_secs(86_400));
const ENTER: Method<Trip, String, ()> = Method::new("trip.enter");

fn enter(trip: &mut Trip, phase: String, turn: &mut Turn<Trip>) {
    turn.cancel(ENTER);
    if phase == "requested" {
        turn.later(Duration::from_secs(600), ENTER, "abandoned".into());
    }
    trip.phase = phase;
}

type Trips = DeclaredMap<str, Trip>;

async fn change(State(trips): State<Trips>, Path((trip, phase)): Path<(String, String)>) -> impl IntoResponse {
    trips.call(ENTER, &trip, &phase).await
}

async fn events(State(trips): State<Trips>, Path(trip): Path<String>) -> impl IntoResponse {
    let events = trips.watch(&trip).map(|trip| Event::default().json_data(trip.map_err(axum::Error::new)?));
    Sse::new(events).keep_alive(KeepAlive::default())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).unwrap_or("127.0.0.1:0".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let node = Builder::from_env()?.admin().map(TRIPS).method(ENTER, enter).start().await?;
    println!("http://{} gossip {}", listener.local_addr()?, node.gossip_address());

    let routes = Router::new().route("/trips/{trip}/{phase}", post(change)).route("/trips/{trip}", get(events));
    Ok(swimring::serve(listener, routes.with_state(node.open(TRIPS)), &node).await?)
}
