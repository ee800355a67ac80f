//! One application, served plain, wrapped at the owner, and wrapped at another node. Clients and handlers see the same in all three,
//! except for the differences that `docs/http-behaviour.md` lists.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{DefaultBodyLimit, MatchedPath, NestedPath, OriginalUri, Path, Request};
use axum::middleware::{Next, from_fn, map_request};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::Frame;
use hyper::ext::ReasonPhrase;
use hyper::{HeaderMap, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use swimring::router::{AtOwner, KeyFrom};
use swimring::test_kit::Sim;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{sleep, timeout};

use super::SECOND;
use super::app::connect;

#[derive(Clone)]
struct Mark;

/// Responds with all that a handler can see.
async fn show(parameters: Result<Path<Vec<(String, String)>>, PathRejection>, request: Request) -> String {
    let (head, body) = request.into_parts();
    let extensions = &head.extensions;
    let routing = (extensions.get::<OriginalUri>(), extensions.get::<MatchedPath>(), extensions.get::<NestedPath>());
    let is_marked = extensions.get::<Mark>().is_some();
    let body = body.collect().await.map(|body| (body.trailers().cloned(), blake3::hash(&body.to_bytes())));
    format!(
        "{head:?} {parameters:?} {routing:?} request marked: {is_marked} {:?}",
        body.map_err(|error| error.to_string())
    )
}

/// Bytes in which a missing or misplaced part shows.
fn numbers(bytes: usize) -> String {
    let mut text: String = (0..bytes / 64 + 1).map(|number| format!("{number:64}")).collect();
    text.truncate(bytes);
    text
}

/// A chunk, and a moment later `last`.
fn streamed(last: Result<Frame<Bytes>, &'static str>) -> Response {
    let frames = stream::iter([Ok(Frame::data("first".into())), last]).then(async |frame| {
        sleep(SECOND / 50).await;
        frame
    });
    ([("trailer", "x-sum")], Body::new(StreamBody::new(frames))).into_response()
}

fn routes() -> Router {
    let trailers = HeaderMap::from_iter([("x-sum".parse().expect("the name is valid"), 7.into())]);
    let status = async |Path(code): Path<u16>| StatusCode::from_u16(code).expect("the status is valid");
    let bytes = async |Path(path): Path<BTreeMap<String, usize>>| numbers(path["count"]);
    Router::new()
        .route("/show/{name}", any(show))
        .route("/{language}/show/{name}", get("public"))
        .route("/only-get", get(show))
        .nest("/inner/{id}", Router::new().route("/{*rest}", get(show)))
        .nest_service("/service", any(show))
        .route("/status/{code}", any(status))
        .route("/bytes/{count}", get(bytes))
        .route("/take", post(async |body: Bytes| body.len().to_string()))
        .route("/echo", post(async |body: Body| body))
        .route("/stream", get(async || streamed(Ok(Frame::data("last".into())))))
        .route("/nothing", get(async || Body::from_stream(stream::empty::<Result<Bytes, &str>>())))
        .route("/trailers", get(async || streamed(Ok(Frame::trailers(trailers)))))
        .route("/broken", get(async || streamed(Err("it is broken"))))
        .route("/cookies", get(async || AppendHeaders((0..150).map(|number| ("set-cookie", number)))))
        .route("/close", get([("connection", "close"), ("upgrade", "websocket")]))
        .route("/reason", get(Extension(ReasonPhrase::from_static(b"Fine"))))
        .route("/mark", get(Extension(Mark)))
        .route("/panic", any(async || -> () { std::panic::resume_unwind(Box::new("a bug")) }))
}

fn other_routes() -> Router {
    Router::new().route("/users/{user}", get(show)).fallback(show)
}

pub(super) async fn login(request: Request, next: Next) -> Response {
    if request.headers().contains_key("authorization") {
        return next.run(request).await;
    }
    StatusCode::UNAUTHORIZED.into_response()
}

/// Replaces the body of the response by what an outer layer can see.
async fn observe(request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let (head, body) = next.run(request).await.into_parts();
    let is_marked = head.extensions.get::<Mark>().is_some();
    let seen = format!("{route:?} response marked: {is_marked} {:?}", to_bytes(body, usize::MAX).await);
    Response::from_parts(head, seen.into())
}

/// The two routers at one node.
struct Server {
    node: usize,
    routes: Router,
    other_routes: Router,
}

/// What an application does with its two routers.
type Compose = fn(Router, Router) -> Router;

/// Plain, local and forwarded.
struct Servers(Sim, [Server; 3]);

impl Servers {
    async fn start(sim: &Sim) -> Self {
        let wrapped = async |number, weight| {
            let services =
                Arc::new(["one", "other"].map(|name| AtOwner::new(name, KeyFrom::function(|_| Some("key")))));
            let both = Arc::clone(&services);
            let started =
                sim.start(1, move |builder| builder.weight(weight).http_service(&both[0]).http_service(&both[1]));
            let node = started.await.remove(0);
            Server {
                node: number,
                routes: services[0].wrap(&node, routes()),
                other_routes: services[1].wrap(&node, other_routes()),
            }
        };
        let plain = Server { node: 0, routes: routes(), other_routes: other_routes() };
        Self(sim.clone(), [plain, wrapped(0, 1).await, wrapped(1, 0).await])
    }

    /// Checks that a client sees the same local and forwarded. Returns what it sees plain and wrapped.
    async fn ask(&self, compose: Compose, client: impl AsyncFn(DuplexStream) -> String) -> (String, String) {
        let [plain, local, forwarded] = self.1.each_ref().map(|server| {
            client(connect(&self.0, server.node, compose(server.routes.clone(), server.other_routes.clone())))
        });
        let (plain, local, forwarded) = tokio::join!(plain, local, forwarded);
        assert_eq!(local, forwarded);
        (plain, local)
    }

    /// Compares the bytes of a connection of HTTP/1, which have to contain `expected`.
    async fn assert_same_bytes(&self, compose: Compose, request: &str, expected: &str) {
        let (plain, wrapped) = self.ask(compose, async |connection| http1(connection, request).await).await;
        assert_eq!(plain, wrapped, "{request:.100}");
        assert!(plain.contains(expected), "{request:.100}: {plain:.500}");
    }

    /// `line` is the method and the path. Compares HTTP/1.1 and HTTP/2.
    async fn assert_same(&self, compose: Compose, line: &str, body: &str, expected: &str) {
        let request = format!("{line} HTTP/1.1\r\nte: trailers\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        self.assert_same_bytes(compose, &request, expected).await;
        let (plain, wrapped) = self.ask(compose, async |connection| http2(connection, line, body).await).await;
        assert_eq!(plain, wrapped, "{line}");
    }
}

async fn http1(connection: DuplexStream, request: &str) -> String {
    let (mut reader, mut writer) = tokio::io::split(connection);
    let mut response = Vec::new();
    let talking = async { tokio::join!(writer.write_all(request.as_bytes()), reader.read_to_end(&mut response)) };
    let patience = SECOND / 2 + SECOND * request.len() as u32 / 200_000;
    let is_closed = timeout(patience, talking).await.is_ok();
    format!("{} closed: {is_closed}", String::from_utf8_lossy(&response))
}

async fn http2(connection: DuplexStream, line: &str, body: &str) -> String {
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(connection));
    let (mut client, connection) = handshake.await.expect("the server speaks HTTP/2");
    tokio::spawn(connection);
    let (method, path) = line.split_once(' ').expect("the line has a path");
    let request = super::request(method, &format!("http://app.test{path}")).map(|_| Body::from(body.to_owned()));
    let Ok(response) = client.send_request(request).await else { return "reset".into() };
    let (head, body) = response.into_parts();
    let body = body.collect().await.map(|body| (body.trailers().cloned(), blake3::hash(&body.to_bytes())));
    format!("{head:?} {body:?}")
}

const AS_IT_IS: Compose = |routes, _| routes;

#[test]
fn requests_and_responses_are_the_same() {
    crate::seeds([0]).run(async |sim| {
        let servers = Servers::start(&sim).await;
        let without_body = [
            ("GET /show/a%2Fb?c=%20", "a/b"),
            ("PROPFIND /show/%FF", "InvalidUtf8"),
            ("GET /inner/7/a/b", "/inner/{id}"),
            ("GET /service/a", "uri: /a"),
            ("POST /only-get", "allow: GET"),
            ("GET /missing", "404"),
            ("GET /status/204", "204"),
            ("GET /status/304", "304"),
            ("GET /bytes/0", "content-length: 0"),
            ("GET /bytes/131072", "200"),
            ("GET /bytes/131073", "200"),
            ("HEAD /bytes/50", "content-length: 50"),
            ("HEAD /stream", "200"),
            ("GET /stream", "last"),
            ("GET /nothing", "chunked"),
            ("GET /trailers", "x-sum: 7"),
            ("GET /broken", "first\r\n closed: true"),
            ("GET /cookies", "set-cookie: 149"),
            ("GET /close", "closed: true"),
            ("GET /reason", "200 Fine"),
            ("DELETE /panic", "closed: true"),
        ];
        for (line, expected) in without_body {
            servers.assert_same(AS_IT_IS, line, "", expected).await;
        }
        servers.assert_same(AS_IT_IS, "GET /show/a", "a body", "200").await;
        servers.assert_same(AS_IT_IS, "POST /echo", &numbers(300_000), "200").await;

        let of_http1 = [
            ("GET /show/a HTTP/1.0\r\n\r\n", "version: HTTP/1.0"),
            ("GET http://app.test/show/a HTTP/1.1\r\nconnection: close, x-a\r\nx-a: é\r\nx-a:\r\n\r\n", "x-a"),
            ("GET /bytes/1 HTTP/1.1\r\n\r\nGET /bytes/2 HTTP/1.1\r\n\r\n", "content-length: 2"),
            ("POST /show/a HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\nx-sum: 7\r\n\r\n", "x-sum"),
            ("POST /take HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 1\r\n\r\n", "100 Continue"),
            ("POST /status/401 HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 1\r\n\r\n", "401"),
        ];
        for (request, expected) in of_http1 {
            servers.assert_same_bytes(AS_IT_IS, request, expected).await;
        }
    });
}

#[test]
fn a_wrapped_router_can_be_merged_nested_and_layered() {
    crate::seeds([0]).run(async |sim| {
        let servers = Servers::start(&sim).await;
        let guarded: Compose =
            |routes, _| Router::new().route("/me", get(())).merge(routes).route_layer(from_fn(login));
        let merged: Compose = |routes, others| routes.merge(others);
        let nested: Compose = |routes, others| {
            let inner = Router::new().nest("/{name}", routes.clone());
            Router::new().nest("/t/{tenant}", inner).nest("/others/{tenant}", others).nest_service("/service", routes)
        };
        let cases: Vec<(Compose, &str, &str)> = vec![
            (guarded, "GET /show/a", "401"),
            (guarded, "GET /missing", "404"),
            (merged, "GET /show/a", "/show/{name}"),
            (merged, "GET /users/a", "/users/{user}"),
            (merged, "GET /missing", "200"),
            (nested, "GET /t/a%2F%7Bname%7D/b/show/c?d", "a/{name}"),
            (nested, "GET /t/%FF/b/show/c", "InvalidUtf8"),
            (nested, "GET /t/a/b/inner/7/c", "/t/{tenant}/{name}/inner/{id}"),
            (nested, "GET /others/a/missing", "tenant"),
            (nested, "GET /service/show/a", "/service/show/{name}"),
            (|routes, _| routes.fallback("no such page"), "GET /show/a", "/show/{name}"),
            (|routes, _| routes.fallback("no such page"), "GET /missing", "no such page"),
            (|_, others| others.reset_fallback(), "GET /missing", "404"),
            (|routes, _| routes.method_not_allowed_fallback("not so"), "POST /only-get", "not so"),
            (|routes, _| routes.route("/only-get", post("added")), "POST /only-get", "added"),
            (|routes, _| routes.layer(from_fn(observe)), "GET /bytes/3", "/bytes/{count}"),
        ];
        for (compose, line, expected) in cases {
            servers.assert_same(compose, line, "", expected).await;
        }

        let small_limit: Compose = |routes, _| routes.layer(DefaultBodyLimit::max(3));
        let no_limit: Compose = |routes, _| routes.layer(DefaultBodyLimit::disable());
        let limited_body: Compose = |routes, _| {
            routes.layer(map_request(async |request: Request| request.map(|body| Body::new(Limited::new(body, 3)))))
        };
        servers.assert_same(small_limit, "POST /take", "123", "200").await;
        servers.assert_same(small_limit, "POST /take", "1234", "413").await;
        servers.assert_same(limited_body, "POST /take", "1234", "413").await;
        servers.assert_same(no_limit, "POST /take", &"x".repeat(2_100_000), "2100000").await;
    });
}

#[test]
fn what_differs_from_plain_axum_shows_with_one_node() {
    crate::seeds([0]).run(async |sim| {
        let servers = Servers::start(&sim).await;
        let observed: Compose = |routes, _| routes.layer(from_fn(observe));
        let rewriting: Compose = |routes, _| {
            routes.layer(map_request(async |mut request: Request| {
                *request.uri_mut() = hyper::Uri::from_static("/status/204");
                request
            }))
        };
        let only_plain: Vec<(Compose, &str, &str)> = vec![
            (|routes, _| routes.layer(Extension(Mark)), "GET /show/a HTTP/1.1", "request marked: true"),
            (observed, "GET /mark HTTP/1.1", "response marked: true"),
            (observed, "HEAD /bytes/1000 HTTP/1.1", "content-length: 10"),
            (rewriting, "GET /show/a HTTP/1.1", "200 OK"),
            (AS_IT_IS, "GET /show/a HTTP/1.1\r\nx-swimring-a: 1", "x-swimring-a"),
            (|routes, _| Router::new().nest("/api", routes), "GET /api//show/a HTTP/1.1", "200 OK"),
            (AS_IT_IS, "CONNECT /status/404 HTTP/1.1", "404"),
        ];
        for (compose, head, text) in only_plain {
            let request = format!("{head}\r\n\r\n");
            let (plain, wrapped) = servers.ask(compose, async |connection| http1(connection, &request).await).await;
            assert!(plain.contains(text) && !wrapped.contains(text), "{plain}\n{wrapped}");
        }
    });
}
