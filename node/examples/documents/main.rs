//! An editor for shared documents, over WebSockets and SQLite. docs/live.md has the commands that run it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rusqlite::Connection;
use swimring::Builder;
use tokio::signal::unix::{SignalKind, signal};

use self::document::{DOCUMENTS, Database, SCHEMA, document};

mod document;
mod editor;
#[cfg(all(test, feature = "library-test-kit"))]
mod tests;

impl Database for Arc<Mutex<Connection>> {
    async fn run<T>(&self, query: impl FnOnce(&Connection) -> T + Send) -> T {
        tokio::task::block_in_place(|| query(&self.lock().expect("no query panics")))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let listener = tokio::net::TcpListener::bind(std::env::args().nth(1).unwrap_or("127.0.0.1:0".into())).await?;
    let connection = Connection::open("documents.sqlite")?;
    connection.execute_batch(SCHEMA)?;
    let database = Arc::new(Mutex::new(connection));
    let task = async move |live| {
        document(live, database)
            .await
            .inspect_err(|problem| eprintln!("a document has lost its unsaved edits: {problem}"))
    };
    let node = Builder::from_env()?.live(DOCUMENTS, task).start().await?;
    println!("http://{}", listener.local_addr()?);
    tokio::select! {
        served = axum::serve(listener, editor::router(node.clone())) => served?,
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    node.leave(Duration::from_secs(25)).await; // waits until all documents are saved
    Ok(())
}
