//! Protects loopback listeners from DNS rebinding: a web page can point its own name at 127.0.0.1, and then use the listener as if it
//! were its own server. The `Host` header still has the name of the page.

use std::net::{IpAddr, SocketAddr};

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use swimring_runtime::telemetry::metrics;

/// Refuses requests for the host names of web pages if `address`, where `router` is served, is a loopback address.
pub fn guard(router: Router, address: SocketAddr) -> Router {
    if !address.ip().is_loopback() {
        return router;
    }
    router.layer(middleware::from_fn(async |request: Request, next: Next| {
        let host = request.headers().get(header::HOST).map(|host| host.to_str().unwrap_or("."));
        if host.is_none_or(is_local) { next.run(request).await } else { refused() }
    }))
}

/// Whether no page on the web can have this name: it is an address, or belongs to no domain.
fn is_local(host: &str) -> bool {
    let name = without_port(host);
    let domain = name.strip_suffix('.').unwrap_or(name);
    !domain.contains('.') || domain.to_ascii_lowercase().ends_with(".localhost") || parse_address(name).is_some()
}

pub(super) fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    }
}

/// Parses an IP address, which may be in brackets.
pub(super) fn parse_address(name: &str) -> Option<IpAddr> {
    name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name).parse().ok()
}

fn refused() -> Response {
    metrics::http_refused("host");
    let text = "nothing was done: this port is only for its own machine, so the Host header has to be localhost or an address; \
        a proxy can set it\n";
    (StatusCode::MISDIRECTED_REQUEST, text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_a_web_page_can_have_are_not_local() {
        for host in ["localhost", "LOCALHOST:8080", "127.0.0.1:8080", "[::1]:8080", "[::1]", "a.localhost", "node", ""]
        {
            assert!(is_local(host), "{host}");
        }
        for host in ["evil.example", "evil.example:8080", "127.0.0.1.evil.example", "localhost.evil.example.", "a.b:x"]
        {
            assert!(!is_local(host), "{host}");
        }
    }
}
