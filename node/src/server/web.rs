//! Serves the HTTP connections of a listener: limits their number, and closes those that are idle or stalled.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use swimring_runtime::spawning::spawn;
use swimring_runtime::telemetry::{client_places, metrics};
use tokio::sync::Semaphore;
use tokio_io_timeout::TimeoutStream;
use tokio_util::sync::CancellationToken;

use super::http_idle::Usage;
use super::refusals::Refusals;
use crate::byte_stream::ByteStream;

/// Size of a connection's read buffer, and so the largest request head.
const BUFFER_BYTES_MAX: usize = 64 * 1_024;
/// The response to a client when too many connections are open.
const TOO_MANY: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\nretry-after: 1\r\n\
    content-length: 30\r\n\r\ntoo many connections are open\n";

/// Longer timeouts count as this one. Adding them to an instant could overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Limits for the connections of one listener.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct WebLimits {
    /// Most open connections.
    pub connections_max: usize,
    /// How long a client may take for its next request head, counted from the end of the previous response.
    /// Before the first response, and while more than half of the connections are in use, the limit is 75 s at most.
    pub head_timeout: Duration,
    /// How long a write to a client may make no progress.
    pub write_timeout: Duration,
}

impl Default for WebLimits {
    fn default() -> Self {
        Self {
            connections_max: 1_024,
            // Longer than load balancers keep idle connections: nginx 60 s, Google Cloud 600 s.
            head_timeout: Duration::from_secs(620),
            write_timeout: Duration::from_secs(30),
        }
    }
}

/// Serves connections until `ending` is cancelled. Returns once all responses that were in progress are complete.
pub async fn serve<L: Listener>(mut listener: L, router: Router, limits: WebLimits, ending: CancellationToken) {
    let server = Server::new(router, limits);
    while let Some((io, _)) = ending.run_until_cancelled(listener.accept()).await {
        server.admit(Box::new(io));
    }
    drop(listener);
    server.connections.shutdown().await;
}

/// The connections of one listener, whatever its type.
struct Server {
    router: Router,
    limits: WebLimits,
    http: http1::Builder,
    permits: Arc<Semaphore>,
    refusals: Refusals,
    connections: GracefulShutdown,
}

impl Server {
    fn new(router: Router, limits: WebLimits) -> Self {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(limits.head_timeout.min(TIMEOUT_MAX))
            .max_buf_size(BUFFER_BYTES_MAX);
        let permits = client_places::open("HTTP", limits.connections_max);
        Self { router, limits, http, permits, refusals: Refusals::new(), connections: GracefulShutdown::new() }
    }

    /// Serves a connection in a task, or refuses it.
    fn admit(&self, io: Box<dyn ByteStream>) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            metrics::http_refused("connections");
            // In a flood, the connection is closed without a response.
            _ = self.refusals.try_send(io, TOO_MANY);
            return;
        };
        let limits = self.limits;
        let mut io = TimeoutStream::new(io);
        io.set_write_timeout(Some(limits.write_timeout.min(TIMEOUT_MAX)));
        let usage = Usage::new();
        let service = usage.serve(self.router.clone());
        let connection = self.connections.watch(self.http.serve_connection(TokioIo::new(Box::pin(io)), service));
        let permits = Arc::clone(&self.permits);
        spawn(async move {
            let _permit = permit;
            // Errors are ignored, because they concern only the client of this connection.
            tokio::select! {
                _ = connection => {}
                () = usage.expired(limits.head_timeout, &permits, limits.connections_max) => {}
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::mpsc;

    use super::*;

    /// A listener whose connections are in memory.
    struct InMemory(mpsc::UnboundedReceiver<DuplexStream>);

    impl Listener for InMemory {
        type Io = DuplexStream;
        type Addr = ();

        async fn accept(&mut self) -> (DuplexStream, ()) {
            match self.0.recv().await {
                Some(io) => (io, ()),
                None => std::future::pending().await,
            }
        }

        fn local_addr(&self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Clients {
        connections: mpsc::UnboundedSender<DuplexStream>,
        ending: CancellationToken,
    }

    impl Clients {
        fn connect(&self) -> DuplexStream {
            let (near, far) = tokio::io::duplex(1_024);
            self.connections.send(far).unwrap();
            near
        }
    }

    fn serving(limits: WebLimits) -> Clients {
        let (connections, listener) = mpsc::unbounded_channel();
        let router =
            Router::new().route("/word", get(async || "word")).route("/long", get(async || vec![b'x'; 1 << 20]));
        let ending = CancellationToken::new();
        tokio::spawn(serve(InMemory(listener), router, limits, ending.clone()));
        Clients { connections, ending }
    }

    const LIMITS: WebLimits =
        WebLimits { connections_max: 1, head_timeout: Duration::from_secs(60), write_timeout: Duration::from_secs(60) };

    /// Reads until the peer closes.
    async fn read_all(io: &mut DuplexStream) -> String {
        let mut bytes = Vec::new();
        io.read_to_end(&mut bytes).await.unwrap();
        String::from_utf8(bytes).unwrap()
    }

    /// Sends a request, and reads up to the end of its response.
    async fn get_word(io: &mut DuplexStream) -> String {
        io.write_all(b"GET /word HTTP/1.1\r\nhost: here\r\n\r\n").await.unwrap();
        let mut response = String::new();
        while !response.ends_with("\r\n\r\nword") {
            let mut bytes = [0; 256];
            let read = io.read(&mut bytes).await.unwrap();
            assert!(read > 0, "{response}");
            response.push_str(std::str::from_utf8(&bytes[..read]).unwrap());
        }
        response
    }

    #[tokio::test]
    async fn the_largest_limits_mean_no_limit() {
        let clients = serving(WebLimits {
            connections_max: usize::MAX,
            head_timeout: Duration::MAX,
            write_timeout: Duration::MAX,
        });
        let mut io = clients.connect();
        io.write_all(b"GET /long HTTP/1.1\r\nhost: here\r\nconnection: close\r\n\r\n").await.unwrap();
        assert!(read_all(&mut io).await.len() > 1 << 20);
    }

    #[tokio::test]
    async fn a_connection_without_a_complete_request_is_closed() {
        let clients = serving(WebLimits { head_timeout: Duration::from_millis(20), ..LIMITS });
        for beginning in ["", "GET /word HTTP/1.1\r\nhost: "] {
            let mut slow = clients.connect();
            slow.write_all(beginning.as_bytes()).await.unwrap();
            read_all(&mut slow).await;
        }
        let mut idle = clients.connect();
        let response = get_word(&mut idle).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert_eq!(read_all(&mut idle).await, "", "a connection is also closed if it is idle after a response");
    }

    #[tokio::test]
    async fn a_connection_whose_client_does_not_read_is_closed() {
        let clients = serving(WebLimits { write_timeout: Duration::from_millis(20), ..LIMITS });
        let mut greedy = clients.connect();
        greedy.write_all(b"GET /long HTTP/1.1\r\nhost: here\r\n\r\n").await.unwrap();
        // The greedy client reads nothing until another client gets its permit.
        loop {
            let mut next = clients.connect();
            next.write_all(b"GET /word HTTP/1.1\r\nhost: here\r\nconnection: close\r\n\r\n").await.unwrap();
            if read_all(&mut next).await.starts_with("HTTP/1.1 200") {
                break;
            }
        }
        assert!(read_all(&mut greedy).await.len() < 1 << 20);
    }

    #[tokio::test]
    async fn a_response_in_progress_is_completed_at_shutdown() {
        let clients = serving(WebLimits { connections_max: 2, ..LIMITS });
        let mut idle = clients.connect();
        let mut served = clients.connect();
        get_word(&mut idle).await;
        served.write_all(b"GET /long HTTP/1.1\r\nhost: here\r\n\r\n").await.unwrap();
        served.read_exact(&mut [0; 100]).await.unwrap();
        clients.ending.cancel();
        assert_eq!(read_all(&mut idle).await, "");
        assert!(read_all(&mut served).await.len() >= 1 << 20);
    }

    #[tokio::test]
    async fn a_client_beyond_the_limit_gets_an_error_response() {
        let clients = serving(LIMITS);
        let mut first = clients.connect();
        get_word(&mut first).await;
        let refused = read_all(&mut clients.connect()).await;
        assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");
        let (_, body) = refused.split_once("\r\n\r\n").unwrap();
        assert_eq!(body, "too many connections are open\n");
        assert_eq!(body.len(), 30);
        get_word(&mut first).await;
    }

    #[tokio::test]
    async fn a_client_beyond_the_limit_that_sends_a_large_body_gets_the_response_as_well() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let limits = WebLimits { connections_max: 0, ..LIMITS };
        tokio::spawn(serve(listener, Router::new(), limits, CancellationToken::new()));
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"PUT /kv/k HTTP/1.1\r\nhost: here\r\ncontent-length: 16000000\r\n\r\n").await.unwrap();
        client.write_all(&vec![b'x'; 16_000_000]).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 503") && answer.ends_with("too many connections are open\n"), "{answer}");
    }
}
