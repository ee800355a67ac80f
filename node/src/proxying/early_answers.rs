//! Keeps the response of an application that closes its connection before it has read the whole request, for example after a 413.
//!
//! The next write then fails, and hyper would report that error instead of the response that has arrived.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection that discards writes once the other end has closed it. The reader learns of the end, after the last byte.
pub(crate) struct ReadToEnd<S> {
    stream: S,
    /// The system reports a reset only once. If a write has got that error, the reader must not take the end for a regular one.
    reset: Option<io::Error>,
}

impl<S> ReadToEnd<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, reset: None }
    }

    fn discard_if_closed(&mut self, problem: io::Error, bytes: usize) -> io::Result<usize> {
        match problem.kind() {
            ErrorKind::ConnectionReset => self.reset = Some(problem),
            // `UnexpectedEof` is the end of a long stream.
            ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof => {}
            _ => return Err(problem),
        }
        Ok(bytes)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadToEnd<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let has_ended = buffer.filled().len() == before;
        if has_ended && let Some(reset) = self.reset.take() {
            return Poll::Ready(Err(reset));
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadToEnd<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, parts));
        let bytes = || parts.iter().map(|part| part.len()).sum();
        Poll::Ready(written.or_else(|problem| self.discard_if_closed(problem, bytes())))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn an_answer_and_then_the_reset_are_read_even_if_a_write_comes_first() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut connection = ReadToEnd::new(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        let (mut application, _) = listener.accept().await.unwrap();
        connection.write_all(b"unread").await.unwrap();
        application.readable().await.unwrap();
        application.write_all(b"too large").await.unwrap();
        drop(application);

        connection.write_all(&vec![0; 16 << 20]).await.unwrap();
        let mut answer = Vec::new();
        let end = connection.read_to_end(&mut answer).await.unwrap_err();
        assert_eq!(answer, b"too large");
        assert_eq!(end.kind(), ErrorKind::ConnectionReset);
    }
}
