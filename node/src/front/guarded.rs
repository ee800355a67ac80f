//! The connection of a client, as hyper reads it. It follows the framing of requests, ends heads that take too long, and closes so that the
//! client gets the last answer.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};

use super::framing::{Flaw, Framing};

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
    flaw: OnceLock<(u64, Flaw)>,
    /// Whether the bytes are no longer HTTP/1.
    is_other_protocol: AtomicBool,
    /// How many requests have begun, and how many of them are not answered completely.
    pub(super) begun: AtomicU64,
    pub(super) running: AtomicUsize,
    /// How many answers wait for the client to take a piece, by whether they began to in an even or an odd round of [`has_stalled`](Self::has_stalled).
    waiting: [AtomicUsize; 2],
    round: AtomicUsize,
}

/// A request runs until this is dropped.
#[derive(Debug)]
pub(super) struct Running(Arc<Progress>, Option<usize>);

impl Progress {
    pub(super) fn new(place: OwnedSemaphorePermit) -> Arc<Self> {
        let (flaw, is_other_protocol, begun, running, waiting, round) = Default::default();
        Arc::new(Self { _place: place, flaw, is_other_protocol, begun, running, waiting, round })
    }

    /// Counts the next request. Also says what is wrong with its framing.
    pub(super) fn begin(self: &Arc<Self>) -> (Running, Option<Flaw>) {
        let number = self.begun.fetch_add(1, Relaxed);
        self.running.fetch_add(1, Relaxed);
        (Running(Arc::clone(self), None), self.flaw.get().filter(|(first, _)| *first <= number).map(|(_, flaw)| *flaw))
    }

    /// Whether an answer has waited for the client since before the last call. Over HTTP/2, a client can do that without blocking its socket.
    pub(super) fn has_stalled(&self) -> bool {
        let earlier = (self.round.fetch_add(1, Relaxed) + 1) % 2;
        self.is_other_protocol.load(Relaxed) && self.waiting[earlier].load(Relaxed) > 0
    }

    pub(super) fn note_other_protocol(&self) {
        self.is_other_protocol.store(true, Relaxed);
    }
}

impl Running {
    /// Notes whether a piece of the answer waits for the client, or the answer for its instance.
    pub(super) fn note_waits_for_client(&mut self, waits: bool) {
        let Self(progress, since) = self;
        since.take().into_iter().for_each(|round| _ = progress.waiting[round].fetch_sub(1, Relaxed));
        *since = waits
            .then(|| progress.round.load(Relaxed) % 2)
            .inspect(|round| _ = progress.waiting[*round].fetch_add(1, Relaxed));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.note_waits_for_client(false);
        self.0.running.fetch_sub(1, Relaxed);
    }
}

pub(super) struct Guarded<S> {
    stream: S,
    framing: Framing,
    progress: Arc<Progress>,
    /// Runs while a head is incomplete. With the number of requests that had begun before.
    head_timer: Option<(u64, Pin<Box<Sleep>>)>,
    lingering: Option<Pin<Box<Sleep>>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Guarded<S> {
    pub(super) fn new(stream: S, progress: Arc<Progress>) -> Self {
        Self { stream, framing: Framing::default(), progress, head_timer: None, lingering: None }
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

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Guarded<S> {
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

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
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

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn a_connection_has_stalled_once_an_answer_has_waited_for_its_client_through_a_whole_round() {
        let progress = Progress::new(Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap());
        progress.note_other_protocol();
        let (mut slow, mut idle, mut stalled) = (progress.begin().0, progress.begin().0, progress.begin().0);
        idle.note_waits_for_client(true);
        idle.note_waits_for_client(false);
        for _ in 0..3 {
            slow.note_waits_for_client(true);
            assert!(!progress.has_stalled());
        }
        drop(slow);
        stalled.note_waits_for_client(true);
        assert_eq!([progress.has_stalled(), progress.has_stalled()], [false, true]);
    }
}
