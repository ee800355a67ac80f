//! A NAT router in front of one node. It forwards the node's own ports, and gives each flow that the node begins another port.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Set in the source address of datagrams that arrive through a forwarded port, so that the replies go back the same way.
const FORWARDED: u32 = 1 << 24;

pub(super) struct Router {
    /// How long it keeps a mapping that no packet uses.
    lifetime: Duration,
    /// By their outside ports.
    mappings: BTreeMap<u16, Mapping>,
}

/// The source and the destination of a datagram.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) struct Ends {
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
}

struct Mapping {
    ends: Ends,
    used: Duration,
}

fn marked(address: SocketAddr, is_forwarded: bool) -> SocketAddr {
    let IpAddr::V4(ip) = address.ip() else { return address };
    let bits = if is_forwarded { ip.to_bits() | FORWARDED } else { ip.to_bits() & !FORWARDED };
    (Ipv4Addr::from_bits(bits), address.port()).into()
}

impl Router {
    pub(super) fn new(lifetime: Duration) -> Self {
        Self { lifetime, mappings: BTreeMap::new() }
    }

    fn expire(&mut self, now: Duration) {
        self.mappings.retain(|_, mapping| now <= mapping.used + self.lifetime);
    }

    /// Translates a datagram from the node. A new mapping takes the port after `last_port`.
    pub(super) fn outwards(&mut self, now: Duration, ends: Ends, last_port: &mut u16) -> Ends {
        if ends.to == marked(ends.to, true) {
            return Ends { to: marked(ends.to, false), ..ends };
        }
        self.expire(now);
        let port = match self.mappings.iter().find(|(_, mapping)| mapping.ends == ends) {
            Some((port, _)) => *port,
            None => {
                *last_port += 1;
                *last_port
            }
        };
        self.mappings.insert(port, Mapping { ends, used: now });
        Ends { from: SocketAddr::new(ends.from.ip(), port), ..ends }
    }

    /// Translates a datagram for the node. No socket has the port of an expired mapping, so such a datagram is lost.
    pub(super) fn inwards(&mut self, now: Duration, ends: Ends) -> Ends {
        self.expire(now);
        let Some(mapping) = self.mappings.get_mut(&ends.to.port()) else {
            return Ends { from: marked(ends.from, true), ..ends };
        };
        mapping.used = now;
        Ends { to: mapping.ends.from, ..ends }
    }
}
