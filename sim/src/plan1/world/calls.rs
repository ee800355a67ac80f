//! The data plane of every simulated host: keyed calls, driven through the code that ships.
//!
//! Events of the world take the place of the runtime's tasks and streams. A handler waits and returns the body that it
//! got, so that a mixed-up answer is noticed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swimring::Limits;
use swimring::forwarder::wire::{Frame, LANE_BODY_BYTES_MAX, Scope};
use swimring::forwarder::{Admission, Budget, CallSpec, Permit, Repeat};
use swimring::proto::hello::{self, Class, Hello};
use swimring::proto::link::{Link, Payload};
use swimring::proto::outbound_call::OutboundCall;
use swimring::proto::peers::{ConnId, DialId, Peers};
use swimring::proto::publishing::Publishing;
use swimring::proto::report::SERVICE;
use swimring::proto::shutdown::Unfinished;
use swimring::proto::view::View;
use swimring::ring::{Hashing, KeyHash, KeyHasher};
use swimring_membership::{Instance, Instant, NodeId, Peer, Rng};

pub(crate) use self::ledger::Ledger;
use self::links::{Links, Upkeep};
pub(crate) use self::serving::call_of;
use crate::network::connections::Process;
use crate::network::flow::LANES;
use crate::plan;
use crate::world::World;
use crate::world::draws::For;
use crate::world::host::{Home, peers_config};
use crate::world::table::Table;

mod connections;
mod detours;
mod driving;
mod isolation;
mod ledger;
mod links;
mod load;
mod serving;
pub(super) mod whole;
mod zipf;

/// How much later than its deadline a call may end.
const LATE_MAX: Duration = Duration::from_millis(20);
/// Share of duplex calls, whose remaining body is sent once the handler has begun, in millionths.
const DUPLEX_SHARE: u32 = 100_000;
/// Share of remote calls whose handler starts some time after admission, in millionths.
const DELAYED_SHARE: u32 = 100_000;
/// Limit on the bytes of one batch of frames.
const BATCH: usize = 64 * 1_024;

/// One attempt of a call that this host makes.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Token {
    call: u64,
    attempt: u32,
}

/// A call of this host without an outcome.
#[derive(Debug)]
struct Active {
    call: OutboundCall<Arc<[u8]>>,
    sent: Option<(Instance, u64)>,
    started: bool,
    /// The hop of the current attempt, and how often the call looked up a node that a refusal named.
    hop: u8,
    lookups: u32,
}

/// The header fields of an admitted call.
#[derive(Clone, Debug)]
struct AdmittedCall {
    key: Vec<u8>,
    scope: Scope,
    /// The latest start time by this host's clock, and the error of that clock estimate.
    latest: Instant,
    error: Duration,
}

/// A handler run.
#[derive(Debug)]
enum Running {
    /// A call of this host.
    Local { call: u64, body: Vec<u8> },
    /// A call of another process, which arrived on this connection.
    Remote { permit: Permit, on: ConnId, body: Vec<u8> },
    /// An admitted call of another process whose handler has not started: the rest of its body is missing, or a layer
    /// of the service delays it.
    Delayed { permit: Permit, on: ConnId, body: Vec<u8>, admitted: AdmittedCall },
}

impl Running {
    /// The node of the caller, if the call is remote.
    fn peer(&self) -> Option<NodeId> {
        match self {
            Self::Local { .. } => None,
            Self::Remote { permit, .. } | Self::Delayed { permit, .. } => Some(permit.caller().node),
        }
    }

    /// The calling process, if the call is remote.
    fn caller(&self) -> Option<Instance> {
        match self {
            Self::Local { .. } => None,
            Self::Remote { permit, .. } | Self::Delayed { permit, .. } => Some(permit.caller()),
        }
    }
}

/// Limits that the load of a plan can reach.
const TIGHT: Limits = Limits {
    calls_of_peer_max: 8,
    calls_max: 24,
    callers_max: 128,
    body_bytes_max: 80_000,
    bytes_of_peer_max: 8 << 20,
    bytes_max: 24 << 20,
};

/// The admission limits of a process.
fn limits(limits: plan::Limits) -> Limits {
    match limits {
        plan::Limits::Tight => TIGHT,
        // The load contains bodies above the limit. They are sent, so the limit must stay small.
        plan::Limits::Shipped => Limits { body_bytes_max: TIGHT.body_bytes_max, ..Limits::default() },
    }
}

/// The data plane of one process.
#[derive(Debug)]
pub(crate) struct App {
    me: Instance,
    home: Home,
    pub(crate) publishing: Publishing,
    /// The highest fence under which each key ran here.
    held: Table<KeyHash, u64>,
    pub(crate) peers: Peers,
    pub(crate) links: Links,
    conns: BTreeMap<ConnId, Instance>,
    admission: Admission,
    pub(crate) leaving: bool,
    /// Whether this process has stopped making calls.
    pub(crate) stopped_calling: bool,
    /// The number of calls that this process has started, and of those that have ended.
    started_calls: u32,
    ended_calls: u32,
    /// Number of repeated attempts, by [`Repeat`].
    repeats: [u32; Repeat::ALL.len()],
    view: Option<Arc<View>>,
    budget: Budget,
    /// Calls of this process without an outcome, by number.
    active: BTreeMap<u64, Active>,
    /// Handler runs by number.
    running: BTreeMap<u64, Running>,
    armed: Option<Instant>,
    /// When something was first and last handed to a connection since its peer was last heard.
    unanswered: Table<ConnId, (Instant, Instant)>,
    /// When a frame was last read on each connection.
    heard: Table<ConnId, Instant>,
    /// The scheduled timeout of each link, by the process id of the peer.
    watched: Table<u64, Instant>,
    /// Calls that arrived here, and calls that were cancelled, by caller's process id and sequence number.
    seen: Table<(u64, u64), ()>,
    cancelled: Table<(u64, u64), ()>,
    rng: Rng,
}

impl App {
    pub(crate) fn new(
        me: Instance,
        peer: Peer,
        home: Home,
        publishing: Publishing,
        limits: plan::Limits,
        rng: Rng,
    ) -> Self {
        Self {
            me,
            home,
            publishing,
            held: Table::default(),
            peers: Peers::new(Class::Calls, peer, me.life, peers_config(Class::Calls, limits), rng.fork(1)),
            links: Links::default(),
            conns: BTreeMap::new(),
            admission: Admission::new(me, self::limits(limits)),
            leaving: false,
            stopped_calling: false,
            started_calls: 0,
            ended_calls: 0,
            repeats: Default::default(),
            view: None,
            budget: Budget::default(),
            active: BTreeMap::new(),
            running: BTreeMap::new(),
            armed: None,
            unanswered: Table::default(),
            heard: Table::default(),
            watched: Table::default(),
            seen: Table::default(),
            cancelled: Table::default(),
            rng: rng.fork(2),
        }
    }

    /// The process id.
    pub(crate) fn life(&self) -> u64 {
        self.me.life
    }

    pub(crate) fn hello(&self, clock: Instant) -> Hello {
        Hello {
            class: Class::Calls,
            peer: self.peers.me(),
            process_id: self.me.life,
            fingerprint: self.home.fingerprint(),
            clock: clock.as_nanos(),
            replaces_connection: false,
        }
    }

    /// Refuses all further calls of other processes.
    pub(crate) fn stop_accepting(&mut self) {
        self.leaving = true;
        self.admission.leave();
    }

    /// The processes of `peer` that this process is connected to.
    fn connected_to(&self, peer: Peer) -> BTreeSet<u64> {
        self.peers.connections().filter(|(_, other, _)| *other == peer).map(|(_, _, life)| life).collect()
    }

    /// Number of processes to which a connection is awaited.
    pub(crate) fn waiting(&self) -> usize {
        self.peers.awaited().count()
    }

    /// A process for which calls wait although no connection and no dial can end the wait. Looks only at links that
    /// have changed.
    pub(crate) fn stuck(&mut self) -> Option<Instance> {
        let dialled = |to: &Instance| self.peers.awaited().any(|awaited| awaited == *to);
        // Looks at the preferred connection first, because there may be hundreds of others.
        let connected = |to: &Instance, link: &Link<Token, Arc<[u8]>>| {
            let preferred = link.preferred().and_then(|conn| self.conns.get(&conn));
            preferred == Some(to) || self.conns.values().any(|other| other == to)
        };
        self.links.find_changed(|link| {
            let queued = link.queued_count();
            let to = &link.to();
            (queued > 0 && !link.is_connected() && !dialled(to))
                || (link.in_flight_count() > queued && !connected(to, link))
        })
    }

    /// The number of contiguous ranges in which the sequence numbers of a caller are stored.
    pub(crate) fn runs_of(&self, caller: Instance) -> usize {
        self.admission.runs_of(caller)
    }

    /// Notes that the peer was heard although the simulated QUIC flow saw no new packet.
    pub(crate) fn note_heard(&mut self, conn: ConnId) {
        self.unanswered.remove(&conn);
    }

    /// Maintains the links and drops the obsolete ones. Returns the peers of the links that have something to write.
    fn maintain_links(&mut self, now: Instant) -> Vec<Instance> {
        let callers = || self.running.values().filter_map(Running::caller);
        let runs = |life| callers().any(|caller| caller.life == life);
        let view = self.view.as_deref();
        let may_return = |to| view.is_none_or(|view| view.may_return(to));
        let Upkeep { in_use, ready, obsolete } = self.links.keep(now, runs, may_return);
        for to in obsolete {
            self.links.remove(to);
            self.admission.forget(to);
        }
        self.peers.close_unneeded(now, in_use);
        ready
    }

    /// The work in flight, which a leaving process waits for.
    pub(crate) fn unfinished(&self) -> Unfinished {
        let of_others = self.running.values().filter(|running| running.peer().is_some()).count();
        Unfinished {
            own: self.active.len(),
            of_others,
            unsaid: self.links.all().filter(|link| link.has_unsent()).count(),
        }
    }

    /// Tells all connected processes that this one leaves.
    pub(crate) fn say_goodbye(&mut self) {
        for to in self.links.ends().collect::<Vec<_>>() {
            if let Some(link) = self.links.get_mut(to) {
                link.send(&Frame::Goodbye);
            }
        }
    }

    /// Decides on the hello of another process, which dialled this one or has answered its `dial`.
    pub(crate) fn judge(
        &mut self,
        now: Instant,
        hello: &Hello,
        certified: NodeId,
        dial: Option<DialId>,
        fingerprint: &[u8; 16],
    ) -> Result<(), hello::Refusal> {
        let view = self.view.as_deref();
        self.peers.evict_for(certified, dial, |node| view.is_some_and(|view| view.member(node).is_some()));
        self.peers.judge(now, hello, certified, fingerprint)
    }

    /// The published view.
    pub(crate) fn view(&self) -> Option<&View> {
        self.view.as_deref()
    }

    /// Numbers of the calls without an outcome.
    pub(crate) fn open_calls(&self) -> impl Iterator<Item = u64> {
        self.active.keys().copied()
    }
}

/// A scheduled event of a data plane.
#[derive(Clone, Debug)]
pub(crate) enum CallEvent {
    /// The load makes a call.
    Arrive,
    /// The wait of a call is over.
    Timer(Process, u64),
    /// The caller drops a call.
    Drop(Process, u64),
    /// A process was removed from the view, so its connections are closed.
    Forget(Process, Box<Peer>, u64),
    /// The same for a process that was said to have left a while ago, unless it has refuted that.
    ForgetLeft(Process, Box<Peer>, u64),
    /// A handler finishes.
    Done(Process, u64),
    /// A deadline of the connections has passed.
    Peers(Process, Instant),
    /// A deadline of a link has passed.
    Watch(Process, Instance, Instant),
    /// Calls this key, then the next one. This starts once the core agrees.
    Ask(u64),
    /// Two nodes that cannot reach each other may make a call.
    Across,
    /// An overload fault ends, which had multiplied the call rate by this factor.
    Relax(u32),
    /// The links of a process are maintained.
    Upkeep(Process),
}

/// An input to a data plane.
#[derive(Clone, Debug)]
pub(crate) enum CallInput {
    Frame(ConnId, Arc<[u8]>),
    Dialled(DialId, ConnId, Hello, Instant),
    DialFailed(DialId, String),
    Accepted(ConnId, Hello),
    Closed(ConnId),
    Timer(u64),
    Drop(u64),
    Done(u64),
    Peers,
    Watch(Instance),
    /// A call for the owner of a key, or for a certain node.
    Call(u64, Vec<u8>, CallSpec, Option<NodeId>),
    /// The node asks another one how it is.
    Question(u64, NodeId, CallSpec, Vec<u8>),
}

impl CallInput {
    pub(crate) fn is_internal(&self) -> bool {
        matches!(self, Self::Timer(_) | Self::Drop(_) | Self::Done(_) | Self::Peers | Self::Watch(_))
    }
}

impl World {
    pub(crate) fn dispatch_call(&mut self, happening: CallEvent) {
        match happening {
            CallEvent::Arrive => self.on_call_arrives(),
            // Usually the call has ended by then.
            CallEvent::Timer(process, call) if !self.is_open(process, call) => {}
            CallEvent::Timer(process, call) => self.deliver_call(process, CallInput::Timer(call)),
            CallEvent::ForgetLeft(process, peer, life) => self.forget_once_silent(process, *peer, life),
            CallEvent::Forget(process, peer, life) => {
                if self.hosts[process.host].process() == process {
                    self.forget_calls_to(process.host, *peer, life);
                }
            }
            CallEvent::Drop(process, call) => self.deliver_call(process, CallInput::Drop(call)),
            CallEvent::Done(process, run) => self.deliver_call(process, CallInput::Done(run)),
            CallEvent::Peers(process, at) => {
                let host = &mut self.hosts[process.host];
                if let Some(app) = host.app.as_mut().filter(|app| app.armed == Some(at)) {
                    app.armed = None;
                    self.deliver_call(process, CallInput::Peers);
                }
            }
            CallEvent::Watch(process, to, at) => {
                let host = &mut self.hosts[process.host];
                let ours = host.process() == process;
                let now = host.local(self.now);
                let Some(app) = host.app.as_mut().filter(|app| ours && app.watched.get(&to.life) == Some(&at)) else {
                    return;
                };
                app.watched.remove(&to.life);
                let is_due = |link: &Link<Token, Arc<[u8]>>| link.earliest().is_some_and(|earliest| earliest <= now);
                match app.links.get(to) {
                    Some(link) if link.in_flight_count() > 0 || is_due(link) => {
                        self.deliver_call(process, CallInput::Watch(to))
                    }
                    // The calls have been answered, so only the next timeout is set.
                    _ => self.watch_link(process.host, to),
                }
            }
            CallEvent::Ask(key) => self.call_key(key),
            CallEvent::Across => self.call_across(),
            CallEvent::Relax(factor) => self.overload = (self.overload / factor).max(1),
            CallEvent::Upkeep(process) => self.maintain_links(process),
        }
    }

    /// Whether a process has such a call, without an outcome.
    fn is_open(&self, process: Process, call: u64) -> bool {
        let host = &self.hosts[process.host];
        host.process() == process && host.app.as_ref().is_some_and(|app| app.active.contains_key(&call))
    }

    pub(crate) fn deliver_call(&mut self, process: Process, input: CallInput) {
        self.deliver(process, crate::world::host::Input::Call(Box::new(input)));
    }

    /// Drops a call. If it was not handed over it is taken back, otherwise it is cancelled at the other end.
    fn on_dropped(&mut self, index: usize, id: u64) {
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        let Some(active) = app.active.remove(&id) else { return };
        app.ended_calls += 1;
        let Some((to, seq)) = active.sent else { return };
        if let Some(link) = app.links.get_mut(to) {
            link.abandon(seq);
            self.close_finished_connections(index, to);
        }
    }

    /// Handles an input to the data plane of a host.
    pub(crate) fn handle_call(&mut self, index: usize, input: CallInput) {
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        match input {
            CallInput::Call(id, key, spec, at) => self.begin_load_call(index, id, key, spec, at),
            CallInput::Question(id, node, spec, question) => {
                app.started_calls += 1;
                let payload = Payload {
                    service: SERVICE.into(),
                    key: (*b"report").into(),
                    body: [&id.to_le_bytes()[..], &question].concat().into(),
                    scope: Scope::Members,
                    context: Arc::default(),
                    duplex: false,
                };
                self.begin_call(index, id, spec, payload, Some(node));
            }
            CallInput::Timer(id) => self.on_call_timer(index, id),
            CallInput::Drop(id) => self.on_dropped(index, id),
            CallInput::Done(run) => self.on_handler_done(index, run),
            CallInput::Frame(conn, bytes) => self.on_call_frame(index, conn, &bytes),
            CallInput::Dialled(dial, conn, hello, asked) => {
                app.peers.handle_dialled(now, dial, conn, &hello);
                self.on_call_conn(index, conn, &hello, Some(asked));
            }
            CallInput::Accepted(conn, hello) => {
                app.peers.handle_accepted(now, conn, &hello);
                self.on_call_conn(index, conn, &hello, None);
            }
            CallInput::DialFailed(dial, why) => app.peers.handle_dial_failed(now, dial, why),
            CallInput::Closed(conn) => {
                app.peers.handle_closed(conn);
                self.on_call_conn_closed(index, conn);
            }
            CallInput::Peers => app.peers.handle_timeout(now),
            CallInput::Watch(to) => self.expire(index, to),
        }
        self.pump_calls(index);
    }

    /// Begins a call of the load.
    fn begin_load_call(&mut self, index: usize, id: u64, key: Vec<u8>, spec: CallSpec, at: Option<NodeId>) {
        let Some(app) = &mut self.hosts[index].app else { return };
        let load = self.plan.load.as_ref().map_or(0, |load| load.body);
        // If bodies are large, some are small, which may overtake them, and some exceed the limit.
        let is_short = self.ledger.get(id).is_some_and(|entry| entry.is_short);
        let load = match id % 16 {
            _ if is_short => load.min(100),
            _ if load <= LANE_BODY_BYTES_MAX => load,
            0..4 => load,
            4 => app.admission.limits().body_bytes_max + 1,
            _ => 100,
        };
        let mut body = id.to_le_bytes().to_vec();
        body.resize(body.len() + load, 0);
        app.started_calls += 1;
        app.budget.count(app.started_calls.into());
        let draw = app.rng.fork(id).fork(1);
        let (at, scope) = match at {
            Some(at) => (Some(at), Scope::Members),
            None => self.draw_scope(index, draw, &key),
        };
        let Some(app) = &mut self.hosts[index].app else { return };
        let duplex = body.len() <= LANE_BODY_BYTES_MAX && app.rng.fork(id).fork(2).chance(DUPLEX_SHARE);
        if let Some(entry) = self.ledger.get_mut(id) {
            entry.duplex = duplex;
            // A call for a specific node fails if that node leaves.
            entry.orderly &= scope == Scope::Owner;
        }
        let payload = Payload {
            service: "sim".into(),
            key: key.into(),
            body: body.into(),
            scope,
            context: Arc::default(),
            duplex,
        };
        self.begin_call(index, id, spec, payload, at);
    }

    fn begin_call(&mut self, index: usize, id: u64, spec: CallSpec, payload: Payload<Arc<[u8]>>, at: Option<NodeId>) {
        let hash = self.hasher.hash(&payload.key);
        let Some(app) = &mut self.hosts[index].app else { return };
        let call = OutboundCall::new(app.me.node, spec, Arc::new(payload), hash, at, app.rng.fork(id));
        let active = Active { call, sent: None, started: false, hop: 0, lookups: 0 };
        app.active.insert(id, active);
        self.drive(index, id);
    }

    /// The current view of a running process, which is published first if it has changed.
    pub(crate) fn view(&mut self, index: usize) -> Arc<View> {
        let host = &mut self.hosts[index];
        let now = host.local(self.now);
        if let Some(whole) = &host.whole {
            return Arc::clone(&whole.view);
        }
        let control = host.control.as_mut().expect("only running processes have views");
        let app = host.app.as_mut().expect("only running processes have views");
        let Some(edition) = app.publishing.next(now, control) else {
            return Arc::clone(app.view.as_ref().expect("the first call of this function publishes a view"));
        };
        host.disk.fence = host.disk.fence.max(edition.view.fence());
        let view = Arc::new(edition.view);
        app.view = Some(Arc::clone(&view));
        self.check_owners(index, &view);
        view
    }

    /// Sends a batch of frames in order on one randomly chosen lane.
    fn write(&mut self, process: Process, conn: ConnId, bytes: &[u8]) {
        let lane = self.draws(For::Lane, process.host as u64).index(LANES);
        let mut rest = bytes;
        while let Ok(Some(length)) = Frame::length(rest, bytes.len()) {
            let (frame, tail) = rest.split_at(length);
            self.send_call_frame(process, conn.0, Some(lane), frame);
            rest = tail;
        }
    }

    /// The key hasher of all simulated clusters.
    pub(crate) fn sim_hasher() -> KeyHasher {
        KeyHasher::new(Hashing::Keyed, &[7; 32])
    }
}
