//! Chat rooms in memory. Any instance accepts any request, and each room lives at the owner of its name.
//!
//! Start instances with `SWIMRING_DEV=1 cargo run --example rooms`. Each prints its address. Then listen
//! with `websocat ws://ADDRESS/rooms/lobby`, and talk with `curl -d hello http://ADDRESS/rooms/lobby`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State, WebSocketUpgrade};
use axum::{Router, response::Response, routing::get};
use swimring::Builder;
use swimring::router::{AtOwner, KeyFrom};
use tokio::sync::{Mutex, broadcast};

type Rooms = Arc<Mutex<HashMap<String, broadcast::Sender<String>>>>;

async fn say(State(rooms): State<Rooms>, Path(name): Path<String>, line: String) -> String {
    let listeners = rooms.lock().await.get(&name).and_then(|room| room.send(line).ok());
    format!("process {} has told {} listeners\n", std::process::id(), listeners.unwrap_or(0))
}

async fn listen(State(rooms): State<Rooms>, Path(name): Path<String>, upgrade: WebSocketUpgrade) -> Response {
    let mut lines = rooms.lock().await.entry(name).or_insert_with(|| broadcast::Sender::new(1_024)).subscribe();
    upgrade.on_upgrade(async move |mut socket| {
        loop {
            tokio::select! {
                message = socket.recv() => if !matches!(message, Some(Ok(_))) { break },
                line = lines.recv() => if let Ok(line) = line { _ = socket.send(line.into()).await },
            }
        }
        drop(lines);
        rooms.lock().await.retain(|_, room| room.receiver_count() > 0);
    })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rooms = AtOwner::new("rooms", KeyFrom::path_segment(2));
    let node = Builder::from_env()?.http_service(&rooms).start().await?;
    let router = Router::new().route("/rooms/{name}", get(listen).post(say)).with_state(Rooms::default());
    let app = rooms.wrap(&node, router);
    let ready = tokio::time::timeout(Duration::from_secs(30), node.ready()).await;
    ready.map_err(|_| node.why_not_ready().unwrap_or_default())??;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("http://{} gossip {}", listener.local_addr()?, node.gossip_address());
    Ok(swimring::serve(listener, app, &node).await?) // a signal closes the WebSockets with 1012: "connect again"
}
