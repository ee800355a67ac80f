//! A chat over WebSockets at three instances. Kill one while people talk: nobody misses a line.
//!
//! Run this in three shells, and open the addresses that they print:
//!
//! ```text
//! SWIMRING_DEV=1 cargo run --example chat
//! ```
//!
//! A room is a value of a map, so any instance can hold the socket of any reader. The page connects to the next instance when its own
//! is gone, says which line it has seen last, and sends again what has not come back.

use std::collections::VecDeque;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, State};
use axum::response::{Html, Response};
use axum::routing::get;
use serde::{Deserialize, Serialize};
use swimring::{Builder, DeclaredMap, MapOf, Method, Turn};

const ROOMS: MapOf<str, Room> = MapOf::new("rooms").expires_after(Duration::from_secs(86_400));

/// A reader that is further behind misses lines.
const LINES_KEPT: usize = 200;
const MESSAGE_BYTES_MAX: usize = 4_096;

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    /// Chosen by the page, which may send a line twice.
    id: String,
    name: String,
    text: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Room {
    last: u64,
    lines: VecDeque<(u64, Line)>,
}

const SAY: Method<Room, Line, ()> = Method::new("room.say");
const SINCE: Method<Room, u64, Option<Vec<(u64, Line)>>> = Method::new("room.since");

impl Room {
    fn say(&mut self, line: Line, _: &mut Turn<Self>) {
        if self.lines.iter().all(|(_, said)| said.id != line.id) {
            self.last += 1;
            self.lines.push_back((self.last, line));
            self.lines.drain(..self.lines.len().saturating_sub(LINES_KEPT));
        }
    }

    fn since(&self, seen: u64) -> Option<Vec<(u64, Line)>> {
        // A reader is ahead of a room that has expired and begun again.
        let seen = if seen > self.last { 0 } else { seen };
        (self.last > seen).then(|| self.lines.iter().filter(|(number, _)| *number > seen).cloned().collect())
    }
}

async fn chat(
    rooms: DeclaredMap<str, Room>,
    room: String,
    mut seen: u64,
    mut socket: WebSocket,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    loop {
        tokio::select! {
            message = socket.recv() => match message {
                Some(Ok(Message::Text(line))) => rooms.call(SAY, &room, &serde_json::from_str::<Line>(&line)?).await?,
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Ok(()),
            },
            lines = rooms.wait_for(SINCE, &room, &seen) => {
                let lines = lines?;
                socket.send(serde_json::to_string(&lines)?.into()).await?;
                seen = lines.last().map_or(seen, |(number, _)| *number);
            }
        }
    }
}

async fn join(
    State(rooms): State<DeclaredMap<str, Room>>,
    Path((room, seen)): Path<(String, u64)>,
    upgrade: WebSocketUpgrade,
) -> Response {
    upgrade.max_message_size(MESSAGE_BYTES_MAX).on_upgrade(move |socket| async move {
        if let Err(problem) = chat(rooms, room, seen, socket).await {
            eprintln!("closed a socket: {problem}");
        }
    })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // The page knows these ports. An instance takes the first that is free.
    let addresses = [3_001, 3_002, 3_003].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let listener = tokio::net::TcpListener::bind(&addresses[..]).await;
    let listener = listener.map_err(|error| format!("cannot listen on any of {addresses:?}: {error}"))?;
    let node =
        Builder::from_env()?.map(ROOMS).method(SAY, Room::say).reading_method(SINCE, Room::since).start().await?;
    node.ready().await?;
    let rooms = node.open(ROOMS).timeout(Duration::from_secs(30));
    let routes =
        Router::new().route("/", get(Html(include_str!("page.html")))).route("/rooms/{room}/{seen}", get(join));
    println!("http://{}/", listener.local_addr()?);
    Ok(swimring::serve(listener, routes.with_state(rooms), &node).await?)
}
