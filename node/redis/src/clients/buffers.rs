//! Keeps the long commands and unsent replies of all clients within their part of the memory budget.
//!
//! While they take less than half of it, all clients read. Above that, they take turns to complete their commands, which frees memory.
//! A client that finds all of it taken is refused.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use swimring_values::store::{ClientMemory, Store};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

/// A client loses its turn if it sends nothing for so long.
const SILENCE_MAX: Duration = Duration::from_millis(100);
/// How much is read at least, if it has arrived.
const READ_BYTES_MIN: usize = 4 << 10;

/// The last answer of a client whose command was dropped.
pub(super) const NO_ROOM: &str =
    "OOM the command has not run: the buffers of clients take their whole part of --memory";

/// What the clients of a node share.
#[derive(Default)]
pub(super) struct Buffers {
    memory: Arc<ClientMemory>,
    /// `None`: the node has no budget.
    bytes_max: Option<usize>,
    turn: Arc<Mutex<()>>,
}

impl Buffers {
    pub(super) fn of(store: &Store) -> Self {
        Self { memory: store.client_memory(), bytes_max: store.client_bytes_max(), turn: Arc::default() }
    }
}

/// One client's part of the buffers.
pub(super) struct Share {
    buffers: Arc<Buffers>,
    bytes: usize,
    turn: Option<OwnedMutexGuard<()>>,
}

/// How a read has ended.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Received {
    /// Or nothing yet.
    More,
    NoRoom,
    End,
}

impl Received {
    pub(super) fn of(read: std::io::Result<usize>) -> Self {
        if matches!(read, Ok(1..)) { Self::More } else { Self::End }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
        self.buffers.memory.connections.fetch_sub(1, Relaxed);
    }
}

impl Share {
    pub(super) fn new(buffers: Arc<Buffers>) -> Self {
        buffers.memory.connections.fetch_add(1, Relaxed);
        Self { buffers, bytes: 0, turn: None }
    }

    /// Whatever the limits say.
    pub(super) fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.buffers.memory.buffer_bytes.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }

    fn bytes_of_others(&self) -> usize {
        self.buffers.memory.buffer_bytes.load(Relaxed).saturating_sub(self.bytes)
    }

    fn waiting_bytes_max(&self) -> usize {
        self.buffers.memory.connections.load(Relaxed) * 2 * READ_BYTES_MIN
    }

    /// Returns false, and changes nothing, if all clients would then take more than `most`, or than their budget.
    pub(super) fn resize(&mut self, bytes: usize, most: usize) -> bool {
        let most = most.min(self.buffers.bytes_max.unwrap_or(usize::MAX));
        let fits = bytes <= self.bytes || self.bytes_of_others() + bytes <= most;
        if fits {
            self.set(bytes);
        }
        fits
    }

    /// Under a budget, counts a reply as soon as it has to wait. Returns false if other clients have taken all room.
    pub(super) fn admit_reply(&mut self, bytes: usize) -> bool {
        let Some(bytes_max) = self.buffers.bytes_max else { return true };
        self.set(bytes);
        bytes <= READ_BYTES_MIN || self.bytes_of_others() < bytes_max
    }

    /// Counts the commands of a deep pipeline before they are read. Returns false if that would make long commands take turns.
    pub(super) fn admit_pipeline(&mut self, bytes: usize) -> bool {
        self.resize(bytes.max(self.bytes), self.buffers.bytes_max.unwrap_or(usize::MAX) / 2)
    }

    pub(super) fn end_turn(&mut self) {
        self.turn = None;
    }

    /// Reads more of a long command, of which the parser has taken `parsed_bytes`.
    pub(super) async fn read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        input: &mut BytesMut,
        parsed_bytes: usize,
    ) -> Received {
        let bytes_max = self.buffers.bytes_max.unwrap_or(usize::MAX);
        if self.turn.is_none() && self.bytes_of_others() >= bytes_max / 2 {
            // The parser has made room for what the client has announced.
            if input.len() < input.capacity() / 2 {
                *input = BytesMut::from(&input[..]);
            }
            self.set(parsed_bytes + input.capacity());
            self.turn = Some(Arc::clone(&self.buffers.turn).lock_owned().await);
            return Received::More;
        }
        // Those that wait for their turn hold little, but may be thousands.
        if self.bytes_of_others() >= bytes_max.saturating_add(self.waiting_bytes_max()) {
            return Received::NoRoom;
        }
        input.reserve(READ_BYTES_MIN);
        self.set(parsed_bytes + input.capacity());
        if self.turn.is_none() {
            return Received::of(stream.read_buf(input).await);
        }
        if let Ok(read) = timeout(SILENCE_MAX, stream.read_buf(input)).await {
            return Received::of(read);
        }
        self.end_turn();
        Received::of(stream.read_buf(&mut input.limit(READ_BYTES_MIN)).await)
    }
}
