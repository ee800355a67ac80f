//! An HTTP client for the admin endpoint of a node on this machine. Uses one connection for each request.

use std::io::{self, ErrorKind};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

use anyhow::anyhow;
use futures_util::FutureExt;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::http::request::Builder;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use swimring::server::admin::AdminAddress;
use swimring_runtime::os::socket_directory;
use swimring_runtime::spawning::spawn;

/// A response of the admin endpoint, with its whole body.
pub(crate) struct FullResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// How long a node may take to answer. A process that is stopped (SIGSTOP) never does.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The error for a path that the node does not know.
pub(super) const UNKNOWN_COMMAND: &str = "the node runs an earlier release, which does not know this command";

/// The request was sent, and may have been carried out, but there was no complete response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unanswered {
    #[error("it was silent for {0:?}")]
    Silent(Duration),
    #[error(transparent)]
    CutOff(#[from] hyper::Error),
}

/// Sends a request to an admin endpoint, and waits for the response for at most `timeout`.
pub(crate) async fn ask(
    address: &AdminAddress,
    token: Option<&str>,
    method: Method,
    path: &str,
    body: Bytes,
    timeout: Duration,
) -> anyhow::Result<FullResponse> {
    let request = Request::builder().method(method).uri(path);
    send_request(address, token, request, body, timeout).await
}

/// Like [`ask`], for a request with headers of its own.
pub(crate) async fn send_request(
    address: &AdminAddress,
    token: Option<&str>,
    request: Builder,
    body: Bytes,
    timeout: Duration,
) -> anyhow::Result<FullResponse> {
    let asking = async {
        let (parts, body) = open(address, token, request, body).await?.into_parts();
        let body = body.collect().await.map_err(Unanswered::CutOff)?.to_bytes();
        Ok(FullResponse { status: parts.status, headers: parts.headers, body })
    };
    tokio::time::timeout(timeout, asking).await.map_err(|_| Unanswered::Silent(timeout))?
}

/// Sends a request, and returns the response as soon as its head has arrived.
pub(crate) async fn open(
    address: &AdminAddress,
    token: Option<&str>,
    request: Builder,
    body: Bytes,
) -> anyhow::Result<Response<Incoming>> {
    let host = match address {
        AdminAddress::Socket(_) => "localhost".to_owned(),
        AdminAddress::Tcp(address) => address.to_string(),
    };
    let mut request = request.header("host", host);
    if let Some(token) = token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let request = request.body(Full::new(body))?;
    match address {
        AdminAddress::Socket(path) => {
            socket_directory::check_length(path)?;
            let connected = tokio::net::UnixStream::connect(path).await;
            send(connected.map_err(|problem| explain_socket(path, problem))?, request).await
        }
        AdminAddress::Tcp(address) => {
            let connected = tokio::net::TcpStream::connect(address).await;
            send(connected.map_err(explain_port)?, request).await
        }
    }
}

/// Explains to an operator why no node answers at a socket.
fn explain_socket(path: &Path, problem: io::Error) -> anyhow::Error {
    let is_socket = || std::fs::metadata(path).is_ok_and(|held| held.file_type().is_socket());
    match problem.kind() {
        ErrorKind::NotFound => anyhow!("there is no such socket; a node prints the path of its own when it starts"),
        ErrorKind::ConnectionRefused if is_socket() => {
            anyhow!("no process listens at this socket: the node that made it has ended; start it again")
        }
        ErrorKind::ConnectionRefused => {
            anyhow!("this is not a socket; a node prints the path of its own when it starts")
        }
        ErrorKind::PermissionDenied => anyhow!("only the user that runs the node may use its socket"),
        _ => problem.into(),
    }
}

fn explain_port(problem: io::Error) -> anyhow::Error {
    match problem.kind() {
        ErrorKind::ConnectionRefused => {
            anyhow!("no process listens at this port; a node prints its admin endpoint when it starts")
        }
        _ => problem.into(),
    }
}

async fn send(
    stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> anyhow::Result<Response<Incoming>> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // Its errors also reach the request.
    spawn(connection.map(drop));
    Ok(sender.send_request(request).await.map_err(Unanswered::CutOff)?)
}
