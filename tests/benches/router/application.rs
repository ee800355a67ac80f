//! The application, in a process of its own. It uses the system's allocator, as most do.

use axum::Router;
use axum::body::Bytes;
use axum::extract::Path;
use axum::routing::any;
use axum::serve::ListenerExt;
use swimring::Swimring;
use swimring::router::{AtOwner, KeyFrom};
use tokio::net::TcpListener;

static DATA: [u8; 100_000] = [b'x'; 100_000];

/// `node` is empty for plain axum, or the identity and the seeds. Prints one line once it serves: the first node its address, and
/// the second one a key of the first.
#[tokio::main(worker_threads = 1)]
pub(crate) async fn serve(port: u16, node: &[String]) {
    let respond = async |Path((_, bytes)): Path<(String, usize)>, _: Bytes| &DATA[..bytes];
    let mut router = Router::new().route("/rooms/{room}/{bytes}", any(respond));
    let listener = TcpListener::bind(("127.0.0.1", port)).await.expect("the port is free");
    let mut announcement = String::new();
    if let [identity, seeds @ ..] = node {
        let rooms = AtOwner::new("rooms", KeyFrom::path_segment(2));
        let builder = Swimring::builder(identity).listen(([127, 0, 0, 1], 0).into()).http_service(&rooms);
        let builder = seeds.iter().fold(builder, |builder, seed| builder.seed(seed));
        let node = builder.start().await.expect("the node starts");
        router = rooms.wrap(&node, router);
        node.ready().await.expect("the node joins");
        announcement = if seeds.is_empty() { node.gossip_address().to_string() } else { key_of_other(&node) };
    }
    println!("{announcement}");
    let listener = listener.tap_io(|connection| connection.set_nodelay(true).expect("it is a TCP connection"));
    axum::serve(listener, router).await.expect("the server runs");
}

fn key_of_other(node: &Swimring) -> String {
    let mut keys = (0..1_000).map(|number| format!("k{number}"));
    keys.find(|key| node.owner(key.as_bytes()) != Ok(node.id())).expect("the other node owns keys")
}
