//! Sends answers to a client that does not read them yet.
//!
//! Blocking libraries send a whole pipeline before they read. So the node reads on while it cannot write, and keeps the commands for later.

use std::io;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::buffers::Share;
use super::stream::WRITE_TIMEOUT;

/// A client has stalled if it reads no answers for this long.
const STALLED_AFTER: Duration = Duration::from_millis(100);
/// Most bytes of unsent answers and waiting commands: of one stalled client, and of all.
const CLIENT_BYTES_MAX: usize = 128 << 20;
const NODE_BYTES_MAX: usize = 512 << 20;
/// How long a client may stall at these limits before its waiting commands or its answers are dropped.
const FULL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a client may take no answers, even if it continues sending.
const STALL_MAX: Duration = Duration::from_secs(120);
/// How much is read at a time.
const READ_BYTES: usize = 256 << 10;

/// The last answer of a client whose waiting commands were dropped.
pub(super) const OVERFLOWED: &str = "the rest of the pipeline has not run: read the answers earlier, because a node keeps at most \
     128 MiB for a client that does not read, and 512 MiB or a tenth of --memory for all of them";

/// How sending has ended.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Sent {
    All,
    /// The answers have left, but further commands were dropped.
    Overflowed,
    /// The node has no room for the answers.
    NoRoom,
    /// The client is gone, or has not read for too long.
    Failed,
}

impl Share {
    /// Sends all of `output`. Appends to `input` what the client sends while it has stalled.
    pub(super) async fn send(
        &mut self,
        stream: impl AsyncRead + AsyncWrite,
        mut output: &[u8],
        input: &mut BytesMut,
    ) -> Sent {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let output_bytes = output.len();
        if !self.admit_reply(output_bytes + input.len()) {
            return Sent::NoRoom;
        }
        let mut sent = Sent::All;
        loop {
            let stall = async {
                sleep(STALLED_AFTER).await;
                if !self.resize(output_bytes + input.len(), NODE_BYTES_MAX) {
                    // Other clients may have taken the room, and this one may only pause.
                    sleep(FULL_TIMEOUT).await;
                    return Sent::NoRoom;
                }
                if sent == Sent::All && self.read_ahead(&mut reader, input, output_bytes).await {
                    sleep(FULL_TIMEOUT).await;
                    *input = BytesMut::new();
                    self.set(output_bytes);
                    sent = Sent::Overflowed;
                }
                if sent == Sent::Overflowed {
                    discard(&mut reader).await;
                }
                Sent::Failed
            };
            let written = tokio::select! {
                biased;
                written = write_some(&mut writer, output) => written,
                given_up = timeout(STALL_MAX, stall) => return given_up.unwrap_or(Sent::Failed),
            };
            match written {
                Ok(0) if output.is_empty() => return sent,
                Ok(0) | Err(_) => return Sent::Failed,
                Ok(count) => output = &output[count..],
            }
        }
    }

    /// Returns true once no further commands fit, and false once the client has been silent for too long.
    async fn read_ahead(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        input: &mut BytesMut,
        output_bytes: usize,
    ) -> bool {
        loop {
            let bytes = output_bytes + input.len() + READ_BYTES;
            if bytes > CLIENT_BYTES_MAX || !self.resize(bytes, NODE_BYTES_MAX) {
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
async fn write_some(writer: &mut (impl AsyncWrite + Unpin), output: &[u8]) -> io::Result<usize> {
    if output.is_empty() { writer.flush().await.map(|()| 0) } else { writer.write(output).await }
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

    use super::*;

    /// Sends 2 MiB to a client that first sends `mebibytes`. Returns how that has ended, and how many bytes were kept.
    async fn answer_after(mebibytes: usize, backlog: &mut Share) -> (Sent, usize) {
        let (server, mut client) = tokio::io::duplex(1 << 20);
        let output = vec![0; 2 << 20];
        let client = async {
            for _ in 0..mebibytes {
                client.write_all(&output[..1 << 20]).await?;
            }
            client.read_exact(&mut vec![0; output.len()]).await
        };
        let mut input = BytesMut::new();
        let (sent, _) = tokio::join!(backlog.send(server, &output, &mut input), client);
        (sent, input.len())
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_sends_before_it_reads_gets_its_answers_or_learns_that_it_has_sent_too_much() {
        let mut backlog = Share::new(Arc::default());
        let (sent, kept) = answer_after(10, &mut backlog).await;
        assert!(sent == Sent::All && kept >= 9 << 20);
        assert_eq!(answer_after(140, &mut backlog).await, (Sent::Overflowed, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_clients_share_one_limit() {
        let buffers = Arc::default();
        let mut others = Share::new(Arc::clone(&buffers));
        let mut backlog = Share::new(buffers);
        assert!(others.resize(NODE_BYTES_MAX, NODE_BYTES_MAX));
        assert_eq!(answer_after(10, &mut backlog).await.0, Sent::NoRoom);
        drop(others);
        assert_eq!(answer_after(10, &mut backlog).await.0, Sent::All);
    }
}
