//! A tunnel at the owner of its key: serves its long stream as an HTTP connection to the router.
//!
//! The owner first sends one byte, once it has a router and has checked that it still owns the key. If it drops the stream instead, the
//! other node asks again.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;

use super::heads;
use crate::router::application::{panic_message, traced};
use crate::router::{Owned, Slot, Wrapped};
use crate::streaming::StreamIo;
use crate::{LongStream, NodeId};

/// The first byte: the owner takes the request. Later releases may add values, which count as a refusal.
pub(super) const READY: u8 = 0;
/// The owner takes the request unless it is for a WebSocket or an event stream.
pub(super) const CROWDED: u8 = 1;

/// The limits of a request head. They are above those of usual servers, because the server at the other node has applied its own.
const HEAD_BYTES_MAX: usize = 1 << 20;
const HEADERS_MAX: usize = 256;

pub(in crate::router) async fn serve(slot: Arc<Slot>, mut stream: LongStream) {
    let ending = stream.ending.clone();
    let Some(wrapped) = ending.run_until_cancelled(slot.wrapped()).await.flatten() else { return };
    // The fence has to come from a view in which this node owns the key, and the view may have changed since it accepted the stream.
    let Some(owned) = wrapped.ownership.claim(&stream.key) else { return };
    let permit = Arc::clone(&wrapped.served).try_acquire_owned();
    let verdict = if permit.is_ok() { READY } else { CROWDED };
    if stream.writer.write(vec![verdict]).await.is_err() {
        return;
    }
    serve_http(wrapped, owned, stream.peer, stream.into_io()).await;
    // After an upgrade, the handler has the stream, which counts until it ends.
    ending.cancelled().await;
}

/// An error closes the connection without a response.
async fn run(
    wrapped: Arc<Wrapped>,
    owned: Owned,
    peer: NodeId,
    mut request: Request<Incoming>,
) -> Result<Response, &'static str> {
    let knows_panics = request.headers().contains_key(heads::CONTEXT);
    let context = heads::unpack_context(request.headers_mut()).ok_or("its context is not valid")?;
    let running = traced(&context, peer, wrapped.application.run(request.map(Body::new), &context, owned));
    match AssertUnwindSafe(running).catch_unwind().await {
        Ok(response) => Ok(response),
        Err(panic) if knows_panics => {
            let message = heads::escape(panic_message(&*panic).as_bytes());
            Ok((StatusCode::BAD_GATEWAY, [(heads::PANIC, message)]).into_response())
        }
        Err(_) => Err("its handler has panicked"),
    }
}

async fn serve_http(wrapped: Arc<Wrapped>, owned: Owned, peer: NodeId, io: StreamIo) {
    let service = service_fn(move |request| Box::pin(run(Arc::clone(&wrapped), owned.clone(), peer, request)));
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX);
    builder.http2().max_header_list_size(HEAD_BYTES_MAX as u32);
    // The other node sees the error too, and tells its client.
    if let Err(problem) = builder.serve_connection_with_upgrades(TokioIo::new(io), service).await {
        tracing::debug!(%problem, "a forwarded request has broken off");
    }
}
