//! Passes on ICMP's "port unreachable", if it quotes a packet that this node has really sent there, and packets that belie it.
//!
//! Connection ids are random, so only a machine on the path can quote one (RFC 9000, section 14.2.1).

use std::hash::BuildHasher;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use swimring_membership::Instant;

use super::udp_filter::{CONNECTION_ID_BYTES, LONG_HEADER};
use crate::lock::Lock;
use crate::os::system::Clock;

/// The first byte of a packet, and its connection id.
pub(super) const QUOTED_BYTES: usize = 1 + CONNECTION_ID_BYTES;
/// How many connections are remembered. One only has to keep its slot for a round trip.
const SLOTS: usize = 1_024;
/// For how long after an error the packets of its host are reported, and how often.
const WATCHED_FOR: Duration = Duration::from_secs(1);
const REPORTED_EVERY: Duration = Duration::from_millis(2);

/// The error with which a socket's receive reports that a host has refused a packet.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("nothing listens at {address}")]
pub struct PortUnreachable {
    address: SocketAddr,
    quoted: Vec<u8>,
}

impl PortUnreachable {
    /// `packet` was sent to `address`.
    pub fn new(address: SocketAddr, packet: &[u8]) -> Self {
        Self { address, quoted: packet.iter().copied().take(QUOTED_BYTES).collect() }
    }

    pub(super) fn within(problem: &io::Error) -> Option<&Self> {
        problem.get_ref()?.downcast_ref()
    }
}

impl From<PortUnreachable> for io::Error {
    fn from(error: PortUnreachable) -> Self {
        Self::new(io::ErrorKind::ConnectionRefused, error)
    }
}

/// What a port has found out about that of another node.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Finding {
    Unreachable,
    /// A packet from there has arrived after the error.
    StillSends,
}

/// The last error. Linux sends only six at once, so one about the port for gossip may be the only one.
struct Refusal {
    host: IpAddr,
    at: Instant,
    report_at: Instant,
    /// Whether the socket for calls has been empty since. Until then, its packets may be the last ones of a dead process.
    is_drained: bool,
}

/// Checks the errors of both ports.
pub(crate) struct ClosedPorts {
    /// The fingerprints of recent packets.
    sent: [AtomicU64; SLOTS],
    refusal: Lock<Option<Refusal>>,
    /// Spares nearly all packets that lock.
    has_refusal: AtomicBool,
    clock: Clock,
    report: Box<dyn Fn(SocketAddr, Finding) + Send + Sync>,
}

impl ClosedPorts {
    pub(crate) fn reporting_to(
        clock: Clock,
        report: impl Fn(SocketAddr, Finding) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            sent: [const { AtomicU64::new(0) }; SLOTS],
            refusal: Lock::default(),
            has_refusal: AtomicBool::new(false),
            clock,
            report: Box::new(report),
        })
    }

    pub(super) fn note_sent(&self, address: SocketAddr, packet: &[u8]) {
        // Nearly always it is known, and threads then share the slot without writing to it.
        if let Some(new) = fingerprint(address, packet).filter(|fingerprint| !self.knows(*fingerprint)) {
            self.slot(new).store(new, Ordering::Relaxed);
        }
    }

    pub(super) fn handle(&self, error: &PortUnreachable) {
        if fingerprint(error.address, &error.quoted).is_some_and(|fingerprint| self.knows(fingerprint)) {
            self.watch(error.address.ip().to_canonical());
            (self.report)(error.address, Finding::Unreachable);
        }
    }

    fn watch(&self, host: IpAddr) {
        let now = self.clock.now();
        let mut last = self.refusal.lock();
        let is_watched = last.as_ref().is_some_and(|last| last.host == host && now < last.at + WATCHED_FOR);
        if !is_watched {
            *last = Some(Refusal { host, at: now, report_at: now, is_drained: false });
            self.has_refusal.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn note_empty_socket(&self) {
        if self.has_refusal.load(Ordering::Relaxed)
            && let Some(refusal) = &mut *self.refusal.lock()
        {
            refusal.is_drained = true;
        }
    }

    /// The packet is for one of this node's connections for calls.
    pub(super) fn note_received(&self, from: SocketAddr, packet: &[u8]) {
        if !self.has_refusal.load(Ordering::Relaxed) || packet[0] & LONG_HEADER != 0 {
            return;
        }
        let now = self.clock.now();
        let mut last = self.refusal.lock();
        let Some(refusal) = last.as_mut().filter(|refusal| now < refusal.at + WATCHED_FOR) else {
            return self.has_refusal.store(false, Ordering::Relaxed);
        };
        if refusal.is_drained && refusal.host == from.ip().to_canonical() && refusal.report_at <= now {
            refusal.report_at = now + REPORTED_EVERY;
            drop(last);
            (self.report)(from, Finding::StillSends);
        }
    }

    fn knows(&self, fingerprint: u64) -> bool {
        self.slot(fingerprint).load(Ordering::Relaxed) == fingerprint
    }

    fn slot(&self, fingerprint: u64) -> &AtomicU64 {
        &self.sent[fingerprint as usize % SLOTS]
    }
}

impl std::fmt::Debug for ClosedPorts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClosedPorts").finish_non_exhaustive()
    }
}

/// Equal for the packets of one connection. `None` for those of a handshake: that port may never have been open to this node.
fn fingerprint(address: SocketAddr, packet: &[u8]) -> Option<u64> {
    let [first, id @ ..] = packet.first_chunk::<QUOTED_BYTES>()?;
    let connection = (address.ip().to_canonical(), address.port(), id);
    (first & LONG_HEADER == 0).then(|| foldhash::fast::FixedState::default().hash_one(connection))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::system::OperatingSystem;

    fn clock() -> Clock {
        Clock::new(Arc::new(OperatingSystem))
    }

    #[test]
    fn only_an_error_that_quotes_a_connection_to_its_address_is_reported() {
        let (report, reported) = std::sync::mpsc::channel();
        let ports = ClosedPorts::reporting_to(clock(), move |address, _| report.send(address).unwrap());
        let is_reported = |address: &str, packet: &[u8]| {
            ports.handle(&PortUnreachable::new(address.parse().unwrap(), packet));
            reported.try_recv().is_ok()
        };
        let packet = [0x41; 30];
        let handshake = [0xc3; 30];
        for sent in [packet, handshake] {
            ports.note_sent("10.0.0.1:1".parse().unwrap(), &sent);
        }
        assert!(is_reported("10.0.0.1:1", &packet));
        assert!(is_reported("[::ffff:10.0.0.1]:1", &packet));
        assert!(!is_reported("10.0.0.2:1", &packet));
        assert!(!is_reported("10.0.0.1:2", &packet));
        assert!(!is_reported("10.0.0.1:1", &[0x42; 30]));
        assert!(!is_reported("10.0.0.1:1", &handshake));
        assert!(!is_reported("10.0.0.1:1", &[]));
    }

    #[test]
    fn only_a_packet_that_has_arrived_after_an_error_belies_it() {
        let (report, reported) = std::sync::mpsc::channel();
        let ports = ClosedPorts::reporting_to(clock(), move |_, finding| report.send(finding).unwrap());
        let address = "10.0.0.1:1".parse().unwrap();
        let packet = [0x41; 30];
        ports.note_sent(address, &packet);
        ports.handle(&PortUnreachable::new(address, &packet));
        ports.note_received(address, &packet);
        ports.note_empty_socket();
        ports.note_received("10.0.0.2:1".parse().unwrap(), &packet);
        assert_eq!(Vec::from_iter(reported.try_iter()), [Finding::Unreachable]);

        ports.note_received("10.0.0.1:2".parse().unwrap(), &packet);
        assert_eq!(Vec::from_iter(reported.try_iter()), [Finding::StillSends]);
    }
}
