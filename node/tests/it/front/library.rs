//! The front door inside a Rust program.

use std::time::Duration;

use swimring::Swimring;
use swimring::front::{Front, FrontListener, FrontSettings};
use tokio_util::sync::CancellationToken;

use super::app::App;
use super::head;
use crate::harness::Testbed;
use crate::harness::http::Wire;

#[test]
fn the_largest_settings_mean_no_limit() {
    let testbed = Testbed::new();
    let app = App::start("a");
    let mut settings = FrontSettings::default();
    settings.app = app.address.to_string().parse().ok();
    settings.drain = Duration::MAX;
    settings.answer_timeout = Duration::MAX;
    settings.requests_max = usize::MAX;
    settings.client_connections_max = Some(usize::MAX);
    settings.client_requests_max = Some(usize::MAX);
    let builder = Swimring::builder(testbed.identity("a")).listen("127.0.0.1:0".parse().unwrap());
    let (builder, front) = Front::attach(builder, settings);

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let node = builder.start().await.unwrap();
        let proxy = front.start(&node);
        let closing = CancellationToken::new();
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = Wire::connect(&socket.local_addr().unwrap().to_string());
        let serving = tokio::spawn(proxy.clone().serve(vec![FrontListener::plain(socket)], closing.clone()));
        client.send(head("GET /", &[]));
        assert_eq!(client.message().instance(), "a");
        drop(client);
        assert_eq!(proxy.drain().await, 0);
        closing.cancel();
        serving.await.unwrap();
        node.close().await;
    });
}
