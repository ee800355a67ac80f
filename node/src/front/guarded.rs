//! The connection of a client, as hyper reads it. It follows the framing of requests, ends heads that take too long, and closes so that the
//! client gets the last answer.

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

/// How long a client may take for the head of a request, from its first byte on.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const TOO_SLOW: &[u8] = b"HTTP/1.1 408 Request Timeout\r\nconnection: close\r\nx-swimring-outcome: not_executed\r\ncontent-length: 0\r\n\r\n";
/// How long a client may go on sending after the last answer. A connection that is closed with unread bytes is reset, and the client may
/// lose that answer.
const LINGER: Duration = Duration::from_secs(2);

/// What the requests of a connection share with it.
#[derive(Debug)]
pub(super) struct Progress {
    /// The place of the connection among those of all clients. A WebSocket keeps it.
    _place: OwnedSemaphorePermit,
    /// The same among the connections of its client.
    pub(super) client_permit: OnceLock<ClientPermit>,
    /// The request that has made this connection a WebSocket. It ends with the connection.
    pub(super) upgrade: OnceLock<Visit>,
    flaw: OnceLock<(u64, Flaw)>,
    /// Whether the bytes are no longer HTTP/1.
    is_other_protocol: AtomicBool,
    /// How many requests have begun, and how many of them are not answered completely.
    pub(super) begun: AtomicU64,
    pub(super) running: AtomicUsize,
    /// Whether the end of the connection marks the end of an answer, as with HTTP/1.0.
    ends_answer: AtomicBool,
    pub(super) logins: Logins,
}

/// A request runs until this is dropped.
#[derive(Debug)]
pub(super) struct Running(Arc<Progress>);

impl Progress {
    pub(super) fn new(place: OwnedSemaphorePermit) -> Arc<Self> {
        let (flaw, is_other_protocol, begun, running, ends_answer, logins) = Default::default();
        let (client_permit, upgrade) = Default::default();
        Arc::new(Self {
            _place: place,
            client_permit,
            upgrade,
            flaw,
            is_other_protocol,
            begun,
            running,
            ends_answer,
            logins,
        })
    }

    /// Counts the next request. Also says what is wrong with its framing.
    pub(super) fn begin(self: &Arc<Self>) -> (Running, Option<Flaw>) {
        let number = self.begun.fetch_add(1, Relaxed);
        self.running.fetch_add(1, Relaxed);
        (Running(Arc::clone(self)), self.flaw.get().filter(|(first, _)| *first <= number).map(|(_, flaw)| *flaw))
    }

    pub(super) fn note_other_protocol(&self) {
        self.is_other_protocol.store(true, Relaxed);
    }

    pub(super) fn note_close_delimited_answer(&self) {
        self.ends_answer.store(true, Relaxed);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Relaxed);
    }
}

/// The connection of a client, with any layers above TCP.
pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin {
    fn tcp(&self) -> &TcpStream;
}

impl Socket for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl Socket for tokio_rustls::server::TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }
}

impl<S: Socket> Socket for Pin<Box<TimeoutStream<S>>> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().tcp()
    }
}

pub(super) struct Guarded<S> {
    stream: S,
    framing: Framing,
    progress: Arc<Progress>,
    /// Runs while a head is incomplete. With the number of requests that had begun before.
    head_timer: Option<(u64, Pin<Box<Sleep>>)>,
    lingering: Option<Pin<Box<Sleep>>>,
    /// Whether closing the socket resets the connection.
    resets: bool,
}

impl<S: Socket> Guarded<S> {
    pub(super) fn new(stream: S, progress: Arc<Progress>) -> Self {
        Self { stream, framing: Framing::default(), progress, head_timer: None, lingering: None, resets: false }
    }

    /// Once a close-delimited answer begins, any end but a shutdown resets the connection. The client would take a regular end for the
    /// end of the answer. This also holds if the process is killed.
    fn prepare_write(&mut self) -> io::Result<()> {
        if !self.resets && self.progress.ends_answer.load(Relaxed) {
            set_socket_linger(self.stream.tcp(), Some(Duration::ZERO))?;
            self.resets = true;
        }
        Ok(())
    }

    /// Whether the client has taken too long for a head that the node waits for.
    fn poll_too_slow(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let begun = self.progress.begun.load(Relaxed);
        // After a flaw, the end of a head cannot be found any more.
        let is_waiting = self.framing.is_within_head() || self.framing.flaw().is_some();
        if !is_waiting || self.progress.running.load(Relaxed) > 0 {
            self.head_timer = None;
            return Poll::Pending;
        }
        self.head_timer.take_if(|(before, _)| *before != begun);
        self.head_timer.get_or_insert_with(|| (begun, Box::pin(sleep(HEAD_TIMEOUT)))).1.as_mut().poll(context)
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
        if self.progress.is_other_protocol.load(Relaxed) {
            return read;
        }
        if read.is_pending() {
            ready!(self.poll_too_slow(context));
            // No answer is being written, so this fits into the buffer of the socket.
            _ = Pin::new(&mut self.stream).poll_write(context, TOO_SLOW);
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        self.framing.follow(&buffer.filled()[before..]);
        if let Some(flaw) = self.framing.flaw() {
            self.progress.flaw.get_or_init(|| flaw);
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
                set_socket_linger(self.stream.tcp(), None)?;
            }
            ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
        }
        let mut discarded = [0; 8 << 10];
        while self.lingering.get_or_insert_with(|| Box::pin(sleep(LINGER))).as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            if ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer)).is_err() || buffer.filled().is_empty()
            {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
