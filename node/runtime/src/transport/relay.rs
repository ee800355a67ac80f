//! Carries packets for calls around broken links: sends this node's own through other members, and relays those of others.
//!
//! [`Detours`] decides which way a packet takes. This module applies that to the socket for calls, below quinn. quinn sees only the
//! addresses of the two ends.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quinn::AsyncUdpSocket;
use quinn::udp::{RecvMeta, Transmit};
use swimring_proto::detours::packet::{Envelopes, Header};
use swimring_proto::detours::parts::{self, Reassembly};
use swimring_proto::detours::searches::Signal;
use swimring_proto::detours::{Detour, Detours};

use crate::lock::Lock;
use crate::os::system::Clock;
use crate::telemetry::metrics;

/// Most packets that wait for quinn. It reads them before it reads the socket again.
const ARRIVED_MAX: usize = 1_024;

/// The detours of the packets for calls of one node.
pub(crate) struct Relay {
    detours: Lock<Detours>,
    /// Whether any packet takes a detour, so that the others need no lock.
    is_active: AtomicBool,
    envelopes: Envelopes,
    reassembly: Lock<Reassembly>,
    clock: Clock,
    /// Whether the socket has IPv6 forms of IPv4 addresses.
    is_ipv6: bool,
    /// Packets that came through other members, with the address of their sender.
    arrived: Lock<VecDeque<(SocketAddr, Vec<u8>)>>,
    has_arrived: AtomicBool,
}

impl Relay {
    /// Creates the relay of a node whose socket for calls is bound to `local`. Only members of the cluster know the
    /// `fingerprint`.
    pub(crate) fn new(fingerprint: &[u8; 16], clock: Clock, local: SocketAddr) -> Arc<Self> {
        Arc::new(Self {
            detours: Lock::default(),
            is_active: AtomicBool::new(false),
            envelopes: Envelopes::new(&blake3::derive_key("swimring 1 relayed packets", fingerprint)),
            reassembly: Lock::default(),
            clock,
            is_ipv6: local.is_ipv6(),
            arrived: Lock::default(),
            has_arrived: AtomicBool::new(false),
        })
    }

    /// Sets what membership knows: this node's own address for calls, and the relay for each member that does not answer directly.
    pub(crate) fn set(&self, own: SocketAddr, relays: BTreeMap<SocketAddr, SocketAddr>) {
        let mut detours = self.detours.lock();
        detours.set(own, relays);
        self.is_active.store(!detours.is_empty(), Ordering::Relaxed);
    }

    /// Finds out whether a member answers through one of these others, and not directly.
    pub(crate) fn search(&self, member: SocketAddr, relays: Vec<SocketAddr>) {
        let mut detours = self.detours.lock();
        detours.searches().begin(self.clock.now(), member, relays);
        self.is_active.store(true, Ordering::Relaxed);
    }

    /// The members that such a search has found to answer only through a relay.
    pub(crate) fn blocked(&self) -> Vec<SocketAddr> {
        self.detours.lock().searches().blocked(self.clock.now()).collect()
    }

    fn send_due_probes(&self, socket: &dyn AsyncUdpSocket, member: SocketAddr) {
        let Some(relays) = self.detours.lock().searches().poll_probes(self.clock.now(), member) else { return };
        self.send_signal(socket, member, None, Signal::DirectProbe);
        for relay in relays {
            self.send_signal(socket, relay, Some(member), Signal::RelayedProbe);
        }
    }

    /// `onwards`: where the member at `next` is to pass it on.
    fn send_signal(&self, socket: &dyn AsyncUdpSocket, next: SocketAddr, onwards: Option<SocketAddr>, signal: Signal) {
        let Some(from) = self.detours.lock().own() else { return };
        let envelope = self.envelopes.seal(Header { from, to: onwards, is_answer: true }, &signal.encode());
        // Probes are repeated.
        _ = self.send_to(socket, next, &envelope);
    }

    /// `last`: the address from which the datagram has come.
    fn handle_signal(&self, socket: &dyn AsyncUdpSocket, member: SocketAddr, last: SocketAddr, signal: Signal) {
        match signal {
            Signal::DirectProbe => self.send_signal(socket, last, None, Signal::DirectAnswer),
            Signal::RelayedProbe => self.send_signal(socket, last, Some(member), Signal::RelayedAnswer),
            Signal::DirectAnswer => self.detours.lock().searches().handle_direct_answer(member),
            Signal::RelayedAnswer => {
                self.detours.lock().searches().handle_relayed_answer(self.clock.now(), member, last)
            }
        }
    }

    /// Sends packets through another member if that is their way. Returns `None` if they go directly.
    pub(crate) fn send(&self, socket: &dyn AsyncUdpSocket, transmit: &Transmit<'_>) -> Option<io::Result<()>> {
        if !self.is_active.load(Ordering::Relaxed) {
            return None;
        }
        let to = canonical(transmit.destination);
        self.send_due_probes(socket, to);
        let (from, detour) = {
            let mut detours = self.detours.lock();
            let detour = detours.of(self.clock.now(), to);
            self.is_active.store(!detours.is_empty(), Ordering::Relaxed);
            detours.own().zip(detour)?
        };
        let header = Header { from, to: Some(to), is_answer: detour.is_answer };
        let envelope_bytes = self.envelopes.seal(header, &[]).len();
        let send = |content: &[u8]| self.send_to(socket, detour.relay, &self.envelopes.seal(header, content));
        let mut packets = transmit.contents.chunks(transmit.segment_size.unwrap_or(transmit.contents.len()).max(1));
        // If the socket is full in between, quinn repeats all of them. The other end discards those that it has.
        Some(packets.try_for_each(|packet| match parts::split(packet, envelope_bytes) {
            Some(parts) => parts.iter().try_for_each(|part| send(part)),
            None => send(packet),
        }))
    }

    pub(crate) fn note_direct_packet(&self, from: SocketAddr) {
        if self.is_active.load(Ordering::Relaxed) {
            self.detours.lock().hear_directly(canonical(from));
        }
    }

    /// Handles a relayed packet that has arrived: passes it on, or keeps it for quinn. Returns whether a member has sealed it.
    pub(crate) fn receive(&self, socket: &dyn AsyncUdpSocket, relay: SocketAddr, datagram: &[u8]) -> bool {
        let Some((header, packet)) = self.envelopes.open(datagram) else { return false };
        if let Some(signal) = Signal::decode(packet).filter(|_| header.to.is_none()) {
            self.handle_signal(socket, header.from, canonical(relay), signal);
            return true;
        }
        let now = self.clock.now();
        match header.to {
            Some(to) if self.detours.lock().may_relay(now, packet.len()) => {
                let onwards = self.envelopes.seal(Header { to: None, ..header }, packet);
                // A packet that does not leave is sent again by its sender, like any lost one.
                let is_sent = self.send_to(socket, to, &onwards).is_ok();
                metrics::relayed(if is_sent { "passed_on" } else { "unsent" });
            }
            Some(_) => metrics::relayed("above_limit"),
            None => {
                self.detours.lock().hear(
                    now,
                    header.from,
                    Detour { relay: canonical(relay), is_answer: header.is_answer },
                );
                self.is_active.store(true, Ordering::Relaxed);
                let whole = self.reassembly.lock().add(packet);
                let mut arrived = self.arrived.lock();
                if let Some(packet) = whole
                    && arrived.len() < ARRIVED_MAX
                {
                    arrived.push_back((self.in_socket_family(header.from), packet));
                    self.has_arrived.store(true, Ordering::Relaxed);
                }
            }
        }
        true
    }

    /// Hands packets that came through other members to quinn. Returns their number.
    pub(crate) fn take(&self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> usize {
        if !self.has_arrived.load(Ordering::Relaxed) {
            return 0;
        }
        let mut arrived = self.arrived.lock();
        let mut taken = 0;
        for (buffer, meta) in buffers.iter_mut().zip(metas) {
            let Some((sender, packet)) = arrived.pop_front() else { break };
            let len = packet.len().min(buffer.len());
            buffer[..len].copy_from_slice(&packet[..len]);
            *meta = RecvMeta { addr: sender, len, stride: len, ecn: None, dst_ip: None };
            taken += 1;
        }
        self.has_arrived.store(!arrived.is_empty(), Ordering::Relaxed);
        taken
    }

    fn send_to(&self, socket: &dyn AsyncUdpSocket, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        let destination = self.in_socket_family(to);
        socket.try_send(&Transmit { destination, ecn: None, contents: datagram, segment_size: None, src_ip: None })
    }

    /// The form of an address that the socket uses.
    fn in_socket_family(&self, address: SocketAddr) -> SocketAddr {
        match address.ip() {
            IpAddr::V4(ip) if self.is_ipv6 => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
            _ => address,
        }
    }
}

impl std::fmt::Debug for Relay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Relay")
    }
}

/// Members know each other by IPv4 addresses in their usual form.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
