//! Bodies that are written and read in chunks. A duplex call has two: request chunks that follow the opening body, and
//! response chunks that precede the final response. A [`LongStream`] has one for each direction.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::{fmt, io};

use bytes::{Bytes, BytesMut};
use futures_util::Stream;
use swimring_forwarder::wire::LANE_BODY_BYTES_MAX;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub use self::async_io::StreamIo;
use crate::lock::Lock;

mod async_io;

/// Most bytes in one chunk between two processes. [`BodyWriter::write`] splits longer ones.
const CHUNK_BYTES_MAX: usize = LANE_BODY_BYTES_MAX;
/// Most chunks between a writer and its reader within one process.
const CHUNKS_BUFFERED: usize = 4;

/// The body was cut off: its other end was dropped before the body was complete.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the body was cut off")]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Cut;

impl From<Cut> for io::Error {
    fn from(cut: Cut) -> Self {
        Self::new(io::ErrorKind::UnexpectedEof, cut)
    }
}

/// Writes a body. If it is dropped without [`finish`](Self::finish), the body is cut off, and the reader gets an error.
#[derive(Debug)]
pub struct BodyWriter(mpsc::Sender<Bytes>);

/// Reads a body, as bytes in order. Chunk boundaries have no meaning.
#[derive(Debug)]
pub struct BodyReader {
    chunks: mpsc::Receiver<Bytes>,
    over: bool,
}

/// Makes both ends of a body.
pub(crate) fn body() -> (BodyWriter, BodyReader) {
    let (writer, chunks) = mpsc::channel(CHUNKS_BUFFERED);
    (BodyWriter(writer), BodyReader { chunks, over: false })
}

impl BodyWriter {
    /// Writes some bytes. Waits while the reader is behind.
    ///
    /// # Errors
    /// If the reader is gone: the call has its outcome, or never began. There is no error if a caller in another
    /// process drops its reader and still waits for the outcome: what is written is discarded.
    pub async fn write(&mut self, bytes: impl Into<Bytes>) -> Result<(), Cut> {
        let mut rest = bytes.into();
        while !rest.is_empty() {
            let chunk = rest.split_to(rest.len().min(CHUNK_BYTES_MAX));
            self.0.send(chunk).await.map_err(|_| Cut)?;
        }
        Ok(())
    }

    /// Waits until the reader is gone.
    pub(crate) fn closed(&self) -> impl Future<Output = ()> + Send + '_ {
        self.0.closed()
    }

    /// Ends the body, which is then complete.
    ///
    /// # Errors
    /// If the reader is gone.
    pub async fn finish(self) -> Result<(), Cut> {
        self.0.send(Bytes::new()).await.map_err(|_| Cut)
    }
}

impl BodyReader {
    /// Returns the next bytes, at least one, or `None` at the end of the body.
    ///
    /// # Errors
    /// If the body was cut off. The error comes once, and then `None`.
    pub async fn read(&mut self) -> Option<Result<Bytes, Cut>> {
        std::future::poll_fn(|context| self.poll_read(context)).await
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Cut>>> {
        if self.over {
            return Poll::Ready(None);
        }
        self.chunks.poll_recv(context).map(|chunk| {
            let more = chunk.as_ref().is_some_and(|bytes| !bytes.is_empty());
            self.over = !more;
            match chunk {
                Some(bytes) => more.then_some(Ok(bytes)),
                None => Some(Err(Cut)),
            }
        })
    }

    /// Returns the rest of the body, which may have up to `max` bytes.
    ///
    /// # Errors
    /// If the body was cut off, or is longer than `max`.
    pub async fn read_to_end(&mut self, max: usize) -> Result<Bytes, Cut> {
        let mut whole = BytesMut::new();
        while let Some(bytes) = self.read().await.transpose()? {
            if whole.len() + bytes.len() > max {
                return Err(Cut);
            }
            whole.extend_from_slice(&bytes);
        }
        Ok(whole.freeze())
    }

    /// Returns the next chunk as it was written; an empty one ends the body. Returns `None` if the writer was dropped.
    pub(crate) async fn chunk(&mut self) -> Option<Bytes> {
        self.chunks.recv().await
    }

    /// Returns the next chunk if it is buffered already. Stops the writer, so that nothing is added.
    pub(crate) fn last_chunk(&mut self) -> Option<Bytes> {
        self.chunks.close();
        self.chunks.try_recv().ok()
    }
}

impl Stream for BodyReader {
    type Item = Result<Bytes, Cut>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_read(context)
    }
}

/// The handler's side of a duplex call: a reader for the request chunks, and a writer for the response chunks. Empty
/// for other calls.
#[derive(Clone, Default)]
pub struct Duplex(Option<Arc<Lock<Ends>>>);

/// `None` once they were taken.
type Ends = Option<(BodyReader, BodyWriter)>;

impl Duplex {
    pub(crate) fn new(reader: BodyReader, writer: BodyWriter) -> Self {
        Self(Some(Arc::new(Lock::new(Some((reader, writer))))))
    }

    /// Takes the reader and the writer. Only the first `take` gets them, also among clones. If a handler never takes
    /// them, both bodies are cut off.
    pub fn take(&self) -> Option<(BodyReader, BodyWriter)> {
        self.0.as_ref()?.lock().take()
    }

    /// Whether the reader and the writer were taken.
    fn is_taken(&self) -> bool {
        self.0.as_ref().is_some_and(|ends| ends.lock().is_none())
    }
}

impl fmt::Debug for Duplex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Duplex" } else { "none" })
    }
}

/// One end of a long stream between two nodes. See `Swimring::open_stream`.
#[derive(Debug)]
#[non_exhaustive]
pub struct LongStream {
    /// The key for which it was opened.
    pub key: Bytes,
    /// The node at the other end. It can be this one.
    pub peer: swimring_membership::NodeId,
    /// What the other end writes.
    pub reader: BodyReader,
    /// Writes to the other end.
    pub writer: BodyWriter,
    /// Cancelled at both ends when the key has moved or one of the nodes leaves: finish the writer then, and read the rest. Also
    /// cancelled once the stream is over.
    pub ending: CancellationToken,
}

/// A duplex call of this node.
#[derive(Debug)]
#[doc(hidden)]
pub struct DuplexCall {
    /// The ends for the handler. If the handler runs on another node, the task that forwards the chunks takes them.
    pub(crate) ends: Duplex,
    made: AtomicBool,
    /// Cancelled when the call has its outcome, or its caller stops waiting.
    pub(crate) over: CancellationToken,
}

impl DuplexCall {
    /// Makes a call, and the ends for its caller.
    pub(crate) fn new() -> (Arc<Self>, BodyWriter, BodyReader) {
        let (writer, for_handler) = body();
        let (of_handler, reader) = body();
        let ends = Duplex::new(for_handler, of_handler);
        let call = Self { ends, made: AtomicBool::new(false), over: CancellationToken::new() };
        (Arc::new(call), writer, reader)
    }

    /// Marks the call as made. Returns whether this is the first time.
    pub(crate) fn make(&self) -> bool {
        !self.made.swap(true, Ordering::AcqRel)
    }

    /// Whether a handler has begun and has the bodies.
    pub(crate) fn has_begun(&self) -> bool {
        self.ends.is_taken()
    }
}

/// Ends a duplex call when it is dropped. No handler can take its bodies after that.
pub(crate) struct EndOnDrop(pub(crate) Arc<DuplexCall>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.over.cancel();
        self.0.ends.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_arrives_complete_and_in_order() {
        let (mut writer, mut reader) = body();
        let long: Bytes = (0..=255u8).cycle().take(CHUNK_BYTES_MAX * 6 + 1).collect();
        let writing = async {
            writer.write(long.clone()).await?;
            writer.write(Bytes::new()).await?;
            writer.write("end").await?;
            writer.finish().await
        };
        let (written, read) = tokio::join!(writing, reader.read_to_end(usize::MAX));
        assert_eq!(written, Ok(()));
        assert_eq!(read.unwrap(), [&long[..], b"end"].concat());
        assert_eq!(reader.read().await, None);
    }

    #[tokio::test]
    async fn a_writer_waits_for_a_reader_that_is_behind() {
        let (mut writer, mut reader) = body();
        for _ in 0..CHUNKS_BUFFERED {
            writer.write("piece").await.unwrap();
        }
        let mut waiting = Box::pin(writer.write("piece"));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        assert_eq!(reader.read().await, Some(Ok("piece".into())));
        assert_eq!(waiting.await, Ok(()));
    }

    #[tokio::test]
    async fn dropping_either_end_cuts_the_body_off() {
        let (mut writer, mut reader) = body();
        writer.write("some").await.unwrap();
        drop(writer);
        assert_eq!(reader.read().await, Some(Ok("some".into())));
        assert_eq!(reader.read().await, Some(Err(Cut)));
        assert_eq!(reader.read().await, None);
        let (mut writer, reader) = body();
        drop(reader);
        assert_eq!(writer.write("none").await, Err(Cut));
        assert_eq!(writer.finish().await, Err(Cut));
    }

    #[tokio::test]
    async fn reading_a_body_that_is_too_long_fails() {
        let (mut writer, mut reader) = body();
        writer.write("four").await.unwrap();
        writer.finish().await.unwrap();
        assert_eq!(reader.read_to_end(3).await, Err(Cut));
    }

    #[tokio::test]
    async fn the_bodies_of_a_call_can_be_taken_only_once() {
        let (call, _writer, _reader) = DuplexCall::new();
        assert!(call.make() && !call.make() && !call.has_begun());
        let other = call.ends.clone();
        assert!(other.take().is_some() && call.ends.take().is_none() && call.has_begun());
        assert!(Duplex::default().take().is_none());
    }
}
