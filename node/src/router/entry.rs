//! A request at the node that has accepted it: a layer on each route finds its key, and runs it here or forwards it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::routing::Route;
use bytes::Bytes;
use futures_util::future::{BoxFuture, Either};
use futures_util::{FutureExt, TryFutureExt};
use hyper::body::Body as _;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use tower::layer::layer_fn;
use tower::{Service, service_fn};

use super::Wrapped;
use super::context::{RequestContext, has_lost_empty_segment, is_untouched};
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

/// Marks the request that tells an [`Endpoint`] that it is a route. No handler gets that request.
#[derive(Copy, Clone)]
struct RouteNotice;

/// One route or fallback of the application.
struct Endpoint {
    route: Route,
    wrapped: Arc<Wrapped>,
    is_fallback: AtomicBool,
}

/// Returns a router with the same routes and fallbacks, which run at the owners of keys. `router` has its state, so axum applies
/// each layer at once.
pub(super) fn intercept(router: Router, wrapped: Arc<Wrapped>) -> Router {
    let router = router.layer(layer_fn(move |route| {
        let endpoint = Arc::new(Endpoint { route, wrapped: Arc::clone(&wrapped), is_fallback: AtomicBool::new(true) });
        service_fn(move |request| endpoint.answer(request))
    }));
    // Only a route layer can tell routes from fallbacks. It is not kept, because each layer slows all requests down.
    if router.has_routes() {
        drop(router.clone().route_layer(layer_fn(notify_route)));
    }
    router
}

fn notify_route(mut route: Route) -> Route {
    let mut notice = Request::new(Body::empty());
    notice.extensions_mut().insert(RouteNotice);
    route.call(notice).now_or_never();
    route
}

impl Endpoint {
    /// No async function, so that the future of a local request stays small.
    fn answer(&self, request: Request) -> impl Future<Output = Result<Response, Infallible>> + use<> {
        let (mut head, body) = request.into_parts();
        let is_fallback = self.is_fallback.load(Ordering::Relaxed);
        if is_fallback && head.extensions.get::<RouteNotice>().is_some() {
            self.is_fallback.store(false, Ordering::Relaxed);
            return Either::Right(respond_with(Response::default()));
        }
        let wrapped = Arc::clone(&self.wrapped);
        let key = wrapped.key_from.find(&head);
        if let Some(key) = &key {
            remove_where(&mut head.headers, is_reserved);
            let may_go_on = is_untouched(&head) && check(key, &head).is_ok();
            let Some(owned) = may_go_on.then(|| wrapped.ownership.claim(key)).flatten() else {
                return Either::Right(wrapped.reroute(key.clone(), head, body, is_fallback));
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

type Responding = BoxFuture<'static, Result<Response, Infallible>>;

fn respond_with(response: Response) -> Responding {
    Box::pin(std::future::ready(Ok(response)))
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
    fn reroute(self: Arc<Self>, key: Bytes, mut head: Parts, body: Body, is_for_fallback: bool) -> Responding {
        if has_lost_empty_segment(&head) || self.ownership.is_unknown_shard(&key) {
            return respond_with(StatusCode::NOT_FOUND.into_response());
        }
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
            return respond_with(problem.response(format));
        }
        let asked = Asked::new(Some(key.clone()), &head);
        let context = RequestContext::take(&mut head, is_for_fallback);
        let request = Box::new(KeyedRequest { key, protocol, head, context });
        Box::pin(async move {
            let answered = match socket {
                // Even to this node, so that the relay can close it between two frames.
                Some(socket) => Box::pin(self.tunnel_websocket(*request, socket)).await,
                None => self.forward(request, body).await,
            };
            match answered {
                Ok(answered) => Ok(self.relay(asked, answered)),
                Err(problem) => Ok(problem.response(format)),
            }
        })
    }
}
