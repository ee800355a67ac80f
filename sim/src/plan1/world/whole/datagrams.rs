//! Carries the encrypted datagrams of whole nodes over the simulated network.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimring::proto::hello::Class;
use swimring::test_kit::driven::Datagram;
use swimring_membership::Instant;

use crate::plan::Carried;
use crate::world::host::{GOSSIP_PORT, Input};
use crate::world::{World, WorldEvent};

/// The headers of IPv4 and UDP.
const HEADER_BYTES: usize = 28;
/// Longer packets are lost, as on Ethernet. QUIC probes for that.
const MTU: usize = 1_500;
/// Handshake packets between two sockets belong to the same handshake unless they are further apart.
const HANDSHAKE_GAP: Duration = Duration::from_secs(2);

/// What a router or a firewall in front of a process knows of each remote socket.
pub(super) type Peers = BTreeMap<SocketAddr, Peer>;

#[derive(Debug, Default)]
pub(super) struct Peer {
    /// When the process last sent to it.
    sent: Instant,
    /// When the last handshake packet passed, in either direction.
    handshake: Option<Instant>,
    /// Whether the process began that handshake.
    was_dialled: bool,
}

impl Peer {
    fn is_in_handshake(&self, now: Instant) -> bool {
        self.handshake.is_some_and(|last| now.since(last) <= HANDSHAKE_GAP)
    }
}

fn class_of(datagram: &Datagram) -> Class {
    if datagram.to.port() == GOSSIP_PORT { Class::Gossip } else { Class::Calls }
}

/// Only handshakes can be recognised, by QUIC's long header. Otherwise the port decides.
fn carried_by(datagram: &Datagram) -> Carried {
    match (&datagram.bytes[..], class_of(datagram)) {
        ([0x80..=0xff, 0, 0, 0, 1, ..], _) => Carried::Handshakes,
        (_, Class::Gossip) => Carried::Datagrams,
        (_, Class::Calls) => Carried::Streams,
    }
}

impl World {
    pub(super) fn send_datagram(&mut self, from: usize, datagram: Datagram) {
        if datagram.bytes.len() + HEADER_BYTES > MTU {
            return;
        }
        let Some(&to) = self.by_address.get(&SocketAddr::new(datagram.to.ip(), GOSSIP_PORT)) else { return };
        let Some(whole) = &mut self.hosts[from].whole else { return };
        let peer = whole.peers.entry(datagram.to).or_default();
        let carried = carried_by(&datagram);
        peer.sent = self.now;
        if carried == Carried::Handshakes {
            if !peer.is_in_handshake(self.now) {
                peer.was_dialled = true;
                self.network.traffic[from].handshakes += 1;
            }
            peer.handshake = Some(self.now);
        }
        let [first, second] = self.network.fate(from, to, datagram.bytes.len() + HEADER_BYTES, carried).arrivals;
        if let Some(after) = second {
            self.schedule(self.now + after, WorldEvent::Datagram(to, Box::new(datagram.clone())));
        }
        if let Some(after) = first {
            self.schedule(self.now + after, WorldEvent::Datagram(to, Box::new(datagram)));
        }
    }

    /// A datagram arrives at the firewall and the router of a host.
    pub(crate) fn on_datagram(&mut self, to: usize, datagram: Box<Datagram>) {
        let Some(whole) = &mut self.hosts[to].whole else { return };
        let peer = whole.peers.entry(datagram.from).or_default();
        if carried_by(&datagram) == Carried::Handshakes {
            if !peer.is_in_handshake(self.now) {
                if !self.network.lets_in(to, class_of(&datagram)) {
                    return;
                }
                peer.was_dialled = false;
            }
            peer.handshake = Some(self.now);
        } else if peer.was_dialled && self.network.forgets(to, self.now.since(peer.sent)) {
            return;
        }
        self.deliver(self.hosts[to].process(), Input::Datagram(datagram));
    }

    pub(super) fn read_datagram(&mut self, index: usize, mut datagram: Datagram) {
        let flipped = self.flip(index, &datagram.bytes);
        // TLS chooses new keys in each run, so the bytes themselves cannot be hashed.
        let sender = self.by_address.get(&SocketAddr::new(datagram.from.ip(), GOSSIP_PORT)).copied();
        let seen = (sender, datagram.to.port(), datagram.bytes.len(), flipped.is_some());
        self.trace.messages += 1;
        self.trace.note_value(self.now, index, 1, &seen);
        datagram.bytes = flipped.unwrap_or(datagram.bytes);
        if let Some(whole) = &self.hosts[index].whole {
            whole.process.handle_datagram(datagram);
        }
    }
}
