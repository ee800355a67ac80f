//! The HTTP/2 streams of a client. A stream that stalls, fills its window or is cancelled does not affect the others of its connection.

use std::cell::Cell;
use std::time::Duration;

use hyper::rt::Executor;
use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto;
use tokio::time::{Instant, sleep_until};

use super::framing::HEAD_BYTES_MAX;

/// Most requests at once on one connection.
const STREAMS_MAX: u32 = 100;
/// Most bytes of one request body in flight. This allows about 80 Mbit/s at a round trip of 100 ms.
const STREAM_WINDOW: u32 = 1 << 20;
/// Most requests that a client may cancel before the proxy has begun them. Beyond that, the connection counts as an attack and is closed.
const EARLY_RESETS_MAX: usize = 5 * STREAMS_MAX as usize;
/// How long a client may accept nothing of a response. The response occupies its instance meanwhile.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

tokio::task_local! {
    /// Since when the stream of this task has waited for its client to accept a piece.
    static WAITING_SINCE: Cell<Option<Instant>>;
}

/// A server for HTTP/1 and HTTP/2, with the limits for HTTP/2 set.
pub(super) fn server() -> auto::Builder<StreamTasks> {
    let mut builder = auto::Builder::new(StreamTasks);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .initial_stream_window_size(STREAM_WINDOW)
        // Uploads that their instances do not read must not use up the window of the connection.
        .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW)
        .max_send_buf_size(HEAD_BYTES_MAX);
    builder
}

/// Runs each stream in a task, and drops a stream that has stalled, which resets it. Its body cannot do that, because hyper does not poll the
/// body while the client's window is closed.
#[derive(Copy, Clone)]
pub(super) struct StreamTasks;

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamTasks {
    fn execute(&self, stream: F) {
        tokio::spawn(WAITING_SINCE.scope(Cell::new(None), async {
            tokio::select! {
                biased;
                () = stream => {}
                () = stalled() => {}
            }
        }));
    }
}

async fn stalled() {
    loop {
        let now = Instant::now();
        let deadline = WAITING_SINCE.with(Cell::get).unwrap_or(now) + STALL_TIMEOUT;
        if deadline <= now {
            return;
        }
        sleep_until(deadline).await;
    }
}

/// Notes whether the response of the current task waits for its client, or for its instance. Does nothing for HTTP/1, where a client that
/// stalls blocks its socket.
pub(super) fn note_waits_for_client(waits: bool) {
    _ = WAITING_SINCE.try_with(|since| since.set(waits.then(Instant::now)));
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use futures_util::StreamExt;
    use http_body_util::{BodyExt, Empty, StreamBody};
    use hyper::body::Frame;
    use hyper::service::service_fn;
    use hyper::{Request, Response};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::time::sleep;

    use super::*;

    /// An endless answer. The path says how many seconds pass before each piece.
    async fn answer<B>(
        request: Request<B>,
    ) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible> + use<B>>, Infallible> {
        let pause = Duration::from_secs(request.uri().path()[1..].parse().expect("the path is a number"));
        let pieces = futures_util::stream::repeat(()).then(move |()| async move {
            note_waits_for_client(false);
            sleep(pause).await;
            note_waits_for_client(true);
            Ok(Frame::data(Bytes::from_static(&[0; 16 << 10])))
        });
        Ok(Response::new(StreamBody::new(pieces)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_download_is_reset_while_slow_and_quiet_streams_go_on() {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(server().serve_connection(TokioIo::new(far), service_fn(answer)).into_owned());
        let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(32 << 10);
        let (mut client, connection) = builder.handshake(TokioIo::new(near)).await.unwrap();
        tokio::spawn(connection);
        let mut get = async |pause: u32| {
            let request = Request::get(format!("http://shop.test/{pause}")).body(Empty::<Bytes>::new()).unwrap();
            client.send_request(request).await.unwrap().into_body()
        };
        let paused = get(0).await;
        let mut slow = get(0).await;
        let mut quiet = get(200).await;
        for _ in 0..20 {
            sleep(STALL_TIMEOUT / 4).await;
            slow.frame().await.unwrap().unwrap();
        }
        quiet.frame().await.unwrap().unwrap();
        assert!(tokio::time::timeout(STALL_TIMEOUT, paused.collect()).await.unwrap().is_err());
    }
}
