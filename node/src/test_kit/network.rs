//! The network between the simulated nodes: datagrams in memory, with delays, losses, cuts and bandwidth.
//!
//! Datagrams arrive at the beginning of a step, so that the order in which nodes take a step does not matter.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use swimring_membership::Rng;
use swimring_runtime::lock::Lock;
use swimring_runtime::transport::closed_ports::PortUnreachable;

use super::addresses::{Addresses, address_of};
use super::bandwidth::LimitedLink;
use super::host::Clock;
use super::icmp::Icmp;
use super::incident::script::Port;
use super::links::{LinkRules, Path};
use super::router::{Ends, Router};
use super::trace::{Packet, Trace};

/// The port on which each node listens for gossip. It listens for calls on the next one.
pub(super) const PORT: u16 = 7_946;
/// The headers of IPv4 and UDP.
const HEADER_BYTES: usize = 28;
/// The first port that is given to a socket which asks for any.
const FREE_PORTS_FROM: u16 = 40_000;

struct State {
    addresses: Addresses,
    sockets: BTreeMap<SocketAddr, Arc<Inbox>>,
    links: LinkRules,
    icmp: Icmp,
    routers: BTreeMap<IpAddr, Router>,
    limited_links: BTreeMap<IpAddr, LimitedLink>,
    /// By sender, with headers and lost packets.
    sent_bytes: BTreeMap<IpAddr, u64>,
    /// By the time of their arrival, and then in the order in which they were sent.
    in_flight: BTreeMap<(Duration, u64), InFlight>,
    sent: u64,
    random: Rng,
    last_bound_port: u16,
    /// For the mappings of routers.
    next_port: u16,
    trace: Trace,
    /// Collects all sent datagrams, if another simulator carries the datagrams.
    outbox: Option<Vec<Datagram>>,
}

struct InFlight {
    to: Arc<Inbox>,
    datagram: Datagram,
    /// Whether it is in the queue of its receiver's link already.
    is_queued: bool,
    /// Whether it returns to its sender, within a "port unreachable".
    is_refused: bool,
}

impl State {
    fn path_of(&self, ends: &Ends) -> Path {
        let number = |end: SocketAddr| self.addresses.node_at(end.ip()).unwrap_or(usize::MAX);
        let is_gossip = ends.from.port() == PORT || ends.to.port() == PORT;
        Path { from: number(ends.from), to: number(ends.to), port: if is_gossip { Port::Gossip } else { Port::Calls } }
    }

    /// Uses the ports in turn. If all are taken, returns one that is.
    fn free_port(&mut self, host: IpAddr) -> u16 {
        let mut ports = (self.last_bound_port..=u16::MAX).skip(1).chain(FREE_PORTS_FROM..=u16::MAX);
        let free = ports.find(|port| !self.sockets.contains_key(&SocketAddr::new(host, *port)));
        self.last_bound_port = free.unwrap_or(FREE_PORTS_FROM);
        self.last_bound_port
    }

    fn schedule(&mut self, arrival: Duration, packet: InFlight) {
        self.sent += 1;
        self.in_flight.insert((arrival, self.sent), packet);
    }

    /// Answers a datagram with "port unreachable". That arrives at `arrival`, unless it is limited or lost.
    fn refuse(&mut self, arrival: Duration, sender: &Arc<Inbox>, datagram: Datagram) {
        let back = self.links.quality(self.path_of(&Ends { from: datagram.to, to: datagram.from }));
        // A firewall that rejects lets errors about its own packets in.
        let is_lost = !back.rejects && self.random.chance(back.loss.unwrap_or(0));
        if self.icmp.may_send(arrival, datagram.to.ip(), datagram.from.ip()) && !is_lost {
            self.schedule(arrival, InFlight { to: Arc::clone(sender), datagram, is_queued: true, is_refused: true });
        }
    }

    /// The next packet that has reached its socket by `now`.
    fn poll_arrived(&mut self, now: Duration) -> Option<InFlight> {
        loop {
            let first = self.in_flight.first_entry().filter(|first| first.key().0 <= now)?;
            let ((at, _), packet) = first.remove_entry();
            let link = self.limited_links.get_mut(&packet.datagram.to.ip());
            let Some(link) = link.filter(|_| !packet.is_queued) else { return Some(packet) };
            if let Some(arrival) = link.receive(at, packet.datagram.bytes.len() + HEADER_BYTES) {
                self.schedule(arrival, InFlight { is_queued: true, ..packet });
            }
        }
    }
}

/// A UDP datagram.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Datagram {
    /// The socket that has sent it.
    pub from: SocketAddr,
    /// The socket that it is for.
    pub to: SocketAddr,
    /// Its payload.
    pub bytes: Vec<u8>,
}

/// What has arrived at a socket and was not read yet.
#[derive(Default)]
struct Inbox(Lock<Arrived>);

#[derive(Default)]
struct Arrived {
    datagrams: VecDeque<Datagram>,
    errors: VecDeque<PortUnreachable>,
    reader: Option<Waker>,
}

/// The network. Clones are the same one.
#[derive(Clone)]
pub(super) struct Network(Arc<Lock<State>>);

impl Network {
    pub(super) fn new(random: Rng, trace: Trace) -> Self {
        Self(Arc::new(Lock::new(State {
            addresses: Addresses::default(),
            sockets: BTreeMap::new(),
            links: LinkRules::new(),
            icmp: Icmp::default(),
            routers: BTreeMap::new(),
            limited_links: BTreeMap::new(),
            sent_bytes: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            sent: 0,
            random,
            last_bound_port: FREE_PORTS_FROM,
            next_port: FREE_PORTS_FROM,
            trace,
            outbox: None,
        })))
    }

    /// A network that carries nothing itself, and only has the sockets of one process.
    pub(super) fn with_outbox() -> Self {
        let network = Self::new(Rng::new(0), Trace::default());
        network.0.lock().outbox = Some(Vec::new());
        network
    }

    pub(super) fn take_outbox(&self) -> Vec<Datagram> {
        self.0.lock().outbox.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Puts a datagram into its socket at once.
    pub(super) fn receive(&self, datagram: Datagram) {
        let Some(inbox) = self.0.lock().sockets.get(&datagram.to).cloned() else { return };
        let mut arrived = inbox.0.lock();
        arrived.datagrams.push_back(datagram);
        if let Some(reader) = arrived.reader.take() {
            reader.wake();
        }
    }

    /// What is in flight when the rules change still arrives.
    pub(super) fn links<T>(&self, change: impl FnOnce(&mut LinkRules) -> T) -> T {
        change(&mut self.0.lock().links)
    }

    pub(super) fn addresses<T>(&self, change: impl FnOnce(&mut Addresses) -> T) -> T {
        change(&mut self.0.lock().addresses)
    }

    /// The present address of a node.
    pub(super) fn address(&self, number: usize) -> IpAddr {
        self.0.lock().addresses.of(number)
    }

    /// Puts a router without mappings in front of a node.
    pub(super) fn set_router(&self, number: usize, lifetime: Duration) {
        self.0.lock().routers.insert(address_of(number), Router::new(lifetime));
    }

    pub(super) fn set_bandwidth(&self, number: usize, bytes_per_s: Option<u64>) {
        let links = &mut self.0.lock().limited_links;
        match bytes_per_s {
            Some(bytes_per_s) => links.insert(address_of(number), LimitedLink::new(bytes_per_s)),
            None => links.remove(&address_of(number)),
        };
    }

    pub(super) fn sent_bytes(&self, number: usize) -> u64 {
        self.0.lock().sent_bytes.get(&address_of(number)).copied().unwrap_or(0)
    }

    /// Whether datagrams get from one node to another.
    pub(super) fn connects(&self, from: usize, to: usize) -> bool {
        !self.0.lock().links.quality(Path { from, to, port: Port::Gossip }).drops_all()
    }

    /// Removes the sockets of a node that was killed. What is in flight from it still arrives.
    pub(super) fn unplug(&self, number: usize) {
        let address = self.address(number);
        self.0.lock().sockets.retain(|socket, _| socket.ip() != address);
    }

    /// Lets the machine of a node refuse packets once its process has ended, until the next one listens.
    pub(super) fn keep_host(&self, number: usize) {
        let address = self.address(number);
        self.0.lock().icmp.hosts_without_process.insert(address);
    }

    /// Hands over everything that has arrived by `now`. Returns whether anything was or is in flight.
    pub(super) fn deliver(&self, now: Duration) -> bool {
        let mut readers = BTreeSet::new();
        let mut woken: Vec<Waker> = Vec::new();
        let mut state = self.0.lock();
        while let Some(InFlight { to, datagram, is_refused, .. }) = state.poll_arrived(now) {
            let mut arrived = to.0.lock();
            if is_refused {
                arrived.errors.push_back(PortUnreachable::new(datagram.to, &datagram.bytes));
            } else {
                arrived.datagrams.push_back(datagram);
            }
            if readers.insert(Arc::as_ptr(&to) as usize) {
                woken.extend(arrived.reader.take());
            }
        }
        let is_busy = !readers.is_empty() || !state.in_flight.is_empty();
        drop(state);
        for reader in woken {
            reader.wake();
        }
        is_busy
    }

    /// What was sent so far.
    pub(super) fn take_trace(&self) -> Trace {
        std::mem::take(&mut self.0.lock().trace)
    }

    /// Binds a socket of the node at `host`.
    pub(super) fn bind(&self, host: IpAddr, address: SocketAddr, clock: Clock) -> io::Result<SimulatedSocket> {
        if !address.ip().is_unspecified() && address.ip() != host {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        let mut state = self.0.lock();
        let port = match address.port() {
            0 => state.free_port(host),
            port => port,
        };
        let address = SocketAddr::new(host, port);
        if state.sockets.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        state.icmp.hosts_without_process.remove(&host);
        let inbox = Arc::<Inbox>::default();
        state.sockets.insert(address, Arc::clone(&inbox));
        Ok(SimulatedSocket { address, inbox, clock, network: self.clone() })
    }

    fn send(&self, socket: &SimulatedSocket, to: SocketAddr, bytes: &[u8]) {
        let now = socket.clock.true_time();
        let from = socket.address;
        let mut state = self.0.lock();
        let state = &mut *state;
        if let Some(outbox) = &mut state.outbox {
            return outbox.push(Datagram { from, to, bytes: bytes.to_vec() });
        }
        state.trace.note(Packet { at: now, from, to, length: bytes.len() });
        let length = bytes.len() + HEADER_BYTES;
        *state.sent_bytes.entry(from.ip()).or_default() += length as u64;
        let mut ends = Ends { from, to };
        if let Some(router) = state.routers.get_mut(&from.ip()) {
            ends = router.outwards(now, ends, &mut state.next_port);
        }
        let path = state.path_of(&ends);
        state.links.note_packet(path);
        let quality = state.links.quality(path);
        let latency = quality.latency.unwrap_or_default();
        // Always drawn, so that a cut does not change what happens on other routes.
        let delay = state.random.span(latency.start, latency.end);
        let is_lost = state.random.chance(quality.loss.unwrap_or(0));
        let is_too_long = quality.mtu.is_some_and(|mtu| length > mtu);
        let is_bound = state.sockets.get(&socket.address).is_some_and(|inbox| Arc::ptr_eq(inbox, &socket.inbox));
        let arrival = match state.limited_links.get_mut(&from.ip()) {
            Some(link) => link.send(now, to.ip(), length, delay),
            None => Some(now + delay),
        };
        let Some(arrival) = arrival else { return };
        let is_port_closed = state.icmp.hosts_without_process.contains(&to.ip()) && !state.sockets.contains_key(&to);
        if quality.rejects || is_port_closed && !is_lost && !is_too_long {
            return state.refuse(arrival + delay, &socket.inbox, Datagram { from, to, bytes: bytes.to_vec() });
        }
        if is_lost || !is_bound || is_too_long {
            return;
        }
        if let Some(router) = state.routers.get_mut(&ends.to.ip()) {
            ends = router.inwards(now, ends);
        }
        let Some(target) = state.sockets.get(&ends.to).cloned() else { return };
        let is_doubled = quality.duplicates.is_some_and(|share| state.random.chance(share));
        for copy in 0..=u32::from(is_doubled) {
            let datagram = Datagram { from: ends.from, to: ends.to, bytes: bytes.to_vec() };
            state.schedule(
                arrival + delay * copy,
                InFlight { to: Arc::clone(&target), datagram, is_queued: false, is_refused: false },
            );
        }
    }
}

/// A UDP socket of a simulated node.
pub(super) struct SimulatedSocket {
    address: SocketAddr,
    inbox: Arc<Inbox>,
    clock: Clock,
    network: Network,
}

impl SimulatedSocket {
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl fmt::Debug for SimulatedSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimulatedSocket({})", self.address)
    }
}

impl Drop for SimulatedSocket {
    fn drop(&mut self) {
        let mut state = self.network.0.lock();
        if state.sockets.get(&self.address).is_some_and(|inbox| Arc::ptr_eq(inbox, &self.inbox)) {
            state.sockets.remove(&self.address);
        }
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncUdpSocket for SimulatedSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let datagrams = transmit.contents.chunks(transmit.segment_size.unwrap_or(usize::MAX));
        for bytes in datagrams {
            self.network.send(self, transmit.destination, bytes);
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut arrived = self.inbox.0.lock();
        if let Some(error) = arrived.errors.pop_front() {
            return Poll::Ready(Err(error.into()));
        }
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(metas) {
            let Some(Datagram { from, bytes, .. }) = arrived.datagrams.pop_front() else { break };
            let length = bytes.len().min(buffer.len());
            buffer[..length].copy_from_slice(&bytes[..length]);
            *meta = RecvMeta::default();
            meta.addr = from;
            meta.len = length;
            meta.stride = length;
            meta.dst_ip = Some(self.address.ip());
            count += 1;
        }
        if count > 0 {
            return Poll::Ready(Ok(count));
        }
        arrived.reader = Some(context.waker().clone());
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn may_fragment(&self) -> bool {
        false
    }
}
