//! Pinging a member on behalf of another node that got no answer from it (SWIM's ping-req).

use core::time::Duration;

use super::{Delivery, Membership, Outgoing, Timer};
use crate::wire::Header;
use crate::{Instant, Peer};

/// Most relayed pings in flight.
const RELAYS_MAX: usize = 256;
/// The longest time that a requester can ask this node to spend on a relayed ping.
const BUDGET_MAX: Duration = Duration::from_secs(10);

/// A request to ping `target` for another node.
#[derive(Copy, Clone, Debug)]
pub(super) struct RelayRequest {
    pub(super) requester: Peer,
    /// The requester's sequence number.
    pub(super) seq: u32,
    pub(super) target: Peer,
}

/// A relayed ping in flight.
#[derive(Clone, Debug)]
pub(super) struct Relay {
    request: RelayRequest,
    nack_at: Instant,
}

impl Membership {
    pub(super) fn on_ping_req(&mut self, now: Instant, request: RelayRequest, budget_ms: u32, header: Header) {
        self.on_header(now, request.requester, header);
        if self.prober.relays.len() >= RELAYS_MAX || request.target.id == self.me.id {
            self.stats.shed += 1;
            return;
        }
        // A nack sent after four fifths of the budget still reaches the requester in time (Lifeguard §IV-A).
        let budget = Duration::from_millis(u64::from(budget_ms)).min(BUDGET_MAX);
        let nack_at = now + budget * 4 / 5;
        let seq = self.prober.next_seq();
        self.prober.relays.insert(seq, Relay { request, nack_at });
        self.send(request.target, Outgoing::Ping { seq, accusation: None, delivery: Delivery::Datagram });
        self.timers.set(Timer::Relay(seq), now + budget * 2 / 5);
    }

    pub(super) fn on_relay_step(&mut self, now: Instant, seq: u32) {
        let Some(relay) = self.prober.relays.get(&seq) else {
            return;
        };
        if now < relay.nack_at {
            let target = relay.request.target;
            let nack_at = relay.nack_at;
            self.send(target, Outgoing::Ping { seq, accusation: None, delivery: Delivery::Datagram });
            self.timers.set(Timer::Relay(seq), nack_at);
        } else if let Some(Relay { request, .. }) = self.prober.relays.remove(&seq) {
            self.send(request.requester, Outgoing::Nack { seq: request.seq });
        }
    }

    /// Tells the requester that `from` has answered, if the ping was relayed.
    pub(super) fn on_relayed(&mut self, from: Peer, seq: u32) {
        let relay = self.prober.relays.get(&seq).filter(|relay| relay.request.target == from);
        if let Some(RelayRequest { requester, seq: theirs, .. }) = relay.map(|relay| relay.request) {
            self.prober.relays.remove(&seq);
            self.timers.cancel(Timer::Relay(seq));
            self.send(requester, Outgoing::Reached { seq: theirs });
        }
    }
}
