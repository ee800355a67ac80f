//! An axum application on simulated nodes, and its clients. The key of a request is the second segment of its path.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::ws::{CloseFrame, Message, WebSocket};
use axum::extract::{RawQuery, Request, State, WebSocketUpgrade};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use futures_util::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use swimring::Builder;
use swimring::router::{AtOwner, KeyFrom, Owned};
use swimring::test_kit::Sim;
use swimring_runtime::lock::Lock;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio_tungstenite::{WebSocketStream, tungstenite};
use tower::ServiceExt;

use super::SECOND;

pub(super) const FLOOD_MESSAGES: usize = 50;

/// What the handlers of all nodes have done.
#[derive(Clone, Default)]
struct Record {
    runs: Arc<Lock<Vec<Run>>>,
    /// Each handler and body that waits holds a clone.
    waiting: Arc<()>,
}

#[derive(Clone)]
pub(super) struct Run {
    label: String,
    node: String,
}

#[derive(Clone)]
struct App {
    name: String,
    /// Shared, so that a clone of the state is no clone of [`Record::waiting`].
    record: Arc<Record>,
}

impl App {
    fn note_run(&self, label: String) {
        self.record.runs.lock().push(Run { label, node: self.name.clone() });
    }
}

fn router(app: App) -> Router {
    let name = async |State(app): State<App>| app.name;
    let fence = async |owned: Owned| owned.fence().to_string();
    Router::new()
        .route("/name", any(name))
        .route("/name/{key}", any(name))
        .route("/fence", any(fence))
        .route("/fence/{key}", any(fence))
        .route("/slow/{key}", any(slow))
        .route("/echo/{key}", any(echo))
        .route("/panic/{key}", any(panic))
        .route("/download/{key}", any(download))
        .route("/moved/{key}", any(moved))
        .route("/events/{key}", any(events))
        .route("/socket/{key}", any(socket))
        .with_state(app)
}

/// Notes its run under its query, and answers a second later.
async fn slow(State(app): State<App>, RawQuery(label): RawQuery) -> String {
    app.note_run(label.unwrap_or_default());
    tokio::time::sleep(SECOND).await;
    app.name
}

async fn echo(State(app): State<App>, body: String) -> String {
    app.note_run(body.clone());
    body
}

async fn panic(State(app): State<App>, RawQuery(label): RawQuery) {
    app.note_run(label.unwrap_or_default());
    std::panic::resume_unwind(Box::new("a bug".to_owned()));
}

/// A body without a length, which takes longer than `AtOwner::drain`.
async fn download() -> Body {
    Body::from_stream(stream::iter([(0, "begun, "), (35, "ended")]).then(async |(pause, text)| {
        tokio::time::sleep(pause * SECOND).await;
        Ok::<_, Infallible>(text)
    }))
}

async fn moved(State(app): State<App>, owned: Owned) -> &'static str {
    let _waiting = Arc::clone(&app.record.waiting);
    owned.moved().await;
    "moved"
}

/// One event, and then silence.
async fn events(State(app): State<App>) -> Response {
    let waiting = Arc::clone(&app.record.waiting);
    let silence = stream::once(async move {
        let _waiting = waiting;
        std::future::pending().await
    });
    let body = Body::from_stream(stream::iter([Ok::<_, Infallible>("data: hello\n\n")]).chain(silence));
    ([("content-type", "text/event-stream")], body).into_response()
}

async fn socket(State(app): State<App>, upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(async move |socket| _ = talk(&app.name, socket).await)
}

/// Echoes texts. After `flood`, it sends many messages, and closes without waiting for the client.
async fn talk(name: &str, mut socket: WebSocket) -> Result<(), axum::Error> {
    while let Some(Message::Text(text)) = socket.recv().await.transpose()? {
        if text == "flood" {
            for _ in 0..FLOOD_MESSAGES {
                socket.send(vec![0; 8 << 10].into()).await?;
            }
            return socket.send(Message::Close(Some(CloseFrame { code: 4_000, reason: "done".into() }))).await;
        }
        socket.send(format!("{name}: {text}").into()).await?;
    }
    Ok(())
}

/// The application at the latest process of one node.
struct Instance {
    service: AtOwner,
    app: Router,
}

pub(super) struct Cluster {
    sim: Sim,
    record: Arc<Record>,
    instances: Arc<Lock<BTreeMap<String, Instance>>>,
}

impl Cluster {
    pub(super) async fn start(sim: &Sim, count: usize) -> Self {
        Self::start_with(sim, count, |builder| builder).await
    }

    pub(super) async fn start_with(sim: &Sim, count: usize, configure: fn(Builder) -> Builder) -> Self {
        let cluster = Self { sim: sim.clone(), record: Arc::default(), instances: Arc::default() };
        let record = Arc::clone(&cluster.record);
        let instances = Arc::clone(&cluster.instances);
        let start = move |builder| {
            let record = Arc::clone(&record);
            let instances = Arc::clone(&instances);
            async move {
                let service = AtOwner::new("app", KeyFrom::path_segment(2));
                let node = configure(builder).http_service(&service).start().await?;
                let name = node.name().to_string();
                let app = service.wrap(&node, router(App { name: name.clone(), record }));
                instances.lock().insert(name, Instance { service, app });
                Ok(node)
            }
        };
        sim.start_with(count, start).await;
        cluster
    }

    pub(super) fn app(&self, number: usize) -> Router {
        self.instances.lock()[&format!("n{number}")].app.clone()
    }

    pub(super) fn end_streams(&self, number: usize) {
        self.instances.lock()[&format!("n{number}")].service.end_streams();
    }

    pub(super) fn runs(&self) -> Vec<Run> {
        self.record.runs.lock().clone()
    }

    /// The nodes at which a request has run, in order.
    pub(super) fn runs_of(&self, label: &str) -> Vec<String> {
        self.runs().into_iter().filter(|run| run.label == label).map(|run| run.node).collect()
    }

    /// How many handlers and bodies wait.
    pub(super) fn waiting(&self) -> usize {
        Arc::strong_count(&self.record.waiting) - 1
    }

    pub(super) fn ask(&self, entry: usize, method: &str, path: &str) -> impl Future<Output = Answer> + use<> {
        self.send(entry, request(method, path))
    }

    /// Begins a request at a node at once.
    pub(super) fn send(&self, entry: usize, request: Request) -> impl Future<Output = Answer> + use<> {
        let app = self.app(entry);
        let task = self.sim.spawn_on(entry, async move {
            let Ok(response) = app.oneshot(request).await;
            let (head, body) = response.into_parts();
            let body = body.collect().await.expect("the body is complete").to_bytes();
            Answer { status: head.status.as_u16(), headers: head.headers, body: String::from_utf8_lossy(&body).into() }
        });
        async { task.await.expect("the node runs") }
    }

    pub(super) fn connect(&self, entry: usize) -> DuplexStream {
        connect(&self.sim, entry, self.app(entry))
    }

    pub(super) async fn websocket(&self, entry: usize, key: &str) -> WebSocketStream<DuplexStream> {
        let opened = tokio_tungstenite::client_async(format!("ws://app.test/socket/{key}"), self.connect(entry)).await;
        opened.expect("the WebSocket opens").0
    }
}

/// A connection in memory to a server at a node.
pub(super) fn connect(sim: &Sim, node: usize, app: Router) -> DuplexStream {
    let (near, far) = tokio::io::duplex(4 << 10);
    sim.spawn_on(node, serve_connection(far, app));
    near
}

pub(crate) async fn serve_connection(connection: DuplexStream, app: Router) {
    let mut server = auto::Builder::new(TokioExecutor::new());
    server.http1().auto_date_header(false);
    server.http2().auto_date_header(false).enable_connect_protocol();
    _ = server.serve_connection_with_upgrades(TokioIo::new(connection), TowerToHyperService::new(app)).await;
}

pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    body: String,
}

impl Answer {
    /// The body of a success.
    #[track_caller]
    pub(super) fn text(self) -> String {
        assert_eq!(self.status, 200, "{}", self.body);
        self.body
    }

    /// The status, and whether the request may have run.
    pub(super) fn outcome(&self) -> (u16, &str) {
        let outcome = self.headers.get("x-swimring-outcome").and_then(|outcome| outcome.to_str().ok());
        (self.status, outcome.unwrap_or_default())
    }
}

pub(crate) fn request(method: &str, target: &str) -> Request {
    Request::builder().method(method).uri(target).body(Body::empty()).expect("the request is valid")
}

/// The code of the next message, which has to be a close frame.
pub(super) async fn close_code(socket: &mut WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>) -> u16 {
    match socket.next().await {
        Some(Ok(tungstenite::Message::Close(Some(frame)))) => frame.code.into(),
        other => panic!("expected a close frame, but got {other:?}"),
    }
}
