//! The headers of requests and responses: what a proxy has to check, remove and add (RFC 9110, section 7.6).

use std::net::{IpAddr, SocketAddr};

use hyper::header::{
    self, CONNECTION, COOKIE, FORWARDED, HOST, HeaderName, HeaderValue, TE, TRANSFER_ENCODING, UPGRADE, VIA,
};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, Uri, Version};
use smallvec::SmallVec;

use super::pages::Problem;
use super::settings::FrontSettings;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// Names the proxies that a request has passed (RFC 8586). With `Via` in a request, nginx and others would not compress the response.
const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
const CDN_ID: &str = "swimring";
/// How often a request may pass a front door. An application that calls its own site often copies the headers of its request.
const PASSES_MAX: usize = 8;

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

/// The client of a connection, as the forwarding headers of its requests describe it.
#[derive(Debug)]
pub(super) struct Client {
    ip: IpAddr,
    address: HeaderValue,
    scheme: &'static str,
    /// The beginning of its element of `Forwarded`.
    forwarded: String,
    /// Whether it is a proxy whose forwarding headers are believed.
    is_trusted: bool,
}

impl Client {
    pub(super) fn new(ip: IpAddr, has_tls: bool, is_trusted: bool) -> Self {
        let scheme = if has_tls { "https" } else { "http" };
        let node = if ip.is_ipv6() { format!("\"[{ip}]\"") } else { ip.to_string() };
        let address = HeaderValue::try_from(ip.to_string()).expect("an address is printable");
        Self { ip, address, scheme, forwarded: format!("for={node};proto={scheme};host=\""), is_trusted }
    }

    /// The address from which a request comes: the last one on its way that is no trusted proxy. A client can make up earlier ones.
    pub(super) fn origin(&self, headers: &HeaderMap, settings: &FrontSettings) -> IpAddr {
        if !self.is_trusted {
            return self.ip;
        }
        let mut origin = self.ip;
        for address in elements(headers, &FORWARDED_FOR).rev().map_while(parse_address) {
            origin = address;
            if !settings.trusts(address) {
                break;
            }
        }
        origin
    }
}

/// Reads an element of `X-Forwarded-For`. Some proxies add the port.
fn parse_address(element: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(element).ok()?;
    let address = text.parse().or_else(|_| text.parse().map(|address: SocketAddr| address.ip()));
    Some(address.ok()?.to_canonical())
}

/// Whether the client of a prepared request uses HTTPS.
pub(super) fn is_https(headers: &HeaderMap) -> bool {
    has_element(headers, &FORWARDED_PROTO, "https")
}

/// How this node names itself in the `Via` of responses. The name reveals nothing about the node.
pub(super) struct Via(HeaderValue);

impl Via {
    pub(super) fn new(number: u64) -> Self {
        Self(HeaderValue::try_from(format!("1.1 swimring-{:08x}", number as u32)).expect("it is printable"))
    }
}

/// The elements of a header that is a comma-separated list.
fn elements<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
    headers
        .get_all(name)
        .into_iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
}

pub(super) fn has_element(headers: &HeaderMap, name: &HeaderName, wanted: &str) -> bool {
    elements(headers, name).any(|element| element.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Whether the `Content-Type` begins with `wanted`.
pub(super) fn has_type(headers: &HeaderMap, wanted: &str) -> bool {
    let held = headers.get(header::CONTENT_TYPE).and_then(|held| held.as_bytes().get(..wanted.len()));
    held.is_some_and(|held| held.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// How a request is sent to its instance.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Protocol {
    Http,
    WebSocket,
    /// Needs an HTTP/2 connection to the instance.
    Grpc,
}

impl Protocol {
    pub(super) fn of(head: &Parts, has_body: bool) -> Self {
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

/// Removes the hop-by-hop headers, and those for which `is_unwanted` holds.
fn remove_hop_by_hop(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let connection: Vec<&[u8]> =
        elements(headers, &CONNECTION).filter(|name| !name.eq_ignore_ascii_case(b"keep-alive")).collect();
    let is_removed = |name: &str| {
        is_hop_by_hop(name)
            || is_unwanted(name)
            || connection.iter().any(|named| named.eq_ignore_ascii_case(name.as_bytes()))
    };
    let names: SmallVec<[HeaderName; 4]> = headers.keys().filter(|name| is_removed(name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Whether a header concerns one connection only, even if `Connection` does not name it.
fn is_hop_by_hop(name: &str) -> bool {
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
fn is_proxy_header(name: &str) -> bool {
    PROXY_HEADERS.iter().any(|pattern| reads_as(name, pattern))
}

/// Whether no client may send a header. Some programs take `Proxy` for their own proxy, or `Content_Length` for the length of the body.
fn is_reserved(name: &str) -> bool {
    let poses_as = |real| name != real && reads_as(name, real);
    name == "proxy" || reads_as(name, "x-swimring-*") || poses_as("content-length") || poses_as("transfer-encoding")
}

/// Whether a trailer of a request has to be removed. Some servers add trailers to the headers.
pub(super) fn is_forbidden_trailer(name: &str) -> bool {
    is_reserved(name) || is_proxy_header(name)
}

/// The one host that a request is for.
fn host_of(head: &Parts) -> Result<HeaderValue, Problem> {
    let mut values = head.headers.get_all(HOST).into_iter();
    let header = values.next();
    let is_repeated = values.next().is_some();
    let is_missing = header.is_none() && head.version == Version::HTTP_11;
    if is_repeated || is_missing {
        return Err(Problem::Host);
    }
    let host = match (head.uri.authority(), header) {
        (Some(authority), _) => HeaderValue::from_str(authority.as_str()).map_err(|_| Problem::Host)?,
        (None, Some(header)) => header.clone(),
        (None, None) if head.version == Version::HTTP_10 => HeaderValue::from_static("localhost"),
        (None, None) => return Err(Problem::Host),
    };
    let is_valid = !host.as_bytes().contains(&b'@') && Authority::try_from(host.as_bytes()).is_ok();
    if is_valid { Ok(host) } else { Err(Problem::Host) }
}

/// Checks the client's request head, and rewrites it for the instance.
pub(super) fn prepare_request(
    head: &mut Parts,
    protocol: Protocol,
    has_body: bool,
    client: &Client,
) -> Result<(), Problem> {
    if head.method == Method::CONNECT {
        return Err(Problem::Method);
    }
    let host = host_of(head)?;
    let headers = &mut head.headers;
    let path = head
        .uri
        .path_and_query()
        .filter(|path| path.path().starts_with('/') || *path == "*" && head.method == Method::OPTIONS);
    let path = path.ok_or(Problem::Target)?.clone();
    if elements(headers, &CDN_LOOP).filter(|proxy| *proxy == CDN_ID.as_bytes()).count() >= PASSES_MAX {
        return Err(Problem::Loop);
    }
    let takes_trailers = has_element(headers, &TE, "trailers");
    // First, so that a client cannot name the headers below for removal.
    remove_hop_by_hop(headers, |name| is_reserved(name) || !client.is_trusted && is_proxy_header(name));
    headers.reserve(8);
    if head.version == Version::HTTP_2 {
        append(headers, COOKIE, "; ", None);
    }
    let forwarded = HeaderValue::from_bytes(&[client.forwarded.as_bytes(), host.as_bytes(), b"\""].concat())
        .map_err(|_| Problem::Host)?;
    append(headers, FORWARDED, ", ", Some(forwarded));
    append(headers, FORWARDED_FOR, ", ", Some(client.address.clone()));
    headers.entry(FORWARDED_PROTO).or_insert(HeaderValue::from_static(client.scheme));
    headers.entry(FORWARDED_HOST).or_insert_with(|| host.clone());
    append(headers, CDN_LOOP, ", ", Some(HeaderValue::from_static(CDN_ID)));
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if protocol == Protocol::Grpc {
        headers.remove(HOST);
        head.uri = Uri::builder()
            .scheme("http")
            .authority(host.as_bytes())
            .path_and_query(path)
            .build()
            .map_err(|_| Problem::Target)?;
        return Ok(());
    }
    headers.insert(HOST, host);
    if has_body && !headers.contains_key(header::CONTENT_LENGTH) {
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    if protocol == Protocol::WebSocket {
        add_upgrade(headers);
    }
    head.uri = path.into();
    head.version = Version::HTTP_11;
    Ok(())
}

/// Joins all values of a header, and a new one, into one line. Many applications read only one line.
fn append(headers: &mut HeaderMap, name: HeaderName, separator: &str, new: Option<HeaderValue>) {
    let mut values: Vec<&[u8]> = headers.get_all(&name).into_iter().map(HeaderValue::as_bytes).collect();
    let joined = if values.is_empty() {
        new
    } else {
        values.extend(new.as_ref().map(HeaderValue::as_bytes));
        HeaderValue::from_bytes(&values.join(separator.as_bytes())).ok()
    };
    if let Some(joined) = joined {
        headers.insert(&name, joined);
    }
}

pub(super) fn add_upgrade(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

/// Rewrites the headers of an instance's response for the client.
pub(super) fn prepare_response(headers: &mut HeaderMap, via: &Via) -> Result<(), Problem> {
    if headers.contains_key(TRANSFER_ENCODING) {
        // hyper decodes chunks only. The client would get any other coding without its name.
        if !elements(headers, &TRANSFER_ENCODING).all(|coding| coding.eq_ignore_ascii_case(b"chunked")) {
            return Err(Problem::NoAnswer);
        }
        headers.remove(header::CONTENT_LENGTH);
    }
    // The application may have copied this header from another front door's response, so it says nothing about this request.
    remove_hop_by_hop(headers, |name| name == "x-swimring-outcome");
    headers.append(VIA, via.0.clone());
    Ok(())
}
