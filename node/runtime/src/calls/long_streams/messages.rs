//! The messages of an exchange, on their QUIC stream. A reader gets each message whole, so what was written together stays together.
//!
//! A message is its kind (1 byte), the lengths of its head and of its data (4 bytes each, little endian), the head and the data.

use std::future::poll_fn;
use std::mem::MaybeUninit;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use quinn::{RecvStream, SendStream};
use serde::Serialize;
use swimring_forwarder::wire::Refusal;
use swimring_membership::codec;
use tokio::io::{AsyncReadExt, ReadBuf};

use super::Permits;
use crate::bodies::Cut;
use crate::transport::quic_runtime::expect_further_writes;

/// The kind of a service's own messages.
const OF_SERVICE: u8 = 0;
/// The kind of a message whose head is a [`Refusal`].
const REFUSAL: u8 = 1;

const PREFIX_BYTES: usize = 9;
/// Most bytes of data in a message. A proxy writes them to its client at once. They fill two TCP segments even on loopback, which
/// the client acknowledges without a delay.
pub const DATA_BYTES_MAX: usize = 128 << 10;
const HEAD_BYTES_MAX: usize = 1 << 20;
/// Copying so many bytes costs less than giving them a buffer of their own.
const SHORT_BYTES: usize = 1_000;

/// A message that has arrived.
#[derive(PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Message {
    pub head: Bytes,
    pub data: Bytes,
}

/// Why no message has arrived.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum NoMessage {
    #[error("the other node has refused the request: {0:?}")]
    Refused(Refusal),
    #[error("the stream from the other node has ended early")]
    Lost,
    #[error("the other node has sent a message that is too long or not valid")]
    Malformed,
}

/// A message that is ready to be written.
#[derive(Default)]
pub struct Encoded {
    /// The prefix and the head, and the data if that is short.
    start: Vec<u8>,
    rest: Vec<Bytes>,
}

impl Encoded {
    /// `data` has at most [`DATA_BYTES_MAX`] bytes.
    pub fn new(head: &impl Serialize, data: impl IntoIterator<Item = Bytes>) -> Self {
        Self::of_kind(OF_SERVICE, head, data)
    }

    fn of_kind(kind: u8, head: &impl Serialize, data: impl IntoIterator<Item = Bytes>) -> Self {
        let mut start = Vec::with_capacity(SHORT_BYTES);
        start.resize(PREFIX_BYTES, kind);
        codec::encode(head, &mut start);
        let head_bytes = u32::try_from(start.len() - PREFIX_BYTES).unwrap_or(u32::MAX);
        let mut data_bytes = 0;
        let mut rest = Vec::new();
        for chunk in data.into_iter().filter(|chunk| !chunk.is_empty()) {
            data_bytes += chunk.len();
            if data_bytes <= SHORT_BYTES {
                start.extend_from_slice(&chunk);
            } else {
                rest.push(chunk);
            }
        }
        debug_assert!(data_bytes <= DATA_BYTES_MAX);
        start[1..5].copy_from_slice(&head_bytes.to_le_bytes());
        start[5..9].copy_from_slice(&(data_bytes as u32).to_le_bytes());
        Self { start, rest }
    }

    pub(super) fn prepend(&mut self, bytes: Vec<u8>) {
        self.start.splice(..0, bytes);
    }
}

/// The permits are held until both ends are dropped.
pub(super) fn ends(
    send: SendStream,
    recv: RecvStream,
    permits: Option<Arc<Permits>>,
) -> (MessageReader, MessageWriter) {
    let reader = MessageReader { recv, buffer: BytesMut::new(), _permits: permits.clone() };
    (reader, MessageWriter { send, _permits: permits })
}

/// Writes messages. Those that were written still arrive after it is dropped.
pub struct MessageWriter {
    send: SendStream,
    _permits: Option<Arc<Permits>>,
}

impl MessageWriter {
    /// Waits while the reader is behind. Fails if the reader is gone.
    pub async fn write(&mut self, mut message: Encoded) -> Result<(), Cut> {
        expect_further_writes();
        self.send.write_all(&message.start).await.map_err(|_| Cut)?;
        self.send.write_all_chunks(&mut message.rest).await.map_err(|_| Cut)
    }

    /// Says that the request has not run, and will not.
    pub async fn refuse(mut self, why: Refusal) {
        // This fails only if the caller no longer waits.
        _ = self.write(Encoded::of_kind(REFUSAL, &why, [])).await;
    }

    /// Says that no message follows.
    pub fn finish(&mut self) {
        // This fails only if it was said before.
        _ = self.send.finish();
    }

    /// Waits until the reader is gone, or the last message has reached its node.
    pub fn over(&self) -> impl Future<Output = ()> + Send + use<> {
        futures_util::FutureExt::map(self.send.stopped(), drop)
    }
}

/// Reads messages. Dropping it tells the writer.
pub struct MessageReader {
    recv: RecvStream,
    buffer: BytesMut,
    _permits: Option<Arc<Permits>>,
}

impl MessageReader {
    pub async fn read(&mut self) -> Result<Message, NoMessage> {
        poll_fn(|context| self.poll_read(context)).await
    }

    pub fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Result<Message, NoMessage>> {
        loop {
            if let Some(message) = take_message(&mut self.buffer)? {
                return Poll::Ready(Ok(message));
            }
            if ready!(self.poll_fill(context)).is_none_or(|bytes| bytes == 0) {
                return Poll::Ready(Err(NoMessage::Lost));
            }
        }
    }

    /// Returns how many bytes it has added to the buffer. `None` if the connection is lost.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<Option<usize>> {
        if self.buffer.len() >= PREFIX_BYTES {
            return pin!(self.recv.read_buf(&mut self.buffer)).poll(context).map(Result::ok);
        }
        // The length of the next message is not known yet. A quiet stream keeps no memory, neither for that one nor of the last one.
        let mut room = [MaybeUninit::uninit(); SHORT_BYTES];
        let mut begun = ReadBuf::uninit(&mut room);
        begun.put_slice(&self.buffer);
        let read = self.recv.poll_read_buf(context, &mut begun);
        let added = begun.filled().len() - self.buffer.len();
        self.buffer = begun.filled().into();
        read.map(|read| read.is_ok().then_some(added))
    }
}

/// Removes the first message. If that is not complete, makes room for the rest.
fn take_message(buffer: &mut BytesMut) -> Result<Option<Message>, NoMessage> {
    let Some(mut prefix) = buffer.get(..PREFIX_BYTES) else {
        return Ok(None);
    };
    let kind = prefix.get_u8();
    let head_bytes = prefix.get_u32_le() as usize;
    let data_bytes = prefix.get_u32_le() as usize;
    if head_bytes > HEAD_BYTES_MAX || data_bytes > DATA_BYTES_MAX {
        return Err(NoMessage::Malformed);
    }
    let length = PREFIX_BYTES + head_bytes + data_bytes;
    if buffer.len() < length {
        // With some more room, the same read finds the next prefix or the end of the stream.
        if buffer.capacity() < length {
            let begun = std::mem::replace(buffer, BytesMut::with_capacity(length + PREFIX_BYTES));
            buffer.extend_from_slice(&begun);
        }
        return Ok(None);
    }
    buffer.advance(PREFIX_BYTES);
    let mut data = buffer.split_to(head_bytes + data_bytes).freeze();
    let head = data.split_to(head_bytes);
    match kind {
        OF_SERVICE => Ok(Some(Message { head, data })),
        REFUSAL => Err(codec::decode_known(&head).map_or(NoMessage::Malformed, NoMessage::Refused)),
        _ => Err(NoMessage::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_message_stay_the_same() {
        assert_eq!(Encoded::new(&7_u8, ["a".into(), "b".into()]).start, b"\0\x01\0\0\0\x02\0\0\0\x07ab");
        assert_eq!(Encoded::of_kind(REFUSAL, &Refusal::NotOwner, []).start, b"\x01\x01\0\0\0\0\0\0\0\x02");
    }

    #[test]
    fn messages_are_read_whole_however_their_bytes_arrive() {
        let sent = [0, 1, 980, 990, 5_000, 0].map(|bytes| Bytes::from(vec![b'x'; bytes]));
        let encoded = sent.iter().map(|data| Encoded::new(&7_u8, [data.clone()]));
        let stream: Vec<u8> = encoded.flat_map(|message| [message.start, message.rest.concat()].concat()).collect();
        for read_max in [1, 7, usize::MAX] {
            let mut unread = &stream[..];
            let mut buffer = BytesMut::new();
            let mut received = Vec::new();
            while received.len() < sent.len() {
                if let Some(message) = take_message(&mut buffer).unwrap() {
                    received.push(message.data);
                    continue;
                }
                let count = unread.len().min(read_max);
                assert!(count > 0);
                buffer.extend_from_slice(&unread.copy_to_bytes(count));
            }
            assert_eq!(received, sent);
        }
    }

    #[test]
    fn a_length_above_the_limit_reserves_no_memory() {
        for prefix in [b"\0\xff\xff\xff\xff\0\0\0\0", b"\0\0\0\0\0\x01\0\x02\0"] {
            assert_eq!(take_message(&mut BytesMut::from(&prefix[..])), Err(NoMessage::Malformed));
        }
    }
}
