//! The gossip thread: its driver passes input to [`Control`], carries out what it returns, and publishes the view.
//! Makes no protocol decisions.
//!
//! The thread has its own tokio runtime, so that an application that blocks its workers does not delay probes.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quinn::Connection;
use swimring_membership::{Delivery, Event, Instant, NodeId, Peer};
use swimring_proto::affiliation::Past;
use swimring_proto::control::{Control, ControlEvent};
use swimring_proto::detours::Followed;
use swimring_proto::ejection::Heartbeat;
use swimring_proto::eligibility::Reason;
use swimring_proto::hello::{Class, Hello};
use swimring_proto::peers::{Command, ConnId, DialId, PeersEvent, Target};
use swimring_proto::publishing::Publishing;
use swimring_proto::view::{Rings, View};
use swimring_proto::winding_down::Cordon;
use swimring_ring::Placement;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::MissedTickBehavior;

use self::driver_runtime::DriverRuntime;
pub(crate) use self::eligibility::{PublishedReason, lone_pause_max};
pub use self::name_lost::NameLost;
pub(crate) use self::news::address_list;
pub(crate) use self::requests::ControlRequest;
use self::tasks::{accept, dial_task, send_stream};
use self::watchdog::Watchdog;
use crate::keeper::KeeperSlot;
use crate::liveness_lease::LivenessLease;
use crate::lock::Lock;
use crate::log_event;
use crate::losses::Losses;
use crate::majority::MajorityState;
use crate::os::system::{Clock, Socket, System};
use crate::publisher::{self, Behind, Publication, Published};
use crate::spawning::spawn;
use crate::state::State as StateDirectory;
use crate::telemetry::event_log::EventLog;
use crate::telemetry::metrics;
use crate::telemetry::write_timer::WriteTimer;
use crate::transport::closed_ports::{ClosedPorts, Finding};
use crate::transport::endpoint::{DialError, Established, Port, TransportKeys, close, close_code};
use crate::transport::handshake_limiter::HandshakePermit;
use crate::transport::quic_config::DATAGRAM_BYTES_MAX;
use crate::transport::relay::Relay;
use crate::transport::tls::Tls;
use crate::voters_leases::{KeyLease, TaskLease};

mod affiliation;
mod detours;
mod driver_runtime;
mod eligibility;
mod handshakes;
mod name_lost;
mod news;
mod requests;
mod tasks;
mod voting;
mod watchdog;

/// Most inputs handled before the outputs are sent. A higher limit would delay replies.
const BATCH_MAX: usize = 64;
/// Most inputs that wait for the driver. When the inbox is full, the tasks that read connections wait, and QUIC's flow
/// control slows down the peers.
const INBOX: usize = 4_096;
/// Most requests to dial a member's port for calls that may wait.
const DIAL_REQUESTS_MAX: usize = 256;
/// Most messages in flight by stream on one connection. The peer allows no more.
const STREAMS_MAX: usize = 16;
/// While more bytes than this wait on a connection, further datagrams are dropped: a probe that leaves late proves
/// nothing.
const DATAGRAM_BYTES_WAITING: usize = 16 << 10;
/// Most messages that wait for a stream on one connection. A complete member list, in parts, needs that many.
const STREAMS_WAITING_MAX: usize = 1_536;
/// Timeout for one message by stream.
const STREAM_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the log forgets failed dials, and warns about them again.
const WARN_AGAIN_EVERY: Duration = Duration::from_secs(600);
/// How often the contacts are stored.
const STORE_EVERY: Duration = Duration::from_secs(10);

/// What the driver has to handle.
pub(crate) enum Input {
    Message(ConnId, Vec<u8>),
    /// A peer has connected. It keeps its handshake permit until it has an answer.
    Accepted(Box<Established>, NodeId, HandshakePermit),
    Dialled(DialId, Box<Established>),
    DialFailed(DialId, Box<DialError>),
    Oneself(DialId),
    Closed(ConnId),
    /// A dial of this peer's port for calls has ended. True if the peer was reached.
    CallsDialled(Peer, bool),
    StreamDone(ConnId),
    /// The host at this address says that nothing listens there.
    Port(SocketAddr, Finding),
    /// A member does not answer calls: for a moment, and for long.
    CallsStalled(NodeId),
    CallsUnanswered(NodeId),
    Heartbeat(Heartbeat),
    /// A request of the application.
    ControlRequest(ControlRequest),
}

/// The application's side of the gossip thread.
pub(crate) struct Gossip {
    pub(crate) inbox: mpsc::Sender<Input>,
    pub(crate) published: Published,
    pub(crate) lease: Arc<LivenessLease>,
    pub(crate) key_lease: Arc<KeyLease>,
    pub(crate) task_lease: Arc<TaskLease>,
    pub(crate) losses: Arc<Losses>,
    /// Why this process has lost its name, once it has.
    pub(crate) name_lost: watch::Receiver<Option<NameLost>>,
    pub(crate) reason: PublishedReason,
    pub(crate) past: watch::Receiver<Past>,
    /// Notified when the seeds have to be looked up again.
    pub(crate) lookup_wanted: Arc<Notify>,
    /// When a dial has last failed because of a CA.
    pub(crate) met_other_ca_at: Arc<Lock<Option<Instant>>>,
    /// For the writes to the state directory.
    pub(crate) write_timer: Arc<Lock<WriteTimer>>,
    /// `None` unless the node is cordoned.
    pub(crate) cordon: Lock<Option<Cordon>>,
    /// `None` unless an operator has cordoned the node beyond its restarts.
    pub(crate) kept_cordon: Lock<Option<Cordon>>,
    /// `None` unless the application is not ready.
    pub(crate) not_ready: Lock<Option<Cordon>>,
    /// Where both ports report their ICMP errors.
    pub(crate) closed_ports: Arc<ClosedPorts>,
}

fn closed_ports(clock: Clock, inbox: mpsc::WeakSender<Input>) -> Arc<ClosedPorts> {
    ClosedPorts::reporting_to(clock, move |address, finding| {
        if let Some(inbox) = inbox.upgrade() {
            // Dropped if the thread is busy. Its timeouts then find the dead process.
            _ = inbox.try_send(Input::Port(address, finding));
        }
    })
}

/// Members that ask this node to dial their port for calls, because they want to know whether it can be reached.
pub(crate) type ToDial = mpsc::Receiver<(Peer, SocketAddr)>;

/// Everything that the thread needs to start.
pub(crate) struct GossipStart {
    pub(crate) control: Control,
    pub(crate) state: StateDirectory,
    pub(crate) log: EventLog,
    pub(crate) tls: Tls,
    pub(crate) system: Arc<dyn System>,
    pub(crate) socket: Socket,
    pub(crate) keys: TransportKeys,
    pub(crate) placement: Placement,
    pub(crate) relay: Arc<Relay>,
    /// `None` without the majority rule.
    pub(crate) majority: Option<Arc<MajorityState>>,
    /// See [`lone_pause_max`].
    pub(crate) lone_pause_max: Duration,
}

/// Starts the gossip thread. It must be called within the runtime of the data plane.
pub(crate) fn start(start: GossipStart) -> io::Result<(Gossip, ToDial)> {
    let rings = Arc::new(Rings::default());
    let has_threads = start.system.has_threads();
    let watchdog = Watchdog::of_current_runtime();
    let stand_in = start.system.gossip_runtime();
    let _within = stand_in.as_ref().map(tokio::runtime::Handle::enter);
    let membership = start.control.membership();
    let first = View::of(membership, start.placement, &rings);
    let publishing = Publishing::new(membership.id(), start.placement, rings);
    let (publisher, published) = publisher::start(first, Clock::new(Arc::clone(&start.system)))?;
    let (inbox, inputs) = mpsc::channel(INBOX);
    let lease = Arc::new(LivenessLease::default());
    let (lose_name, name_lost) = watch::channel(None);
    let (publish_past, past) = watch::channel(start.control.past());
    let behind = Arc::clone(&published.behind);
    let (dial_for_calls, to_dial) = mpsc::channel(DIAL_REQUESTS_MAX);
    let losses = Arc::new(Losses::default());
    let gossip = Gossip {
        inbox: inbox.clone(),
        published,
        lease: Arc::clone(&lease),
        key_lease: Arc::default(),
        task_lease: Arc::default(),
        losses: Arc::clone(&losses),
        name_lost,
        past,
        lookup_wanted: Arc::default(),
        reason: Arc::new(Lock::new(start.control.eligibility().reason())),
        met_other_ca_at: Arc::default(),
        write_timer: Arc::clone(start.state.write_timer()),
        cordon: Lock::default(),
        kept_cordon: Lock::default(),
        not_ready: Lock::default(),
        closed_ports: closed_ports(Clock::new(Arc::clone(&start.system)), inbox.downgrade()),
    };
    let runtime = DriverRuntime::new(has_threads)?;
    let port = runtime.within(|| {
        Port::open(
            Class::Gossip,
            start.socket,
            &start.system,
            start.tls,
            start.keys,
            None,
            Arc::clone(&gossip.closed_ports),
        )
    })?;
    let driver = Driver {
        control: start.control,
        state: start.state,
        log: start.log,
        clock: Clock::new(start.system),
        port,
        inbox: inbox.downgrade(),
        conns: BTreeMap::new(),
        dials: HashMap::new(),
        publishing,
        publisher,
        behind,
        publish_waiters: Vec::new(),
        lease,
        key_lease: Arc::clone(&gossip.key_lease),
        task_lease: Arc::clone(&gossip.task_lease),
        renew_at: Instant::ORIGIN,
        losses,
        seeds: Vec::new(),
        publisher_ended: false,
        is_view_outdated: false,
        unpublished_events: Vec::new(),
        lose_name,
        publish_past,
        lookup_wanted: Arc::clone(&gossip.lookup_wanted),
        reason: Arc::clone(&gossip.reason),
        keeper: Arc::clone(&gossip.published.keeper),
        met_other_ca_at: Arc::clone(&gossip.met_other_ca_at),
        dial_for_calls,
        relay: start.relay,
        majority: start.majority,
        lone_pause_max: start.lone_pause_max,
        followed: Followed::default(),
        watchdog,
        warned: HashMap::new(),
        processes: HashMap::new(),
    };
    runtime.run(driver.run(inputs))?;
    Ok((gossip, to_dial))
}

/// A connection, and its messages by stream.
struct Conn {
    connection: Connection,
    task: AbortHandle,
    streams: usize,
    waiting: VecDeque<Vec<u8>>,
}

struct Driver {
    control: Control,
    state: StateDirectory,
    log: EventLog,
    clock: Clock,
    port: Port,
    /// Weak, because the driver must not keep its own inbox open.
    inbox: mpsc::WeakSender<Input>,
    conns: BTreeMap<ConnId, Conn>,
    dials: HashMap<DialId, AbortHandle>,
    publishing: Publishing,
    publisher: mpsc::UnboundedSender<Publication>,
    behind: Behind,
    /// Notified once the published view contains everything that is known now.
    publish_waiters: Vec<oneshot::Sender<()>>,
    lease: Arc<LivenessLease>,
    key_lease: Arc<KeyLease>,
    task_lease: Arc<TaskLease>,
    /// When to renew the lease if nothing else wakes the driver.
    renew_at: Instant,
    losses: Arc<Losses>,
    seeds: Vec<SocketAddr>,
    /// The publisher thread has ended, so no view will be published any more.
    publisher_ended: bool,
    /// This process was paused, was ejected or has lost its majority, and the view that says so may not be published yet.
    is_view_outdated: bool,
    /// Events for the application, to be sent once the view contains them.
    unpublished_events: Vec<Event>,
    lose_name: watch::Sender<Option<NameLost>>,
    publish_past: watch::Sender<Past>,
    lookup_wanted: Arc<Notify>,
    reason: PublishedReason,
    keeper: KeeperSlot,
    /// When a dial has last failed because of a CA.
    met_other_ca_at: Arc<Lock<Option<Instant>>>,
    dial_for_calls: mpsc::Sender<(Peer, SocketAddr)>,
    relay: Arc<Relay>,
    majority: Option<Arc<MajorityState>>,
    lone_pause_max: Duration,
    followed: Followed,
    watchdog: Watchdog,
    /// The failures that were logged, by target. Cleared regularly.
    warned: HashMap<Target, Vec<String>>,
    /// The process of each present member, so that the log can tell a restart from a process that has raised its boot.
    processes: HashMap<NodeId, u64>,
}

impl Driver {
    async fn run(mut self, mut inputs: mpsc::Receiver<Input>) {
        let accepting = spawn(accept(self.port.clone(), self.inbox.clone(), self.log.clone()));
        let mut store = tokio::time::interval(STORE_EVERY);
        let mut forget = tokio::time::interval(WARN_AGAIN_EVERY);
        let mut observe = tokio::time::interval(metrics::OBSERVE_EVERY);
        let mut reported = metrics::ReportedTotals::default();
        // After a pause, missed ticks are skipped.
        observe.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.control.set_lacks_ring(self.clock.now(), true);
        self.control.handle_heartbeat(self.clock.now(), Heartbeat::default());
        self.settle();
        loop {
            let deadline = self.control.poll_timeout().map_or(self.renew_at, |timeout| timeout.min(self.renew_at));
            let continues = tokio::select! {
                biased;
                () = self.clock.wait_for(Some(deadline)) => {
                    self.control.handle_timeout(self.clock.now());
                    true
                }
                input = inputs.recv() => self.handle_batch(input, &mut inputs),
                _ = store.tick() => {
                    self.store_contacts();
                    true
                }
                _ = forget.tick() => {
                    self.warned.clear();
                    true
                }
                _ = observe.tick() => {
                    self.watch_runtime();
                    self.update_metrics(&mut reported);
                    true
                }
            };
            self.settle();
            self.state.store_crashes(self.control.crashes_with_this_one());
            self.state.store_lease(self.control.membership().record().commitments().base_lease);
            if self.state.has_members() != (self.control.membership().roster().present_count() > 1) {
                // At once, because the next process of this node looks for its cluster if it had one.
                self.store_contacts();
            }
            if !continues || self.publisher_ended {
                break;
            }
        }
        accepting.abort();
        self.store_contacts();
        self.control.close();
        self.settle();
        close(self.port.take()).await;
        self.state.close();
        // Dropped before the inbox closes: the application waits for that, and then everything must be stored.
        drop(self);
        drop(inputs);
    }

    fn update_metrics(&self, reported: &mut metrics::ReportedTotals) {
        let membership = self.control.membership();
        metrics::observe_membership(reported, &membership.stats(), membership.roster());
        if let Some(majority) = &self.majority {
            metrics::observe_majority(majority.has_lease(self.clock.now()));
        }
        if self.majority.is_some() && self.keeper.get().is_some() {
            metrics::observe_linearizability(self.control.majority().follows_epochs());
        }
        metrics::observe_write_time("state", self.state.write_timer().lock().write_time(self.clock.now()));
        metrics::observe_impaired(membership.roster());
        metrics::observe_waiting(self.control.waiting().map(|(_, messages)| messages).sum());
        metrics::observe_connections(Class::Gossip, self.control.peers().len());
    }

    /// Handles an input and others that wait, up to a limit. Returns false if the driver has to end.
    fn handle_batch(&mut self, first: Option<Input>, inputs: &mut mpsc::Receiver<Input>) -> bool {
        let Some(first) = first else { return false };
        let waiting = std::iter::from_fn(|| inputs.try_recv().ok());
        for input in std::iter::once(first).chain(waiting).take(BATCH_MAX) {
            if !self.handle(input) {
                return false;
            }
        }
        true
    }

    fn handle(&mut self, input: Input) -> bool {
        let now = self.clock.now();
        self.follow_stored_votes(now);
        match input {
            Input::Message(conn, bytes) => {
                if let Err(problem) = self.control.handle_message(now, conn, &bytes) {
                    metrics::malformed(Class::Gossip);
                    let address = self.conns.get(&conn).map(|conn| conn.connection.remote_address());
                    if let Some(address) = address.filter(|address| self.port.should_log(*address, &problem)) {
                        log_event!(self.log, WARN, %address, %problem, "closed a connection: the node at the other end sent invalid data");
                    }
                }
            }
            Input::Accepted(established, node, permit) => self.on_accepted(*established, node, permit),
            Input::Dialled(dial, established) => self.on_dialled(dial, *established),
            Input::DialFailed(dial, problem) => self.on_dial_failed(dial, *problem),
            Input::Oneself(dial) => {
                self.dials.remove(&dial);
                self.control.handle_oneself(now, dial);
            }
            Input::Closed(conn) => {
                self.conns.remove(&conn);
                self.control.handle_closed(now, conn);
            }
            Input::Port(address, Finding::StillSends) => {
                self.control.command(now, |membership| membership.handle_packet_from_closed_port(now, address));
            }
            Input::Port(address, Finding::Unreachable) => {
                self.control.command(now, |membership| membership.handle_port_unreachable(now, address));
            }
            Input::CallsStalled(node) => {
                self.control.command(now, |membership| membership.handle_stalled_calls(now, node));
            }
            Input::CallsUnanswered(node) => self.find_detour(now, node),
            Input::Heartbeat(heartbeat) => self.control.handle_heartbeat(now, heartbeat),
            Input::CallsDialled(peer, reached) => self.control.handle_calls_dial(now, peer, reached),
            Input::StreamDone(id) => {
                if let Some(conn) = self.conns.get_mut(&id) {
                    conn.streams -= 1;
                }
                self.start_streams(id);
            }
            Input::ControlRequest(request) => return self.on_control_request(request),
        }
        true
    }

    /// Handles due timeouts, carries out everything that the control plane wants, and publishes what has changed.
    fn settle(&mut self) {
        // The thread may have been paused before it woke up. That is detected here first, and the lease below is
        // renewed from the same moment.
        let now = self.clock.now();
        self.follow_stored_votes(now);
        self.control.handle_timeout(now);
        self.follow_affiliation();
        self.follow_majority(now);
        self.follow_ejection();
        self.publish_reason(now);
        // Published before anything is sent, so that this node's own calls already use what its peers are about to
        // learn.
        self.take_events();
        self.publish();
        loop {
            let mut idle = true;
            while let Some(command) = self.control.poll_command() {
                idle = false;
                self.command(command);
            }
            self.end_lone_lease(now);
            idle &= !self.transmit();
            idle &= !self.take_events();
            if idle {
                break;
            }
        }
        self.follow_detours();
        self.renew_lease(now);
        self.publish();
    }

    /// Handles pending events. Returns false if there were none.
    fn take_events(&mut self) -> bool {
        let mut handled = false;
        while let Some(event) = self.control.poll_event() {
            handled = true;
            self.on_event(event);
        }
        handled
    }

    fn publish(&mut self) {
        let waiting = std::mem::take(&mut self.publish_waiters);
        let events = std::mem::take(&mut self.unpublished_events);
        let edition = self.publishing.next(self.clock.now(), &mut self.control);
        // Before the view, which may give this node keys that it must not serve yet.
        self.key_lease.follow(self.control.permission_for_keys());
        // The stored value is ahead of the current fence, so the next process begins above every fence of this one.
        self.state.store_fence(self.control.membership().fence());
        if edition.is_some() {
            self.behind.fetch_add(1, Ordering::AcqRel);
        }
        let has_changes = edition.is_some() || !waiting.is_empty() || !events.is_empty();
        if has_changes && self.publisher.send(Publication { edition, events, waiting }).is_err() {
            log_event!(
                self.log,
                ERROR,
                "the thread that publishes views has ended: this node ends, because its view would become outdated"
            );
            self.publisher_ended = true;
        }
    }

    fn command(&mut self, command: Command) {
        match command {
            Command::Dial { dial, address, expect } => {
                let port = self.port.clone();
                let inbox = self.inbox.clone();
                let replaces_connection = self.control.peers().replaces_connection(dial);
                let hello = Hello { replaces_connection, ..self.control.hello(self.clock.now()) };
                let appendix = self.control.introduction(address).into();
                let task = spawn(dial_task(port, inbox, dial, address, expect, hello, appendix));
                self.dials.insert(dial, task.abort_handle());
            }
            Command::Abort { dial } => {
                if let Some(task) = self.dials.remove(&dial) {
                    if !self.control.peers().is_closing() {
                        metrics::dial_failed(Class::Gossip, "silent");
                    }
                    task.abort();
                }
            }
            Command::Close { conn, why } => {
                if let Some(conn) = self.conns.remove(&conn) {
                    conn.connection.close(close_code(why), b"");
                    conn.task.abort();
                }
            }
        }
    }

    /// Sends one message. Returns false if there was none.
    fn transmit(&mut self) -> bool {
        let mut bytes = Vec::new();
        let Some(sending) = self.control.poll_transmit(self.clock.now(), &mut bytes) else {
            return false;
        };
        let sent = match (self.conns.get_mut(&sending.conn), sending.delivery) {
            (Some(conn), Delivery::Datagram) => {
                let waiting = DATAGRAM_BYTES_MAX.saturating_sub(conn.connection.datagram_send_buffer_space());
                waiting <= DATAGRAM_BYTES_WAITING && conn.connection.send_datagram(bytes.into()).is_ok()
            }
            (Some(conn), Delivery::Stream) if conn.waiting.len() < STREAMS_WAITING_MAX => {
                conn.waiting.push_back(bytes);
                self.start_streams(sending.conn);
                true
            }
            _ => false,
        };
        if !sent {
            self.control.handle_unsent(&sending);
        }
        true
    }

    /// Starts sending messages that wait for a stream, as many at once as the peer allows. A peer that allows none
    /// delays only its own messages.
    fn start_streams(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        while conn.streams < STREAMS_MAX
            && let Some(bytes) = conn.waiting.pop_front()
        {
            conn.streams += 1;
            spawn(send_stream(conn.connection.clone(), id, bytes, self.inbox.clone()));
        }
    }

    fn on_event(&mut self, event: ControlEvent) {
        match event {
            ControlEvent::Membership(event) => {
                self.publishing.note(self.control.membership(), &event);
                self.losses.handle_event(&event);
                self.on_membership_event(&event);
                self.unpublished_events.push(event);
            }
            ControlEvent::Lost(loss) => self.losses.note(self.clock.time_of_day(), loss),
            ControlEvent::Reach(event) => self.on_reach_event(event),
            ControlEvent::Peers(PeersEvent::Failed { target, why, .. }) => self.warn_once(target, why),
            // All nodes may have the same list of seeds, which then includes this node.
            ControlEvent::Peers(PeersEvent::Oneself { .. }) if self.seeds.len() > 1 => {}
            // Its own address only stands in for the empty seed.
            ControlEvent::Peers(PeersEvent::Oneself { .. }) if *self.reason.lock() == Some(Reason::SeedEmpty) => {}
            ControlEvent::Peers(PeersEvent::Oneself { address }) => {
                metrics::finding("seed_is_oneself");
                if self.port.should_log(address, &"oneself") {
                    log_event!(self.log, WARN, %address, "the only seed is the node itself: use the address of another node as the seed, or remove the seed to begin a new cluster");
                }
            }
            ControlEvent::Peers(PeersEvent::Up { dialled, .. }) => {
                if let Some(target) = dialled {
                    self.warned.remove(&target);
                }
            }
            ControlEvent::Peers(PeersEvent::Down { .. }) => {}
        }
    }

    fn store_contacts(&mut self) {
        let membership = self.control.membership();
        self.state.store_contacts(membership.contacts(), membership.roster().present_count().saturating_sub(1));
    }
}
