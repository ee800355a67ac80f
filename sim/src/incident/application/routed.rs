//! Requests that run at the owner of their key: through a service, a router or the front door. The history has where they ran.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Path;
use axum::routing::get;
use futures_util::future::BoxFuture;
use swimring::front::{Door, Front, FrontSettings};
use swimring::router::{AtOwner, KeyFrom};
use swimring::{Builder, CallRequest, Swimring};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, copy, sink};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::Recorder;
use crate::incident::history::Served;
use crate::incident::script::Way;

const SERVICE: &str = "routed";
/// How often each node sends a request for each key.
const ROUND: Duration = Duration::from_millis(300);
/// Requests that wait for an owner would pile up.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(1);

/// One way of a process that has not started yet.
pub(super) struct Entrance {
    handler: Handler,
    keys: usize,
    setup: Setup,
}

enum Setup {
    Service,
    Router(AtOwner),
    FrontDoor(Box<Front>),
}

/// Where the clients of a process send their requests.
#[derive(Clone)]
enum Target {
    Service(Swimring),
    Router(Router),
    FrontDoor(Door),
}

#[derive(Clone)]
struct Handler {
    recorder: Recorder,
    via: Way,
}

impl Handler {
    fn run(&self, key: &str) {
        let stage = &self.recorder.stage;
        let at = stage.now();
        let mut history = stage.history();
        let key = history.keys.iter().position(|known| known.name == key).expect("clients ask for keys of the plan");
        history.served.push(Served { node: self.recorder.node, key, via: self.via, at });
    }

    /// The application behind the front door. Its requests have no bodies.
    async fn serve_http(self, connection: DuplexStream) -> std::io::Result<()> {
        let mut lines = BufReader::new(connection).lines();
        while let Some(line) = lines.next_line().await? {
            if let Some(key) = line.strip_prefix("GET /keys/").and_then(|rest| rest.split(' ').next()) {
                self.run(key);
            } else if line.is_empty() {
                lines.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
            }
        }
        Ok(())
    }
}

impl Entrance {
    pub(super) fn attach(builder: Builder, recorder: Recorder, keys: usize, via: Way) -> (Builder, Self) {
        let handler = Handler { recorder, via };
        let (builder, setup) = match via {
            Way::Service => (add_service(builder, handler.clone()), Setup::Service),
            Way::Router => {
                let at_owner = AtOwner::new("router", KeyFrom::path_segment(2));
                (builder.http_service(&at_owner), Setup::Router(at_owner))
            }
            Way::FrontDoor => {
                let mut settings = FrontSettings::default();
                settings.app = Some("127.0.0.1:3000".parse().expect("it is an address"));
                settings.keys = vec!["path:2".parse().expect("it is a rule")];
                let (builder, front) = Front::attach(builder, settings);
                (builder, Setup::FrontDoor(Box::new(front)))
            }
        };
        (builder, Self { handler, keys, setup })
    }

    /// Starts the clients. Returns what ends them in a graceful shutdown.
    pub(super) fn open(self, node: &Swimring) -> BoxFuture<'static, ()> {
        let Self { handler, keys, setup } = self;
        let names: Arc<[String]> =
            handler.recorder.stage.history().keys[..keys].iter().map(|key| key.name.clone()).collect();
        let target = match setup {
            Setup::Service => Target::Service(node.clone()),
            Setup::Router(at_owner) => {
                let handle = async move |Path(key): Path<String>| handler.run(&key);
                Target::Router(at_owner.wrap(node, Router::new().route("/keys/{key}", get(handle))))
            }
            Setup::FrontDoor(front) => Target::FrontDoor(start_front_door(*front, node, handler)),
        };
        let sending = tokio::spawn(target.clone().keep_sending(names));
        Box::pin(async move {
            sending.abort();
            if let Target::FrontDoor(door) = target {
                door.drain().await;
                let closing = CancellationToken::new();
                closing.cancel();
                door.serve(Vec::new(), closing).await;
            }
        })
    }
}

fn add_service(builder: Builder, handler: Handler) -> Builder {
    let service = tower::service_fn(move |request: swimring::Request| {
        handler.run(&String::from_utf8_lossy(&request.key));
        std::future::ready(Ok(Bytes::new()))
    });
    builder.service(SERVICE, service)
}

fn start_front_door(front: Front, node: &Swimring, handler: Handler) -> Door {
    let mut connections = front.accept_in_memory();
    tokio::spawn(async move {
        while let Some(connection) = connections.recv().await {
            tokio::spawn(handler.clone().serve_http(connection));
        }
    });
    front.start(node)
}

impl Target {
    async fn keep_sending(self, keys: Arc<[String]>) {
        for key in keys.iter().cycle() {
            tokio::spawn(timeout(GIVEN_UP_AFTER, self.clone().send(key.clone())));
            sleep(ROUND / keys.len() as u32).await;
        }
    }

    /// The response does not matter: the handler records where the request has run.
    async fn send(self, key: String) {
        match self {
            Self::Service(node) => drop(node.call(CallRequest::new(SERVICE, key, Bytes::new())).await),
            Self::Router(router) => {
                let request = axum::http::Request::get(format!("/keys/{key}")).body(Body::empty());
                drop(router.oneshot(request.expect("the request is valid")).await);
            }
            Self::FrontDoor(door) => {
                let mut connection = door.connect_in_memory();
                let request = format!("GET /keys/{key} HTTP/1.1\r\nhost: app.test\r\nconnection: close\r\n\r\n");
                if connection.write_all(request.as_bytes()).await.is_ok() {
                    drop(copy(&mut connection, &mut sink()).await);
                }
            }
        }
    }
}
