//! The token that protects an admin endpoint on TCP, where file permissions cannot.

use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use swimring_runtime::credentials::certs::random;
use swimring_runtime::telemetry::metrics;

use crate::server::local_host;

/// Refuses the requests that need the token and lack it.
pub(super) fn guard(router: Router, token: String) -> Router {
    router.layer(middleware::from_fn(move |request: Request, next: Next| {
        let token = token.clone();
        async move {
            if is_allowed(&request, &token) {
                return next.run(request).await;
            }
            metrics::http_refused("token");
            denied()
        }
    }))
}

/// Writes a new token to a new file with mode 0600. Removes an existing file first.
pub(super) fn create(path: &Path) -> io::Result<String> {
    let mut bytes = [0; 32];
    random(&mut bytes);
    let token: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(token.as_bytes())?;
    Ok(token)
}

/// The paths that need no token: the dashboard, and the data that it shows without one. None of them reveals keys or values.
const OPEN: [&str; 5] = ["/", "/cluster", "/events", "/ring", "/ring/plan"];

/// Checks the token, and that the `Host` header names this machine. The latter stops web pages that reach this port by
/// DNS rebinding.
fn is_allowed(request: &Request, token: &str) -> bool {
    let bearer = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let given = bearer.and_then(|value| value.strip_prefix("Bearer ")).unwrap_or_default();
    let host = request.headers().get(header::HOST).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let name = local_host::without_port(host);
    let local = name == "localhost" || local_host::parse_address(name).is_some_and(|address| address.is_loopback());
    // The page has no token until its user gives it one.
    let is_open = request.method() == Method::GET && OPEN.contains(&request.uri().path());
    // The hashes are compared, because blake3 does that in constant time.
    local && (is_open || blake3::hash(given.as_bytes()) == blake3::hash(token.as_bytes()))
}

fn denied() -> Response {
    (StatusCode::UNAUTHORIZED, "the admin token is missing or wrong, or the host is not this machine\n").into_response()
}
