//! The application's router at the owner of a key. It routes a request again, as if it were still inside the outer routers.

use std::any::Any;
use std::convert::Infallible;
use std::future::ready;
use std::mem::{replace, take};
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures_util::FutureExt;
use hyper::StatusCode;
use swimring_runtime::lock::Lock;
use swimring_runtime::telemetry::trace;
use tower::layer::layer_fn;
use tower::util::MapResponseLayer;
use tower::{Service, service_fn};
use tracing::{Instrument, Span};

use super::Owned;
use super::bodies::Withheld;
use super::context::{NestedRouters, RequestContext};
use crate::NodeId;
use crate::proxying::pages::Problem;

pub(super) struct Application {
    router: Router,
    /// The same, but its routes respond with 404. A route that the accepting node lacks would otherwise run without that node's
    /// route layers, such as a login check.
    fallbacks: Router,
    nested: NestedRouters,
}

/// The body of a response on its way out of the router. axum would add its length as a header, which the outer layers do not expect.
#[derive(Clone)]
struct HiddenBody(Arc<Lock<Body>>);

impl Application {
    pub(super) fn new(router: Router) -> Self {
        let router = router.layer(MapResponseLayer::new(hide_body));
        let not_found = layer_fn(|_route| service_fn(|_| ready(Ok::<_, Infallible>(StatusCode::NOT_FOUND))));
        let fallbacks = if router.has_routes() { router.clone().route_layer(not_found) } else { router.clone() };
        Self { router, fallbacks, nested: NestedRouters::default() }
    }

    pub(super) fn run(
        &self,
        mut request: Request,
        context: &RequestContext,
        owned: Owned,
    ) -> impl Future<Output = Response> + use<> {
        context.restore(&mut request, &self.nested);
        request.extensions_mut().insert(owned);
        let router = if context.is_for_fallback { &self.fallbacks } else { &self.router };
        router.clone().call(request).map(|Ok(response)| reveal_body(response))
    }
}

fn hide_body(mut response: Response) -> Response {
    let body = replace(response.body_mut(), Body::new(Withheld::UNKNOWN));
    response.extensions_mut().insert(HiddenBody(Arc::new(Lock::new(body))));
    response
}

fn reveal_body(mut response: Response) -> Response {
    if let Some(HiddenBody(body)) = response.extensions_mut().remove() {
        *response.body_mut() = take(&mut body.lock());
    }
    response
}

/// Runs a part of a forwarded request in the trace that it has at the node that has accepted it.
pub(super) fn traced<F: Future>(
    context: &RequestContext,
    accepted_by: NodeId,
    task: F,
) -> impl Future<Output = F::Output> + use<F> {
    let has_span = context.has_span;
    trace::within(&context.trace.0, async move {
        let span = if has_span { tracing::info_span!("request", %accepted_by) } else { Span::none() };
        task.instrument(span).await
    })
}

/// The message of a handler's panic.
pub(super) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    swimring_runtime::failures::panic_message(panic).unwrap_or("the handler has panicked")
}

/// Continues the panic of a handler at another node, so that the outer layers and the server see what they would see of a local one.
/// Returns only if that would abort this process.
pub(super) fn resume_panic(message: &str) -> Problem {
    if cfg!(panic = "unwind") {
        std::panic::resume_unwind(Box::new(message.to_owned()));
    }
    Problem::NoAnswer
}
