//! Counts incoming datagrams, and drops those that no node can have sent.
//!
//! quinn ignores garbage without counting it, and answers some of it. Nodes speak QUIC version 1 and always set the
//! fixed bit, so the first five bytes reveal most garbage. This module also keeps socket errors from quinn: they go
//! to [`ClosedPorts`] or to [`SocketHealth`].

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use metrics::{Counter, counter};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, UdpPoller};
use quinn_proto::InvalidCid;
use swimring_proto::detours::packet::is_relayed;
use swimring_proto::hello::Class;
use swimring_ring::{Hashing, KeyHasher};

use super::closed_ports::{ClosedPorts, PortUnreachable};
use super::relay::Relay;
use super::socket_watch::{Failure, SocketHealth};
use crate::os::system::System;
use crate::telemetry::metrics::{DATAGRAMS, DATAGRAMS_REFUSED, class_name};

/// The only QUIC version that nodes speak.
pub(crate) const QUIC_VERSION: u32 = 1;
/// The bit that marks a long header.
pub(super) const LONG_HEADER: u8 = 0x80;
/// The bit that is set in every packet of QUIC version 1.
const FIXED_BIT: u8 = 0x40;
/// Length of this node's connection ids, in bytes.
pub(super) const CONNECTION_ID_BYTES: usize = 8;
/// How many of these bytes are random. An id must never be used twice: the stateless reset for one connection would
/// also end the other one.
const RANDOM_BYTES: usize = 6;

/// A UDP socket that counts and filters datagrams.
#[derive(Debug)]
pub(crate) struct UdpFilter {
    socket: Arc<dyn AsyncUdpSocket>,
    class: Class,
    ids: Ids,
    received: Count,
    not_quic: Count,
    version: Count,
    no_connection: Count,
    warned: AtomicBool,
    health: SocketHealth,
    /// Only the socket for calls has one.
    relay: Option<Arc<Relay>>,
    closed_ports: Arc<ClosedPorts>,
}

/// Marks connection ids, and recognises them by a key, also after a restart.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Ids(KeyHasher);

impl Ids {
    pub(crate) fn new(key: &[u8; 32]) -> Self {
        Self(KeyHasher::new(Hashing::Keyed, key))
    }

    /// The last bytes of an id, computed from the random ones.
    fn tag(&self, random: &[u8]) -> [u8; CONNECTION_ID_BYTES - RANDOM_BYTES] {
        (self.0.hash(random).0 as u16).to_le_bytes()
    }

    fn is_own(&self, id: &[u8]) -> bool {
        id.len() == CONNECTION_ID_BYTES && id[RANDOM_BYTES..] == self.tag(&id[..RANDOM_BYTES])
    }
}

/// Generates the ids of an endpoint.
pub(super) struct IdGenerator {
    pub(super) ids: Ids,
    pub(super) system: Arc<dyn System>,
}

impl ConnectionIdGenerator for IdGenerator {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = [0; CONNECTION_ID_BYTES];
        self.system.random(&mut id[..RANDOM_BYTES]);
        let tag = self.ids.tag(&id[..RANDOM_BYTES]);
        id[RANDOM_BYTES..].copy_from_slice(&tag);
        ConnectionId::new(&id)
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        if self.ids.is_own(id) { Ok(()) } else { Err(InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// A counter that implements `Debug`.
struct Count(Counter);

impl std::fmt::Debug for Count {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Count")
    }
}

/// The kind of a datagram, by its first bytes.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Kind {
    /// A packet for one of this node's connections, or the first packet of a new one.
    Expected,
    /// A packet for an unknown connection, or a stateless reset.
    UnknownConnection,
    /// A packet of a QUIC version that nodes do not speak.
    OtherVersion,
    /// Not a QUIC packet.
    NotQuic,
}

fn classify(datagram: &[u8], ids: Ids) -> Kind {
    match datagram.split_first() {
        Some((first, _)) if first & FIXED_BIT == 0 => Kind::NotQuic,
        Some((first, rest)) if first & LONG_HEADER != 0 => match rest.first_chunk() {
            // Version 0 marks a list of the versions that the peer speaks.
            Some(version) if [0, QUIC_VERSION].contains(&u32::from_be_bytes(*version)) => Kind::Expected,
            Some(_) => Kind::OtherVersion,
            None => Kind::NotQuic,
        },
        Some((_, rest)) => match rest.get(..CONNECTION_ID_BYTES) {
            Some(id) if ids.is_own(id) => Kind::Expected,
            Some(_) => Kind::UnknownConnection,
            None => Kind::NotQuic,
        },
        None => Kind::NotQuic,
    }
}

impl UdpFilter {
    /// Also returns a receiver that reports when the socket has failed permanently.
    pub(crate) fn new(
        socket: Arc<dyn AsyncUdpSocket>,
        class: Class,
        ids: Ids,
        relay: Option<Arc<Relay>>,
        closed_ports: Arc<ClosedPorts>,
    ) -> (Self, Failure) {
        let label = class_name(class);
        let (health, failure) = SocketHealth::new();
        let refused = |reason| Count(counter!(DATAGRAMS_REFUSED, "class" => label, "reason" => reason));
        let filter = Self {
            socket,
            class,
            ids,
            received: Count(counter!(DATAGRAMS, "class" => label)),
            not_quic: refused("not_quic"),
            version: refused("version"),
            no_connection: refused("no_connection"),
            warned: AtomicBool::new(false),
            health,
            relay,
            closed_ports,
        };
        (filter, failure)
    }

    /// Counts the datagrams in one buffer. Returns whether the transport must see any of them.
    fn count(&self, from: SocketAddr, buffer: &[u8], stride: usize) -> bool {
        let mut wanted = false;
        let mut relayed = false;
        for datagram in buffer.chunks(stride.max(1)) {
            self.received.0.increment(1);
            match classify(datagram, self.ids) {
                Kind::Expected => {
                    if self.class == Class::Calls {
                        self.closed_ports.note_received(from, datagram);
                    }
                    if let Some(relay) = &self.relay {
                        relay.note_direct_packet(from);
                    }
                    wanted = true;
                }
                Kind::UnknownConnection => {
                    self.no_connection.0.increment(1);
                    wanted = true;
                }
                Kind::OtherVersion => self.version.0.increment(1),
                Kind::NotQuic if is_relayed(datagram) && self.receive_relayed(from, datagram) => relayed = true,
                Kind::NotQuic => self.not_quic.0.increment(1),
            }
        }
        if !wanted && !relayed && !self.warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(%from, "datagrams come in that no node sends; further ones are only counted");
        }
        wanted
    }

    /// Returns whether a member has sent the datagram.
    fn receive_relayed(&self, from: SocketAddr, datagram: &[u8]) -> bool {
        self.relay.as_ref().is_some_and(|relay| relay.receive(self.socket.as_ref(), from, datagram))
    }
}

impl AsyncUdpSocket for UdpFilter {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.closed_ports.note_sent(transmit.destination, transmit.contents);
        let relayed = self.relay.as_ref().and_then(|relay| relay.send(self.socket.as_ref(), transmit));
        match relayed.unwrap_or_else(|| self.socket.try_send(transmit)) {
            Err(problem) if problem.kind() == io::ErrorKind::WouldBlock && !self.health.has_failed() => Err(problem),
            // An error would end the connection. QUIC sends the packet again, like any lost one.
            _ => Ok(()),
        }
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        if self.health.has_failed() {
            return Poll::Pending;
        }
        let relayed = self.relay.as_ref().map_or(0, |relay| relay.take(buffers, metas));
        if relayed > 0 {
            return Poll::Ready(Ok(relayed));
        }
        let count = match self.socket.poll_recv(context, buffers, metas) {
            Poll::Ready(Ok(count)) => count,
            Poll::Ready(Err(problem)) => {
                match PortUnreachable::within(&problem) {
                    Some(error) => self.closed_ports.handle(error),
                    None => self.health.on_error(&problem),
                }
                // After an error, the socket does not wake the endpoint.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Pending => {
                self.health.on_empty_poll();
                if self.class == Class::Calls {
                    self.closed_ports.note_empty_socket();
                }
                return Poll::Pending;
            }
        };
        self.health.on_received();
        for (meta, buffer) in metas[..count].iter_mut().zip(buffers.iter()) {
            if !self.count(meta.addr, &buffer[..meta.len], meta.stride) {
                meta.len = 0;
            }
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::system::OperatingSystem;

    #[test]
    fn a_datagram_is_classified_by_its_first_bytes() {
        let generator = |key| IdGenerator { ids: Ids::new(&[key; 32]), system: Arc::new(OperatingSystem) };
        let ids = Ids::new(&[7; 32]);
        let own = generator(7).generate_cid();
        assert!(generator(7).validate(&own).is_ok() && generator(8).validate(&own).is_err());
        let short = |id: &[u8]| [&[0x41], id, &[0; 20]].concat();
        assert_eq!(classify(&short(&own), ids), Kind::Expected);
        assert_eq!(classify(&short(&[9; 8]), ids), Kind::UnknownConnection);
        assert_eq!(classify(&[0xc3, 0, 0, 0, 1, 8], ids), Kind::Expected);
        assert_eq!(classify(&[0xc3, 0, 0, 0, 2, 8], ids), Kind::OtherVersion);
        assert_eq!(classify(&[0x01; 40], ids), Kind::NotQuic);
        for short in [&[][..], &[0x41], &[0xc3, 0, 0]] {
            assert_eq!(classify(short, ids), Kind::NotQuic);
        }
    }
}
