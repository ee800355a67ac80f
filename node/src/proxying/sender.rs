//! The client's end of an HTTP connection to a server, over any stream of bytes.

use bytes::Bytes;
use futures_util::FutureExt;
use hyper::body::{Body, Incoming};
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::rt::Executor;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio_util::sync::CancellationToken;

use super::bodies::Upload;
use crate::byte_stream::ByteStream;

/// The largest response head, and the most that is read from a connection at once.
const BUFFER_BYTES_MAX: usize = 128 << 10;
const HTTP2_STREAM_WINDOW: u32 = 128 << 10;
/// Large, because h2 derives from it how many small frames may wait.
const HTTP2_CONNECTION_WINDOW: u32 = 64 << 20;

/// Sends the requests of one connection, one at a time. That holds for HTTP/2 too: calls that shared a connection would share the
/// application's window and its limits, so one could stall or end the others.
#[derive(Debug)]
pub(crate) enum Sender<B = Incoming> {
    Http1(http1::SendRequest<Upload<B>>),
    Http2(http2::SendRequest<Upload<B>>, Tasks),
}

impl<B: Body<Data = Bytes> + Send + Unpin + 'static> Sender<B> {
    /// Starts the task of a connection. Its errors reach the request that it carries.
    pub(crate) async fn handshake(io: Box<dyn ByteStream>, is_http2: bool) -> hyper::Result<Self> {
        if is_http2 {
            let tasks = Tasks::default();
            let mut builder = http2::Builder::new(tasks.clone());
            builder
                .initial_stream_window_size(HTTP2_STREAM_WINDOW)
                .initial_connection_window_size(HTTP2_CONNECTION_WINDOW)
                .max_header_list_size(BUFFER_BYTES_MAX as u32)
                .max_send_buf_size(BUFFER_BYTES_MAX);
            let (sender, connection) = builder.handshake(TokioIo::new(io)).await?;
            tasks.execute(connection);
            return Ok(Self::Http2(sender, tasks));
        }
        let mut builder = http1::Builder::new();
        builder.max_buf_size(BUFFER_BYTES_MAX).preserve_header_case(true);
        let (sender, connection) = builder.handshake(TokioIo::new(io)).await?;
        tokio::spawn(connection.with_upgrades().map(drop).boxed());
        Ok(Self::Http1(sender))
    }

    /// Sends the request. If none of it was written, the error returns the request.
    pub(crate) async fn send(
        &mut self,
        request: Request<Upload<B>>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Upload<B>>>> {
        match self {
            Self::Http1(sender) => sender.try_send_request(request).await,
            Self::Http2(sender, _) => Box::pin(sender.try_send_request(request)).await,
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender, _) => sender.is_closed(),
        }
    }

    /// Closes a connection whose request has not finished. With HTTP/2, hyper would continue sending the body, which keeps the request open
    /// at both ends.
    pub(crate) fn abort(self) {
        if let Self::Http2(_, tasks) = self {
            tasks.0.cancel();
        }
    }
}

/// Runs the tasks of an HTTP/2 connection until it is cancelled.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tasks(CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Tasks {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task).map(drop).boxed());
    }
}
