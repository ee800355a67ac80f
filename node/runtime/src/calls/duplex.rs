//! Duplex calls: each has its own bidirectional stream, with request chunks behind the opening body and response chunks
//! before the final response.
//!
//! The caller sends the opening body first, and the chunks only once the handler has begun. Until then the call can be
//! refused and retried elsewhere. After that, one handler has the chunks, and the call is never retried.

use std::sync::Arc;

use bytes::Bytes;
use quinn::{RecvStream, SendStream, VarInt};
use swimring_forwarder::wire::{ExchangeHeader, Frame, LANE_BODY_BYTES_MAX, PREFIX_BYTES, Prefix, StreamHeader};
use swimring_membership::codec::Malformed;
use swimring_proto::link::{Arrival, Opening};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::connections::Session;
use super::lanes::{close_malformed, on_arrival, yield_once};
use super::large_bodies::{LARGE_TIMEOUT, read_body, read_response};
use super::links::Unacknowledged;
use super::long_streams::exchanges::on_exchange;
use super::long_streams::on_long_stream;
use super::serving::{Body, CallSlot, on_call, turn_away};
use crate::bodies::{BodyReader, BodyWriter, Duplex, DuplexCall, body};
use crate::transport::quic_runtime::expect_further_writes;
use crate::transport::stream_limits::{DUPLEX_BYTES, DUPLEX_MAX};

/// The stream error code for a body that was cut off.
const CUT_OFF: VarInt = VarInt::from_u32(1);

/// Streams that arrive together are served in groups of this size, so that both ends work at the same time.
const GROUP_STREAMS: u64 = 16;

/// The sending half of a stream. Its drop resets the stream, so that data for an abandoned call is not sent.
pub(super) struct Sending(SendStream);

impl Sending {
    async fn write(&mut self, frame: &Frame<'_>, body: Bytes) -> Result<(), quinn::WriteError> {
        let mut head = Vec::new();
        frame.encode_head(body.len(), &mut head);
        expect_further_writes();
        self.0.write_all_chunks(&mut [head.into(), body]).await
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        // This has no effect on a stream that was finished and acknowledged.
        _ = self.0.reset(CUT_OFF);
    }
}

/// Sends each duplex call on its own stream.
pub(super) async fn send_duplex(session: Session) {
    let permits = Arc::new(Semaphore::new(DUPLEX_MAX));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        // The call is taken only once it has a stream. Until then its caller can withdraw it.
        let Ok((send, recv)) = session.connection.open_bi().await else { return };
        let opening = loop {
            if let Some(opening) = session.link.lock().take_duplex(session.calls.clock.now(), session.conn) {
                break opening;
            }
            // The link may have to check the connection first, with a frame in a lane.
            session.writers.lanes.notify_one();
            tokio::select! {
                biased;
                () = session.writers.duplex.notified() => {}
                _ = session.connection.closed() => return,
            }
        };
        let Some(call) = session.link.duplex.lock().remove(&opening.seq) else { continue };
        let calls = Arc::clone(&session.calls);
        let session = session.clone();
        calls.spawn(async move {
            let _permit = permit;
            tokio::select! {
                biased;
                result = exchange(&session, opening, &call, Sending(send), recv) => {
                    if let Err(problem) = result {
                        close_malformed(&session, problem);
                    }
                }
                () = call.over.cancelled() => {}
            }
        });
    }
}

/// Runs the caller's side of one attempt, from the opening body to the final response.
async fn exchange(
    session: &Session,
    opening: Opening<Bytes>,
    call: &DuplexCall,
    mut send: Sending,
    mut recv: RecvStream,
) -> Result<(), Malformed> {
    let Opening { seq, frame } = opening;
    expect_further_writes();
    if send.0.write_all_chunks(&mut [frame.head.into(), frame.body]).await.is_err() {
        return Ok(());
    }
    let Some((prefix, header)) = read_head(&mut recv, LANE_BODY_BYTES_MAX).await? else { return Ok(()) };
    let Some(frame @ Frame::Begun { .. }) = prefix.frame(&header)? else {
        return Err(Malformed::OutOfRange("the first frame of a duplex response"));
    };
    let ends = session.link.queue(|link| {
        // Taken under the link's lock, like the report of a lost attempt: an attempt that was reported lost must not
        // take the bodies, because its retry needs them.
        let arrival = link.handle(session.calls.clock.now(), session.conn, frame, ());
        match arrival {
            Arrival::Begun(begun) if begun == seq => call.ends.take(),
            _ => None,
        }
    });
    let Some((reader, writer)) = ends else { return Ok(()) };
    let sending = async {
        if !pump_out(reader, &mut send).await {
            // What was written before still arrives. The missing last chunk shows the handler that the body was cut
            // off.
            _ = send.0.finish();
        }
        std::future::pending().await
    };
    let last = tokio::select! {
        biased;
        last = pump_in(&mut recv, writer, Then::Response) => last?,
        () = sending => None,
    };
    let Some((prefix, header)) = last else { return Ok(()) };
    let Some(frame @ (Frame::Ok { .. } | Frame::Executed { .. })) = prefix.frame(&header)? else {
        return Err(Malformed::OutOfRange("the last frame of a duplex response"));
    };
    if let Some((frame, body)) = read_response(session, &mut recv, frame, prefix.body_bytes, || true).await {
        let arrival = session.link.queue(|link| link.handle(session.calls.clock.now(), session.conn, frame, body));
        on_arrival(session, arrival, false, None);
        session.calls.connections.close_finished(&session.link);
    }
    Ok(())
}

/// Reads the prefix and header of a frame. Returns `None` if the stream ends first.
async fn read_head(recv: &mut RecvStream, body_max: usize) -> Result<Option<(Prefix, Vec<u8>)>, Malformed> {
    let mut bytes = [0; PREFIX_BYTES];
    if recv.read_exact(&mut bytes).await.is_err() {
        return Ok(None);
    }
    let prefix = Prefix::read(&bytes, body_max)?;
    let mut header = vec![0; prefix.header_bytes];
    Ok(recv.read_exact(&mut header).await.is_ok().then_some((prefix, header)))
}

/// What may follow the last chunk on a stream.
#[derive(Copy, Clone, PartialEq, Eq)]
enum Then {
    Response,
    Nothing,
}

/// Passes chunks to `writer` until another frame arrives, and returns the head of that frame. Returns `None` if the
/// stream ends first, or if `writer` has no reader and nothing else can follow. If a response follows, it discards the
/// chunks that have no reader, so that the response still arrives.
async fn pump_in(
    recv: &mut RecvStream,
    writer: BodyWriter,
    then: Then,
) -> Result<Option<(Prefix, Vec<u8>)>, Malformed> {
    let mut writer = Some(writer);
    // No limit here: the final response may be long, and its reader checks the length.
    while let Some((prefix, header)) = read_head(recv, usize::MAX).await? {
        if prefix.frame(&header)? != Some(Frame::Piece) {
            return Ok(Some((prefix, header)));
        }
        let mut left = prefix.body_bytes;
        if left > LANE_BODY_BYTES_MAX {
            return Err(Malformed::TooLong);
        }
        if left == 0
            && let Some(writer) = writer.take()
        {
            _ = writer.finish().await;
        }
        while left > 0 {
            let Ok(Some(chunk)) = recv.read_chunk(left, true).await else { return Ok(None) };
            left -= chunk.bytes.len();
            if let Some(open) = &mut writer
                && open.write(chunk.bytes).await.is_err()
            {
                if then == Then::Nothing {
                    return Ok(None);
                }
                writer = None;
            }
        }
    }
    Ok(None)
}

/// Sends chunks as they are written. Returns whether the last one was sent.
async fn pump_out(mut reader: BodyReader, send: &mut Sending) -> bool {
    while let Some(chunk) = reader.chunk().await {
        let is_last = chunk.is_empty();
        if send.write(&Frame::Piece, chunk).await.is_err() || is_last {
            return is_last;
        }
    }
    false
}

/// Sends chunks as they are written. After `ended`, sends only the chunks that are buffered.
async fn pump_out_until(mut reader: BodyReader, send: &mut Sending, ended: &CancellationToken) {
    loop {
        let chunk = tokio::select! {
            biased;
            // Checked first, because a task of the application may still write after the handler has ended.
            () = ended.cancelled() => reader.last_chunk(),
            chunk = reader.chunk() => chunk,
        };
        let Some(chunk) = chunk else { return };
        let is_last = chunk.is_empty();
        if send.write(&Frame::Piece, chunk).await.is_err() || is_last {
            return;
        }
    }
}

/// Accepts the duplex calls and long streams of the peer.
pub(super) async fn receive_duplex(session: Session) {
    let session = Arc::new(session);
    let mut accepted: u64 = 0;
    while let Ok((send, recv)) = session.connection.accept_bi().await {
        let shared = Arc::clone(&session);
        // Boxed, because spawning copies a future several times.
        session.calls.spawn(Box::pin(async move {
            if let Err(problem) = on_stream(&shared, send, recv).await {
                close_malformed(&shared, problem);
            }
        }));
        accepted += 1;
        if accepted.is_multiple_of(GROUP_STREAMS) {
            // One turn for the handlers, and one for quinn's driver, which sends their responses.
            yield_once().await;
            yield_once().await;
        }
    }
}

async fn on_stream(session: &Session, send: SendStream, mut recv: RecvStream) -> Result<(), Malformed> {
    // Without a timeout: the peer keeps a stream for its next duplex call, and this end sees that one once a later stream is used.
    let Some((prefix, header)) = read_head(&mut recv, LANE_BODY_BYTES_MAX).await? else { return Ok(()) };
    if let Some(header) = ExchangeHeader::decode(&prefix, &header)? {
        on_exchange(session, header, send, recv).await;
        return Ok(());
    }
    if let Some(header) = StreamHeader::decode(&prefix, &header)? {
        Box::pin(on_long_stream(session, header, send, recv)).await;
        return Ok(());
    }
    let send = Sending(send);
    let Some(Frame::Call(call)) = prefix.frame(&header)? else {
        return Err(Malformed::OutOfRange("the first frame of a duplex call"));
    };
    if session.link.lock().is_over_soft_limit() {
        turn_away(session, &call);
        return Ok(());
    }
    let opening = tokio::time::timeout(LARGE_TIMEOUT, read_body(&mut recv, prefix.body_bytes, || true));
    let Ok(Some(opening)) = opening.await else { return Ok(()) };
    let exchange = Exchange { session: session.clone(), send, recv };
    // Covers the buffers of the stream as well, but never more than the longest body.
    let bytes = (opening.len() + DUPLEX_BYTES).min(session.calls.body_bytes_max).max(opening.len());
    on_call(session, call, Body::Opening(opening, Box::new(exchange), bytes), None);
    Ok(())
}

/// The stream of an inbound duplex call.
pub(super) struct Exchange {
    session: Session,
    send: Sending,
    recv: RecvStream,
}

impl Exchange {
    /// Runs the handler while chunks pass both ways. Returns `None` if the connection ends first: the call is lost, and
    /// the handler is dropped.
    pub(super) async fn run<T>(
        &mut self,
        seq: u64,
        handler: impl AsyncFnOnce(Duplex) -> Result<Bytes, T>,
    ) -> Option<Result<Bytes, T>> {
        let (to_handler, reader) = body();
        let (writer, of_handler) = body();
        let ended = CancellationToken::new();
        let Self { session, send, recv } = self;
        let running = async {
            let result = handler(Duplex::new(reader, writer)).await;
            ended.cancel();
            result
        };
        let sending = async {
            if send.write(&Frame::Begun { seq }, Bytes::new()).await.is_ok() {
                pump_out_until(of_handler, send, &ended).await;
            }
        };
        let receiving = async {
            tokio::select! {
                biased;
                () = ended.cancelled() => {}
                read = pump_in(recv, to_handler, Then::Nothing) => match read {
                    // The caller cut the body off, or the handler stopped reading.
                    Ok(None) => _ = recv.stop(CUT_OFF),
                    Ok(Some(_)) => close_malformed(session, Malformed::OutOfRange("the frame after the body of a duplex call")),
                    Err(problem) => close_malformed(session, problem),
                },
            }
        };
        tokio::select! {
            biased;
            (result, ..) = async { tokio::join!(running, sending, receiving) } => Some(result),
            _ = session.connection.closed() => None,
        }
    }

    /// Sends the final response, frees the call's slot, and waits until the peer has acknowledged the response.
    pub(super) async fn answer(mut self, frame: &Frame<'_>, body: Bytes, slot: CallSlot) {
        let _counted = Unacknowledged::count(&self.session.calls);
        let written = self.send.write(frame, body).await.is_ok() && self.send.0.finish().is_ok();
        drop(slot);
        if written {
            _ = self.send.0.stopped().await;
        }
    }
}
