//! Sends answers to a client that does not read them yet.
//!
//! Blocking libraries send a whole pipeline before they read. So the node reads on while it cannot write, and keeps the commands for later.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use swimring_runtime::client_sockets::client_tcp::UNSENT_BYTES_MAX;
use swimring_values::store::pool::Permit;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::buffers::Share;
use super::output::Output;
use super::stream::WRITE_TIMEOUT;

/// A client has stalled if it reads no answers for this long.
const STALLED_AFTER: Duration = Duration::from_millis(100);
/// Most bytes of unsent answers and waiting commands of one stalled client.
const CLIENT_BYTES_MAX: usize = 128 << 20;
/// How long a client may stall at that limit, or at that of the pool, before its waiting commands are dropped.
const FULL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a client may take no answers, even if it continues sending.
const STALL_MAX: Duration = Duration::from_secs(120);
/// How much is read at a time.
const READ_BYTES: usize = 256 << 10;

/// The last answer of a client whose waiting commands were dropped.
pub(super) const OVERFLOWED: &str = "the rest of the pipeline has not run: read the answers earlier, because a node keeps at most \
     128 MiB for a client that does not read, and a tenth of --memory, or else 512 MiB, for all of them";

/// How sending has ended.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Sent {
    All,
    /// The answers have left, but further commands were dropped.
    Overflowed,
    /// The client has stopped reading, and others need the memory of its answers.
    NoRoom,
    /// The client is gone, or has not read for too long.
    Failed,
}

impl Share {
    /// Sends all of `output`. Appends to `input` what the client sends while it has stalled.
    pub(super) async fn send(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        output: &mut Output,
        replies: &Permit,
        input: &mut BytesMut,
    ) -> Sent {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut sent = Sent::All;
        loop {
            let output_bytes = output.own_bytes();
            replies.set(output_bytes + UNSENT_BYTES_MAX);
            let stall = async {
                sleep(STALLED_AFTER).await;
                if sent == Sent::All && self.read_ahead(&mut reader, input, output_bytes).await {
                    sleep(FULL_TIMEOUT).await;
                    *input = BytesMut::new();
                    self.commands.set(0);
                    sent = Sent::Overflowed;
                }
                if sent == Sent::Overflowed {
                    discard(&mut reader).await;
                }
            };
            let written = tokio::select! {
                biased;
                written = write_some(&mut writer, output) => written,
                _ = timeout(STALL_MAX, stall) => return Sent::Failed,
                () = replies.displaced() => return Sent::NoRoom,
            };
            match written {
                Ok(0) if !output.has_remaining() => return sent,
                Ok(0) | Err(_) => return Sent::Failed,
                Ok(_) => {}
            }
        }
    }

    /// Returns true once no further commands fit, and false once the client has been silent for too long.
    async fn read_ahead(
        &self,
        reader: &mut (impl AsyncRead + Unpin),
        input: &mut BytesMut,
        output_bytes: usize,
    ) -> bool {
        loop {
            // A client that only pauses sends nothing, and needs no room for it.
            if !read_some(reader, &mut input.limit(1)).await {
                return false;
            }
            let bytes = input.len() + READ_BYTES;
            if output_bytes + bytes > CLIENT_BYTES_MAX || !self.commands.try_reserve(bytes) {
                return true;
            }
            input.reserve(READ_BYTES);
            if !read_some(reader, &mut input.limit(READ_BYTES)).await {
                return false;
            }
        }
    }
}

/// Writes a part of `output`. If that is empty, flushes and returns 0.
async fn write_some(writer: &mut (impl AsyncWrite + Unpin), output: &mut Output) -> io::Result<usize> {
    if output.has_remaining() { writer.write_buf(output).await } else { writer.flush().await.map(|()| 0) }
}

/// Returns false if nothing has arrived for [`WRITE_TIMEOUT`].
async fn read_some(reader: &mut (impl AsyncRead + Unpin), buffer: &mut impl BufMut) -> bool {
    let read = async {
        // A client that has closed its end may still read.
        if !matches!(reader.read_buf(buffer).await, Ok(1..)) {
            std::future::pending::<()>().await;
        }
    };
    timeout(WRITE_TIMEOUT, read).await.is_ok()
}

/// Lets the client finish sending, so that it begins to read.
async fn discard(reader: &mut (impl AsyncRead + Unpin)) {
    let mut buffer = Vec::with_capacity(READ_BYTES);
    while read_some(reader, &mut buffer).await {
        buffer.clear();
    }
}

// They need the paused clock of tokio.
#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swimring_values::store::ClientMemory;
    use swimring_values::store::pool::Stage;

    use super::*;
    use crate::commands::reply::Reply;

    /// Sends 2 MiB to a client that first sends `mebibytes`. Returns how that has ended, and how many bytes were kept.
    async fn answer_after(mebibytes: usize, memory: &Arc<ClientMemory>) -> (Sent, usize) {
        let (server, mut client) = tokio::io::duplex(1 << 20);
        let mut output = Output::default();
        output.push(Reply::text(vec![0; 2 << 20]), false);
        let mut received = vec![0; output.remaining()];
        let client = async {
            for _ in 0..mebibytes {
                client.write_all(&received[..1 << 20]).await?;
            }
            client.read_exact(&mut received).await
        };
        let share = Share::new(Arc::clone(memory));
        let replies = memory.pool.permit(Stage::Replies);
        let mut input = BytesMut::new();
        let (sent, _) = tokio::join!(share.send(server, &mut output, &replies, &mut input), client);
        (sent, input.len())
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_sends_before_it_reads_gets_its_answers_or_learns_that_it_has_sent_too_much() {
        let memory = Arc::default();
        let (sent, kept) = answer_after(10, &memory).await;
        assert!(sent == Sent::All && kept >= 9 << 20);
        assert_eq!(answer_after(140, &memory).await, (Sent::Overflowed, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_clients_share_one_limit() {
        let memory = Arc::<ClientMemory>::default();
        let others = memory.pool.permit(Stage::Replies);
        others.set(memory.pool.capacity());
        assert_eq!(answer_after(10, &memory).await.0, Sent::NoRoom);
        drop(others);
        assert_eq!(answer_after(10, &memory).await.0, Sent::All);
    }
}
