//! The lanes of a connection: a few long-lived streams that the frames of all small calls share. One task reads and writes
//! each lane.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::Bytes;
use quinn::{RecvStream, SendStream};
use smallvec::SmallVec;
use swimring_forwarder::wire::{Frame, HEADER_BYTES_MAX, InDoubt, LANE_BODY_BYTES_MAX, PREFIX_BYTES};
use swimring_membership::Instant;
use swimring_membership::codec::Malformed;
use swimring_proto::hello::Class;
use swimring_proto::link::{Arrival, Link};
use swimring_proto::peers::{ConnId, Goodbye};

use super::connections::Session;
use super::duplex::{receive_duplex, send_duplex};
use super::reader::Reader;
use super::serving::{Body, on_call, on_cancel, turn_away};
use super::{Report, Token};
use crate::log_event;
use crate::telemetry::metrics;
use crate::transport::endpoint::close_code;
use crate::transport::stream_limits::LANES;

/// Most bytes in one write.
pub(super) const BATCH: usize = 64 * 1_024;
/// A lane's read buffer doubles whenever a read fills it. Most connections of a large cluster carry little.
const BUFFER_MIN: usize = 1_024;
/// The longest frame, and as much again for the frames behind it.
const BUFFER_MAX: usize = 2 * (PREFIX_BYTES + HEADER_BYTES_MAX + LANE_BODY_BYTES_MAX);
/// Number of groups in which awaited responses are handled. With several groups, both ends work at the same time.
const GROUPS: usize = 8;
/// Fewest frames in a group. The calls that follow a group of responses share packets, and a packet costs both ends more
/// than a call does.
const GROUP_FRAMES_MIN: usize = 32;
/// Most frames in a group. Other tasks wait for the link's lock meanwhile.
const GROUP_FRAMES_MAX: usize = 64;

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
pub(super) async fn open_lanes(session: Session, dialled: bool) {
    for _ in 1..LANES {
        let streams = if dialled { session.connection.open_bi().await } else { session.connection.accept_bi().await };
        let Ok((mut send, recv)) = streams else { return };
        if dialled {
            // The peer sees a stream only once it carries data.
            let mut bytes = Vec::new();
            Frame::Clock { sent: session.calls.clock.now().as_nanos() }.encode(&[], &mut bytes);
            if send.write_all(&bytes).await.is_err() {
                return;
            }
        }
        let calls = Arc::clone(&session.calls);
        let session = session.clone();
        calls.spawn(async move { keep_lane(&session, send, recv).await });
    }
    // Started last, because the peer expects the first streams to be lanes.
    session.writers.has_lanes.store(true, Ordering::Release);
    let calls = Arc::clone(&session.calls);
    calls.spawn(send_duplex(session.clone()));
    receive_duplex(session).await;
}

/// Reads and writes one lane until it ends.
pub(super) async fn keep_lane(session: &Session, send: SendStream, recv: RecvStream) {
    // Above the streams of large bodies, which get the bandwidth that lanes leave.
    _ = send.set_priority(1);
    // Biased, so that replies to the frames just read are written in the same poll.
    tokio::join!(biased; read(session, recv), write(session, send));
}

/// Writes the frames that wait for the lanes, in batches.
async fn write(session: &Session, mut send: SendStream) {
    loop {
        let mut batch = Vec::new();
        let (more, refused) = {
            let mut link = session.link.lock();
            link.take(session.calls.clock.now(), session.conn, BATCH, &mut batch);
            if !link.is_over_soft_limit() {
                session.link.room.notify_waiters();
            }
            let more = link.has_work() || link.has_replies_on(session.conn);
            // If more waits, some of the refusals may not be in this batch.
            (more, if more || batch.is_empty() { Vec::new() } else { session.link.refusals.take() })
        };
        if batch.is_empty() {
            tokio::select! {
                biased;
                () = session.writers.lanes.notified() => {}
                _ = session.connection.closed() => return,
            }
            if session.writers.expects_calls.swap(false, Ordering::Relaxed) {
                session.calls.corks.next_removed().await;
            } else if expects_further_calls(&session.link.lock()) {
                yield_once().await;
            }
            continue;
        }
        if more {
            session.writers.lanes.notify_one();
        }
        if send.write_chunk(batch.into()).await.is_err() {
            return;
        }
        if !refused.is_empty() {
            let now = session.calls.clock.now();
            for (read, count) in refused {
                metrics::refused(now.since(read), count);
            }
        }
    }
}

/// Whether other tasks that are ready may add calls to the next packet. Responses and a lone call leave at once.
fn expects_further_calls(link: &Link<Token, Bytes>) -> bool {
    !link.has_frames() && link.pending_count() > 1
}

/// Reads frames until the lane ends or carries invalid data.
async fn read(session: &Session, mut recv: RecvStream) {
    let mut reader = Reader::new(session.clone());
    let mut buffer = vec![0; BUFFER_MIN];
    // `buffer[from..to]` was read and not handled yet.
    let mut from = 0;
    let mut to = 0;
    loop {
        let mut has_waited = false;
        let read = std::future::poll_fn(|context| {
            reader.poll_waiting(context);
            let read = recv.poll_read(context, &mut buffer[to..]);
            has_waited |= read.is_pending();
            read
        });
        match read.await {
            // A lane must not end before its connection.
            Ok(0) => return close_malformed(session, Malformed::Truncated),
            Ok(bytes) => to += bytes,
            Err(_) => return,
        }
        reader.note_read();
        loop {
            reader.start_turn();
            match take_frames(session, &buffer[from..to], &mut reader) {
                Ok(0) => break,
                Ok(taken) => from += taken,
                Err(problem) => return close_malformed(session, problem),
            }
            if from < to && reader.has_waiting() {
                // What these calls wait for, such as copies, has to leave before the next group begins. Then both ends work at the same time.
                tokio::task::yield_now().await;
            } else if from < to || !has_waited {
                // Lets the writer send replies, and other tasks run, before the next group of frames.
                yield_once().await;
            }
        }
        if to == buffer.len() {
            buffer.resize((2 * to).min(BUFFER_MAX), 0);
        }
        if from == to || to > buffer.len() / 2 {
            buffer.copy_within(from..to, 0);
            to -= from;
            from = 0;
        }
    }
}

/// What a group of frames asks for. Kept on the stack, because glibc's allocator is slow for blocks of more than 1 KB.
type Arrivals<'a> = SmallVec<[Arrival<'a, Token, &'a [u8]>; GROUP_FRAMES_MIN]>;

/// Handles the next complete frames. Returns how many bytes they took.
fn take_frames(session: &Session, buffer: &[u8], reader: &mut Reader) -> Result<usize, Malformed> {
    let now = session.calls.clock.now();
    reader.note_handling(now);
    let mut taken = 0;
    let mut arrivals = Arrivals::new();
    let mut in_doubt = Vec::new();
    let (problem, over, mut over_soft_limit) = session.link.queue(|link| {
        let problem = handle_group(link, now, session.conn, buffer, &mut taken, &mut arrivals, &mut in_doubt).err();
        (problem, link.over().next().is_some(), link.is_over_soft_limit())
    });
    for token in in_doubt {
        let _ = token.send(Report::Lost);
    }
    for arrival in arrivals.drain(..) {
        on_arrival(session, arrival, over_soft_limit, Some(reader));
        if reader.has_responses(BATCH) {
            over_soft_limit = reader.answer();
        }
    }
    if reader.has_waiting() && reader.has_responses(1) {
        session.writers.expects_calls.store(true, Ordering::Relaxed);
    }
    reader.answer();
    if over {
        session.calls.connections.close_finished(&session.link);
    }
    problem.map_or(Ok(taken), Err)
}

/// Returns how many frames to handle under one lock of the link while `awaited` responses are outstanding.
fn group_size(awaited: usize) -> usize {
    (awaited / GROUPS).clamp(GROUP_FRAMES_MIN, GROUP_FRAMES_MAX)
}

/// Passes the next complete frames to the link.
fn handle_group<'a>(
    link: &mut Link<Token, Bytes>,
    now: Instant,
    on: ConnId,
    buffer: &'a [u8],
    taken: &mut usize,
    arrivals: &mut Arrivals<'a>,
    in_doubt: &mut Vec<Token>,
) -> Result<(), Malformed> {
    for _ in 0..group_size(link.pending_count()) {
        let length = Frame::length(&buffer[*taken..], LANE_BODY_BYTES_MAX)?;
        let Some(frame) = length.and_then(|length| buffer.get(*taken..*taken + length)) else {
            break;
        };
        match link.handle_frame(now, on, frame)? {
            Arrival::Nothing => {
                let doubt = InDoubt::decode(frame)?;
                in_doubt.extend(doubt.and_then(|doubt| link.handle_doubt(now, on, doubt)));
            }
            arrival => arrivals.push(arrival),
        }
        *taken += frame.len();
    }
    Ok(())
}

/// Closes a connection whose peer broke the protocol.
pub(super) fn close_malformed(session: &Session, problem: Malformed) {
    metrics::malformed(Class::Calls);
    if session.calls.connections.port().should_log(session.connection.remote_address(), &problem) {
        log_event!(session.calls.log, WARN, %problem, node = %session.from.node, "closed a connection for calls: the node at the other end sent invalid data");
    }
    session.connection.close(close_code(Goodbye::Malformed), b"no frame");
}

/// A body that may be kept for long.
pub(super) struct OwnedBody(Bytes);

/// Copied, because the slice belongs to the read buffer of a lane.
impl From<&[u8]> for OwnedBody {
    fn from(body: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(body))
    }
}

impl From<Bytes> for OwnedBody {
    fn from(body: Bytes) -> Self {
        Self(body)
    }
}

/// Carries out what a frame asks for.
pub(super) fn on_arrival<P: Into<OwnedBody>>(
    session: &Session,
    arrival: Arrival<'_, Token, P>,
    over_soft_limit: bool,
    reader: Option<&mut Reader>,
) {
    match arrival {
        Arrival::Call(header, _) if over_soft_limit => turn_away(session, &header),
        Arrival::Call(header, body) => on_call(session, header, Body::Received(body.into().0), reader),
        Arrival::Ran(token, result, fence) => {
            let result = result.map(|body| body.into().0).map_err(|body| body.into().0);
            let _ = token.send(Report::Ran(result, fence));
        }
        Arrival::Refused(token, why, owner, record) => {
            let _ = token.send(Report::Refused(why, owner, record));
        }
        Arrival::Cancel(seq) => on_cancel(session, seq),
        Arrival::Goodbye(back) => {
            session.link.room.notify_waiters();
            for (token, proof) in back {
                let _ = token.send(Report::Unsent(proof));
            }
        }
        // `Begun` is expected on the stream of a duplex call only.
        Arrival::Begun(_) | Arrival::Nothing => {}
    }
}
