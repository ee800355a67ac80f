//! What the server and the outer routers have found out about a request, as a value that can travel to the owner of its key.
//!
//! axum keeps it in extensions. Some have private types, so this module reads them through extractors, and lets a router create them again.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::mem::take;
use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::{
    ConnectInfo, DefaultBodyLimit, FromRequestParts, MatchedPath, NestedPath, OriginalUri, RawPathParams, Request,
};
use axum::{RequestExt, Router};
use futures_util::FutureExt;
use hyper::Uri;
use hyper::body::Body as _;
use hyper::http::Extensions;
use hyper::http::request::Parts;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use swimring_membership::codec::Blob;
use swimring_runtime::lock::Lock;
use swimring_runtime::telemetry::trace;
use tower::{ServiceExt, service_fn};

use super::bodies::Withheld;

/// Most patterns of `Router::nest` whose routers are kept. Further ones are built for each request.
const PATTERNS_MAX: usize = 256;

/// The default is what a node of 0.1.3 means.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct RequestContext {
    /// The request has matched no route, so it has not passed the layers of `Router::route_layer`.
    pub(super) is_for_fallback: bool,
    pub(super) client: Option<SocketAddr>,
    /// `None` if it is the URI of the request.
    original_uri: Option<String>,
    nesting: Option<Nesting>,
    /// In bytes. `None`: the default of axum.
    body_limit: Option<u64>,
    /// Whether the request has a span of `tracing`.
    pub(super) has_span: bool,
    /// The W3C `traceparent` of its span in OpenTelemetry. Empty without one.
    pub(super) trace: Blob,
}

/// Where the wrapped router is nested.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Nesting {
    /// Such as `/t/{tenant}`.
    pattern: String,
    /// Such as `/t/acme`.
    path: String,
}

/// Whether the request has come straight from the server: no outer router or layer has changed its URI, or added an extension.
pub(super) fn is_untouched(head: &Parts) -> bool {
    let extensions = &head.extensions;
    // Each router adds the path parameters and the original URI.
    let expected = 2
        + usize::from(extensions.get::<MatchedPath>().is_some())
        + usize::from(extensions.get::<ConnectInfo<SocketAddr>>().is_some());
    extensions.len() == expected && changed_uri(head).is_none()
}

/// Whether `Router::nest` has removed an empty segment along with its prefix. It turns `/api//secret` into `/secret`, so the owner
/// would choose another route than the one that the outer layers have seen.
pub(super) fn has_lost_empty_segment(head: &Parts) -> bool {
    let count = |uri: &Uri| uri.path().as_bytes().windows(2).filter(|pair| pair == b"//").count();
    head.extensions.get::<NestedPath>().is_some()
        && changed_uri(head).is_some_and(|original| count(&original.0) > count(&head.uri))
}

fn changed_uri(head: &Parts) -> Option<&OriginalUri> {
    head.extensions.get::<OriginalUri>().filter(|original| original.0 != head.uri)
}

impl RequestContext {
    /// Removes all extensions of a request, and keeps what can travel.
    pub(super) fn take(head: &mut Parts, is_for_fallback: bool) -> Self {
        let mut context = Self {
            is_for_fallback,
            client: head.extensions.get::<ConnectInfo<SocketAddr>>().map(|client| client.0),
            has_span: !tracing::Span::current().is_none(),
            trace: Blob(trace::current_context().into()),
            ..Self::default()
        };
        if !is_untouched(head) {
            context.original_uri = changed_uri(head).map(|original| original.0.to_string());
            context.nesting = Nesting::of(head);
            context.body_limit = Some(body_limit(take(&mut head.extensions)));
        }
        head.extensions.clear();
        context
    }

    /// Gives a request the extensions that it would have on its way into the wrapped router.
    pub(super) fn restore(&self, request: &mut Request, nested: &NestedRouters) {
        let extensions = request.extensions_mut();
        if let Some(of_nesting) = self.nesting.as_ref().and_then(|nesting| nested.extensions(nesting)) {
            extensions.extend(of_nesting);
            extensions.remove::<OriginalUri>();
        }
        if let Some(original) = self.original_uri.as_ref().and_then(|uri| uri.parse().ok()) {
            extensions.insert(OriginalUri(original));
        }
        if let Some(client) = self.client {
            extensions.insert(ConnectInfo(client));
        }
        if let Some(limit) = self.body_limit {
            DefaultBodyLimit::max(limit.try_into().unwrap_or(usize::MAX)).apply(request);
        }
    }
}

/// A limited body of unknown length reports its limit as its upper bound.
fn body_limit(extensions: Extensions) -> u64 {
    let mut probe = Request::new(Body::new(Withheld::UNKNOWN));
    *probe.extensions_mut() = extensions;
    probe.into_limited_body().size_hint().upper().unwrap_or(u64::MAX)
}

impl Nesting {
    fn of(head: &mut Parts) -> Option<Self> {
        let pattern = head.extensions.get::<NestedPath>()?.as_str().to_owned();
        let path = match RawPathParams::from_request_parts(head, &()).now_or_never()? {
            Ok(parameters) => fill_in(&pattern, &parameters),
            // A parameter is not UTF-8, which the handler has to find too.
            Err(_) => head.extensions.get::<OriginalUri>()?.path().to_owned(),
        };
        Some(Self { pattern, path })
    }
}

/// The original URI would not do, because a layer may have rewritten it before the pattern matched.
fn fill_in(pattern: &str, parameters: &RawPathParams) -> String {
    let mut path = pattern.to_owned();
    for (name, value) in parameters {
        let encoded = utf8_percent_encode(value, NON_ALPHANUMERIC).to_string();
        path = path.replacen(&format!("{{{name}}}"), &encoded, 1);
    }
    path.replace("{{", "{").replace("}}", "}")
}

/// For each pattern, a router that responds with the extensions that axum gives to a service that is nested there.
#[derive(Default)]
pub(super) struct NestedRouters(Lock<BTreeMap<String, Router>>);

impl NestedRouters {
    fn extensions(&self, nesting: &Nesting) -> Option<Extensions> {
        // With a further segment, axum takes the pattern for the beginning of the matched path.
        let probe = Request::get(format!("{}/-", nesting.path)).body(Body::empty()).ok()?;
        let Ok(mut response) = self.router(&nesting.pattern).oneshot(probe).now_or_never()?;
        Some(take(response.extensions_mut()))
    }

    fn router(&self, pattern: &str) -> Router {
        let mut routers = self.0.lock();
        if let Some(router) = routers.get(pattern) {
            return router.clone();
        }
        let reflect = service_fn(async |mut request: Request| Ok::<_, Infallible>(take(request.extensions_mut())));
        let router = Router::new().without_v07_checks().nest_service(pattern, reflect);
        if routers.len() < PATTERNS_MAX {
            routers.insert(pattern.to_owned(), router.clone());
        }
        router
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec;

    use super::*;

    #[test]
    fn a_context_has_the_same_bytes_in_every_release() {
        let context = RequestContext {
            is_for_fallback: true,
            client: Some(([10, 0, 0, 1], 7).into()),
            original_uri: Some("/o".into()),
            nesting: Some(Nesting { pattern: "/{t}".into(), path: "/p".into() }),
            body_limit: Some(8),
            has_span: false,
            trace: Blob(b"t".into()),
        };
        let bytes = b"\x01\x01\0\x0a\0\0\x01\x07\x01\x02/o\x01\x04/{t}\x02/p\x01\x08\0\x01t";
        for context in [context, codec::decode(bytes).unwrap()] {
            let mut written = Vec::new();
            codec::encode(&context, &mut written);
            assert_eq!(written, bytes);
        }
    }
}
