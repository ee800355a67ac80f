//! The values that HTTP clients send and fetch. Long ones take permits from the pool of their node, as those of Redis clients do.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::BodyExt;
use swimring_values::store::pool::{Permit, SHORT_INPUT_BYTES, WAIT_MAX};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::VALUE_BYTES_MAX;

/// Timeout for receiving a request body. The wait for its memory does not count.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// A buffer grows by at most this factor, so that a client has to send a part of what it keeps from others.
const GROWTH_FACTOR: usize = 4;
/// A long value is sent in copies of this length, so that none of them keeps all of it in memory.
const CHUNK_BYTES: usize = 64 << 10;

/// Why a request body was not received.
pub(super) enum NotReceived {
    TooLong,
    TooSlow,
    CutOff(axum::Error),
    NoMemory,
}

/// Reads a body. `permit` then holds its memory.
pub(super) async fn receive(body: &mut Body, permit: &Permit) -> Result<Vec<u8>, NotReceived> {
    if is_far_too_long(body) {
        return Err(NotReceived::TooLong);
    }
    let announced = body.size_hint().exact().map_or(VALUE_BYTES_MAX, |bytes| VALUE_BYTES_MAX.min(bytes as usize));
    let mut deadline = Instant::now() + BODY_TIMEOUT;
    let mut bytes = Vec::new();
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            () = sleep_until(deadline) => return Err(NotReceived::TooSlow),
            () = permit.displaced(), if bytes.capacity() > SHORT_INPUT_BYTES => return Err(NotReceived::NoMemory),
        };
        let Some(frame) = frame else { return Ok(bytes) };
        let Ok(data) = frame.map_err(NotReceived::CutOff)?.into_data() else { continue };
        let length = bytes.len() + data.len();
        if length > VALUE_BYTES_MAX {
            return Err(NotReceived::TooLong);
        }
        if length > bytes.capacity() {
            let capacity = announced.min(GROWTH_FACTOR * length).max(length);
            let began = Instant::now();
            if capacity > SHORT_INPUT_BYTES && !permit.reserve_within(capacity, WAIT_MAX).await {
                return Err(NotReceived::NoMemory);
            }
            deadline += began.elapsed();
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(&data);
    }
}

/// Whether the announced length is so far above the limit that the body is not worth reading.
pub(super) fn is_far_too_long(body: &Body) -> bool {
    body.size_hint().lower() > 2 * VALUE_BYTES_MAX as u64
}

/// The body for a long value. It ends early if its client has stopped reading, and others need its memory.
pub(super) fn send(value: Bytes, permit: Permit) -> Body {
    permit.set(value.len());
    let (chunks, mut receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        for chunk in value.chunks(CHUNK_BYTES) {
            let slot = tokio::select! {
                biased;
                slot = chunks.reserve() => slot.ok(),
                () = permit.displaced() => None,
            };
            let Some(slot) = slot else { return };
            slot.send(Bytes::copy_from_slice(chunk));
        }
    });
    Body::from_stream(stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok::<_, Infallible>))
}
