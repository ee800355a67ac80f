//! Long streams: opens and accepts them, counts them, and asks them to end when their key moves or this node leaves.
//!
//! A long stream is a QUIC stream that begins with a [`StreamHeader`]. The other end answers with one byte. It is no call: it has no
//! deadline, and does not count against the limits on calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quinn::{RecvStream, SendStream};
use swimring_forwarder::wire::{Refusal, Scope, StreamHeader};
use swimring_forwarder::{Ownership, Resolution, Unsent, Why};
use swimring_membership::{Backoff, Formats, Instance, NodeId};
use swimring_proto::report::{ConnectionCounts, LONG_STREAMS};
use swimring_proto::view::listed_id;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use self::exchanges::Exchange;
use self::pump::{Pump, Transport};
use super::Calls;
use super::connections::Session;
use super::peer_link::PeerLink;
use crate::bodies::{LongStream, body};
use crate::publisher::Published;
use crate::telemetry::metrics;
use crate::transport::stream_limits::{ConnectionLimits, LONG_STREAMS_MAX};

pub mod exchanges;
pub mod messages;
mod pump;

/// Most long streams that a node has opened, and most that it has accepted.
const OF_NODE_MAX: usize = 65_536;
/// The first long stream of a connection raises its limit of streams to this number.
const ALLOWED_MIN: usize = 512;
/// The buffer between two ends in one process, in bytes.
const LOCAL_BUFFER_BYTES: usize = 64 << 10;
/// The pauses between attempts to open a stream.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));

/// The answers to a [`StreamHeader`].
const ACCEPTED: u8 = 0;
const NOT_OWNER: u8 = 1;
const NO_SERVICE: u8 = 2;
const TOO_MANY: u8 = 3;

/// Serves the long streams with one name.
#[derive(Clone)]
pub struct StreamService {
    run: Arc<dyn Fn(LongStream) -> BoxFuture<'static, ()> + Send + Sync>,
    on_exchange: Option<Arc<OnExchange>>,
    /// Whether it also runs at members that do not own the key.
    everywhere: bool,
}

type OnExchange = dyn Fn(Bytes, Exchange) -> BoxFuture<'static, ()> + Send + Sync;

impl StreamService {
    pub fn new<F>(everywhere: bool, run: impl Fn(LongStream) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self { run: Arc::new(move |stream| Box::pin(run(stream))), on_exchange: None, everywhere }
    }

    /// Also serves exchanges. `serve` gets their keys, and has to refuse those that this node does not own. It is dropped when the
    /// other end stops reading.
    pub fn with_exchanges(
        self,
        serve: impl Fn(Bytes, Exchange) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Self {
        Self { on_exchange: Some(Arc::new(serve)), ..self }
    }
}

/// The permits for the long streams of a node, or of one link.
pub(super) struct StreamPermits {
    opened: Arc<Semaphore>,
    accepted: Arc<Semaphore>,
    max: usize,
}

impl StreamPermits {
    pub(super) fn new(max: usize) -> Self {
        let permits = || Arc::new(Semaphore::new(max));
        Self { opened: permits(), accepted: permits(), max }
    }

    /// How many open streams this node has opened.
    pub(super) fn opened(&self) -> usize {
        self.max - self.opened.available_permits()
    }

    /// How many open streams this node has accepted.
    pub(super) fn accepted(&self) -> usize {
        self.max - self.accepted.available_permits()
    }

    /// The number of streams in the busier direction.
    pub(super) fn most_in_use(&self) -> usize {
        self.opened().max(self.accepted())
    }
}

/// Raises the limits of a connection to at least twice the streams of its link. quinn keeps memory for each allowed stream, and most
/// connections need few or none.
fn raise_limits(session: &Session) {
    let in_use = session.link.long_streams.most_in_use();
    let needed = (2 * in_use).next_power_of_two().clamp(ALLOWED_MIN, LONG_STREAMS_MAX);
    let mut allowed = session.writers.long_streams_allowed.lock();
    if needed <= *allowed {
        return;
    }
    *allowed = needed;
    let limits = ConnectionLimits::with_long_streams(needed);
    session.connection.set_max_concurrent_bi_streams(limits.bidirectional_streams.into());
    session.connection.set_receive_window(limits.receive_window());
    session.connection.set_send_window(limits.send_window);
}

/// What one end of a stream holds while it is open.
struct Permits {
    _of_link: Option<OwnedSemaphorePermit>,
    _of_node: OwnedSemaphorePermit,
}

/// Takes a permit of the node, and one of the link if the other end is another process.
fn take_permits(of_node: &Arc<Semaphore>, of_link: Option<&Arc<Semaphore>>) -> Option<Permits> {
    let take = |of: &Arc<Semaphore>| Arc::clone(of).try_acquire_owned().inspect_err(|_| metrics::dropped("stream"));
    Some(Permits { _of_link: of_link.map(take).transpose().ok()?, _of_node: take(of_node).ok()? })
}

/// The long streams of a node.
pub struct LongStreams {
    services: BTreeMap<String, StreamService>,
    views: Published,
    permits: StreamPermits,
    /// Cancelled when the node begins to leave.
    pub leaving: CancellationToken,
    /// Cancelled before that, when the application's HTTP server accepts no more clients.
    pub server_closing: CancellationToken,
}

impl LongStreams {
    pub(crate) fn new(services: BTreeMap<String, StreamService>, views: Published) -> Self {
        Self {
            services,
            views,
            permits: StreamPermits::new(OF_NODE_MAX),
            leaving: CancellationToken::new(),
            server_closing: CancellationToken::new(),
        }
    }

    pub(super) fn permits(&self) -> &StreamPermits {
        &self.permits
    }
}

impl Calls {
    /// The limit of the node or of a link that has the fewest free permits, if more than half of it is in use.
    pub(crate) fn long_stream_counts(&self) -> Option<ConnectionCounts> {
        let counts = |permits: &StreamPermits| (permits.most_in_use(), permits.max);
        let of_links = self.links.all().into_iter().map(|link| counts(&link.long_streams));
        let busy = of_links.chain([counts(&self.long_streams.permits)]).filter(|(open, max)| *open > max / 2);
        let (open, max) = busy.min_by_key(|(open, max)| max - open)?;
        Some(ConnectionCounts { clients: LONG_STREAMS.into(), open, max })
    }

    /// Opens a stream to the owner of its key, or to the member `at`. Tries again while keys move or connections are made.
    pub(crate) async fn open_stream(
        self: &Arc<Self>,
        header: StreamHeader<'_>,
        at: Option<NodeId>,
        timeout: Duration,
    ) -> Result<LongStream, Why> {
        let deadline = self.clock.now() + timeout;
        let mut pause = BACKOFF.pause(0);
        let mut last = Why::Deadline;
        let attempts = async {
            loop {
                match self.try_open(header, at).await {
                    Err(why @ (Why::NoOwner | Why::Unsent(_) | Why::Refused(Refusal::NotOwner))) => last = why,
                    opened => return opened,
                }
                tokio::time::sleep(pause).await;
                pause = BACKOFF.after(pause);
            }
        };
        tokio::select! {
            biased;
            () = self.long_streams.leaving.cancelled() => Err(Why::Leaving),
            opened = self.within(attempts) => opened,
            () = self.within(self.clock.wait_until(deadline)) => Err(last),
        }
    }

    async fn try_open(self: &Arc<Self>, header: StreamHeader<'_>, at: Option<NodeId>) -> Result<LongStream, Why> {
        let view = self.view();
        let hash = self.hash(header.key.0);
        let routes = view.routes(header.service);
        let to = match at.map_or_else(|| routes.resolve(hash), |node| routes.resolve_at(node, hash, header.scope)) {
            Resolution::Here => self.me,
            Resolution::There(to) => to,
            Resolution::Nobody => return Err(Why::NoOwner),
            Resolution::Gone => return Err(Why::Gone),
        };
        if !view.member(to.node).is_some_and(|member| member.record.formats().contains(Formats::LONG_STREAMS)) {
            return Err(Refusal::NoService.into());
        }
        let of_link = (to != self.me).then(|| Arc::clone(&self.links.to(to).long_streams.opened));
        let permits = take_permits(&self.long_streams.permits.opened, of_link.as_ref()).ok_or(Why::Overloaded)?;
        let mut transport = if to == self.me {
            let (near, far) = tokio::io::duplex(LOCAL_BUFFER_BYTES);
            self.accept_stream(header, to, Transport::in_memory(far)).await;
            Transport::in_memory(near)
        } else {
            self.send_header(header, to).await.ok_or(Unsent::Unreachable)?
        };
        match transport.recv.read_u8().await.map_err(|_| Unsent::Unreachable)? {
            ACCEPTED => Ok(self.start_pump(header, to.node, to.node, transport, permits)),
            NOT_OWNER => Err(Refusal::NotOwner.into()),
            NO_SERVICE => Err(Refusal::NoService.into()),
            _ => Err(Refusal::Overloaded { retry_after_ms: 1_000 }.into()),
        }
    }

    /// Begins a stream to another process. Without a connection, starts a dial and returns `None`.
    async fn send_header(self: &Arc<Self>, header: StreamHeader<'_>, to: Instance) -> Option<Transport> {
        let session = self.session_for_stream(to, self.links.to(to))?;
        let (mut send, recv) = session.connection.open_bi().await.ok()?;
        send.write_all(&header.encode()).await.ok()?;
        Some(Transport::new(send, recv))
    }

    /// The connection that takes a new stream to a process. Without one, starts a dial and returns `None`.
    fn session_for_stream(self: &Arc<Self>, to: Instance, link: Arc<PeerLink>) -> Option<Session> {
        let preferred = link.lock().preferred();
        let Some(conn) = preferred else {
            self.connect(to);
            return None;
        };
        let (_, writers) = link.writers.lock().iter().find(|(id, _)| *id == conn)?.clone();
        // The peer takes the first streams for lanes.
        if !writers.has_lanes.load(Ordering::Acquire) {
            return None;
        }
        let connection = self.connections.find(conn)?;
        let session = Session { calls: Arc::clone(self), link, conn, from: to, writers, connection };
        raise_limits(&session);
        Some(session)
    }

    /// Answers the header of a stream, and starts its handler.
    async fn accept_stream(self: &Arc<Self>, header: StreamHeader<'_>, from: Instance, mut transport: Transport) {
        let admitted = self.admit_stream(header, from);
        let answer = match &admitted {
            Ok(_) => ACCEPTED,
            Err(refusal) => *refusal,
        };
        let is_answered = transport.send.write_u8(answer).await.is_ok();
        if is_answered && let Ok((service, permits)) = admitted {
            let stream = self.start_pump(header, from.node, self.me.node, transport, permits);
            self.spawn(async move { (service.run)(stream).await });
        }
    }

    fn admit_stream(&self, header: StreamHeader<'_>, from: Instance) -> Result<(StreamService, Permits), u8> {
        let streams = &self.long_streams;
        let view = self.view();
        let is_owner = view.routes(header.service).ownership(self.hash(header.key.0), header.scope) == Ownership::Mine;
        let is_held = self.holds(&view, self.clock.now(), header.scope, || listed_id(header.service));
        if !is_owner || is_held || !self.is_confirmed_now(&view) || streams.leaving.is_cancelled() {
            return Err(NOT_OWNER);
        }
        let service = streams.services.get(header.service);
        let service = service.filter(|service| service.everywhere || header.scope == Scope::Owner).ok_or(NO_SERVICE)?;
        let of_link = (from != self.me).then(|| Arc::clone(&self.links.to(from).long_streams.accepted));
        Ok((service.clone(), take_permits(&streams.permits.accepted, of_link.as_ref()).ok_or(TOO_MANY)?))
    }

    /// Starts the task of one end, and returns that end. `server` is the node that runs the handler.
    fn start_pump(
        self: &Arc<Self>,
        header: StreamHeader<'_>,
        peer: NodeId,
        server: NodeId,
        transport: Transport,
        permits: Permits,
    ) -> LongStream {
        let (to_app, reader) = body();
        let (writer, from_app) = body();
        let ending = self.long_streams.leaving.child_token();
        let stream =
            LongStream { key: Bytes::copy_from_slice(header.key.0), peer, reader, writer, ending: ending.clone() };
        let idle = Duration::from_millis(header.idle_ms.into());
        let drain = Duration::from_millis(header.drain_ms.into());
        let calls = Arc::clone(self);
        let hash = self.hash(header.key.0);
        let scope = header.scope;
        let service = listed_id(header.service);
        self.spawn(async move {
            let _permits = permits;
            let _ends = ending.clone().drop_guard();
            let pump = Pump::new(calls.clock(), ending.clone());
            let moved = calls
                .long_streams
                .views
                .wait_for(|view| view.routes_by_id(service).resolve_at(server, hash, scope) == Resolution::Gone);
            let drained = async {
                ending.run_until_cancelled(moved).await;
                ending.cancel();
                tokio::time::sleep(drain).await;
            };
            tokio::select! {
                biased;
                () = pump.run(transport, to_app, from_app, idle) => {}
                () = drained => {}
            }
        });
        stream
    }
}

/// Accepts a long stream of the peer.
pub(super) async fn on_long_stream(session: &Session, header: StreamHeader<'_>, send: SendStream, recv: RecvStream) {
    raise_limits(session);
    session.calls.accept_stream(header, session.from, Transport::new(send, recv)).await;
}
