//! Requests and responses that are too long for a lane. Each gets a unidirectional stream, so that it delays no small
//! call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::{RecvStream, VarInt};
use swimring_forwarder::wire::{Frame, PREFIX_BYTES, Prefix};
use swimring_membership::codec::Malformed;
use tokio::sync::Semaphore;

use super::body_buffer::BodyBuffer;
use super::connections::Session;
use super::lanes::{close_malformed, on_arrival};
use super::links::Unacknowledged;
use super::peer_link::PeerLink;
use super::serving::{Body, on_call, turn_away};
use super::{ANSWER_TOO_LONG, CALL_TIMEOUT_MAX};
use crate::telemetry::metrics;
use crate::transport::stream_limits::LARGE_BODIES_MAX;

/// Timeout for sending or receiving a large body: no call waits longer.
pub(super) const LARGE_TIMEOUT: Duration = CALL_TIMEOUT_MAX;

/// Sends each frame with a large body on its own stream.
pub(super) async fn send_large(session: Session) {
    let permits = Arc::new(Semaphore::new(LARGE_BODIES_MAX));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        // The frame is taken only once it has a stream. Until then its caller can withdraw it.
        let stream = session.connection.open_uni().await;
        let Ok(mut stream) = stream else { return };
        let large = loop {
            let large = session.link.lock().take_large(session.calls.clock.now(), session.conn);
            // The link may have to check the connection first, with a frame in a lane.
            session.writers.lanes.notify_one();
            if let Some(large) = large {
                break large;
            }
            tokio::select! {
                biased;
                () = session.writers.large.notified() => {}
                _ = session.connection.closed() => return,
            }
        };
        session.link.room.notify_waiters();
        let counted = Unacknowledged::count(&session.calls);
        session.calls.spawn(async move {
            let _permit = permit;
            let _counted = counted;
            let sending = async {
                stream.write_all_chunks(&mut [large.head.into(), large.body]).await.ok()?;
                stream.finish().ok()?;
                stream.stopped().await.ok()
            };
            let _ = tokio::time::timeout(LARGE_TIMEOUT, sending).await;
        });
    }
}

/// Receives the frames with large bodies.
pub(super) async fn receive_large(session: Session) {
    while let Ok(stream) = session.connection.accept_uni().await {
        let calls = Arc::clone(&session.calls);
        let session = session.clone();
        calls.spawn(async move {
            // If the body ends early or takes too long, its caller gets a timeout.
            if let Ok(Err(problem)) = tokio::time::timeout(LARGE_TIMEOUT, on_stream(&session, stream)).await {
                close_malformed(&session, problem);
            }
        });
    }
}

/// Reads the header of a frame first, so that an unwanted body is not received.
async fn on_stream(session: &Session, mut stream: RecvStream) -> Result<(), Malformed> {
    let mut bytes = [0; PREFIX_BYTES];
    if stream.read_exact(&mut bytes).await.is_err() {
        return Ok(());
    }
    // No limit here: nodes may have different limits, and a long body is refused without closing the connection.
    let prefix = Prefix::read(&bytes, usize::MAX)?;
    let mut header = vec![0; prefix.header_bytes];
    if stream.read_exact(&mut header).await.is_err() {
        return Ok(());
    }
    match prefix.frame(&header)? {
        Some(Frame::Call(header)) if session.link.lock().is_over_soft_limit() => {
            turn_away(session, &header);
            _ = stream.stop(VarInt::from_u32(0));
        }
        Some(Frame::Call(header)) => on_call(session, header, Body::Streamed(stream, prefix.body_bytes), None),
        // One binding around both alternatives needs Rust 1.91.
        Some(frame @ Frame::Ok { seq, .. } | frame @ Frame::Executed { seq, .. })
            if session.link.lock().is_pending(seq) =>
        {
            let Some(_claimed) = Arriving::claim(&session.link, seq) else {
                return Err(Malformed::OutOfRange("the number of responses to one attempt"));
            };
            // Every part counts as a sign of life: a busy peer may leave clock requests unanswered while it sends.
            let on_progress = || {
                session.link.queue(|link| {
                    link.hear(session.calls.clock.now(), session.conn);
                    link.is_pending(seq)
                })
            };
            if let Some((frame, body)) =
                read_response(session, &mut stream, frame, prefix.body_bytes, on_progress).await
            {
                let now = session.calls.clock.now();
                let arrival = session.link.queue(|link| link.handle(now, session.conn, frame, body));
                on_arrival(session, arrival, false, None);
                session.calls.connections.close_finished(&session.link);
            }
        }
        _ => {
            metrics::dropped("unasked");
            _ = stream.stop(VarInt::from_u32(0));
        }
    }
    Ok(())
}

/// Reads a response of `length` bytes. If it is too long for this node, returns an `Executed` error instead, because
/// the handler has run.
pub(super) async fn read_response<'a>(
    session: &Session,
    stream: &mut RecvStream,
    response: Frame<'a>,
    length: usize,
    on_progress: impl Fn() -> bool,
) -> Option<(Frame<'a>, Bytes)> {
    match response {
        Frame::Ok { seq, fence } | Frame::Executed { seq, fence } if length > session.calls.body_bytes_max => {
            _ = stream.stop(VarInt::from_u32(0));
            Some((Frame::Executed { seq, fence }, Bytes::from_static(ANSWER_TOO_LONG)))
        }
        response => Some((response, read_body(stream, length, on_progress).await?)),
    }
}

/// Reads a body of `length` bytes. Calls `on_progress` after each part, which returns whether the rest is still wanted.
pub(super) async fn read_body(stream: &mut RecvStream, length: usize, on_progress: impl Fn() -> bool) -> Option<Bytes> {
    let mut body = BodyBuffer::new(length);
    while body.missing_bytes() > 0 {
        let chunk = stream.read_chunk(body.missing_bytes(), true).await.ok()??;
        body.append(&chunk.bytes);
        if !on_progress() {
            return None;
        }
    }
    Some(body.finish())
}

/// Marks an attempt whose large response is arriving, so that no second stream delivers one.
struct Arriving<'a>(&'a PeerLink, u64);

impl<'a> Arriving<'a> {
    fn claim(link: &'a PeerLink, seq: u64) -> Option<Self> {
        // Made only after a successful insert, because its drop removes the entry.
        let is_first = link.arriving.lock().insert(seq);
        is_first.then(|| Self(link, seq))
    }
}

impl Drop for Arriving<'_> {
    fn drop(&mut self) {
        self.0.arriving.lock().remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::{Instance, Instant, NodeId};
    use swimring_proto::link::{Link, LinkLimits};

    use super::*;

    #[test]
    fn only_one_stream_at_a_time_may_deliver_the_large_response_to_an_attempt() {
        let to = Instance { node: NodeId::from_u128(1), life: 1 };
        let link = PeerLink::new(Link::new(Instant::ORIGIN, to, LinkLimits::default()));
        let first = Arriving::claim(&link, 1);
        assert!(first.is_some());
        assert!(Arriving::claim(&link, 1).is_none());
        assert!(Arriving::claim(&link, 1).is_none(), "a refused claim must not release the first one");
        assert!(Arriving::claim(&link, 2).is_some(), "another attempt can be claimed");
        drop(first);
        assert!(Arriving::claim(&link, 1).is_some());
    }
}
