//! What the front door checks in a request head, and what it tells the application about the client.

use std::net::{IpAddr, SocketAddr};

use hyper::header::{COOKIE, FORWARDED, HOST, HeaderName, HeaderValue, TE, VIA};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, Uri, Version};

use super::framing::Flaw;
use super::settings::FrontSettings;
use crate::proxying::headers::{
    Protocol, add_framing, add_upgrade, clean_response, elements, has_element, is_proxy_header, is_reserved,
    remove_hop_by_hop,
};
use crate::proxying::pages::Problem;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// Names the proxies that a request has passed (RFC 8586). With `Via` in a request, nginx and others would not compress the response.
const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
const CDN_ID: &str = "swimring";
/// How often a request may pass a front door. An application that calls its own site often copies the headers of its request.
const PASSES_MAX: usize = 8;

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

impl From<Flaw> for Problem {
    fn from(flaw: Flaw) -> Self {
        match flaw {
            Flaw::LongHead => Self::LongHead,
            Flaw::BareLineFeed => Self::BareLineFeed,
            Flaw::UnclearLength => Self::UnclearLength,
        }
    }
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
    if has_body {
        add_framing(headers);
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

/// Rewrites the headers of an instance's response for the client.
pub(super) fn prepare_response(headers: &mut HeaderMap, via: &Via) -> Result<(), Problem> {
    clean_response(headers)?;
    headers.append(VIA, via.0.clone());
    Ok(())
}
