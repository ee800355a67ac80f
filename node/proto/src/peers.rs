//! The connections of one class (gossip or calls): whom to dial, which of two connections to keep, and when to retry.
//!
//! The driver dials, accepts and closes connections as told, and reports the results. This module knows no sockets and no
//! handshake.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use swimring_forwarder::Unsent;
use swimring_membership::{Backoff, Instance, Instant, NodeId, Peer, Rng, Timers};

use self::awaited::Awaited;
use self::window::DialWindow;
use crate::hello::{Class, Hello, Refusal};

mod awaited;
mod eviction;
mod interface;
mod invariants;
mod moving;
mod window;

pub use interface::{Command, ConnId, DialId, Goodbye, PeersConfig, PeersEvent, Route, Target};

/// Most targets whose failures are remembered.
const FAILURES_MAX: usize = 4_096;

/// How long a peer is not dialled again if another process of it is connected than the one that is wanted.
const OTHER_PROCESS_RETRY: Duration = Duration::from_secs(1);
/// How long a seed that turned out to be this process is not dialled again, while there are no connections.
const ONESELF_RETRY: Duration = Duration::from_secs(1);
/// A seed's address may be shared by several nodes, as behind a load balancer. So the node that answered there is
/// remembered only for this long per connection: then all nodes together dial such an address about twice a second.
const SHARED_SEED_PER_CONN: Duration = Duration::from_millis(500);
/// The bounds of that time. Jitter lengthens the upper one by up to a quarter, which is still less than the minute after
/// which membership tries a seed again.
const SHARED_SEED_MIN: Duration = Duration::from_secs(4);
const SHARED_SEED_MAX: Duration = Duration::from_secs(40);
/// The longest silence on a connection that is kept alive. Many routers forget a flow after 20 to 30 s without a packet;
/// this leaves 5 s to repeat a lost one.
pub const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The reason of a dial that got no answer. The 1,200 bytes are from RFC 9000, section 14.
const NO_ANSWER: &str = "no answer in time: nothing listens there, a firewall drops UDP, or the path does not pass the 1,200 bytes of UDP \
    payload that QUIC needs";

#[derive(Clone, Debug)]
struct Conn {
    peer: Peer,
    process_id: u64,
    /// The target that this end dialled; `None` if the other end dialled.
    dialled: Option<Target>,
    retired: bool,
    /// When the connection was last used.
    last_used: Instant,
    since: Instant,
}

#[derive(Clone, Debug)]
struct Dial {
    target: Target,
    began: Instant,
}

/// The dials of one target that have failed in a row.
#[derive(Copy, Clone, Debug)]
struct Failures {
    count: u32,
    last: Instant,
    before_last: Instant,
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Timer {
    Dial(DialId),
    Overdue(DialId),
    Linger(ConnId),
    Age(ConnId),
    Expiry(ConnId),
}

/// Something that is not tried again before its timer ends.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Wait {
    Retry(Target),
    Oneself(SocketAddr),
    Shared(SocketAddr),
}

/// What a dial is for.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Need {
    /// One that the other end opens meanwhile will do.
    AnyConnection,
    NewConnection,
}

/// The connections of one class.
#[derive(Debug)]
pub struct Peers {
    class: Class,
    me: Peer,
    process_id: u64,
    config: PeersConfig,
    conns: BTreeMap<ConnId, Conn>,
    by_peer: BTreeMap<Peer, Vec<ConnId>>,
    dials: BTreeMap<DialId, Dial>,
    dialling: BTreeMap<Target, DialId>,
    window: DialWindow,
    failures: BTreeMap<Target, Failures>,
    oneself: BTreeSet<SocketAddr>,
    /// The node that answered at a seed's address, as long as that is remembered.
    seed_peers: BTreeMap<SocketAddr, Peer>,
    /// Seeds that were needed during their retry wait. They are dialled when it ends.
    needed_seeds: BTreeSet<SocketAddr>,
    awaited: Awaited,
    next_dial: u64,
    timers: Timers<Timer>,
    /// Separate from `timers`, because these keys are large and there are few of them.
    waits: Timers<Wait>,
    commands: VecDeque<Command>,
    events: VecDeque<PeersEvent>,
    closing: bool,
    rng: Rng,
    /// Steps since the invariants were last checked.
    unchecked_steps: usize,
}

impl Peers {
    /// Creates the connections of the process `process_id` of `me`: none yet.
    pub fn new(class: Class, me: Peer, process_id: u64, config: PeersConfig, rng: Rng) -> Self {
        Self {
            class,
            me,
            process_id,
            config,
            conns: BTreeMap::new(),
            by_peer: BTreeMap::new(),
            dials: BTreeMap::new(),
            dialling: BTreeMap::new(),
            window: DialWindow::default(),
            failures: BTreeMap::new(),
            oneself: BTreeSet::new(),
            seed_peers: BTreeMap::new(),
            needed_seeds: BTreeSet::new(),
            awaited: Awaited::default(),
            next_dial: 0,
            timers: Timers::default(),
            waits: Timers::default(),
            commands: VecDeque::new(),
            events: VecDeque::new(),
            closing: false,
            rng,
            unchecked_steps: 0,
        }
    }

    /// The route to `target`. Starts a dial if there is no connection.
    pub fn route(&mut self, now: Instant, target: Target) -> Route {
        if let Some(conn) = self.connection_to(target) {
            return Route::Connected(conn);
        }
        self.dial_unless_waiting(now, target, Need::AnyConnection)
    }

    /// Dials `target` even if there is a connection, to find out whether that works.
    pub fn dial_anew(&mut self, now: Instant, target: Target) -> Route {
        if !self.failures.contains_key(&target) {
            // That wait is for calls to another process of the node. It says nothing about the way there.
            self.waits.cancel(Wait::Retry(target));
        }
        // An old dial may be from before the peer's start. QUIC doubles its pauses, so it may send nothing more before its
        // timeout, and would fail the test.
        let soon = now + self.config.dial_timeout * 2 / 3;
        let ends_soon = |dial: &DialId| self.timers.deadline(Timer::Dial(*dial)).is_some_and(|end| end < soon);
        if let Some(dial) = self.dialling.get(&target).copied().filter(ends_soon) {
            self.restart_dial(now, dial);
        }
        self.dial_unless_waiting(now, target, Need::NewConnection)
    }

    fn dial_unless_waiting(&mut self, now: Instant, target: Target, need: Need) -> Route {
        if self.dialling.contains_key(&target) || self.window.hurry(target, need) {
            return Route::Dialling;
        }
        if self.waits.deadline(Wait::Retry(target)).is_some() {
            // Seeds are needed rarely, and the next time may fall into the next wait. So this one is remembered.
            let Target::Seed(address) = target else { return Route::Unreachable };
            self.needed_seeds.insert(address);
            return Route::Dialling;
        }
        // This node now has the address of that peer, so only this process can answer there.
        if matches!(target, Target::Peer(peer, _) if peer != self.me && peer.address == self.me.address) {
            return Route::Unreachable;
        }
        if self.is_oneself(target) {
            if let Target::Seed(address) = target {
                self.report_oneself(now, address);
            }
            return Route::Refused;
        }
        if self.closing || self.dials.len() + self.window.queued() >= self.config.dials_max {
            return Route::Refused;
        }
        match target {
            Target::Peer(..) if self.window.is_full() => self.window.queue(target, need),
            _ => self.dial(now, target),
        }
        Route::Dialling
    }

    fn connection_to(&self, target: Target) -> Option<ConnId> {
        match target {
            Target::Peer(peer, _) => self.connection(peer),
            Target::Seed(address) => self.seed_peers.get(&address).and_then(|peer| self.connection(*peer)),
        }
    }

    fn is_oneself(&self, target: Target) -> bool {
        match target {
            Target::Peer(peer, _) => peer == self.me,
            Target::Seed(address) => address == self.me.address || self.oneself.contains(&address),
        }
    }

    /// Reports once that a seed is this process itself, and forgets it after a while: behind a shared address the next
    /// dial may reach another node.
    fn report_oneself(&mut self, now: Instant, address: SocketAddr) {
        if self.oneself.insert(address) {
            let wait = if self.conns.is_empty() { ONESELF_RETRY } else { self.shared_seed_time() };
            self.waits.set(Wait::Oneself(address), now + wait);
            self.events.push_back(PeersEvent::Oneself { address });
        }
    }

    fn dial(&mut self, now: Instant, target: Target) {
        let dial = DialId(self.next_dial);
        self.next_dial += 1;
        let (address, expect) = match target {
            Target::Peer(peer, address) => (address, Some(peer.id)),
            Target::Seed(address) => (address, None),
        };
        self.dials.insert(dial, Dial { target, began: now });
        self.dialling.insert(target, dial);
        self.window.take_slot(dial);
        self.set_dial_timers(now, dial, now);
        self.commands.push_back(Command::Dial { dial, address, expect });
    }

    fn set_dial_timers(&mut self, now: Instant, dial: DialId, began: Instant) {
        let patience = self.window.patience(now);
        self.timers.set(Timer::Overdue(dial), began + patience);
        self.timers.set(Timer::Dial(dial), began + self.timeout_of(dial).max(patience));
    }

    /// A node without connections waits longer for a seed that has not answered twice. Many others may be dialling it, too.
    fn timeout_of(&self, dial: DialId) -> Duration {
        let target = self.dials[&dial].target;
        let has_failed_twice = self.failures.get(&target).is_some_and(|failures| failures.count > 1);
        let may_be_busy = matches!(target, Target::Seed(_)) && has_failed_twice && self.conns.is_empty();
        if may_be_busy { self.config.dial_timeout * 2 } else { self.config.dial_timeout }
    }

    /// The connection on which messages to `peer` are sent.
    pub fn connection(&self, peer: Peer) -> Option<ConnId> {
        self.by_peer.get(&peer).and_then(|conns| conns.first()).copied()
    }

    fn instance(&self, conn: ConnId) -> Option<Instance> {
        self.conns.get(&conn).map(|conn| Instance { node: conn.peer.id, life: conn.process_id })
    }

    /// The node at the other end of a connection.
    pub fn peer(&self, conn: ConnId) -> Option<Peer> {
        self.conns.get(&conn).map(|conn| conn.peer)
    }

    /// The number of connections.
    pub fn len(&self) -> usize {
        self.conns.len()
    }

    /// Whether there is no connection.
    pub fn is_empty(&self) -> bool {
        self.conns.is_empty()
    }

    /// All connections, each with the node at its other end and the id of that node's process.
    pub fn connections(&self) -> impl Iterator<Item = (ConnId, Peer, u64)> {
        self.conns.iter().map(|(id, conn)| (*id, conn.peer, conn.process_id))
    }

    /// Checks the hello of another process. `certified` is the node that its certificate names.
    ///
    /// # Errors
    /// The reason to refuse the connection.
    pub fn judge(&self, now: Instant, hello: &Hello, certified: NodeId, fingerprint: &[u8; 16]) -> Result<(), Refusal> {
        if hello.class != self.class {
            return Err(Refusal::Class);
        }
        if hello.fingerprint != *fingerprint {
            return Err(Refusal::Cluster);
        }
        if hello.peer.id != certified {
            return Err(Refusal::Identity);
        }
        if hello.process_id == self.process_id {
            return Err(Refusal::Oneself);
        }
        if self.closing {
            return Err(Refusal::Leaving);
        }
        // A connection that replaces others does not raise the number of connections.
        if self.is_full() && self.dead_connections(now, hello).is_empty() { Err(Refusal::Full) } else { Ok(()) }
    }

    fn is_full(&self) -> bool {
        self.conns.len() >= self.config.connections_max
    }

    /// Whether a dial is made because there is no connection to its target. The dialler says so in
    /// [`Hello::replaces_connection`].
    pub fn replaces_connection(&self, dial: DialId) -> bool {
        matches!(self.target_of(dial), Some(Target::Peer(peer, _)) if self.connection(peer).is_none())
    }

    pub(crate) fn target_of(&self, dial: DialId) -> Option<Target> {
        self.dials.get(&dial).map(|dial| dial.target)
    }

    /// A dial succeeded: its hello was answered, and the answer was accepted.
    pub fn handle_dialled(&mut self, now: Instant, dial: DialId, conn: ConnId, hello: &Hello) {
        match self.end_dial(dial) {
            Some(Dial { target, began }) => {
                if !self.may_have_met_outage(target) {
                    self.window.note_success(now, target, now.since(began));
                }
                self.on_dialled(now, target, conn, hello);
            }
            None => self.commands.push_back(Command::Close { conn, why: Goodbye::Late }),
        }
        self.dial_queued(now);
    }

    fn on_dialled(&mut self, now: Instant, target: Target, conn: ConnId, hello: &Hello) {
        if self.is_full() {
            self.commands.push_back(Command::Close { conn, why: Goodbye::Full });
            return self.on_failed(now, target, Refusal::Full.to_string());
        }
        self.failures.remove(&target);
        if let Target::Seed(address) = target {
            // The next dial to this address may reach another node.
            let wait = self.shared_seed_time();
            self.seed_peers.insert(address, hello.peer);
            self.waits.set(Wait::Shared(address), now + wait);
        }
        self.add(now, conn, hello, Some(target));
    }

    /// Forgets which nodes have answered behind shared seed addresses, so that the next message to such a seed is a new
    /// dial. For a node whose attempt to join got no help.
    pub fn try_seeds_anew(&mut self) {
        self.seed_peers.retain(|address, peer| peer.address == *address);
        self.oneself.clear();
    }

    fn shared_seed_time(&mut self) -> Duration {
        self.rng.jitter((SHARED_SEED_PER_CONN * self.conns.len() as u32).clamp(SHARED_SEED_MIN, SHARED_SEED_MAX))
    }

    /// A dial failed.
    pub fn handle_dial_failed(&mut self, now: Instant, dial: DialId, why: String) {
        if let Some(Dial { target, .. }) = self.end_dial(dial) {
            self.on_failed(now, target, why);
        }
        self.dial_queued(now);
    }

    fn on_failed(&mut self, now: Instant, target: Target, why: String) {
        if self.failures.len() >= FAILURES_MAX {
            self.failures.pop_first();
        }
        let failures = self.failures.entry(target).or_insert(Failures { count: 0, last: now, before_last: now });
        failures.count += 1;
        failures.before_last = failures.last;
        failures.last = now;
        let backoff = Backoff::new(self.config.retry_min, self.config.retry_max);
        let wait = self.rng.jitter(backoff.pause(failures.count - 1));
        self.waits.set(Wait::Retry(target), now + wait);
        if let Target::Peer(peer, _) = target {
            let there = self.connection(peer).and_then(|conn| self.instance(conn));
            self.awaited.end(peer, there, Unsent::Unreachable);
        }
        self.events.push_back(PeersEvent::Failed { target, why, wait });
    }

    /// A dial reached this process itself.
    pub fn handle_oneself(&mut self, now: Instant, dial: DialId) {
        match self.end_dial(dial).map(|dial| dial.target) {
            Some(Target::Seed(address)) => self.report_oneself(now, address),
            Some(target) => self.on_failed(now, target, Refusal::Oneself.to_string()),
            None => {}
        }
        self.dial_queued(now);
    }

    fn end_dial(&mut self, dial: DialId) -> Option<Dial> {
        let ended = self.dials.remove(&dial)?;
        self.dialling.remove(&ended.target);
        self.timers.cancel(Timer::Dial(dial));
        self.timers.cancel(Timer::Overdue(dial));
        self.window.free_slot(dial);
        Some(ended)
    }

    /// A connection was accepted, and so was its hello. The limits are checked again, because other connections may have
    /// come since.
    pub fn handle_accepted(&mut self, now: Instant, conn: ConnId, hello: &Hello) {
        for conn in self.dead_connections(now, hello) {
            self.close_one(conn, Goodbye::Gone);
        }
        let why = if self.closing { Goodbye::Leaving } else { Goodbye::Full };
        if self.closing || self.is_full() {
            self.commands.push_back(Command::Close { conn, why });
        } else {
            self.add(now, conn, hello, None);
        }
    }

    /// The connections that have ended at the other end without this end noticing: the process would not dial if it had
    /// one. A connection that is younger than two dial timeouts may have crossed with this dial, so it is kept.
    fn dead_connections(&self, now: Instant, hello: &Hello) -> Vec<ConnId> {
        let is_dead = |id: &ConnId| {
            let conn = &self.conns[id];
            conn.process_id == hello.process_id && now.since(conn.since) > self.config.dial_timeout * 2
        };
        match self.by_peer.get(&hello.peer) {
            Some(held) if hello.replaces_connection => held.iter().copied().filter(is_dead).collect(),
            _ => Vec::new(),
        }
    }

    fn add(&mut self, now: Instant, id: ConnId, hello: &Hello, dialled: Option<Target>) {
        let peer = hello.peer;
        let conn = Conn { peer, process_id: hello.process_id, dialled, retired: false, last_used: now, since: now };
        let age = self.rng.jitter(self.config.age_max);
        if dialled.is_some() {
            self.timers.set(Timer::Age(id), now + age);
        }
        self.timers.set(Timer::Expiry(id), now + age * 2);
        self.evict_oldest_of(peer.id);
        let held = self.by_peer.entry(peer).or_default();
        let first = held.is_empty();
        held.push(id);
        self.conns.insert(id, conn);
        if first {
            self.begin_dials_afresh(now, peer);
        }
        let there = Instance { node: peer.id, life: hello.process_id };
        self.awaited.end(peer, Some(there), Unsent::Replaced);
        if let Some(Target::Peer(wanted, _)) = dialled {
            // The process that answered may advertise another address than the one that was dialled.
            self.awaited.end(wanted, Some(there), Unsent::Replaced);
        }
        self.retire_duplicates(now, peer, hello.process_id);
        let is_preferred = self.connection(peer).is_some_and(|kept| kept == id);
        // The dialler waits for its target, whichever connection is kept.
        let kept = self.connection(peer).unwrap_or(id);
        if first || is_preferred || dialled.is_some() {
            self.events.push_back(PeersEvent::Up { peer, conn: kept, dialled });
        }
    }

    /// Of several connections to one process, both ends keep the one that the node with the lower id has dialled.
    /// Connections to an earlier process at the same address are dead.
    fn retire_duplicates(&mut self, now: Instant, peer: Peer, process_id: u64) {
        let mine_wins = self.me.id < peer.id;
        let ids = self.by_peer[&peer].clone();
        let (live, dead): (Vec<ConnId>, Vec<ConnId>) =
            ids.into_iter().partition(|id| self.conns[id].process_id == process_id);
        for conn in dead {
            self.remove_conn(conn);
            self.commands.push_back(Command::Close { conn, why: Goodbye::Gone });
        }
        // Keeps the newest connection that the winning end has dialled, or else the newest of all. One that was retired
        // before is only kept if no other is left.
        let is_active = |id: &&ConnId| !self.conns[id].retired;
        let wins = |id: &&ConnId| self.conns[id].dialled.is_some() == mine_wins;
        let newest = live.iter().filter(is_active).filter(wins).max().or(live.iter().filter(is_active).max());
        let kept = newest.or(live.iter().max()).copied();
        let Some(kept) = kept else { return };
        let held = self.by_peer.get_mut(&peer).expect("the connection was just added");
        held.retain(|id| *id != kept);
        held.insert(0, kept);
        for id in held.iter().skip(1) {
            let conn = self.conns.get_mut(id).expect("held connections are known");
            // Only the end that dialled it closes it, so that the two ends do not close different connections.
            if conn.dialled.is_some() && !conn.retired {
                conn.retired = true;
                self.timers.set(Timer::Linger(*id), now + self.config.linger);
            }
        }
    }

    /// A connection has ended, whichever end closed it.
    pub fn handle_closed(&mut self, conn: ConnId) {
        if let Some(peer) = self.remove_conn(conn)
            && self.connection(peer).is_none()
        {
            self.by_peer.remove(&peer);
            self.events.push_back(PeersEvent::Down { peer });
        }
    }

    fn remove_conn(&mut self, id: ConnId) -> Option<Peer> {
        let conn = self.conns.remove(&id)?;
        self.timers.cancel(Timer::Linger(id));
        self.timers.cancel(Timer::Age(id));
        self.timers.cancel(Timer::Expiry(id));
        if let Some(held) = self.by_peer.get_mut(&conn.peer) {
            held.retain(|other| *other != id);
        }
        Some(conn.peer)
    }

    /// One process of the peer is gone: closes its connections, but not those of other processes. The peer's next process
    /// can be dialled at once.
    pub fn forget(&mut self, peer: Peer, process_id: u64, why: Goodbye) {
        for conn in self.by_peer.get(&peer).cloned().unwrap_or_default() {
            if self.conns[&conn].process_id == process_id {
                self.commands.push_back(Command::Close { conn, why });
                self.handle_closed(conn);
            }
        }
        self.forget_failures(peer);
    }

    /// Returns the targets that had failed.
    fn forget_failures(&mut self, peer: Peer) -> Vec<Target> {
        let failed: Vec<Target> = self.failures.keys().filter(|target| is_to(**target, peer)).copied().collect();
        for target in &failed {
            self.failures.remove(target);
            self.waits.cancel(Wait::Retry(*target));
        }
        failed
    }

    /// A peer whose dials have failed is back, and may ask at once to have its ports tested. Neither the wait after those
    /// failures nor a dial from the time of its absence may fail that test.
    fn begin_dials_afresh(&mut self, now: Instant, peer: Peer) {
        for target in self.forget_failures(peer) {
            if let Some(dial) = self.dialling.get(&target).copied() {
                self.restart_dial(now, dial);
            }
        }
    }

    fn restart_dial(&mut self, now: Instant, dial: DialId) {
        if let Some(Dial { target, .. }) = self.end_dial(dial) {
            self.commands.push_back(Command::Abort { dial });
            self.dial(now, target);
        }
    }

    /// This node, as its hello names it.
    pub fn me(&self) -> Peer {
        self.me
    }

    /// Whether [`close`](Self::close) was called.
    pub fn is_closing(&self) -> bool {
        self.closing
    }

    /// Closes all connections, and refuses new ones.
    pub fn close(&mut self) {
        self.closing = true;
        for (conn, _) in core::mem::take(&mut self.conns) {
            self.commands.push_back(Command::Close { conn, why: Goodbye::Leaving });
        }
        for dial in core::mem::take(&mut self.dials).into_keys() {
            self.commands.push_back(Command::Abort { dial });
        }
        self.give_up_awaited(|_| true);
        self.by_peer = BTreeMap::new();
        self.dialling = BTreeMap::new();
        self.window = DialWindow::default();
        self.timers = Timers::default();
        self.waits = Timers::default();
    }

    /// Closes a connection whose other end has violated the protocol.
    pub fn expel(&mut self, conn: ConnId) {
        self.close_one(conn, Goodbye::Malformed);
    }

    /// Closes a connection on which nothing arrives. Returns whether it was known.
    pub fn give_up(&mut self, conn: ConnId) -> bool {
        let known = self.conns.contains_key(&conn);
        if known {
            self.close_one(conn, Goodbye::Silent);
        }
        known
    }

    /// Closes the connection to a peer, unless it was opened after this time.
    pub(crate) fn give_up_older(&mut self, peer: Peer, time: Instant) {
        if let Some(conn) = self.connection(peer).filter(|conn| self.conns[conn].since <= time) {
            self.close_one(conn, Goodbye::Silent);
        }
    }

    fn close_one(&mut self, conn: ConnId, why: Goodbye) {
        self.commands.push_back(Command::Close { conn, why });
        self.handle_closed(conn);
    }

    /// Does everything that is due.
    pub fn handle_timeout(&mut self, now: Instant) {
        while let Some((_, wait)) = self.waits.pop_due(now) {
            match wait {
                Wait::Retry(target) => self.on_wait_over(now, target),
                Wait::Oneself(address) => _ = self.oneself.remove(&address),
                Wait::Shared(address) => _ = self.seed_peers.remove(&address),
            }
        }
        if let Some(due) = self.timers.next().filter(|due| *due <= now) {
            self.window.note_lateness(now, now.since(due));
        }
        while let Some((_, timer)) = self.timers.pop_due(now) {
            match timer {
                Timer::Dial(dial) => {
                    self.commands.push_back(Command::Abort { dial });
                    self.handle_dial_failed(now, dial, NO_ANSWER.into());
                }
                Timer::Overdue(dial) => self.on_dial_overdue(now, dial),
                Timer::Age(conn) => self.renew(now, conn),
                Timer::Expiry(conn) => self.close_one(conn, Goodbye::Gone),
                Timer::Linger(conn) if self.is_kept(conn) => {
                    // The connection that was kept in its place has ended.
                    if let Some(kept) = self.conns.get_mut(&conn) {
                        kept.retired = false;
                    }
                }
                Timer::Linger(conn) => self.close_one(conn, Goodbye::Duplicate),
            }
        }
    }

    /// The wait of a target is over. If a message needed the target during the wait, dials it now.
    fn on_wait_over(&mut self, now: Instant, target: Target) {
        if !matches!(target, Target::Seed(address) if self.needed_seeds.remove(&address)) {
            return;
        }
        match self.route(now, target) {
            Route::Connected(conn) => {
                let peer = self.conns[&conn].peer;
                self.failures.remove(&target);
                self.events.push_back(PeersEvent::Up { peer, conn, dialled: Some(target) });
            }
            Route::Dialling => {}
            Route::Unreachable | Route::Refused => self.on_failed(now, target, "too many dials are under way".into()),
        }
    }

    fn is_kept(&self, id: ConnId) -> bool {
        self.conns.get(&id).is_some_and(|conn| self.connection(conn.peer) == Some(id))
    }

    /// Dials a new connection to replace an old one, if the old one is in use. Otherwise tries again later, because the
    /// other connection may end first.
    fn renew(&mut self, now: Instant, id: ConnId) {
        let Some(&Conn { peer, dialled: Some(target), .. }) = self.conns.get(&id) else { return };
        if self.is_kept(id) {
            let target = match target {
                Target::Peer(..) => target,
                Target::Seed(_) => Target::Peer(peer, peer.address),
            };
            self.dial_anew(now, target);
        }
        let again = self.rng.jitter(self.config.age_max / 16);
        self.timers.set(Timer::Age(id), now + again);
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.timers.next().into_iter().chain(self.waits.next()).min()
    }

    /// The next thing that the driver has to do.
    pub fn poll_command(&mut self) -> Option<Command> {
        self.commands.pop_front()
    }

    /// The next event.
    pub fn poll_event(&mut self) -> Option<PeersEvent> {
        if self.events.is_empty() {
            // Drivers drain the events after every input.
            self.after_step();
        }
        self.events.pop_front()
    }
}

fn is_to(target: Target, peer: Peer) -> bool {
    matches!(target, Target::Peer(other, _) if other == peer)
}

#[cfg(test)]
mod tests;
