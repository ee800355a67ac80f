//! Inbound calls: the task that reads them admits them, most run in their own task, and the response goes back on the
//! same link.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::{RecvStream, VarInt};
use swimring_forwarder::wire::{CallHeader, InDoubt, Refusal, Scope};
use swimring_forwarder::{Incoming, Ownership, Permit, Verdict};
use swimring_membership::codec::{Blob, Slice};
use swimring_membership::{Instant, NodeId, OfferId};
use swimring_proto::inbound_call;
use swimring_proto::peers::ConnId;
use swimring_proto::view::{View, listed_id};
use swimring_ring::KeyHash;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use super::connections::Session;
use super::control_plane::MERGE_TIMEOUT;
use super::duplex::Exchange;
use super::large_bodies::read_body;
use super::load::ServedCall;
use super::peer_link::PeerLink;
use super::reader::Reader;
use super::waiting::Ticket;
use super::{CALL_TIMEOUT_MAX, Calls, body_bytes, reply_of, within_limit};
use crate::sabotage;
use crate::service::{self, CallParts, Entry, Handle, HandlerError, HandlerResult, Request};
use crate::telemetry::metrics;
use crate::telemetry::trace::{self, CallSpan};

/// Allowance for clock differences, on top of the longest call timeout.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(10);

/// The body of an inbound call.
pub(super) enum Body {
    Received(Bytes),
    Streamed(RecvStream, usize),
    /// The opening body of a duplex call, the stream with the rest, and the bytes that admission counts for both.
    Opening(Bytes, Box<Exchange>, usize),
}

impl Body {
    fn len(&self) -> usize {
        match self {
            Self::Received(body) => body.len(),
            Self::Streamed(_, length) => *length,
            Self::Opening(_, _, bytes) => *bytes,
        }
    }

    /// Returns the body or the opening body, unless it still has to be read.
    fn received(&self) -> Option<&[u8]> {
        match self {
            Self::Received(body) | Self::Opening(body, ..) => Some(body),
            Self::Streamed(..) => None,
        }
    }

    /// Returns the whole body, or the opening body with its stream. Returns `None` if the stream ends early.
    async fn whole(self) -> Option<(Bytes, Option<Box<Exchange>>)> {
        match self {
            Self::Received(body) => Some((body, None)),
            Self::Opening(body, exchange, _) => Some((body, Some(exchange))),
            Self::Streamed(mut stream, length) => {
                Some((Box::pin(read_body(&mut stream, length, || true)).await?, None))
            }
        }
    }

    /// Tells the peer to stop sending the body.
    fn refuse(self) {
        if let Self::Streamed(mut stream, _) = self {
            let _ = stream.stop(VarInt::from_u32(0));
        }
    }
}

/// Handles an inbound call. Runs it in place if `reader` has time for that.
pub(super) fn on_call(session: &Session, header: CallHeader<'_>, body: Body, reader: Option<&mut Reader>) {
    let calls = &session.calls;
    let read = reader.as_ref().and_then(|reader| reader.read).unwrap_or_else(|| calls.clock.now());
    let hash = calls.hash(header.key.0);
    // A view that is known to be old must not refuse a call: the caller may have sent a newer record, or an update may
    // not be published yet. Checked before the view is loaded, so that the view contains an update that is published in
    // between.
    let is_behind = header.record.is_some() || calls.routing.is_behind();
    let lookup = Lookup::now(calls, listed_id(header.service), hash, header.scope);
    if is_behind
        && lookup.ownership != Ownership::Mine
        && let Some(permit) = calls.inbound.try_reserve_merge()
    {
        admit_later(session, read, header, hash, body, permit);
    } else {
        admit(session, read, header, lookup, body, reader);
    }
}

/// Spawns a task that waits for the view to catch up, and then decides about the call.
#[cold]
fn admit_later(
    session: &Session,
    read: Instant,
    header: CallHeader<'_>,
    hash: KeyHash,
    body: Body,
    merge_permit: OwnedSemaphorePermit,
) {
    let session = session.clone();
    let service = header.service.to_owned();
    let key = header.key.0.to_vec();
    let context = header.context.0.to_vec();
    let record = header.record.map(|record| record.0.to_vec());
    let CallHeader { seq, floor, process_id, deadline, error_us, hop, scope, .. } = header;
    let calls = Arc::clone(&session.calls);
    calls.spawn(async move {
        session.calls.control.catch_up(session.from.node, record, MERGE_TIMEOUT).await;
        drop(merge_permit);
        let service = service.as_str();
        let key = Slice(&key);
        let record = None;
        let context = Slice(&context);
        let header =
            CallHeader { seq, floor, process_id, deadline, error_us, hop, service, key, record, scope, context };
        let lookup = Lookup::now(&session.calls, listed_id(service), hash, scope);
        admit(&session, read, header, lookup, body, None);
    });
}

/// An admitted call that runs in its own task.
struct Admitted {
    slot: CallSlot,
    service: Option<OfferId>,
    entry: Arc<Entry>,
    parts: CallParts,
    read: Instant,
    /// When it is too late for the handler to begin.
    latest: Instant,
}

/// A view, and who owns a key by it. Made before any shared lock is taken, because it takes a while when there are many
/// members.
struct Lookup {
    service: Option<OfferId>,
    hash: KeyHash,
    view: Arc<View>,
    ownership: Ownership,
}

impl Lookup {
    fn now(calls: &Calls, service: Option<OfferId>, hash: KeyHash, scope: Scope) -> Self {
        let view = calls.view();
        let routes = view.routes_by_id(service);
        let ownership = if sabotage::calls_are_misrouted() { Ownership::Mine } else { routes.ownership(hash, scope) };
        Self { service, hash, view, ownership }
    }
}

fn admit(
    session: &Session,
    read: Instant,
    header: CallHeader<'_>,
    lookup: Lookup,
    body: Body,
    reader: Option<&mut Reader>,
) {
    let calls = &session.calls;
    let scope = header.scope;
    let Lookup { service, hash, view, ownership } = lookup;
    let now = reader.as_ref().and_then(|reader| reader.now).unwrap_or_else(|| calls.clock.now());
    let incoming = Incoming { caller: session.from, header: &header, body_bytes: body.len() };
    let confirmed = calls.is_confirmed_for(&session.link, session.conn, &view, now);
    let verdict = calls.inbound.admission().admit(now, incoming, confirmed, || ownership);
    let permit = match verdict {
        Verdict::Run(permit) => permit,
        Verdict::Refuse(why, owner) => {
            // Otherwise a key would look colder once it overloads its owner.
            if matches!(why, Refusal::Overloaded { .. })
                && let Some(entry) = calls.services.find(header.service, scope)
            {
                let body = body.received().unwrap_or_default();
                calls.count_served(entry, ServedCall { scope, key: header.key.0, body });
            }
            refuse(&session.link, session.conn, read, header.seq, why, owner);
            return body.refuse();
        }
        Verdict::Ignore => return body.refuse(),
    };
    let Some(entry) = calls.services.find(header.service, scope) else {
        calls.inbound.admission().complete(now, permit);
        refuse(&session.link, session.conn, read, header.seq, Refusal::NoService, None);
        return body.refuse();
    };
    if let Some(body) = body.received() {
        calls.count_served(entry, ServedCall { scope, key: header.key.0, body });
    }
    let key = Bytes::copy_from_slice(header.key.0);
    let mut context = Bytes::copy_from_slice(header.context.0);
    let span = trace::of_owner(header.service, &mut context);
    let seq = header.seq;
    let parts = CallParts { key, hash, scope, context };
    let latest = header.latest();
    // A caller may send a deadline that is too far away.
    let deadline = latest.min(now + CALL_TIMEOUT_MAX + CLOCK_TOLERANCE);
    let reader = reader.filter(|reader| reader.has_time_left() && !calls.is_leaving());
    let is_held = calls.holds(&view, now, scope, || service);
    let in_place = entry.begins_in_place(now) && !is_held && !sabotage::calls_run_twice();
    let ticket = Ticket { permit, span, entry: Arc::clone(entry), fence: view.fence(), deadline };
    let (Ticket { permit, span, entry, .. }, parts, body) = match (body, reader) {
        (Body::Received(body), Some(reader)) if in_place => {
            let mut request = Some(parts.request(body, session.from, now, latest, view));
            let Some(ticket) = reader.begin(now, ticket, &mut request) else { return };
            let Request { key, context, body, .. } = request.expect("a call that has not begun leaves its request");
            (ticket, CallParts { key, hash, scope, context }, Body::Received(body))
        }
        (body, ..) => (ticket, parts, body),
    };
    let call = Admitted { slot: CallSlot::new(session, permit, span), service, entry, parts, read, latest };
    spawn_call(session, seq, deadline, Box::pin(run(call, body)));
}

/// Gives a call that began in place a task for its `rest`.
pub(super) fn end_in_task(
    session: &Session,
    ticket: Ticket,
    rest: impl Future<Output = HandlerResult> + Send + 'static,
) {
    let Ticket { permit, span, fence, deadline, .. } = ticket;
    let seq = permit.seq();
    let slot = CallSlot::new(session, permit, span);
    spawn_call(session, seq, deadline, Box::pin(async move { finish(slot, fence, rest.await).await }));
}

/// Spawns the rest of a call. The task ends with the call, its cancellation or its deadline.
fn spawn_call(session: &Session, seq: u64, deadline: Instant, call: Pin<Box<dyn Future<Output = ()> + Send>>) {
    let Some(entry) = TaskEntry::add(&session.link, seq) else {
        // The cancellation has arrived already, on another lane. The application's layers may panic when they are
        // dropped, which must not end the reading task.
        return service::drop_catching(call);
    };
    let clock = session.calls.clock.clone();
    let cancelled = entry.cancelled.clone();
    session.calls.spawn(async move {
        let _entry = entry;
        tokio::select! {
            biased;
            // Checked first, so that a cancelled call does not begin.
            () = cancelled.cancelled() => {}
            () = call => {}
            () = clock.wait_until(deadline) => {}
        }
    });
}

async fn run(call: Admitted, body: Body) {
    let Admitted { slot, service: service_id, entry, parts, read, latest } = call;
    let calls = Arc::clone(&slot.calls);
    let link = Arc::clone(&slot.link);
    let on = slot.on;
    let seq = slot.permit().seq();
    let is_counted = body.received().is_some();
    let Some((body, exchange)) = body.whole().await else {
        drop(slot);
        return refuse(&link, on, read, seq, Refusal::Expired, None);
    };
    if !is_counted {
        calls.count_served(&entry, ServedCall { scope: parts.scope, key: &parts.key, body: &body });
    }
    calls.while_held(service_id, parts.hash, parts.scope).await;
    let service = service::ready(&entry).await;
    let now = calls.clock.now();
    let Lookup { view, ownership, .. } = Lookup::now(&calls, service_id, parts.hash, parts.scope);
    let is_held = ownership == Ownership::Mine && calls.holds(&view, now, parts.scope, || service_id);
    let confirmed = calls.is_confirmed_for(&link, on, &view, now) && !is_held;
    let reads_replies = !link.lock().is_over_soft_limit();
    let begins =
        inbound_call::begin(&mut calls.inbound.admission(), (now, latest), confirmed, ownership, reads_replies);
    if let Err((why, owner)) = begins {
        drop(slot);
        return refuse(&link, on, read, seq, why, owner);
    }
    let fence = view.fence();
    let request = parts.request(body, slot.permit().caller(), now, latest, view);
    if sabotage::calls_run_twice()
        && let Ok(again) = service::ready(&entry).await
    {
        let _ = service::run(&entry, again, request.clone()).await;
    }
    if let Some(exchange) = exchange {
        return Box::pin(run_duplex(slot, *exchange, &entry, service, request)).await;
    }
    let result = match service {
        Ok(service) => service::run(&entry, service, request).await,
        Err(error) => Err(error),
    };
    finish(slot, fence, result).await;
}

/// Runs a duplex call. `service` is ready, or the error that it returned instead.
async fn run_duplex(
    slot: CallSlot,
    mut exchange: Exchange,
    entry: &Entry,
    service: Result<Handle, HandlerError>,
    request: Request,
) {
    let seq = slot.permit().seq();
    let fence = request.fence;
    let bytes_max = slot.calls.body_bytes_max;
    let run = async |duplex| match service {
        Ok(service) => service::run(entry, service, Request { duplex, ..request }).await,
        Err(error) => Err(error),
    };
    let Some(result) = exchange.run(seq, run).await else { return };
    match reply_of(seq, fence, within_limit(result, bytes_max)) {
        Ok((frame, body)) => exchange.answer(&frame, body, slot).await,
        Err(doubt) => send_doubt(&slot.link, slot.on, doubt),
    }
}

/// Sends the response of a call that has run.
async fn finish(slot: CallSlot, fence: u64, result: HandlerResult) {
    let calls = Arc::clone(&slot.calls);
    let link = Arc::clone(&slot.link);
    let on = slot.on;
    let seq = slot.permit().seq();
    // The call keeps its slot until the peer reads, because unread responses take memory as well.
    let bytes = body_bytes(&result).min(calls.body_bytes_max);
    if link.lock().is_over_soft_limit() {
        let Some(_permit) = calls.inbound.try_reserve_unread(bytes) else {
            return metrics::dropped("answer");
        };
        Box::pin(link.wait_for_room()).await;
    }
    drop(slot);
    match reply_of(seq, fence, within_limit(result, calls.body_bytes_max)) {
        Ok((frame, body)) => link.queue(|link| link.answer(on, &frame, body)),
        Err(doubt) => send_doubt(&link, on, doubt),
    }
}

#[cold]
fn send_doubt(link: &PeerLink, on: ConnId, doubt: InDoubt) {
    link.queue(|link| link.reply_encoded(on, &mut doubt.encode()));
}

/// Refuses a call that was read at `read`.
fn refuse(link: &PeerLink, on: ConnId, read: Instant, seq: u64, why: Refusal, owner: Option<(NodeId, Blob)>) {
    link.queue(|waiting| {
        waiting.reply(on, &inbound_call::refusal(seq, (why, owner)));
        link.refusals.add(read);
    });
}

/// Refuses a call because the peer leaves too many responses unread. If it does not read refusals either, the call is
/// ignored, and ends as `Unknown` at its caller.
#[cold]
pub(super) fn turn_away(session: &Session, header: &CallHeader<'_>) {
    if session.link.lock().is_over_hard_limit() {
        return metrics::dropped("call");
    }
    let now = session.calls.clock.now();
    let refusal = session.calls.inbound.admission().turn_away(now, session.from, header);
    if let Some(why) = refusal {
        refuse(&session.link, session.conn, now, header.seq, why, None);
    }
}

/// Cancels a call whose caller no longer waits.
pub(super) fn on_cancel(session: &Session, seq: u64) {
    session.calls.inbound.admission().cancel(session.from, seq);
    session.link.running.lock().cancel(seq);
}

/// The slot that admission holds for an inbound call. Freed when it is dropped.
pub(super) struct CallSlot {
    calls: Arc<Calls>,
    link: Arc<PeerLink>,
    /// The connection on which the call arrived.
    on: ConnId,
    permit: Option<Permit>,
    /// Ends with the call.
    _span: CallSpan,
}

impl CallSlot {
    fn new(session: &Session, permit: Permit, span: CallSpan) -> Self {
        let calls = Arc::clone(&session.calls);
        let link = Arc::clone(&session.link);
        Self { calls, link, on: session.conn, permit: Some(permit), _span: span }
    }

    fn permit(&self) -> &Permit {
        self.permit.as_ref().expect("only `drop` takes the permit")
    }
}

impl Drop for CallSlot {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            let now = self.calls.clock.now();
            self.calls.inbound.admission().complete(now, permit);
        }
    }
}

/// Most cancellations remembered for calls without a task. They cover the time between a call's admission and the start
/// of its task.
const CANCELLED_EARLY_MAX: usize = 64;

/// The calls of one process that run in a task here.
#[derive(Debug, Default)]
pub(super) struct Running {
    tasks: HashMap<u64, CancellationToken>,
    /// Calls that were cancelled before they had a task.
    cancelled_early: VecDeque<u64>,
}

impl Running {
    pub(super) fn has_tasks(&self) -> bool {
        !self.tasks.is_empty()
    }

    fn cancel(&mut self, seq: u64) {
        if let Some(task) = self.tasks.get(&seq) {
            return task.cancel();
        }
        if self.cancelled_early.len() >= CANCELLED_EARLY_MAX {
            self.cancelled_early.pop_front();
        }
        self.cancelled_early.push_back(seq);
    }
}

/// The entry of a call in [`Running`], for as long as its task runs.
struct TaskEntry {
    link: Arc<PeerLink>,
    seq: u64,
    cancelled: CancellationToken,
}

impl TaskEntry {
    /// Returns `None` if the call was cancelled already.
    fn add(link: &Arc<PeerLink>, seq: u64) -> Option<Self> {
        let mut running = link.running.lock();
        if running.cancelled_early.contains(&seq) {
            return None;
        }
        let cancelled = CancellationToken::new();
        running.tasks.insert(seq, cancelled.clone());
        Some(Self { link: Arc::clone(link), seq, cancelled })
    }
}

impl Drop for TaskEntry {
    fn drop(&mut self) {
        self.link.running.lock().tasks.remove(&self.seq);
    }
}
