//! The page and its WebSocket. A socket stays at the instance that has accepted it, and follows its document from task to task.

use axum::extract::ws::{Message, WebSocket};
use axum::extract::{Path, WebSocketUpgrade};
use axum::{BoxError, Router, response::Html, routing::get};
use swimring::Swimring;

use crate::document::{Command, DOCUMENTS};

pub(crate) fn router(node: Swimring) -> Router {
    let open = async move |Path(name): Path<String>, upgrade: WebSocketUpgrade| {
        upgrade.max_message_size(4_096).on_upgrade(async move |socket| {
            if let Err(problem) = edit(&node, &name, socket).await {
                eprintln!("an editor has to connect again: {problem}");
            }
        })
    };
    Router::new().route("/", get(Html(include_str!("page.html")))).route("/documents/{name}", get(open))
}

async fn edit(node: &Swimring, name: &str, mut socket: WebSocket) -> Result<(), BoxError> {
    let documents = node.actors(DOCUMENTS);
    let mut updates = documents.watch(name, Command::Read);
    loop {
        tokio::select! {
            biased;
            update = updates.next() => match update {
                Some(update) => socket.send(serde_json::to_string(&update?)?.into()).await?,
                None => return Ok(()),
            },
            message = socket.recv() => match message.transpose()? {
                Some(Message::Text(line)) => _ = documents.call(name, &Command::Write(serde_json::from_str(&line)?)).await?,
                Some(_) => {}
                None => return Ok(()),
            },
        }
    }
}
