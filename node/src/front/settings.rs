//! The settings of a front door, and how each is read from text.

use std::borrow::Cow;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use hyper::header::HeaderName;
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{HeaderMap, Uri};
use ipnet::IpNet;

use crate::proxying::key_source::KeySource;

/// Longer times count as this one. Adding them to an instant could overflow.
const DURATION_MAX: Duration = Duration::from_secs(365 * 86_400);

/// What a front door does. Give all nodes the same `keys`, `session_cookie` and `session_header`. Times above a year count as a year.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FrontSettings {
    /// The application beside this node. Default: none, so all requests go to other nodes.
    pub app: Option<AppAddress>,
    /// The application is healthy while it answers `GET` for this path with 2xx or 3xx. Default: while it accepts connections.
    pub health: Option<HealthPath>,
    /// Where requests have their key. The first rule that finds one counts. Default: none.
    pub keys: Vec<KeyRule>,
    /// The cookie of the application's sessions. A request without a key goes to the instance that has set it. Default: none.
    pub session_cookie: Option<CookieName>,
    /// The header in which the application hands out sessions, and its clients send them back. Clients get its value with a pin in front,
    /// which the application never sees. Default: none.
    pub session_header: Option<SessionHeader>,
    /// The proxies whose `Forwarded` and `X-Forwarded-*` headers are passed on. Default: none.
    pub trusted_proxies: Vec<Network>,
    /// Whether each connection from `trusted_proxies` begins with a header of the PROXY protocol, version 1 or 2. The address in it then
    /// counts as that of the connection. Default: no.
    pub proxy_protocol: bool,
    /// Most connections of one client address, or one IPv6 /64 network, to this node. Trusted proxies are exempt. Default: no limit,
    /// because many users may share an address.
    pub client_connections_max: Option<usize>,
    /// The same for requests and WebSockets at once. Behind a trusted proxy, `X-Forwarded-For` names the client. Default: no limit.
    pub client_requests_max: Option<usize>,
    /// Whether each request is logged when it ends, at the level `INFO` with the target [`ACCESS_LOG_TARGET`](super::ACCESS_LOG_TARGET).
    /// Default: no.
    pub access_log: bool,
    /// How long requests may continue once their instance or this node leaves, or their key has moved. A shorter time cuts off long requests, a
    /// longer one slows deploys. Default: 30 s.
    pub drain: Duration,
    /// How long an instance may take to begin its response, once it has the whole request. Default: 5 min, for long polls.
    pub answer_timeout: Duration,
    /// Most requests and WebSockets at once at the application beside this node. WebSockets and event streams are refused once seven
    /// eighths are in use. Default: 16,384.
    pub requests_max: usize,
}

impl Default for FrontSettings {
    fn default() -> Self {
        Self {
            app: None,
            health: None,
            keys: Vec::new(),
            session_cookie: None,
            session_header: None,
            trusted_proxies: Vec::new(),
            proxy_protocol: false,
            client_connections_max: None,
            client_requests_max: None,
            access_log: false,
            drain: Duration::from_secs(30),
            answer_timeout: Duration::from_secs(300),
            requests_max: 16_384,
        }
    }
}

impl FrontSettings {
    /// The same settings with times that are safe to compute with.
    pub(super) fn bounded(self) -> Self {
        Self { drain: self.drain.min(DURATION_MAX), answer_timeout: self.answer_timeout.min(DURATION_MAX), ..self }
    }

    pub(super) fn has_sessions(&self) -> bool {
        self.session_cookie.is_some() || self.session_header.is_some()
    }

    pub(super) fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|network| network.contains(address))
    }
}

/// A text is not a valid setting. The message says what would be.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSetting(&'static str);

/// Where an application listens for plain HTTP: `HOST:PORT`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AppAddress(pub(super) Authority);

impl FromStr for AppAddress {
    type Err = InvalidSetting;

    fn from_str(text: &str) -> Result<Self, InvalidSetting> {
        let text = text.trim().to_ascii_lowercase();
        let address = text.strip_prefix("http://").unwrap_or(&text).trim_end_matches('/').parse::<Authority>().ok();
        let is_valid =
            |address: &Authority| address.port_u16() > Some(0) && !address.host().is_empty() && !text.contains('@');
        address
            .filter(is_valid)
            .map(Self)
            .ok_or(InvalidSetting("an application is reached over plain HTTP at HOST:PORT, such as 127.0.0.1:3000"))
    }
}

impl std::fmt::Display for AppAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The path of a health check, such as `/healthz`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HealthPath(pub(super) PathAndQuery);

impl FromStr for HealthPath {
    type Err = InvalidSetting;

    fn from_str(text: &str) -> Result<Self, InvalidSetting> {
        let path = Some(text.trim()).filter(|path| path.starts_with('/')).and_then(|path| path.parse().ok());
        path.map(Self).ok_or(InvalidSetting("a health check is a path that begins with /, such as /healthz"))
    }
}

/// The name of a cookie. Its letter case counts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CookieName(pub(super) String);

impl FromStr for CookieName {
    type Err = InvalidSetting;

    fn from_str(text: &str) -> Result<Self, InvalidSetting> {
        // The names of cookies and of headers allow the same characters.
        let name = HeaderName::from_bytes(text.trim().as_bytes()).map(|_| Self(text.trim().into()));
        name.map_err(|_| InvalidSetting("give the name of the cookie alone, such as connect.sid"))
    }
}

/// The name of a header that carries sessions, such as `Mcp-Session-Id`. It is displayed in lower case.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionHeader(pub(super) HeaderName);

impl FromStr for SessionHeader {
    type Err = InvalidSetting;

    fn from_str(text: &str) -> Result<Self, InvalidSetting> {
        let Ok(name) = text.trim().parse::<HeaderName>() else {
            return Err(InvalidSetting("give the name of the header alone, such as Mcp-Session-Id"));
        };
        match name.as_str() {
            "cookie" | "set-cookie" => Err(InvalidSetting("for a session in a cookie, use --session-cookie NAME")),
            "host" | "connection" | "upgrade" | "transfer-encoding" | "content-length" | "content-type" => {
                Err(InvalidSetting(
                    "HTTP needs this header unchanged; name the one that carries the application's sessions",
                ))
            }
            _ => Ok(Self(name)),
        }
    }
}

impl std::fmt::Display for SessionHeader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// An IP address, or a network such as `10.0.0.0/8`.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Network(IpNet);

impl Network {
    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }
}

impl FromStr for Network {
    type Err = InvalidSetting;

    fn from_str(text: &str) -> Result<Self, InvalidSetting> {
        let network = text.trim().parse().or_else(|_| text.trim().parse::<IpAddr>().map(IpNet::from));
        network.map(Self).map_err(|_| InvalidSetting("a proxy is an IP address, or a network such as 10.0.0.0/8"))
    }
}

/// Where a request has its key: `header:NAME`, `path:N` for the Nth segment of the path, or `query:NAME`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyRule(KeySource);

impl FromStr for KeyRule {
    type Err = InvalidSetting;

    fn from_str(text: &str) -> Result<Self, InvalidSetting> {
        let (kind, name) = text.split_once(':').map_or((text, ""), |(kind, name)| (kind, name.trim()));
        let source = match &*kind.trim().to_ascii_lowercase() {
            "header" => name.parse().ok().map(KeySource::Header),
            "path" => name.parse::<usize>().ok().and_then(|number| number.checked_sub(1)).map(KeySource::Segment),
            "query" if !name.is_empty() => Some(KeySource::Query(name.into())),
            "cookie" => {
                return Err(InvalidSetting(
                    "a cookie cannot be a key: the instance that makes it does not know which one owns its value, so most sessions would be \
                     lost; use --session-cookie NAME",
                ));
            }
            _ => None,
        };
        source.map(Self).ok_or(InvalidSetting(
            "a key is header:NAME, query:NAME, or path:N for the Nth segment of the path, from 1 on",
        ))
    }
}

impl KeyRule {
    /// The key of a request. Different ways to escape it give the same key.
    pub(super) fn find<'a>(&self, uri: &'a Uri, headers: &'a HeaderMap) -> Option<Cow<'a, [u8]>> {
        self.0.find(uri, headers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_same_however_it_is_escaped() {
        let headers = HeaderMap::from_iter([("x-room".parse().unwrap(), "a b".parse().unwrap())]);
        for (rule, uri, expected) in [
            (" Path: 2", "/rooms/a%20b/ws?x=1", Some("a b")),
            ("path:2", "//rooms//%61%20b", Some("a b")),
            ("path:2", "/rooms/", None),
            ("query:room", "/?broom=x&r%6Fom=a+b&room=c", Some("a b")),
            ("query:room", "/?room=", None),
            ("header:X-Room", "/", Some("a b")),
        ] {
            let uri = uri.parse().unwrap();
            assert_eq!(
                rule.parse::<KeyRule>().unwrap().find(&uri, &headers).as_deref(),
                expected.map(str::as_bytes),
                "{uri}"
            );
        }
        for invalid in ["path:0", "path", "query:", "header:a b", "cookie:sid", ""] {
            assert!(invalid.parse::<KeyRule>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn an_application_may_be_given_as_a_url() {
        for text in ["localhost:3000", " HTTP://LocalHost:3000/ "] {
            assert_eq!(text.parse::<AppAddress>().unwrap().to_string(), "localhost:3000");
        }
        for invalid in ["3000", ":3000", "a", "https://a:1", "a:1/path", "u@a:1"] {
            assert!(invalid.parse::<AppAddress>().is_err(), "{invalid}");
        }
    }
}
