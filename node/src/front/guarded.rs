//! Wraps the socket of a client for hyper. It checks the framing of requests, times out slow request heads, and closes the socket so
//! that the client gets the last response.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};
use tokio_io_timeout::TimeoutStream;

use super::client_limits::ClientPermit;
use super::framing::{Flaw, Framing};
use super::logins::Logins;
use super::visit::Visit;

/// How long a client may take for a request head, from its first byte on.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const TOO_SLOW: &[u8] = b"HTTP/1.1 408 Request Timeout\r\nconnection: close\r\nx-swimring-outcome: not_executed\r\ncontent-length: 0\r\n\r\n";
/// How long a client may continue sending after the last response. A connection that is closed with unread bytes is reset, and the client may
/// lose that response.
const LINGER: Duration = Duration::from_secs(2);

/// The state that the socket of a client shares with its requests.
#[derive(Debug)]
pub(super) struct ConnectionState {
    /// Counts against the limit of all connections. A WebSocket keeps it.
    _permit: OwnedSemaphorePermit,
    /// Counts against the limit of this client's connections.
    pub(super) client_permit: OnceLock<ClientPermit>,
    /// The request that has made this connection a WebSocket. It ends with the connection.
    pub(super) upgrade: OnceLock<Visit>,
    /// The number of the first request with a flaw, and that flaw.
    flaw: OnceLock<(u64, Flaw)>,
    /// Whether the bytes are no longer HTTP/1.
    is_other_protocol: AtomicBool,
    begun: AtomicU64,
    /// How many requests are not answered completely.
    running: AtomicUsize,
    /// Whether the end of the connection marks the end of a response, as with HTTP/1.0.
    is_close_delimited: AtomicBool,
    pub(super) logins: Logins,
}

/// A request runs until this is dropped.
#[derive(Debug)]
pub(super) struct Running(Arc<ConnectionState>);

impl ConnectionState {
    pub(super) fn new(permit: OwnedSemaphorePermit) -> Arc<Self> {
        Arc::new(Self {
            _permit: permit,
            client_permit: OnceLock::new(),
            upgrade: OnceLock::new(),
            flaw: OnceLock::new(),
            is_other_protocol: AtomicBool::new(false),
            begun: AtomicU64::new(0),
            running: AtomicUsize::new(0),
            is_close_delimited: AtomicBool::new(false),
            logins: Logins::default(),
        })
    }

    /// Counts the next request. Also returns the flaw in its framing, or in that of an earlier request.
    pub(super) fn begin_request(self: &Arc<Self>) -> (Running, Option<Flaw>) {
        let number = self.begun.fetch_add(1, Relaxed);
        self.running.fetch_add(1, Relaxed);
        let flaw = match self.flaw.get() {
            Some(&(first_flawed, flaw)) if first_flawed <= number => Some(flaw),
            _ => None,
        };
        (Running(Arc::clone(self)), flaw)
    }

    pub(super) fn requests_begun(&self) -> u64 {
        self.begun.load(Relaxed)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running.load(Relaxed) > 0
    }

    pub(super) fn note_other_protocol(&self) {
        self.is_other_protocol.store(true, Relaxed);
    }

    pub(super) fn note_close_delimited_response(&self) {
        self.is_close_delimited.store(true, Relaxed);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Relaxed);
    }
}

/// The connection of a client, with any layers above TCP.
pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin {
    /// `None` in a simulation.
    fn tcp(&self) -> Option<&TcpStream>;
}

impl Socket for TcpStream {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Socket for tokio_rustls::server::TlsStream<TcpStream> {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self.get_ref().0)
    }
}

impl Socket for Box<dyn Socket + Send> {
    fn tcp(&self) -> Option<&TcpStream> {
        self.as_ref().tcp()
    }
}

impl<S: Socket> Socket for Pin<Box<TimeoutStream<S>>> {
    fn tcp(&self) -> Option<&TcpStream> {
        self.get_ref().tcp()
    }
}

/// Runs while a request head is incomplete.
struct HeadTimer {
    /// How many requests had begun when the timer started. The next head gets a new timer.
    begun: u64,
    sleep: Pin<Box<Sleep>>,
}

pub(super) struct Guarded<S> {
    stream: S,
    framing: Framing,
    state: Arc<ConnectionState>,
    head_timer: Option<HeadTimer>,
    lingering: Option<Pin<Box<Sleep>>>,
    /// Whether closing the socket resets the connection.
    resets: bool,
}

impl<S: Socket> Guarded<S> {
    pub(super) fn new(stream: S, state: Arc<ConnectionState>) -> Self {
        Self { stream, framing: Framing::default(), state, head_timer: None, lingering: None, resets: false }
    }

    /// Once a close-delimited response begins, any end but a shutdown resets the connection, even if the process is killed. The client
    /// would take a regular end for the end of the response.
    fn prepare_write(&mut self) -> io::Result<()> {
        if !self.resets && self.state.is_close_delimited.load(Relaxed) {
            self.set_linger(Some(Duration::ZERO))?;
            self.resets = true;
        }
        Ok(())
    }

    fn set_linger(&self, linger: Option<Duration>) -> io::Result<()> {
        let Some(socket) = self.stream.tcp() else { return Ok(()) };
        Ok(set_socket_linger(socket, linger)?)
    }

    /// Ready once the client has taken too long for a request head that the node waits for.
    fn poll_too_slow(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let begun = self.state.requests_begun();
        // After a flaw, the end of a head cannot be found any more.
        let is_waiting = self.framing.is_within_head() || self.framing.flaw().is_some();
        if !is_waiting || self.state.is_busy() {
            self.head_timer = None;
            return Poll::Pending;
        }
        self.head_timer.take_if(|timer| timer.begun != begun);
        let timer = self.head_timer.get_or_insert_with(|| HeadTimer { begun, sleep: Box::pin(sleep(HEAD_TIMEOUT)) });
        timer.sleep.as_mut().poll(context)
    }
}

impl<S: Socket> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if self.state.is_other_protocol.load(Relaxed) {
            return read;
        }
        if read.is_pending() {
            ready!(self.poll_too_slow(context));
            // No response is being written, so this fits into the buffer of the socket.
            _ = Pin::new(&mut self.stream).poll_write(context, TOO_SLOW);
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        self.framing.follow(&buffer.filled()[before..]);
        if let Some(flaw) = self.framing.flaw() {
            self.state.flaw.get_or_init(|| flaw);
        }
        read
    }
}

impl<S: Socket> AsyncWrite for Guarded<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.prepare_write()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.prepare_write()?;
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.lingering.is_none() {
            if self.resets {
                self.set_linger(None)?;
            }
            ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
        }
        let mut discarded = [0; 8 << 10];
        while self.lingering.get_or_insert_with(|| Box::pin(sleep(LINGER))).as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            let read = ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
