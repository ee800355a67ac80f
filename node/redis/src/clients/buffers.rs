//! Reserves the memory for a client's long commands before they are read.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::BytesMut;
use swimring_values::store::pool::{Permit, SHORT_INPUT_BYTES, Stage, WAIT_MAX};
use swimring_values::store::turns::{self, NoMemory, Turn};
use swimring_values::store::{ClientMemory, Store};
use tokio::io::{AsyncRead, AsyncReadExt};

/// How much is read at least, if it has arrived.
const READ_BYTES_MIN: usize = 4 << 10;

/// The last answer of a client whose command was dropped.
pub(super) fn refusal(why: NoMemory) -> &'static str {
    match why {
        NoMemory::Busy => "OOM the command has not run: the buffers of clients take their whole part of --memory",
        NoMemory::TooLong => "OOM the command has not run: its copies need more than is left of --memory",
    }
}

/// The memory of one client's commands.
pub(super) struct Share {
    memory: Arc<ClientMemory>,
    pub(super) commands: Permit,
    running: Permit,
    turn: Option<Turn>,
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
        self.memory.connections.fetch_sub(1, Relaxed);
    }
}

impl Share {
    pub(super) fn new(memory: Arc<ClientMemory>) -> Self {
        memory.connections.fetch_add(1, Relaxed);
        let [commands, running] = [Stage::Commands, Stage::Running].map(|stage| memory.pool.permit(stage));
        Self { memory, commands, running, turn: None }
    }

    /// Keeps a permit only for the input that has not run. It is a new one, so that a busy client does not stay the oldest.
    pub(super) fn keep_only(&self, input_bytes: usize) {
        self.running.set(0);
        self.commands.set(0);
        if input_bytes > SHORT_INPUT_BYTES {
            self.commands.set(input_bytes);
        }
    }

    /// Waits until long commands with so many bytes may run.
    pub(super) async fn reserve_to_run(&mut self, store: Option<&Store>, bytes: usize) -> Result<(), NoMemory> {
        self.turn = turns::reserve_to_run(&self.running, store, bytes).await?;
        Ok(())
    }

    pub(super) fn end_run(&mut self) {
        self.turn = None;
        self.running.set(0);
    }

    /// Reads more of long commands, of which the parser and the transaction have taken `taken_bytes`.
    pub(super) async fn read(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        input: &mut BytesMut,
        taken_bytes: usize,
    ) -> Received {
        input.reserve(READ_BYTES_MIN);
        let needed = taken_bytes + input.capacity();
        if !self.commands.try_reserve(needed) {
            // The parser has made room for what the client has announced, and will do so again.
            if input.len() < input.capacity() / 2 {
                *input = BytesMut::from(&input[..]);
            }
            let is_reserved = self.commands.reserve_within(needed, WAIT_MAX).await;
            return if is_reserved { Received::More } else { Received::NoRoom };
        }
        tokio::select! {
            biased;
            read = stream.read_buf(input) => Received::of(read),
            () = self.commands.displaced() => Received::NoRoom,
        }
    }
}
