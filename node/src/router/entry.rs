//! A request at the node that has accepted it: a layer on each route finds its key, and runs it here or forwards it.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::Route;
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::future::Either;
use futures_util::{FutureExt, TryFutureExt};
use hyper::Method;
use hyper::body::Body as _;
use hyper::http::request::Parts;
use tower::layer::layer_fn;
use tower::{Service, service_fn};

use super::Wrapped;
use super::context::{RequestContext, is_untouched};
use super::responses::{Answered, Asked};
use super::tunnel::ClientSocket;
use crate::proxying::headers::{Protocol, is_reserved, remove_where};
use crate::proxying::pages::{ErrorFormat, Problem};
use crate::ring::KEY_BYTES_MAX;

/// A request on its way to the owner of its key, without its body.
pub(super) struct KeyedRequest {
    pub(super) key: Bytes,
    pub(super) protocol: Protocol,
    /// Without extensions.
    pub(super) head: Parts,
    pub(super) context: RequestContext,
}

/// Marks a request that has matched a route, and not a fallback.
#[derive(Copy, Clone)]
struct Routed;

/// One route or fallback of the application.
struct Endpoint {
    route: Route,
    wrapped: Arc<Wrapped>,
}

/// Returns a router with the same routes and fallbacks, which run at the owners of keys.
pub(super) fn intercept(router: Router, wrapped: Arc<Wrapped>) -> Router {
    let router = router.layer(layer_fn(move |route| {
        let endpoint = Arc::new(Endpoint { route, wrapped: Arc::clone(&wrapped) });
        service_fn(move |request| endpoint.answer(request))
    }));
    if router.has_routes() { router.route_layer(Extension(Routed)) } else { router }
}

impl Endpoint {
    /// No async function, so that the future of a local request stays small.
    fn answer(&self, request: Request) -> impl Future<Output = Result<Response, Infallible>> + use<> {
        let wrapped = Arc::clone(&self.wrapped);
        let (mut head, body) = request.into_parts();
        let is_for_fallback = head.extensions.remove::<Routed>().is_none();
        let key = wrapped.key_from.find(&head);
        if let Some(key) = &key {
            remove_where(&mut head.headers, is_reserved);
            let may_go_on = is_untouched(&head) && check(key, &head).is_ok();
            let Some(owned) = may_go_on.then(|| wrapped.ownership.claim(key)).flatten() else {
                return Either::Right(wrapped.reroute(key.clone(), head, body, is_for_fallback).map(Ok).boxed());
            };
            head.extensions.insert(owned);
        }
        let asked = Asked::new(key, &head);
        let running = self.route.clone().call(Request::from_parts(head, body));
        Either::Left(running.map_ok(move |response| {
            let owner = wrapped.ownership.node.id();
            wrapped.relay(asked, Answered { owner, response })
        }))
    }
}

fn check(key: &[u8], head: &Parts) -> Result<(), Problem> {
    if key.len() > KEY_BYTES_MAX {
        return Err(Problem::LongKey);
    }
    if head.method == Method::CONNECT {
        return Err(Problem::Method);
    }
    Ok(())
}

impl Wrapped {
    /// Takes a request off its route, and gives it to the router at the owner of its key. That can be this node, if the request
    /// has something that would not reach another one.
    async fn reroute(self: Arc<Self>, key: Bytes, mut head: Parts, body: Body, is_for_fallback: bool) -> Response {
        let has_body = !body.is_end_stream();
        let socket = ClientSocket::take(&mut head, has_body);
        let protocol = match Protocol::of(&head, has_body) {
            _ if socket.is_some() => Protocol::WebSocket,
            // The server cannot upgrade this connection.
            Protocol::WebSocket => Protocol::Http,
            other => other,
        };
        let format = ErrorFormat::of(protocol, &head.headers);
        if let Err(problem) = check(&key, &head) {
            return problem.response(format);
        }
        let asked = Asked::new(Some(key.clone()), &head);
        let context = RequestContext::take(&mut head, is_for_fallback);
        let request = KeyedRequest { key, protocol, head, context };
        let answered = if let Some(socket) = socket {
            // Even to this node, so that the relay can close it between two frames.
            Box::pin(self.tunnel_websocket(request, socket)).await
        } else if let Some(owned) = self.ownership.claim(&request.key) {
            Ok(self.run_here(request, body, owned).await)
        } else {
            self.forward(request, body).await
        };
        match answered {
            Ok(answered) => self.relay(asked, answered),
            Err(problem) => problem.response(format),
        }
    }
}
