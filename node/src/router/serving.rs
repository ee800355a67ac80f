//! A forwarded request at the owner of its key: serves its long stream as an HTTP connection to the router.
//!
//! The owner first sends one byte, once it has a router and has checked that it still owns the key. If it drops the stream instead, the
//! other node asks again.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;

use super::{Owned, Slot, Wrapped, heads};
use crate::LongStream;
use crate::streaming::StreamIo;

/// The first byte: the owner takes the request. Later releases may add values, which count as a refusal.
pub(super) const READY: u8 = 0;
/// The owner takes the request unless it is for a WebSocket or an event stream.
pub(super) const CROWDED: u8 = 1;

/// The limits of a request head. They are above those of usual servers, because the server at the other node has applied its own.
const HEAD_BYTES_MAX: usize = 1 << 20;
const HEADERS_MAX: usize = 256;

pub(super) async fn serve(slot: Arc<Slot>, mut stream: LongStream) {
    let ending = stream.ending.clone();
    let Some(wrapped) = ending.run_until_cancelled(slot.wrapped()).await.flatten() else { return };
    // The fence has to come from a view in which this node owns the key, and the view may have changed since it accepted the stream.
    let Some(owned) = wrapped.ownership.claim(&stream.key) else { return };
    let permit = Arc::clone(&wrapped.served).try_acquire_owned();
    let verdict = if permit.is_ok() { READY } else { CROWDED };
    if stream.writer.write(vec![verdict]).await.is_err() {
        return;
    }
    serve_http(wrapped, owned, stream.into_io()).await;
    // After an upgrade, the handler has the stream, which counts until it ends.
    ending.cancelled().await;
}

async fn serve_http(wrapped: Arc<Wrapped>, owned: Owned, io: StreamIo) {
    let service = service_fn(move |request: Request<Incoming>| {
        let (mut head, body) = request.into_parts();
        heads::unpack_client(&mut head);
        head.extensions.insert(owned.clone());
        let wrapped = Arc::clone(&wrapped);
        async move { Ok::<_, Infallible>(wrapped.run(head, Body::new(body)).await) }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX);
    builder.http2().max_header_list_size(HEAD_BYTES_MAX as u32);
    // The other node sees the error too, and tells its client.
    if let Err(problem) = builder.serve_connection_with_upgrades(TokioIo::new(io), service).await {
        tracing::debug!(%problem, "a forwarded request has broken off");
    }
}
