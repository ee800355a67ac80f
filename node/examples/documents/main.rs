//! An editor for shared documents, over WebSockets and SQLite. docs/actors.md has the commands that run it.

use std::sync::{Arc, Mutex};

use rusqlite::Connection;
use swimring::Builder;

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
    let listener = tokio::net::TcpListener::bind(std::env::args().nth(1).unwrap_or("127.0.0.1:0".into())).await?;
    let connection = Connection::open("documents.sqlite")?;
    connection.execute_batch(SCHEMA)?;
    let database = Arc::new(Mutex::new(connection));
    let node = Builder::from_env()?.actors(DOCUMENTS, |actor| document(actor, database)).start().await?;
    println!("http://{}", listener.local_addr()?);
    Ok(swimring::serve(listener, editor::router(node.clone()), &node).await?)
}
