//! A service, the router, and the front door by key: requests that run at the owner of their key, at most once.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::post;
use bytes::Bytes;
use hyper::client::conn::http1;
use hyper::http::response::Parts;
use hyper_util::rt::TokioIo;
use swimring::front::{Door, Front, FrontSettings};
use swimring::router::{AtOwner, KeyFrom};
use swimring::test_kit::Sim;
use swimring::{Builder, CallRequest, Swimring};
use swimring_runtime::lock::Lock;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::{Check, Row, Start, in_words, repeated};
use crate::at_owner::app::serve_connection;
use crate::table::cluster::Instance;
use crate::table::column::{Column, Verdict, none};
use crate::table::ledger::Ledger;
use crate::table::requests::{Id, Request, client};

pub(super) enum Way {
    Service,
    Router,
    FrontDoor,
}

pub(super) struct Routed {
    way: Way,
    ledger: Ledger,
    runs: Lock<Vec<Id>>,
}

/// The handler of one process.
#[derive(Clone)]
struct Handler {
    row: Arc<Routed>,
    node: Swimring,
}

impl Handler {
    fn run(&self, id: Id, key: &str) {
        drop(self.row.ledger.begin(key, &self.node));
        self.row.runs.lock().push(id);
    }

    fn into_router(self) -> Router {
        let run = async |State(handler): State<Self>, Path((key, id)): Path<(String, Id)>| handler.run(id, &key);
        Router::new().route("/{key}/{id}", post(run)).with_state(self)
    }
}

fn http_request(id: Id, key: u64) -> hyper::Request<Body> {
    let request = hyper::Request::post(format!("/{key}/{id}?key={key}")).header("host", "app.test");
    request.body(Body::empty()).expect("the request is valid")
}

fn expect_success(head: &Parts) -> Verdict {
    if head.status.is_success() { Ok(()) } else { Err(format!("{} {:?}", head.status, head.headers)) }
}

async fn send_through(door: Door, id: Id, key: u64) -> Verdict {
    let (mut sender, connection) = http1::handshake(TokioIo::new(door.connect_in_memory())).await.map_err(in_words)?;
    tokio::spawn(connection);
    let response = sender.send_request(http_request(id, key)).await.map_err(in_words)?;
    expect_success(&response.into_parts().0)
}

impl Routed {
    pub(super) fn new(sim: &Sim, way: Way) -> Self {
        Self { way, ledger: Ledger::new(sim), runs: Lock::default() }
    }

    fn handler(self: Arc<Self>, instance: &Instance) -> Handler {
        Handler { row: self, node: instance.node.clone() }
    }

    fn register_service(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let slot = Arc::new(OnceLock::<Handler>::new());
        let of_service = Arc::clone(&slot);
        let service = tower::service_fn(move |request: swimring::Request| {
            let id = String::from_utf8_lossy(&request.body).parse().expect("the body is an id");
            of_service.get().expect("the node has started").run(id, &String::from_utf8_lossy(&request.key));
            async { Ok(Bytes::new()) }
        });
        let start = move |instance: &Instance| {
            let node = slot.get_or_init(|| self.handler(instance)).node.clone();
            Some(client(move |id, key| async move {
                let response = node.call(CallRequest::new("service", key.to_string(), id.to_string())).await;
                response.into_result().map(drop).map_err(in_words)
            }))
        };
        (builder.service("service", service), Box::new(start))
    }

    fn register_router(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let service = AtOwner::new("router", KeyFrom::query("key"));
        let builder = builder.http_service(&service);
        let start = move |instance: &Instance| {
            let app = service.wrap(&instance.node, self.handler(instance).into_router());
            Some(client(move |id, key| async move {
                let Ok(response) = app.oneshot(http_request(id, key)).await;
                expect_success(&response.into_parts().0)
            }))
        };
        (builder, Box::new(start))
    }

    fn register_front_door(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let mut settings = FrontSettings::default();
        settings.app = Some("127.0.0.1:3000".parse().expect("it is an address"));
        settings.keys = vec!["query:key".parse().expect("it is a rule")];
        let (builder, front) = Front::attach(builder, settings);
        let start = move |instance: &Instance| {
            let app = self.handler(instance).into_router();
            let mut connections = front.accept_in_memory();
            tokio::spawn(async move {
                while let Some(connection) = connections.recv().await {
                    tokio::spawn(serve_connection(connection, app.clone()));
                }
            });
            let door = front.start(&instance.node);
            let draining = door.clone();
            instance.drains.lock().push(Box::pin(async move {
                assert_eq!(draining.drain().await, 0, "requests are still running");
                // Without listeners, this only closes the door.
                draining.serve(Vec::new(), CancellationToken::new()).await;
            }));
            Some(client(move |id, key| send_through(door, id, key)))
        };
        (builder, Box::new(start))
    }
}

impl Row for Routed {
    fn name(&self) -> &'static str {
        match self.way {
            Way::Service => "service",
            Way::Router => "router",
            Way::FrontDoor => "front door",
        }
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        match self.way {
            Way::Service => self.register_service(builder),
            Way::Router => self.register_router(builder),
            Way::FrontDoor => self.register_front_door(builder),
        }
    }

    fn check<'a>(&'a self, column: &'a Column, acknowledged: &'a [Request]) -> Check<'a> {
        Box::pin(async move {
            let runs = self.runs.lock();
            vec![
                none("a request runs twice", repeated(&runs)),
                none("a request has not run", acknowledged.iter().filter(|request| !runs.contains(&request.id))),
                self.ledger.check_minority_stops_first(column),
            ]
        })
    }
}
