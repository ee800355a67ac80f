//! Records the datagrams that the nodes send, to compare two runs of one seed.

use std::fmt::{self, Display, Formatter};
use std::net::SocketAddr;
use std::time::Duration;

use super::addresses::number_of;

/// A datagram that a node has sent. Its content is encrypted with keys that differ between runs.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) struct Packet {
    pub(super) at: Duration,
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
    pub(super) length: usize,
}

impl Display for Packet {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let name = |address: SocketAddr| match number_of(address.ip()) {
            Some(number) => format!("n{number}:{}", address.port()),
            None => address.to_string(),
        };
        let from = name(self.from);
        let to = name(self.to);
        write!(f, "{} bytes from {from} to {to} at {:.6} s", self.length, self.at.as_secs_f64())
    }
}

/// The datagrams of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Trace {
    /// All of them, if they are to be compared.
    packets: Option<Vec<Packet>>,
    pub(super) count: u64,
    pub(super) hash: u64,
}

impl Trace {
    /// A trace that can say where another one differs.
    pub(super) fn complete() -> Self {
        Self { packets: Some(Vec::new()), ..Self::default() }
    }

    pub(super) fn note(&mut self, packet: Packet) {
        let number = |end: SocketAddr| number_of(end.ip()).unwrap_or_default() as u64;
        let nodes = number(packet.from) << 32 | number(packet.to);
        let ports = u64::from(packet.from.port()) << 16 | u64::from(packet.to.port());
        for part in [packet.at.as_nanos() as u64, nodes, ports, packet.length as u64] {
            self.hash = (self.hash ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23);
        }
        self.count += 1;
        if let Some(packets) = &mut self.packets {
            packets.push(packet);
        }
    }

    /// Describes the first difference between the two traces.
    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        if self.count == other.count && self.hash == other.hash {
            return None;
        }
        let one = self.packets.as_deref().unwrap_or_default();
        let two = other.packets.as_deref().unwrap_or_default();
        let equal = one.iter().zip(two).take_while(|(one, two)| one == two).count();
        let describe = |packet: Option<&Packet>| packet.map_or("nothing more".into(), ToString::to_string);
        Some(format!(
            "after {equal} equal packets, one sent {}, the other {}",
            describe(one.get(equal)),
            describe(two.get(equal))
        ))
    }
}

impl Display for Trace {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} packets, {:016x}", self.count, self.hash)
    }
}
