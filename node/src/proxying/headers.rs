//! The headers of requests and responses: what a proxy has to read, remove and add (RFC 9110, section 7.6).

use hyper::header::{self, ACCEPT, CONNECTION, HeaderName, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Version};
use smallvec::SmallVec;

use super::pages::Problem;

/// Headers that servers and frameworks believe if they come from their proxy. A `*` stands for any ending.
const PROXY_HEADERS: [&str; 26] = [
    // The address of the client.
    "forwarded*",
    "x-forwarded*",
    "x-real-ip*",
    "client-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "true-client-ip",
    "cf-connecting-ip",
    "fastly-client-ip",
    "remote-addr",
    // The identity of the client.
    "remote-user",
    "ssl-client-*",
    "x-ssl-*",
    "x-client-cert",
    // The URL that the client has asked for.
    "script-name",
    "x-script-name",
    "path-info",
    "x-original-url",
    "x-original-uri",
    "x-original-forwarded-*",
    "x-rewrite-url",
    "x-scheme",
    "x-url-scheme",
    "front-end-https",
    // Whether the proxy sends files for the application.
    "x-sendfile-type",
    "x-accel-mapping",
];

/// The elements of a header that is a comma-separated list.
pub(crate) fn elements<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
    headers
        .get_all(name)
        .into_iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
}

pub(crate) fn has_element(headers: &HeaderMap, name: &HeaderName, wanted: &str) -> bool {
    elements(headers, name).any(|element| element.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Whether the `Content-Type` begins with `wanted`.
pub(crate) fn has_type(headers: &HeaderMap, wanted: &str) -> bool {
    let held = headers.get(header::CONTENT_TYPE).and_then(|held| held.as_bytes().get(..wanted.len()));
    held.is_some_and(|held| held.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// How a request is sent to its instance.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    Http,
    WebSocket,
    /// Needs an HTTP/2 connection to the instance.
    Grpc,
}

impl Protocol {
    pub(crate) fn of(head: &Parts, has_body: bool) -> Self {
        let upgrades =
            || has_element(&head.headers, &UPGRADE, "websocket") && has_element(&head.headers, &CONNECTION, "upgrade");
        match head.version {
            Version::HTTP_2
                if has_type(&head.headers, "application/grpc") && !has_type(&head.headers, "application/grpc-web") =>
            {
                Self::Grpc
            }
            Version::HTTP_11 if head.method == Method::GET && !has_body && upgrades() => Self::WebSocket,
            _ => Self::Http,
        }
    }
}

/// Whether the client of a request expects an event stream.
pub(crate) fn asks_for_events(method: &Method, headers: &HeaderMap) -> bool {
    method == Method::GET && has_element(headers, &ACCEPT, "text/event-stream")
}

/// Removes the hop-by-hop headers, and those for which `is_unwanted` holds.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let connection: Vec<&[u8]> =
        elements(headers, &CONNECTION).filter(|name| !name.eq_ignore_ascii_case(b"keep-alive")).collect();
    let is_removed = |name: &str| {
        is_hop_by_hop(name)
            || is_unwanted(name)
            || connection.iter().any(|named| named.eq_ignore_ascii_case(name.as_bytes()))
    };
    for name in names_where(headers, is_removed) {
        headers.remove(name);
    }
}

/// Removes the headers for which `is_unwanted` holds.
pub(crate) fn remove_where(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    for name in names_where(headers, is_unwanted) {
        headers.remove(name);
    }
}

fn names_where(headers: &HeaderMap, holds: impl Fn(&str) -> bool) -> SmallVec<[HeaderName; 4]> {
    headers.keys().filter(|name| holds(name.as_str())).cloned().collect()
}

/// Whether a header concerns one connection only, even if `Connection` does not name it.
pub(crate) fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "te"
            | "transfer-encoding"
            | "upgrade"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
    )
}

/// Whether a server may read a header's name as `pattern`. CGI, WSGI and PHP turn `-`, `.` and other signs into `_`.
fn reads_as(name: &str, pattern: &str) -> bool {
    let start = pattern.strip_suffix('*');
    let has_length = start.map_or(name.len() == pattern.len(), |start| name.len() >= start.len());
    let letters = name.bytes().map(|byte| if byte.is_ascii_alphanumeric() { byte } else { b'-' });
    has_length && letters.zip(start.unwrap_or(pattern).bytes()).all(|(held, wanted)| held == wanted)
}

/// Whether only a trusted proxy may send a header.
pub(crate) fn is_proxy_header(name: &str) -> bool {
    PROXY_HEADERS.iter().any(|pattern| reads_as(name, pattern))
}

/// Whether no client may send a header. Some programs take `Proxy` for their own proxy, or `Content_Length` for the length of the body.
pub(crate) fn is_reserved(name: &str) -> bool {
    let poses_as = |real| name != real && reads_as(name, real);
    name == "proxy" || reads_as(name, "x-swimring-*") || poses_as("content-length") || poses_as("transfer-encoding")
}

/// Whether a trailer of a request has to be removed. Some servers add trailers to the headers.
pub(crate) fn is_forbidden_trailer(name: &str) -> bool {
    is_reserved(name) || is_proxy_header(name)
}

pub(crate) fn add_upgrade(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

/// Says where the body of an HTTP/1.1 request ends, if it has no length.
pub(crate) fn add_framing(headers: &mut HeaderMap) {
    if !headers.contains_key(header::CONTENT_LENGTH) {
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

/// Removes the headers of a response that must not reach the client.
pub(crate) fn clean_response(headers: &mut HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(TRANSFER_ENCODING) {
        // hyper decodes chunks only. The client would get any other coding without its name.
        if !elements(headers, &TRANSFER_ENCODING).all(|coding| coding.eq_ignore_ascii_case(b"chunked")) {
            return Err(Problem::NoAnswer);
        }
        headers.remove(header::CONTENT_LENGTH);
    }
    // The application may have copied this header from another front door's response, so it says nothing about this request.
    remove_hop_by_hop(headers, |name| name == "x-swimring-outcome");
    Ok(())
}
