//! Connections in memory, so that the Redis port runs in the test kit, which has no TCP.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Shared, admit_plain, serve_until};
use crate::clients::context::Redis;

const BUFFER_BYTES: usize = 64 << 10;

/// One end of a connection.
#[derive(Debug)]
pub struct Pipe {
    bytes: DuplexStream,
    /// Exists until this end has closed its sending side.
    is_sending: Option<Arc<()>>,
    is_peer_sending: Weak<()>,
}

/// Where clients connect.
#[derive(Clone, Debug)]
pub struct Port(mpsc::UnboundedSender<Pipe>);

impl Port {
    /// Also returns the future that serves the clients until `ending` is cancelled, as [`serve_all`](super::serve_all) does.
    pub fn open(redis: Redis, ending: CancellationToken) -> (Self, impl Future<Output = ()> + Send) {
        let (port, arrivals) = mpsc::unbounded_channel();
        let serving = async move {
            let shared = Shared::new(redis, None);
            let connections = TaskTracker::new();
            serve_until(ending, &shared, &connections, accept(arrivals, &shared, &connections)).await;
        };
        (Self(port), serving)
    }

    /// The connection of a new client.
    ///
    /// # Errors
    /// If the port accepts no more clients.
    pub fn connect(&self) -> io::Result<Pipe> {
        let [near, far] = Pipe::pair();
        self.0.send(far).map_err(|_| ErrorKind::ConnectionRefused)?;
        Ok(near)
    }
}

async fn accept(mut arrivals: mpsc::UnboundedReceiver<Pipe>, shared: &Arc<Shared>, connections: &TaskTracker) {
    while let Some(pipe) = arrivals.recv().await {
        connections.spawn(admit_plain(pipe, Arc::clone(shared)));
    }
}

impl Pipe {
    fn pair() -> [Self; 2] {
        let (one, other) = duplex(BUFFER_BYTES);
        let of_one = Arc::new(());
        let of_other = Arc::new(());
        let seen_by_other = Arc::downgrade(&of_one);
        [
            Self { bytes: one, is_peer_sending: Arc::downgrade(&of_other), is_sending: Some(of_one) },
            Self { bytes: other, is_peer_sending: seen_by_other, is_sending: Some(of_other) },
        ]
    }

    /// Whether the other end sends nothing more. What it has sent may still be unread.
    pub fn has_peer_closed(&self) -> bool {
        self.is_peer_sending.strong_count() == 0
    }
}

impl AsyncRead for Pipe {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_read(context, into)
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.bytes).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        drop(self.is_sending.take());
        Pin::new(&mut self.bytes).poll_shutdown(context)
    }
}
