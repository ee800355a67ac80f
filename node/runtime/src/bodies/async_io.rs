//! A long stream as a connection that tokio's functions can read and write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::PollSender;

use super::{BodyReader, CHUNK_BYTES_MAX, Cut, LongStream};

/// A long stream for code that expects a socket. A shutdown finishes its writer, and a stream that was cut off is an error.
#[derive(Debug)]
pub struct StreamIo {
    reader: BodyReader,
    /// What has arrived, and was not read yet.
    unread: Bytes,
    writer: PollSender<Bytes>,
}

impl LongStream {
    /// The stream as [`AsyncRead`] and [`AsyncWrite`]. Clone [`ending`](Self::ending) first if you need it.
    pub fn into_io(self) -> StreamIo {
        StreamIo { reader: self.reader, unread: Bytes::new(), writer: PollSender::new(self.writer.0) }
    }
}

impl StreamIo {
    fn poll_send(&mut self, context: &mut Context<'_>, chunk: impl FnOnce() -> Bytes) -> Poll<io::Result<usize>> {
        ready!(self.writer.poll_reserve(context)).map_err(|_| Cut)?;
        let chunk = chunk();
        let count = chunk.len();
        Poll::Ready(self.writer.send_item(chunk).map(|()| count).map_err(|_| Cut.into()))
    }
}

impl AsyncRead for StreamIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            self.unread = ready!(self.reader.poll_read(context)).transpose()?.unwrap_or_default();
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for StreamIo {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let count = parts.iter().map(|part| part.len()).sum::<usize>().min(CHUNK_BYTES_MAX);
        // An empty chunk would end the stream.
        if count == 0 {
            return Poll::Ready(Ok(0));
        }
        self.poll_send(context, || {
            let mut chunk = Vec::with_capacity(count);
            for part in parts {
                chunk.extend_from_slice(&part[..part.len().min(count - chunk.len())]);
            }
            chunk.into()
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.writer.is_closed() {
            ready!(self.poll_send(context, Bytes::new))?;
            self.writer.close();
        }
        Poll::Ready(Ok(()))
    }
}
