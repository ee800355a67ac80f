//! The ways of packets for calls: directly, or through another host if the sender has found out that the receiver does not answer.
//!
//! The code that ships decides which way a packet takes. The envelopes of relayed packets are not simulated.

use std::net::SocketAddr;
use std::time::Duration;

use swimring::proto::detours::{Detour, Detours, Followed};
use swimring::proto::hello::Class;

use super::World;
use crate::network::Fate;
use crate::plan::Carried;

/// The detours of one process.
#[derive(Debug, Default)]
pub(crate) struct Ways {
    detours: Detours,
    followed: Followed,
}

impl World {
    /// Lets the packets of a host follow what its membership knows about detours.
    pub(super) fn follow_detours(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        if let Some((own, found)) =
            host.control.as_ref().and_then(|control| host.ways.followed.next(control.membership()))
        {
            self.say(|| format!("n{:<4} takes detours to {:?}", index + 1, found.keys().collect::<Vec<_>>()));
            self.hosts[index].ways.detours.set(own, found);
        }
    }

    /// The host that relays a packet for calls, if it takes a detour.
    fn relay(&mut self, class: Class, from: usize, to: usize) -> Option<(usize, Detour)> {
        let host = &mut self.hosts[from];
        if class != Class::Calls || host.ways.detours.is_empty() {
            return None;
        }
        let now = host.local(self.now);
        let address = self.hosts[to].calls_address();
        let detour = self.hosts[from].ways.detours.of(now, address)?;
        let gossip = SocketAddr::new(detour.relay.ip(), detour.relay.port() - 1);
        Some((self.by_address.get(&gossip).copied()?, detour))
    }

    /// Decides what happens to a packet that leaves now, and counts its traffic.
    pub(crate) fn fate(&mut self, class: Class, from: usize, to: usize, bytes: usize, carried: Carried) -> Fate {
        let Some((relay, detour)) = self.relay(class, from, to) else {
            return self.network.fate(from, to, bytes, carried);
        };
        let there = self.network.fate(from, relay, bytes, carried);
        let host = &mut self.hosts[relay];
        let now = host.local(self.now);
        let passes_on = host.is_up() && !host.is_stalled() && host.ways.detours.may_relay(now, bytes);
        let first = match there.arrivals[0] {
            Some(first) if passes_on => first,
            _ => return Fate { arrivals: [None; 2], dropped: Some("relay") },
        };
        let mut fate = self.network.fate(relay, to, bytes, carried);
        for after in fate.arrivals.iter_mut().flatten() {
            *after += first;
        }
        if let Some(after) = fate.arrivals[0] {
            let sender = self.hosts[from].calls_address();
            let relay = self.hosts[relay].calls_address();
            let host = &mut self.hosts[to];
            let at = host.local(self.now + after);
            host.ways.detours.hear(at, sender, Detour { relay, ..detour });
        }
        fate
    }

    /// Decides how long an acknowledgement will take that leaves soon. Returns `None` if it will be lost.
    pub(super) fn draw_ack_delay(&mut self, class: Class, from: usize, to: usize, bytes: usize) -> Option<Duration> {
        match self.relay(class, from, to) {
            None => self.network.draw_ack_delay(from, to, bytes),
            Some((relay, _)) => {
                let there = self.network.draw_ack_delay(from, relay, bytes)?;
                Some(there + self.network.draw_ack_delay(relay, to, bytes)?)
            }
        }
    }

    /// When the last packet of a handshake flight arrives, or `None` if one is lost.
    pub(crate) fn flight(&mut self, class: Class, from: usize, to: usize, packets: &[usize]) -> Option<Duration> {
        // All packets are sent, even if the first one is lost.
        let mut last = Some(Duration::ZERO);
        for bytes in packets {
            let at = self.fate(class, from, to, *bytes, Carried::Handshakes).arrivals[0];
            last = last.zip(at).map(|(last, at)| last.max(at));
        }
        last
    }
}
