//! One request from its arrival to the end of its response: it counts against its client's limit, and gets a line in the access log.

use std::net::IpAddr;

use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode, Version};
use percent_encoding::{CONTROLS, percent_encode};
use tokio::time::Instant;

use super::client_limits::ClientPermit;
use super::guarded::ConnectionState;
use super::headers::Client;
use super::response_body::ResponseBody;
use super::{ACCESS_LOG_TARGET, Shared};
use crate::NodeId;
use crate::proxying::pages::Problem;

/// Longer values from a client are truncated in the log.
const TEXT_BYTES_MAX: usize = 512;

/// The request has ended when this is dropped.
#[derive(Debug)]
pub(super) struct Visit {
    client: IpAddr,
    _permit: Option<ClientPermit>,
    line: Option<Box<LogLine>>,
}

/// A line of the access log. It never has a query, a cookie or credentials.
#[derive(Debug)]
struct LogLine {
    began: Instant,
    method: String,
    host: String,
    path: String,
    version: Version,
    user_agent: String,
    instance: Option<String>,
    /// `None` if the client has gone before the response.
    status: Option<StatusCode>,
    problem: Option<Problem>,
    body_bytes: u64,
}

impl Visit {
    /// `head` must still be as the client has sent it.
    pub(super) fn begin(shared: &Shared, client: &Client, head: &Parts) -> Self {
        let line = shared.settings.access_log.then(|| Box::new(LogLine::new(head)));
        Self { client: client.origin(&head.headers, &shared.settings), _permit: None, line }
    }

    /// Counts the request against its client's limit.
    pub(super) fn admit(&mut self, shared: &Shared) -> Result<(), Problem> {
        self._permit = shared.client_requests.admit(self.client)?;
        Ok(())
    }

    pub(super) fn note_instance(&mut self, shared: &Shared, instance: NodeId) {
        if let Some(line) = &mut self.line {
            line.instance = shared.instances().name_of(instance);
        }
    }

    /// Lets the request last as long as the body of its response, or as its WebSocket.
    pub(super) fn end_with(
        mut self,
        response: &mut Response<ResponseBody>,
        problem: Option<Problem>,
        connection: &ConnectionState,
    ) {
        if let Some(line) = &mut self.line {
            line.status = Some(response.status());
            line.problem = problem;
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            connection.upgrade.get_or_init(|| self);
        } else {
            response.body_mut().visit = Some(self);
        }
    }

    pub(super) fn note_sent(&mut self, body_bytes: usize) {
        if let Some(line) = &mut self.line {
            line.body_bytes += body_bytes as u64;
        }
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        let Some(line) = &self.line else { return };
        tracing::info!(
            target: ACCESS_LOG_TARGET,
            client = %self.client,
            method = line.method,
            host = line.host,
            path = line.path,
            version = ?line.version,
            status = line.status.map(|status| status.as_u16()),
            bytes = line.body_bytes,
            ms = line.began.elapsed().as_millis() as u64,
            instance = line.instance,
            kind = line.problem.map(Problem::kind),
            user_agent = line.user_agent,
            "request"
        );
    }
}

impl LogLine {
    fn new(head: &Parts) -> Self {
        let header = |name| head.headers.get(name).map_or(&[][..], HeaderValue::as_bytes);
        let authority = head.uri.authority().map_or_else(|| header(HOST), |authority| authority.as_str().as_bytes());
        // A password may stand before the host, and a session ID after a semicolon in the path.
        let host = authority.rsplit(|byte| *byte == b'@').next().unwrap_or_default();
        let path = head.uri.path().split(';').next().unwrap_or_default();
        Self {
            began: Instant::now(),
            method: printable(head.method.as_str().as_bytes()),
            host: printable(host),
            path: printable(path.as_bytes()),
            version: head.version,
            user_agent: printable(header(USER_AGENT)),
            instance: None,
            status: None,
            problem: None,
            body_bytes: 0,
        }
    }
}

/// Truncates a value from a client, and percent-encodes all but printable ASCII.
fn printable(text: &[u8]) -> String {
    percent_encode(&text[..text.len().min(TEXT_BYTES_MAX)], CONTROLS).to_string()
}
