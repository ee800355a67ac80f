//! An axum router whose requests run at the owners of their keys, over real sockets.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request, WebSocketUpgrade};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Extension, Json, Router};
use futures_util::{SinkExt, StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;
use hyper::{HeaderMap, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use swimring::router::{AtOwner, KeyFrom, Owned};
use swimring::{Preset, Swimring};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use crate::harness::http::Wire;
use crate::harness::{Testbed, in_time, text};

pub(crate) mod rooms;

type Socket = WebSocketStream<TcpStream>;

/// Opens a WebSocket, with `key` in the header `x-key`.
async fn websocket(address: &str, path: &str, key: &str) -> Socket {
    let mut request = format!("ws://{address}{path}").into_client_request().expect("the URL is valid");
    request.headers_mut().insert("x-key", key.parse().expect("the key is printable"));
    let connection = TcpStream::connect(address).await.expect("the server accepts connections");
    in_time(tokio_tungstenite::client_async(request, connection)).await.expect("the WebSocket opens").0
}

/// The code of the next message, which has to be a close frame.
async fn close_code(socket: &mut Socket) -> u16 {
    match in_time(socket.next()).await {
        Some(Ok(Message::Close(Some(frame)))) => frame.code.into(),
        other => panic!("expected a close frame, but got {other:?}"),
    }
}

/// An extension that a layer around the wrapped router adds.
#[derive(Clone)]
struct AddedOutside;

struct Instance {
    node: Swimring,
    address: String,
}

/// Two instances in this process. Requests have their key in the header `x-key`.
struct Pair {
    /// Owns `key`.
    owner: Instance,
    other: Instance,
    key: String,
    _testbed: Testbed,
}

impl Instance {
    async fn start(testbed: &Testbed, name: &str, seed: Option<&Self>, router: Router) -> Self {
        let service = AtOwner::new("app", KeyFrom::header("X-Key"));
        let mut builder = testbed.builder(name).preset(Preset::Lan).arcs_log2(12);
        if let Some(seed) = seed {
            builder = builder.seed(seed.node.gossip_address().to_string());
        }
        let node = builder.http_service(&service).start().await.expect("the node starts");
        let app = service.wrap(&node, router.layer(Extension(node.clone()))).layer(Extension(AddedOutside));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("it is bound").to_string();
        tokio::spawn(axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).into_future());
        Self { node, address }
    }
}

impl Pair {
    async fn start(router: Router) -> Self {
        let testbed = Testbed::new();
        let owner = Instance::start(&testbed, "owner", None, router.clone()).await;
        let other = Instance::start(&testbed, "other", Some(&owner), router).await;
        for instance in [&owner, &other] {
            in_time(instance.node.wait_for(|view| view.ring().members().len() == 2)).await;
        }
        let is_owned = |key: &String| owner.node.owner(key.as_bytes()) == Ok(owner.node.id());
        let key = (0..1_000).map(|number| format!("k{number}")).find(is_owned).expect("it owns keys");
        Self { owner, other, key, _testbed: testbed }
    }

    /// Where requests with the key are served locally, and where they are forwarded.
    fn addresses(&self) -> [&str; 2] {
        [&self.owner.address, &self.other.address]
    }

    /// Sends the head of a POST to the node that forwards it. The client blocks, so the nodes need a worker thread.
    fn post(&self, headers: &str) -> Wire {
        let mut client = Wire::connect(&self.other.address);
        client.send(format!("POST / HTTP/1.1\r\nx-key: {}\r\n{headers}\r\n", self.key));
        client
    }
}

/// Answers with all that a handler can see of a request.
async fn describe(ConnectInfo(client): ConnectInfo<SocketAddr>, owned: Owned, request: Request) -> Json<Value> {
    let (head, body) = request.into_parts();
    let mut headers: Vec<String> = head.headers.iter().map(|(name, value)| format!("{name}: {value:?}")).collect();
    headers.sort();
    Json(json!({
        "node": head.extensions.get::<Swimring>().map(|node| node.name().to_string()),
        "client": client.to_string(),
        "key": String::from_utf8_lossy(owned.key()),
        "target": head.uri.to_string(),
        "headers": headers,
        "has_extension": head.extensions.get::<AddedOutside>().is_some(),
        "body": text(&body.collect().await.expect("the body is complete").to_bytes()),
    }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_handler_sees_the_same_request_from_every_node_and_nothing_that_a_client_has_forged() {
    let pair = Pair::start(Router::new().fallback(describe)).await;
    for address in pair.addresses() {
        let mut connection = Wire::connect(address);
        let client = connection.stream().local_addr().unwrap();
        let head = [
            "POST /a%20b?c=d HTTP/1.1",
            &format!("x-key: {}", pair.key),
            "host: app.test",
            "x-swimring-client: 192.0.2.1:1",
            "X_Swimring_Client: 192.0.2.1:1",
            "x-swimring-other: 1",
            "connection: x-swimring-client, x-user",
            "x-user: ada",
            "x-forwarded-for: 192.0.2.2",
            "content-length: 5",
        ];
        connection.send(head.join("\r\n") + "\r\n\r\nhello");
        let seen: Value = serde_json::from_slice(&connection.message().body).unwrap();
        let expected = json!({
            "node": "owner",
            "client": client.to_string(),
            "key": pair.key,
            "target": "/a%20b?c=d",
            "headers": [
                r#"connection: "x-swimring-client, x-user""#,
                r#"content-length: "5""#,
                r#"host: "app.test""#,
                r#"x-forwarded-for: "192.0.2.2""#,
                format!("x-key: {:?}", pair.key),
                r#"x-user: "ada""#,
            ],
            "has_extension": false,
            "body": "hello",
        });
        assert_eq!(seen, expected);
    }
}

/// Answers each message with the name of its node.
async fn name_node(Extension(node): Extension<Swimring>, upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(async move |mut socket| {
        while let Some(Ok(_)) = socket.recv().await {
            _ = socket.send(node.name().to_string().into()).await;
        }
    })
}

#[tokio::test]
async fn local_and_forwarded_websockets_close_with_1012_when_their_key_moves() {
    let pair = Pair::start(Router::new().route("/", get(name_node))).await;
    let open = async |address: &str, expected: &str| {
        let mut socket = websocket(address, "/", &pair.key).await;
        socket.send("who?".into()).await.unwrap();
        assert_eq!(in_time(socket.next()).await.unwrap().unwrap(), Message::from(expected));
        socket
    };
    let mut local = open(&pair.owner.address, "owner").await;
    let mut forwarded = open(&pair.other.address, "owner").await;
    pair.owner.node.cordon(true).await;
    assert_eq!(close_code(&mut local).await, 1_012);
    assert_eq!(close_code(&mut forwarded).await, 1_012);
    for address in pair.addresses() {
        open(address, "other").await;
    }
}

/// A gRPC method that echoes its messages as they arrive, and ends with an error that names its node.
async fn grpc_echo(Extension(node): Extension<Swimring>, body: Body) -> Response {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 9.into());
    trailers.insert("grpc-message", node.name().as_str().parse().expect("a name is printable"));
    let frames = BodyStream::new(body).chain(stream::iter([Ok(Frame::trailers(trailers))]));
    ([("content-type", "application/grpc")], Body::new(StreamBody::new(frames))).into_response()
}

#[tokio::test]
async fn a_grpc_call_streams_both_ways_and_gets_its_trailers() {
    const MESSAGE: &[u8] = b"\0\0\0\0\x02hi";
    let pair = Pair::start(Router::new().route("/test.Echo/Echo", post(grpc_echo))).await;
    for address in pair.addresses() {
        let io = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let (mut client, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        let (messages, mut queued) = mpsc::unbounded_channel::<Result<&[u8], Infallible>>();
        let body = Body::from_stream(stream::poll_fn(move |context| queued.poll_recv(context)));
        let request = Request::post("http://app.test/test.Echo/Echo")
            .header("x-key", &pair.key)
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let mut response = in_time(client.send_request(request.body(body).unwrap())).await.unwrap();
        for _ in 0..3 {
            messages.send(Ok(MESSAGE)).unwrap();
            assert_eq!(in_time(response.frame()).await.unwrap().unwrap().into_data().unwrap(), MESSAGE);
        }
        drop(messages);
        let rest = in_time(response.into_body().collect()).await.unwrap();
        assert_eq!(rest.trailers().unwrap()["grpc-status"], "9");
        assert_eq!(rest.trailers().unwrap()["grpc-message"], "owner");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_post_without_a_body_is_not_repeated_when_its_owner_stops_without_leaving() {
    let (begun, mut runs) = mpsc::unbounded_channel();
    let hang = async move || {
        _ = begun.send(());
        std::future::pending::<()>().await;
    };
    let pair = Pair::start(Router::new().route("/", post(hang))).await;
    let mut client = pair.post("");
    in_time(runs.recv()).await;
    pair.owner.node.close().await;
    assert_eq!(client.message().outcome(), (502, "unknown"));
    assert!(runs.is_empty());
}

const CHUNKED: &str = "transfer-encoding: chunked\r\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refusal_reaches_a_client_that_has_not_finished_its_upload() {
    let pair = Pair::start(Router::new().route("/", any(StatusCode::PAYLOAD_TOO_LARGE))).await;
    let mut client = pair.post(CHUNKED);
    client.send_chunk("begun");
    assert_eq!(client.message().status, 413);
}

/// Uploads so many bytes through a node that forwards them, to a handler that reads slowly at first. Returns the most
/// bytes that were on their way.
async fn upload(bytes: usize) -> usize {
    let sent = Arc::new(AtomicUsize::new(0));
    let sent_so_far = Arc::clone(&sent);
    let receive = async move |body: Body| {
        let mut pieces = body.into_data_stream();
        let mut received = 0;
        let mut most_behind = 0;
        while let Some(piece) = pieces.next().await {
            if received < 8 << 20 {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
            received += piece.expect("the body is complete").len();
            most_behind = most_behind.max(sent_so_far.load(Relaxed) - received);
        }
        Json([received, most_behind])
    };
    let pair = Pair::start(Router::new().route("/", post(receive))).await;
    let piece = "7".repeat(64 << 10);
    let mut client = pair.post(CHUNKED);
    for _ in 0..bytes / piece.len() {
        sent.fetch_add(piece.len(), Relaxed);
        client.send_chunk(&piece);
    }
    client.send_chunk("");
    let counts = client.message().body;
    let [received, most_behind]: [usize; 2] = serde_json::from_slice(&counts).expect("the handler has answered");
    assert_eq!(received, bytes);
    most_behind
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_upload_waits_for_the_handler_that_reads_it() {
    // Nearly all of that is in the system's buffers for the client's connection.
    let most_behind = upload(96 << 20).await;
    assert!(most_behind < 48 << 20, "{most_behind} bytes were on their way");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it is slow, and measures the memory of the whole process"]
async fn an_upload_of_a_gibibyte_takes_little_memory() {
    // Resets the peak, which earlier tests may have raised.
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
    let before = peak_memory_kib();
    let most_behind = upload(1 << 30).await;
    let growth = peak_memory_kib() - before;
    println!("at most {} KiB were on their way; both nodes and the client took {growth} KiB", most_behind >> 10);
    assert!(growth < 64 << 10);
}

fn peak_memory_kib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
    peak.expect("the status has the peak")
}
