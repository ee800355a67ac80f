//! The first example of README.md, which has the commands that run it.

use axum::{Router, extract::Path, routing::get};
use swimring::Builder;
use swimring::router::{AtOwner, KeyFrom};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let http = std::env::args().nth(1).unwrap_or("127.0.0.1:0".into());
    let advice = |error| format!("cannot listen on {http}: {error}; pass another IP:PORT as the argument");
    let listener = TcpListener::bind(&http).await.map_err(advice)?;

    let rooms = AtOwner::new("rooms", KeyFrom::path_segment(2)); // the key of /rooms/lobby is "lobby"
    let node = Builder::from_env()?.http_service(&rooms).start().await?;
    let name = node.name().clone();
    let hello = async move |Path(room): Path<String>| format!("{name} owns {room}\n");
    let router = Router::new().route("/rooms/{room}", get(hello));
    let app = rooms.wrap(&node, router); // any instance accepts a request, and the room's owner runs it
    println!("http://{}/rooms/lobby", listener.local_addr()?);
    Ok(swimring::serve(listener, app, &node).await?) // until SIGTERM or Ctrl-C, and then leaves the cluster
}
