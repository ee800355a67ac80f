//! Moves the bytes of one end of a long stream between the application and the transport.
//!
//! Each direction is a series of numbers of 4 bytes, little endian: the length of a chunk that follows, or one of the markers below. An end
//! closes the transport once it has sent everything and expects nothing more, so that neither node leaves while data is in flight.

use std::io;
use std::pin::pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring_forwarder::wire::LANE_BODY_BYTES_MAX;
use swimring_membership::Instant;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio_util::sync::CancellationToken;

use crate::bodies::{BodyReader, BodyWriter};
use crate::os::system::Clock;
use crate::transport::quic_runtime::expect_further_writes;

/// The sender has written everything.
const FINISHED: u32 = 0;
/// The sender has dropped its writer without finishing.
const CUT: u32 = u32::MAX;
/// The sender asks to end the stream.
const ENDING: u32 = u32::MAX - 1;

/// A QUIC stream, or one in memory if both ends are in this process.
pub(super) struct Transport {
    pub(super) send: Box<dyn AsyncWrite + Send + Unpin>,
    pub(super) recv: Box<dyn AsyncRead + Send + Unpin>,
}

impl Transport {
    pub(super) fn new(
        send: impl AsyncWrite + Send + Unpin + 'static,
        recv: impl AsyncRead + Send + Unpin + 'static,
    ) -> Self {
        Self { send: Box::new(send), recv: Box::new(recv) }
    }

    /// One end of a pipe in memory.
    pub(super) fn in_memory(end: DuplexStream) -> Self {
        let (recv, send) = tokio::io::split(end);
        Self::new(send, recv)
    }
}

/// What both directions of one end share.
pub(super) struct Pump {
    clock: Clock,
    ending: CancellationToken,
    /// Cancelled when the application gets no more data.
    received: CancellationToken,
    /// When the last chunk passed, in nanoseconds of the clock.
    active: AtomicU64,
}

impl Pump {
    pub(super) fn new(clock: Clock, ending: CancellationToken) -> Self {
        Self { active: AtomicU64::new(clock.now().as_nanos()), clock, ending, received: CancellationToken::new() }
    }

    /// Runs until the other end has closed the transport, or no chunk has passed for `idle`.
    pub(super) async fn run(&self, transport: Transport, to_app: BodyWriter, from_app: BodyReader, idle: Duration) {
        let sending = async {
            // After an error, what the other end has sent can still be read.
            _ = self.send(transport.send, from_app).await;
            std::future::pending().await
        };
        let idle_at = || Instant::from_nanos(self.active.load(Relaxed)) + idle;
        let idling = async {
            while self.clock.now() < idle_at() {
                self.clock.wait_until(idle_at()).await;
            }
        };
        tokio::select! {
            biased;
            () = sending => {}
            // The application learns of an error from its reader, which is cut off.
            _ = self.receive(transport.recv, to_app) => {}
            () = idling => {}
        }
    }

    async fn send(&self, mut send: impl AsyncWrite + Unpin, mut from_app: BodyReader) -> io::Result<()> {
        let mut has_asked_to_end = false;
        let mut is_sent = false;
        loop {
            tokio::select! {
                biased;
                () = self.ending.cancelled(), if !has_asked_to_end => {
                    has_asked_to_end = true;
                    send.write_u32_le(ENDING).await?;
                }
                () = self.received.cancelled(), if is_sent => return send.shutdown().await,
                chunk = from_app.chunk(), if !is_sent => {
                    let number = chunk.as_ref().map_or(CUT, |chunk| chunk.len() as u32);
                    let chunk = chunk.unwrap_or_default();
                    is_sent = chunk.is_empty();
                    expect_further_writes();
                    send.write_all(&[&number.to_le_bytes(), &*chunk].concat()).await?;
                    self.note_activity();
                }
            }
        }
    }

    async fn receive(&self, mut recv: impl AsyncRead + Unpin, to_app: BodyWriter) -> io::Result<()> {
        let mut to_app = Some(to_app);
        loop {
            let mut next = pin!(recv.read_u32_le());
            let is_over = async {
                if let Some(to_app) = &to_app {
                    to_app.closed().await;
                }
                self.received.cancel();
            };
            let number = tokio::select! {
                biased;
                () = is_over => next.await?,
                number = &mut next => number?,
            };
            match number {
                ENDING => self.ending.cancel(),
                CUT => to_app = None,
                FINISHED => {
                    if let Some(to_app) = to_app.take() {
                        _ = to_app.finish().await;
                    }
                }
                length if length as usize > LANE_BODY_BYTES_MAX => return Err(io::ErrorKind::InvalidData.into()),
                length => {
                    let mut chunk = vec![0; length as usize];
                    recv.read_exact(&mut chunk).await?;
                    if let Some(to_app) = &mut to_app
                        && to_app.write(chunk).await.is_ok()
                    {
                        self.note_activity();
                    }
                }
            }
        }
    }

    fn note_activity(&self) {
        self.active.store(self.clock.now().as_nanos(), Relaxed);
    }
}
