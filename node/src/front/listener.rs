//! Accepts the connections of clients, limits them, and closes them when they are idle or the node stops.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_io_timeout::TimeoutStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::framing::HEAD_BYTES_MAX;
use super::guarded::{ConnectionState, Guarded, Socket};
use super::headers::Client;
use super::proxy::ClientConnection;
use super::{Shared, http2, proxy, proxy_protocol};
use crate::server::{Acceptor, HandshakeError, ServerCertificate, client_places, client_tcp};

/// Most connections of clients, WebSockets included. An idle one takes about 20 KiB.
const CONNECTIONS_MAX: usize = 32_768;
/// A connection is closed once no request has begun or run for this long, or up to 30 s longer. Load balancers in front usually close
/// theirs after 60 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a write to a client may make no progress.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an idle connection stays open when the node stops. Its client may be about to send a request.
const LAST_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait after accepting a connection has failed: too many files may be open.
const RETRY_AFTER: Duration = Duration::from_millis(100);

const TOO_MANY: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\nretry-after: 1\r\nx-swimring-outcome: not_executed\r\ncontent-length: 0\r\n\r\n";
const TOO_MANY_OF_CLIENT: &[u8] =
    b"HTTP/1.1 429 Too Many Requests\r\nconnection: close\r\nretry-after: 1\r\nx-swimring-outcome: not_executed\r\ncontent-length: 0\r\n\r\n";
const NEEDS_PROXY_HEADER: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 55\r\n\r\nthis port needs the PROXY protocol from a trusted peer\n";
const NEEDS_TLS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 22\r\n\r\nthis port needs HTTPS\n";

/// A socket on which a [`Door`](super::Door) accepts clients.
pub struct FrontListener {
    socket: TcpListener,
    tls: Option<Arc<Acceptor>>,
}

impl std::fmt::Debug for FrontListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FrontListener").field("socket", &self.socket).field("has_tls", &self.tls.is_some()).finish()
    }
}

impl FrontListener {
    /// For HTTP/1.1, and HTTP/2 with prior knowledge.
    pub fn plain(socket: TcpListener) -> Self {
        Self { socket, tls: None }
    }

    /// For HTTPS, with HTTP/2 or 1.1.
    pub fn tls(socket: TcpListener, certificate: &ServerCertificate) -> Self {
        Self { socket, tls: Some(Arc::new(Acceptor::new(certificate, &[b"h2", b"http/1.1"]))) }
    }

    async fn accept(self, shared: &Arc<Shared>, permits: &Arc<Semaphore>) {
        loop {
            let Ok((stream, address)) = self.socket.accept().await else {
                sleep(RETRY_AFTER).await;
                continue;
            };
            let Ok(permit) = Arc::clone(permits).try_acquire_owned() else {
                shared.counts.note_turned_away();
                turn_away(shared, stream, self.tls.is_some(), TOO_MANY);
                continue;
            };
            let address = address.ip().to_canonical();
            let state = ConnectionState::new(permit);
            if !admit_client(shared, address, &state) {
                turn_away(shared, stream, self.tls.is_some(), TOO_MANY_OF_CLIENT);
                continue;
            }
            client_tcp::prepare(&stream);
            shared.clients.spawn(serve_connection(Arc::clone(shared), stream, address, self.tls.clone(), state));
        }
    }
}

pub(super) async fn serve(shared: Arc<Shared>, listeners: Vec<FrontListener>, closing: CancellationToken) {
    let permits = client_places::open("front", CONNECTIONS_MAX);
    let accepting = join_all(listeners.into_iter().map(|listener| listener.accept(&shared, &permits)));
    closing.run_until_cancelled(accepting).await;
    shared.leaving.cancel();
    shared.closing.cancel();
    shared.clients.close();
    if timeout(shared.settings.drain + LAST_REQUEST_TIMEOUT, shared.clients.wait()).await.is_err() {
        tracing::warn!(
            connections = shared.clients.len(),
            "the time to drain is over: the node cuts off the requests of some clients"
        );
    }
    shared.instances().close_idle(true);
}

/// Waits until the node stops, and a client has had time for a last request.
async fn closed(shared: &Shared) {
    shared.closing.cancelled().await;
    sleep(LAST_REQUEST_TIMEOUT).await;
}

/// Counts a connection against the limit of its client. Returns false if the client is at its limit.
fn admit_client(shared: &Shared, address: IpAddr, connection: &ConnectionState) -> bool {
    let Ok(permit) = shared.client_connections.admit(address) else {
        shared.counts.note_turned_away();
        return false;
    };
    if let Some(permit) = permit {
        connection.client_permit.get_or_init(|| permit);
    }
    true
}

/// Closes a new connection with `response`. A TLS client could not read it, and gets none.
fn turn_away(shared: &Shared, stream: TcpStream, has_tls: bool, response: &'static [u8]) {
    if has_tls {
        return;
    }
    // In a flood, the connection is closed at once. The socket's buffer has room for the response.
    if let Err(stream) = shared.refusals.try_send(stream, response)
        && let Ok(mut stream) = stream.into_std()
    {
        // An error means that the client has gone.
        _ = std::io::Write::write(&mut stream, response);
    }
}

/// Returns whether the client sends a byte before the connection counts as idle or the node stops.
async fn await_first_byte(shared: &Shared, stream: &TcpStream) -> bool {
    let mut first = [0];
    tokio::select! {
        peeked = stream.peek(&mut first) => matches!(peeked, Ok(1)),
        () = sleep(IDLE_TIMEOUT) => false,
        () = closed(shared) => false,
    }
}

/// Reads the PROXY header and shakes hands for TLS, where configured, and then serves HTTP. No buffers are allocated before the first byte.
async fn serve_connection(
    shared: Arc<Shared>,
    mut stream: TcpStream,
    mut address: IpAddr,
    tls: Option<Arc<Acceptor>>,
    state: Arc<ConnectionState>,
) {
    let mut is_trusted = shared.settings.trusts(address);
    if is_trusted && shared.settings.proxy_protocol {
        if !await_first_byte(&shared, &stream).await {
            return;
        }
        let client = match Box::pin(proxy_protocol::read_client(&mut stream)).await {
            Ok(client) => client,
            Err(problem) => {
                tracing::debug!(%problem, proxy = %address, "a connection does not begin with a PROXY header");
                return turn_away(&shared, stream, tls.is_some(), NEEDS_PROXY_HEADER);
            }
        };
        // A TCP load balancer passes on the headers of its client, so they count only if that client is trusted too.
        is_trusted = client.is_some_and(|client| shared.settings.trusts(client));
        address = client.unwrap_or(address);
        if !admit_client(&shared, address, &state) {
            return turn_away(&shared, stream, tls.is_some(), TOO_MANY_OF_CLIENT);
        }
    }
    if !await_first_byte(&shared, &stream).await {
        return;
    }
    let client = Client::new(address, tls.is_some(), is_trusted);
    let Some(tls) = tls else { return Box::pin(serve_http(shared, Box::new(stream), client, state)).await };
    match Box::pin(tls.accept(stream)).await {
        Ok(stream) => Box::pin(serve_http(shared, Box::new(stream), client, state)).await,
        Err(HandshakeError::Plain(stream)) => {
            let mut stream = Box::new(Guarded::new(stream, state));
            _ = stream.write_all(NEEDS_TLS).await;
            _ = stream.shutdown().await;
        }
        // Not a warning: strangers cause these all day.
        Err(problem) => tracing::debug!(%problem, client = %address, "a TLS handshake has failed"),
    }
}

pub(super) async fn serve_http(
    shared: Arc<Shared>,
    stream: Box<dyn Socket + Send>,
    client: Client,
    state: Arc<ConnectionState>,
) {
    let mut builder = http2::server();
    // Larger than the longest request head, so that the proxy can explain what is wrong with one that is a little too long.
    builder.http1().max_buf_size(2 * HEAD_BYTES_MAX).header_read_timeout(None).preserve_header_case(true);
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(WRITE_TIMEOUT));
    let stream = TokioIo::new(Guarded::new(Box::pin(stream), Arc::clone(&state)));
    let service = {
        let shared = Arc::clone(&shared);
        let connection = Arc::new(ClientConnection { client, state: Arc::clone(&state) });
        service_fn(move |request| {
            proxy::answer(Arc::clone(&shared), Arc::clone(&connection), request).map(Ok::<_, Infallible>)
        })
    };
    let mut serving = pin!(builder.serve_connection_with_upgrades(stream, service));
    // In a task of its own, so that no request has to poll these timers.
    let mut ends = AbortOnDropHandle::new(tokio::spawn(idle_or_closed(shared, Arc::clone(&state)).boxed()));
    // An error concerns only this client, which has seen it.
    tokio::select! {
        biased;
        _ = &mut serving => return,
        _ = &mut ends => serving.as_mut().graceful_shutdown(),
    }
    tokio::select! {
        _ = serving => {}
        () = idle(&state) => {}
    }
}

async fn idle_or_closed(shared: Arc<Shared>, state: Arc<ConnectionState>) {
    tokio::select! {
        () = idle(&state) => {}
        () = closed(&shared) => {}
    }
}

/// Waits until no request has begun or run for [`IDLE_TIMEOUT`].
async fn idle(state: &ConnectionState) {
    let mut idle_for = Duration::ZERO;
    while idle_for < IDLE_TIMEOUT {
        let begun_before = state.requests_begun();
        let was_busy = state.is_busy();
        sleep(WRITE_TIMEOUT).await;
        if was_busy || state.requests_begun() != begun_before {
            idle_for = Duration::ZERO;
        } else {
            idle_for += WRITE_TIMEOUT;
        }
    }
}
