//! A program of 0.1.4, which the tests of upgrades build unchanged against each release.
//!
//! `GET /NAME` sends one message to an actor at another member. The response is `same` if the reply equals it.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::routing::get;
use axum::{BoxError, Router};
use serde::{Deserialize, Serialize};
use swimring::{Activation, Builder, Live, Swimring};

const ECHO: Live<Message, Message> = Live::new("echo");

#[derive(Clone, PartialEq, Serialize, Deserialize)]
enum Message {
    Plain(u128),
    Options(Option<Option<u8>>, Result<Option<()>, ()>),
    #[serde(rename_all(serialize = "camelCase"))]
    Restyled {
        tip_cents: Option<u8>,
    },
    Renamed {
        #[serde(rename(serialize = "tip"))]
        cents: u8,
    },
    Json(serde_json::Value),
    List(Vec<Self>),
    APointOfATrackWhoseNameTakesMuchMoreRoomThanItsNumberWouldInAMessageThatIsSentByPosition,
}

fn message(name: &str) -> Message {
    let point = Message::APointOfATrackWhoseNameTakesMuchMoreRoomThanItsNumberWouldInAMessageThatIsSentByPosition;
    match name {
        "options" => Message::Options(Some(None), Ok(Some(()))),
        "restyled" => Message::Restyled { tip_cents: Some(7) },
        "renamed" => Message::Renamed { cents: 7 },
        "json" => Message::Json(serde_json::json!({ "a": [1] })),
        "long" => Message::List(vec![point; 200_000]),
        "deep" => (0..100).fold(point, |inner, _| Message::List(vec![inner])),
        _ => Message::Plain(u128::MAX),
    }
}

async fn echo(mut live: Activation<Message, Message>) {
    while let Some((message, reply)) = live.next().await {
        reply.send(&message);
    }
}

async fn send(State(node): State<Swimring>, Path(name): Path<String>) -> String {
    node.wait_for(|view| view.ring_members().len() == 2).await;
    let mut keys = (0..).map(|number| format!("k{number}"));
    let key = keys.find(|key| node.owner(key.as_bytes()) != Ok(node.id())).unwrap_or_default();
    match node.live(ECHO).timeout(Duration::from_secs(50)).call(key, &message(&name)).await {
        Ok(reply) if reply == message(&name) => "same".into(),
        Ok(_) => "changed".into(),
        Err(error) => error.to_string(),
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let node = Builder::from_env()?.live(ECHO, echo).start().await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("http://{} gossip {}", listener.local_addr()?, node.gossip_address());
    Ok(axum::serve(listener, Router::new().route("/{name}", get(send)).with_state(node)).await?)
}
