//! Passes on ICMP's "port unreachable", if it quotes a packet that this node has really sent there.
//!
//! Connection ids are random, so only a machine on the path can quote one (RFC 9000, section 14.2.1).

use std::hash::BuildHasher;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::udp_filter::{CONNECTION_ID_BYTES, LONG_HEADER};

/// The first byte of a packet, and its connection id.
pub(super) const QUOTED_BYTES: usize = 1 + CONNECTION_ID_BYTES;
/// How many connections are remembered. One only has to keep its slot for a round trip.
const SLOTS: usize = 1_024;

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

/// Checks the errors of one port.
pub(crate) struct ClosedPorts {
    /// The fingerprints of recent packets.
    sent: [AtomicU64; SLOTS],
    report: Box<dyn Fn(SocketAddr) + Send + Sync>,
}

impl ClosedPorts {
    pub(crate) fn reporting_to(report: impl Fn(SocketAddr) + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { sent: [const { AtomicU64::new(0) }; SLOTS], report: Box::new(report) })
    }

    pub(super) fn note_sent(&self, address: SocketAddr, packet: &[u8]) {
        // Nearly always it is known, and threads then share the slot without writing to it.
        if let Some(new) = fingerprint(address, packet).filter(|fingerprint| !self.knows(*fingerprint)) {
            self.slot(new).store(new, Ordering::Relaxed);
        }
    }

    pub(super) fn handle(&self, error: &PortUnreachable) {
        if fingerprint(error.address, &error.quoted).is_some_and(|fingerprint| self.knows(fingerprint)) {
            (self.report)(error.address);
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

    #[test]
    fn only_an_error_that_quotes_a_connection_to_its_address_is_reported() {
        let (report, reported) = std::sync::mpsc::channel();
        let ports = ClosedPorts::reporting_to(move |address| report.send(address).unwrap());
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
}
