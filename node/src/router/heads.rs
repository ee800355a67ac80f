//! Rewrites the head of a request with a key, so that its handler sees the same whichever node has accepted it.
//!
//! The nodes are one application, not a proxy and a server. So they add no forwarding headers, and keep those of a load balancer.

use std::net::SocketAddr;

use axum::extract::ConnectInfo;
use hyper::header::{
    CONTENT_LENGTH, HOST, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, TE, TRANSFER_ENCODING,
};
use hyper::http::request::Parts;
use hyper::http::response;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, StatusCode, Uri, Version};

use crate::proxying::headers::{
    Protocol, add_framing, add_upgrade, has_element, is_hop_by_hop, is_reserved, remove_where,
};
use crate::proxying::pages::Problem;

/// Carries the address of the client from one node to another. Clients cannot send it, because its name is reserved.
const CLIENT: HeaderName = HeaderName::from_static("x-swimring-client");
/// The `Sec-WebSocket-Key` for clients of HTTP/2, which send none. It is no secret: it only shows that the server knows WebSockets.
const WEBSOCKET_KEY: HeaderValue = HeaderValue::from_static("c3dpbXJpbmcgcm91dGVyIQ==");

/// A client that asks for a WebSocket.
pub(super) struct ClientSocket {
    pub(super) upgrade: OnUpgrade,
    is_http2: bool,
}

impl ClientSocket {
    /// Takes the WebSocket that a request asks for. A request of HTTP/2 (RFC 8441) becomes one of HTTP/1.1.
    pub(super) fn take(head: &mut Parts, has_body: bool) -> Option<Self> {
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

/// Removes what concerns only the client's connection, and what no client may send. Afterwards the request is one of HTTP/1.1 or HTTP/2.
pub(super) fn prepare(head: &mut Parts, protocol: Protocol, has_body: bool) -> Result<(), Problem> {
    if head.method == Method::CONNECT {
        return Err(Problem::Method);
    }
    let client = head.extensions.remove::<ConnectInfo<SocketAddr>>();
    head.extensions.clear();
    if let Some(client) = client {
        head.extensions.insert(client);
    }

    let headers = &mut head.headers;
    let takes_trailers = has_element(headers, &TE, "trailers");
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    // The headers that `Connection` names stay. Otherwise a client could remove those that a layer has added.
    remove_where(headers, |name| is_hop_by_hop(name) || is_reserved(name));
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if head.version >= Version::HTTP_2 && head.uri.scheme().is_some() {
        head.version = Version::HTTP_2;
        return Ok(());
    }
    head.version = Version::HTTP_11;
    if protocol == Protocol::WebSocket {
        add_upgrade(headers);
    } else if has_body {
        add_framing(headers);
    }
    Ok(())
}

/// Moves the address of the client into a header, for the way to the owner.
pub(super) fn pack_client(head: &mut Parts) {
    if let Some(ConnectInfo(address)) = head.extensions.remove::<ConnectInfo<SocketAddr>>() {
        head.headers.insert(CLIENT, HeaderValue::try_from(address.to_string()).expect("an address is printable"));
    }
}

/// The reverse of [`pack_client`], for requests that come from a node.
pub(super) fn unpack_client(head: &mut Parts) {
    let header = head.headers.remove(CLIENT);
    if let Some(address) = header.and_then(|header| header.to_str().ok()?.parse::<SocketAddr>().ok()) {
        head.extensions.insert(ConnectInfo(address));
    }
}
