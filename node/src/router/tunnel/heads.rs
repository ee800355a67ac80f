//! Rewrites the head of a request for its connection in a tunnel.
//!
//! The nodes are one application, not a proxy and a server. So they add no forwarding headers, and keep those of a load balancer.

use hyper::header::{
    CONTENT_LENGTH, HOST, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, TE, TRANSFER_ENCODING,
};
use hyper::http::request::Parts;
use hyper::http::response;
use hyper::upgrade::OnUpgrade;
use hyper::{HeaderMap, Method, StatusCode, Uri, Version};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, percent_encode};
use swimring_membership::codec;

use crate::proxying::headers::{Protocol, add_framing, add_upgrade, has_element, is_hop_by_hop, remove_where};
use crate::proxying::pages::Problem;
use crate::router::context::RequestContext;

/// Carries the [`RequestContext`] from one node to another. Clients cannot send it, because its name is reserved.
pub(super) const CONTEXT: HeaderName = HeaderName::from_static("x-swimring-context");
/// The same for nodes of 0.1.3, which know only the address of the client.
const CLIENT: HeaderName = HeaderName::from_static("x-swimring-client");
/// Marks the response for a handler that has panicked, and has its message.
pub(super) const PANIC: HeaderName = HeaderName::from_static("x-swimring-panic");
/// The `Sec-WebSocket-Key` for clients of HTTP/2, which send none. It is no secret: it only shows that the server knows WebSockets.
const WEBSOCKET_KEY: HeaderValue = HeaderValue::from_static("c3dpbXJpbmcgcm91dGVyIQ==");

/// A client that asks for a WebSocket.
pub(in crate::router) struct ClientSocket {
    pub(super) upgrade: OnUpgrade,
    is_http2: bool,
}

impl ClientSocket {
    /// Takes the WebSocket that a request asks for. A request of HTTP/2 (RFC 8441) becomes one of HTTP/1.1.
    pub(in crate::router) fn take(head: &mut Parts, has_body: bool) -> Option<Self> {
        let upgrade = head.extensions.remove::<OnUpgrade>()?;
        let tunnelled = head.extensions.get::<hyper::ext::Protocol>();
        let is_http2 = head.method == Method::CONNECT && tunnelled.is_some_and(|name| name.as_str() == "websocket");
        if !is_http2 {
            return (Protocol::of(head, has_body) == Protocol::WebSocket).then_some(Self { upgrade, is_http2 });
        }
        let host = head.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
        if let Some(host) = host {
            head.headers.insert(HOST, host);
        }
        head.headers.insert(SEC_WEBSOCKET_KEY, WEBSOCKET_KEY);
        head.uri = head.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        head.method = Method::GET;
        head.version = Version::HTTP_11;
        Some(Self { upgrade, is_http2 })
    }

    /// Turns the cleaned head of a 101 into the response that this client expects.
    pub(super) fn accept(&self, head: &mut response::Parts) {
        head.headers.remove(CONTENT_LENGTH);
        if self.is_http2 {
            head.status = StatusCode::OK;
            head.headers.remove(SEC_WEBSOCKET_ACCEPT);
        } else {
            add_upgrade(&mut head.headers);
        }
    }

    /// Checks the response of a handler that has not upgraded. A client of HTTP/2 would take any success for an open WebSocket.
    pub(super) fn check_refusal(&self, head: &response::Parts) -> Result<(), Problem> {
        if self.is_http2 && head.status.is_success() { Err(Problem::NoAnswer) } else { Ok(()) }
    }
}

/// Removes what concerns only the client's connection. Afterwards the request is one of HTTP/1.1 or HTTP/2.
pub(super) fn prepare(head: &mut Parts, protocol: Protocol, has_body: bool) {
    let headers = &mut head.headers;
    let takes_trailers = has_element(headers, &TE, "trailers");
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    // The headers that `Connection` names stay. Otherwise a client could remove those that a layer has added.
    remove_where(headers, is_hop_by_hop);
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if head.version >= Version::HTTP_2 && head.uri.scheme().is_some() {
        head.version = Version::HTTP_2;
        return;
    }
    head.version = Version::HTTP_11;
    if protocol == Protocol::WebSocket {
        add_upgrade(headers);
    } else if has_body {
        add_framing(headers);
    }
}

pub(super) fn pack_context(context: &RequestContext, headers: &mut HeaderMap) {
    let mut bytes = Vec::new();
    codec::encode(context, &mut bytes);
    headers.insert(CONTEXT, escape(&bytes));
}

pub(super) fn pack_client(context: &RequestContext, headers: &mut HeaderMap) {
    if let Some(address) = context.client {
        headers.insert(CLIENT, HeaderValue::try_from(address.to_string()).expect("an address is printable"));
    }
}

/// The reverse of [`pack_context`] and [`pack_client`]. `None` if the context is not valid.
pub(super) fn unpack_context(headers: &mut HeaderMap) -> Option<RequestContext> {
    if let Some(packed) = headers.remove(CONTEXT) {
        return codec::decode_long(&unescape(&packed)).ok();
    }
    let mut context = RequestContext::default();
    context.client = headers.remove(CLIENT).and_then(|address| address.to_str().ok()?.parse().ok());
    Some(context)
}

pub(super) fn escape(bytes: &[u8]) -> HeaderValue {
    HeaderValue::try_from(percent_encode(bytes, NON_ALPHANUMERIC).to_string()).expect("it is printable")
}

pub(super) fn unescape(value: &HeaderValue) -> Vec<u8> {
    percent_decode(value.as_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::serving::{CROWDED, READY};
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn what_nodes_add_to_a_forwarded_request_stays_the_same() {
        assert_eq!([READY, CROWDED], [0, 1]);

        let mut context = RequestContext::default();
        context.client = Some(([10, 0, 0, 1], 4_000).into());
        let mut headers = HeaderMap::new();
        pack_client(&context, &mut headers);
        assert_eq!(headers["x-swimring-client"], "10.0.0.1:4000");
        assert_eq!(unpack_context(&mut headers).unwrap().client, context.client);
        pack_context(&context, &mut headers);
        assert_eq!(headers["x-swimring-context"], "%00%01%00%0A%00%00%01%FB%A0%0F%00%00%00%00%00");
        assert_eq!(unpack_context(&mut headers).unwrap().client, context.client);
        assert!(headers.is_empty());
    }
}
