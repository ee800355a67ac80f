//! A chat over WebSockets at three instances. Kill one while people talk: nobody misses a line.
//!
//! Start each in a shell of its own, and open the addresses that they print:
//!
//! ```text
//! cargo run --example chat -- 1
//! cargo run --example chat -- 2
//! cargo run --example chat -- 3
//! ```
//!
//! A room is a value of a map, so any instance can hold the socket of any reader. The page connects to the next instance when its own
//! is gone, says which line it has seen last, and sends again what has not come back.

use std::collections::VecDeque;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, State};
use axum::response::{Html, Response};
use axum::routing::get;
use serde::{Deserialize, Serialize};
use swimring::{Map, Method, Name, Swimring, Turn, certs};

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
        // A reader is ahead of a room that has expired and begun anew.
        let seen = if seen > self.last { 0 } else { seen };
        (self.last > seen).then(|| self.lines.iter().filter(|(number, _)| *number > seen).cloned().collect())
    }
}

async fn chat(
    rooms: Map<str, Room>,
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
    State(rooms): State<Map<str, Room>>,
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
    let number = std::env::args().nth(1).and_then(|number| number.parse::<u16>().ok());
    let number = number.filter(|number| (1..=3).contains(number)).ok_or("usage: chat 1|2|3")?;
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", 3_000 + number)).await?;
    let node = Swimring::builder(identity(number)?)
        .listen(([127, 0, 0, 1], 7_000 + 10 * number).into())
        .seed("127.0.0.1:7010")
        .seed("127.0.0.1:7020")
        .method(SAY, Room::say)
        .reading_method(SINCE, Room::since)
        .start()
        .await?;
    println!("waiting for another instance");
    node.ready().await?;
    let rooms = node.map("rooms").expires_after(Duration::from_secs(86_400)).timeout(Duration::from_secs(30));
    let routes =
        Router::new().route("/", get(Html(include_str!("page.html")))).route("/rooms/{room}/{seen}", get(join));
    println!("http://{}/", listener.local_addr()?);
    tokio::select! {
        served = axum::serve(listener, routes.with_state(rooms)) => served?,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    node.leave(Duration::from_secs(10)).await;
    Ok(())
}

/// Creates certificates beside the program at its first start. In production, `swimring certs issue` does that.
fn identity(number: u16) -> Result<PathBuf, Box<dyn Error>> {
    let directory = std::env::current_exe()?.with_file_name("chat-identities");
    let ca = directory.join("ca");
    let name = Name::new(&format!("chat-{number}"))?;
    let identity = directory.join(name.as_str());
    if !ca.exists() {
        certs::make_authority(&Name::new("chat")?, &ca)?;
    }
    if !identity.exists() {
        certs::issue(&ca, &name, &[], 365, &identity)?;
    }
    Ok(identity)
}
