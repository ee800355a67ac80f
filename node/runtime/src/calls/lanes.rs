//! The streams of a connection: lanes, which many frames share, and one stream for each large body.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quinn::{RecvStream, SendStream, VarInt};
use smallvec::SmallVec;
use swimring_forwarder::wire::{Frame, HEADER_BYTES_MAX, LANE_BODY_BYTES_MAX, PREFIX_BYTES, Prefix};
use swimring_membership::Instant;
use swimring_membership::codec::Malformed;
use swimring_proto::hello::Class;
use swimring_proto::link::{Arrival, Link};
use swimring_proto::peers::{ConnId, Goodbye};
use tokio::sync::Semaphore;

use super::connections::Lane;
use super::duplex::{receive_duplex, send_duplex};
use super::peer_link::PeerLink;
use super::reader::Reader;
use super::serving::{Body, on_call, on_cancel, turn_away};
use super::{ANSWER_TOO_LONG, CALL_TIMEOUT_MAX, Calls, Report, Token};
use crate::telemetry::metrics;
use crate::transport::endpoint::close_code;
use crate::transport::stream_limits::{LANES, LARGE_BODIES_MAX};

/// Most bytes in one write.
pub(super) const BATCH: usize = 64 * 1_024;
/// Size of a lane's read buffer: the longest frame, and as much again for the frames behind it.
const BUFFER: usize = 2 * (PREFIX_BYTES + HEADER_BYTES_MAX + LANE_BODY_BYTES_MAX);
/// Number of groups in which awaited responses are handled. With several groups, both ends work at the same time.
const GROUPS: usize = 8;
/// Fewest and most frames in a group. Other tasks wait for the link's lock meanwhile. But the calls that follow a group of
/// responses share packets, and a packet costs both ends more than a call does.
const GROUP: (usize, usize) = (32, 64);
/// How much memory a large body gets before it has arrived. A buffer that grows is copied.
const RESERVED_BYTES_MAX: usize = 1 << 20;
/// Timeout for sending or receiving a large body: no call waits longer.
pub(super) const LARGE_TIMEOUT: Duration = CALL_TIMEOUT_MAX;

/// Lets all tasks that are ready run first. Unlike tokio's `yield_now`, it does not wait until the runtime has polled
/// the sockets.
pub fn yield_once() -> impl Future<Output = ()> {
    let mut stepped = false;
    std::future::poll_fn(move |context| {
        if stepped {
            return Poll::Ready(());
        }
        stepped = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Opens the remaining lanes, or accepts them if the peer dialled. Then handles the streams of duplex calls.
pub(super) async fn open_lanes(lane: Lane, dialled: bool) {
    for _ in 1..LANES {
        let streams = if dialled { lane.connection.open_bi().await } else { lane.connection.accept_bi().await };
        let Ok((mut send, recv)) = streams else { return };
        if dialled {
            // The peer sees a stream only once it carries data.
            let mut bytes = Vec::new();
            Frame::Clock { sent: lane.calls.clock.now().as_nanos() }.encode(&[], &mut bytes);
            if send.write_all(&bytes).await.is_err() {
                return;
            }
        }
        let calls = Arc::clone(&lane.calls);
        let lane = lane.clone();
        calls.spawn(async move { keep_lane(&lane, send, recv).await });
    }
    // Started last, because the peer expects the first streams to be lanes.
    lane.writers.has_lanes.store(true, Ordering::Release);
    let calls = Arc::clone(&lane.calls);
    calls.spawn(send_duplex(lane.clone()));
    receive_duplex(lane).await;
}

/// Reads and writes one lane until it ends.
pub(super) async fn keep_lane(lane: &Lane, send: SendStream, recv: RecvStream) {
    // Above the streams of large bodies, which get the bandwidth that lanes leave.
    _ = send.set_priority(1);
    // Biased, so that replies to the frames just read are written in the same poll.
    tokio::join!(biased; read(lane, recv), write(lane, send));
}

/// Writes the frames that wait for the lanes, in batches.
async fn write(lane: &Lane, mut send: SendStream) {
    loop {
        let mut batch = Vec::new();
        let (more, refused) = {
            let mut link = lane.link.lock();
            link.take(lane.calls.clock.now(), lane.conn, BATCH, &mut batch);
            if !link.is_over_soft_limit() {
                lane.link.room.notify_waiters();
            }
            let more = link.has_work() || link.has_replies_on(lane.conn);
            // If more waits, some of the refusals may not be in this batch.
            (more, if more || batch.is_empty() { Vec::new() } else { lane.link.refusals.take() })
        };
        if batch.is_empty() {
            tokio::select! {
                biased;
                () = lane.writers.lanes.notified() => {}
                _ = lane.connection.closed() => return,
            }
            if lane.writers.expects_calls.swap(false, Ordering::Relaxed) {
                lane.calls.corks.next_removed().await;
            } else if !lane.link.lock().has_frames() {
                // Only calls wait. Other tasks that are ready may add calls to the same packet.
                yield_once().await;
            }
            continue;
        }
        if more {
            lane.writers.lanes.notify_one();
        }
        if send.write_chunk(batch.into()).await.is_err() {
            return;
        }
        if !refused.is_empty() {
            let now = lane.calls.clock.now();
            for (read, count) in refused {
                metrics::refused(now.since(read), count);
            }
        }
    }
}

/// Counts a large frame that was handed to the transport, until the peer has acknowledged it.
pub(super) struct Unacknowledged(Arc<Calls>);

impl Unacknowledged {
    pub(super) fn count(calls: &Arc<Calls>) -> Self {
        calls.unacknowledged.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(calls))
    }
}

impl Drop for Unacknowledged {
    fn drop(&mut self) {
        self.0.unacknowledged.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Reads frames until the lane ends or carries invalid data.
async fn read(lane: &Lane, mut recv: RecvStream) {
    let mut reader = Reader::new(lane.clone());
    let mut buffer = vec![0; BUFFER];
    // `buffer[from..to]` was read and not handled yet.
    let mut from = 0;
    let mut to = 0;
    loop {
        let read = std::future::poll_fn(|context| {
            reader.poll_waiting(context);
            recv.poll_read(context, &mut buffer[to..])
        });
        match read.await {
            // A lane must not end before its connection.
            Ok(0) => return close_malformed(lane, Malformed::Truncated),
            Ok(bytes) => to += bytes,
            Err(_) => return,
        }
        reader.note_read();
        loop {
            reader.start_turn();
            match take_frames(lane, &buffer[from..to], &mut reader) {
                Ok(0) => break,
                Ok(taken) => from += taken,
                Err(problem) => return close_malformed(lane, problem),
            }
            if from < to && reader.has_waiting() {
                // What these calls wait for, such as copies, has to leave before the next group begins. Then both ends work at the same time.
                tokio::task::yield_now().await;
            } else {
                // Lets the writer send replies, and other tasks run, before the next group of frames.
                yield_once().await;
            }
        }
        if from == to || to > BUFFER / 2 {
            buffer.copy_within(from..to, 0);
            (from, to) = (0, to - from);
        }
    }
}

/// What a group of frames asks for. Kept on the stack, because glibc's allocator is slow for blocks of more than 1 KB.
type Arrivals<'a> = SmallVec<[Arrival<'a, Token, &'a [u8]>; GROUP.0]>;

/// Handles the next complete frames. Returns how many bytes they took.
fn take_frames(lane: &Lane, buffer: &[u8], reader: &mut Reader) -> Result<usize, Malformed> {
    let now = lane.calls.clock.now();
    reader.note_handling(now);
    let mut taken = 0;
    let mut arrivals = Arrivals::new();
    let (problem, over, mut over_soft_limit) = lane.link.queue(|link| {
        let problem = handle_group(link, (now, lane.conn), buffer, &mut taken, &mut arrivals).err();
        (problem, link.over().next().is_some(), link.is_over_soft_limit())
    });
    for arrival in arrivals.drain(..) {
        on_arrival(lane, arrival, over_soft_limit, Some(reader));
        if reader.has_responses(BATCH) {
            over_soft_limit = reader.answer();
        }
    }
    if reader.has_waiting() && reader.has_responses(1) {
        lane.writers.expects_calls.store(true, Ordering::Relaxed);
    }
    reader.answer();
    if over {
        lane.calls.close_over(&lane.link);
    }
    problem.map_or(Ok(taken), Err)
}

/// Returns how many frames to handle under one lock of the link while `awaited` responses are outstanding.
fn group_size(awaited: usize) -> usize {
    (awaited / GROUPS).clamp(GROUP.0, GROUP.1)
}

/// Passes the next complete frames to the link.
fn handle_group<'a>(
    link: &mut Link<Token, Bytes>,
    (now, on): (Instant, ConnId),
    buffer: &'a [u8],
    taken: &mut usize,
    arrivals: &mut Arrivals<'a>,
) -> Result<(), Malformed> {
    for _ in 0..group_size(link.pending_count()) {
        let length = Frame::length(&buffer[*taken..], LANE_BODY_BYTES_MAX)?;
        let Some(frame) = length.and_then(|length| buffer.get(*taken..*taken + length)) else {
            break;
        };
        arrivals.push(link.handle_frame(now, on, frame)?);
        *taken += frame.len();
    }
    Ok(())
}

/// Closes a connection whose peer broke the protocol.
pub(super) fn close_malformed(lane: &Lane, problem: Malformed) {
    metrics::malformed(Class::Calls);
    if lane.calls.port.is_new(lane.connection.remote_address(), &problem) {
        tracing::warn!(%problem, node = %lane.from.node, "closed a connection for calls: the node at the other end sent invalid data");
    }
    lane.connection.close(close_code(Goodbye::Malformed), b"no frame");
}

/// A body that may be kept for long.
pub(super) struct OwnedBody(Bytes);

/// Copied, because the slice belongs to the read buffer of a lane.
impl From<&[u8]> for OwnedBody {
    fn from(body: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(body))
    }
}

impl From<Vec<u8>> for OwnedBody {
    fn from(body: Vec<u8>) -> Self {
        Self(body.into())
    }
}

/// Carries out what a frame asks for.
pub(super) fn on_arrival<P: Into<OwnedBody>>(
    lane: &Lane,
    arrival: Arrival<'_, Token, P>,
    over_soft_limit: bool,
    reader: Option<&mut Reader>,
) {
    match arrival {
        Arrival::Call(header, _) if over_soft_limit => turn_away(lane, &header),
        Arrival::Call(header, body) => on_call(lane, header, Body::Received(body.into().0), reader),
        Arrival::Ran(token, result, fence) => {
            let result = result.map(|body| body.into().0).map_err(|body| body.into().0);
            let _ = token.send(Report::Ran(result, fence));
        }
        Arrival::Refused(token, why, owner, record) => {
            let _ = token.send(Report::Refused(why, owner, record));
        }
        Arrival::Cancel(seq) => on_cancel(lane, seq),
        Arrival::Goodbye(back) => {
            lane.link.room.notify_waiters();
            for (token, proof) in back {
                let _ = token.send(Report::Unsent(proof));
            }
        }
        // `Begun` is expected on the stream of a duplex call only.
        Arrival::Begun(_) | Arrival::Nothing => {}
    }
}

/// Sends each frame with a large body on its own stream.
pub(super) async fn send_large(lane: Lane) {
    let slots = Arc::new(Semaphore::new(LARGE_BODIES_MAX));
    loop {
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        // The frame is taken only once it has a stream. Until then its caller can withdraw it.
        let stream = lane.connection.open_uni().await;
        let Ok(mut stream) = stream else { return };
        let large = loop {
            let large = lane.link.lock().take_large(lane.calls.clock.now(), lane.conn);
            // The link may have to check the connection first, with a frame in a lane.
            lane.writers.lanes.notify_one();
            if let Some(large) = large {
                break large;
            }
            tokio::select! {
                biased;
                () = lane.writers.large.notified() => {}
                _ = lane.connection.closed() => return,
            }
        };
        lane.link.room.notify_waiters();
        let counted = Unacknowledged::count(&lane.calls);
        lane.calls.spawn(async move {
            let _slot = slot;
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
pub(super) async fn receive_large(lane: Lane) {
    while let Ok(stream) = lane.connection.accept_uni().await {
        let calls = Arc::clone(&lane.calls);
        let lane = lane.clone();
        calls.spawn(async move {
            // If the body ends early or takes too long, its caller gets a timeout.
            if let Ok(Err(problem)) = tokio::time::timeout(LARGE_TIMEOUT, on_stream(&lane, stream)).await {
                close_malformed(&lane, problem);
            }
        });
    }
}

/// Reads the header of a frame first, so that an unwanted body is not received.
async fn on_stream(lane: &Lane, mut stream: RecvStream) -> Result<(), Malformed> {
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
        Some(Frame::Call(header)) if lane.link.lock().is_over_soft_limit() => {
            turn_away(lane, &header);
            _ = stream.stop(VarInt::from_u32(0));
        }
        Some(Frame::Call(header)) => on_call(lane, header, Body::Streamed(stream, prefix.body_bytes), None),
        Some(frame @ (Frame::Ok { seq, .. } | Frame::Executed { seq, .. })) if lane.link.lock().is_pending(seq) => {
            let Some(_claimed) = Arriving::claim(&lane.link, seq) else {
                return Err(Malformed::OutOfRange("the number of responses to one attempt"));
            };
            // Every part counts as a sign of life: a busy peer may leave clock requests unanswered while it sends.
            let came = || {
                lane.link.queue(|link| {
                    link.hear(lane.calls.clock.now(), lane.conn);
                    link.is_pending(seq)
                })
            };
            if let Some((frame, body)) = read_answer(lane, &mut stream, frame, prefix.body_bytes, came).await {
                let now = lane.calls.clock.now();
                let arrival = lane.link.queue(|link| link.handle(now, lane.conn, frame, body));
                on_arrival(lane, arrival, false, None);
                lane.calls.close_over(&lane.link);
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
pub(super) async fn read_answer<'a>(
    lane: &Lane,
    stream: &mut RecvStream,
    answer: Frame<'a>,
    length: usize,
    came: impl Fn() -> bool,
) -> Option<(Frame<'a>, Vec<u8>)> {
    match answer {
        Frame::Ok { seq, fence } | Frame::Executed { seq, fence } if length > lane.calls.body_bytes_max => {
            _ = stream.stop(VarInt::from_u32(0));
            Some((Frame::Executed { seq, fence }, ANSWER_TOO_LONG.to_vec()))
        }
        answer => Some((answer, read_body(stream, length, came).await?)),
    }
}

/// Reads a body of `length` bytes, and allocates little more than what has arrived. Calls `came` after each part, which returns
/// whether the rest is still wanted.
pub(super) async fn read_body(stream: &mut RecvStream, length: usize, came: impl Fn() -> bool) -> Option<Vec<u8>> {
    let mut body = Vec::with_capacity(length.min(RESERVED_BYTES_MAX));
    while body.len() < length {
        let chunk = stream.read_chunk(length - body.len(), true).await.ok()??;
        body.extend_from_slice(&chunk.bytes);
        if !came() {
            return None;
        }
    }
    // A body that is kept must not take more memory than is accounted for it.
    body.shrink_to_fit();
    Some(body)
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
    use swimring_membership::{Instance, NodeId};
    use swimring_proto::link::LinkLimits;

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
