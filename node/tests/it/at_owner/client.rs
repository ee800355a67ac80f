//! Clients of HTTP/1.1 and of WebSockets.

use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures_util::StreamExt;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use crate::harness::{TIMEOUT, text};

pub(super) type Socket = WebSocketStream<TcpStream>;

pub(super) async fn in_time<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, event).await.expect("it happens in time")
}

pub(super) async fn send(address: SocketAddr, request: Request) -> Response {
    send_on(TcpStream::connect(address).await.expect("the server accepts connections"), request).await
}

pub(super) async fn send_on(connection: TcpStream, request: Request) -> Response {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(connection));
    let (mut client, connection) = handshake.await.expect("HTTP/1.1 has no handshake that could fail");
    tokio::spawn(connection);
    client.send_request(request).await.expect("the server answers").map(Body::new)
}

pub(super) async fn text_of(body: Body) -> String {
    text(&axum::body::to_bytes(body, usize::MAX).await.expect("the body is complete"))
}

/// Opens a WebSocket, with `key` in the header `x-key`.
pub(super) async fn websocket(address: SocketAddr, path: &str, key: &str) -> Socket {
    let mut request = format!("ws://{address}{path}").into_client_request().expect("the URL is valid");
    request.headers_mut().insert("x-key", key.parse().expect("the key is printable"));
    let connection = TcpStream::connect(address).await.expect("the server accepts connections");
    in_time(tokio_tungstenite::client_async(request, connection)).await.expect("the WebSocket opens").0
}

/// The code of the next message, which has to be a close frame.
pub(super) async fn close_code(socket: &mut Socket) -> u16 {
    match in_time(socket.next()).await {
        Some(Ok(Message::Close(Some(frame)))) => frame.code.into(),
        other => panic!("expected a close frame, but got {other:?}"),
    }
}
