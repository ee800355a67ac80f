//! Checks the connections, dials and messages of every process.

use std::time::Duration;

use swimring::proto::hello::Class;
use swimring::proto::peers::{ConnId, Goodbye, PeersEvent};
use swimring::proto::reach::ReachMessage;
use swimring_membership::wire::Message;
use swimring_membership::{Delivery, NodeId, Peer};

use super::{World, handshakes};
use crate::checks::Property;
use crate::network::connections::{Conn, Process};
use crate::world::host::peers_config;

/// Size limit of a datagram, which all presets share.
const DATAGRAM_BYTES_MAX: usize = 1_100;
/// Size limit of any message, with its envelope.
const MESSAGE_BYTES_MAX: usize = 64 * 1_024 + 64;
/// One in so many messages is decoded and encoded again.
const DECODE_EVERY: u64 = 16;
/// Limits on the membership messages within one simulated second. Every node may have to tell every other about all members.
const MESSAGES_PER_S_MAX: usize = 5_000;
const MESSAGES_PER_S_PER_NODE: usize = 1_000;
const MESSAGES_PER_S_PER_PAIR: usize = 20;

impl World {
    /// Counts the membership messages in this second, and reports a message storm above the limit.
    pub(super) fn count_message(&mut self, index: usize) {
        let second = self.now.as_millis() / 1_000;
        let count = if second == self.message_count.0 { self.message_count.1 + 1 } else { 1 };
        self.message_count = (second, count);
        let nodes = self.hosts.len();
        if count > MESSAGES_PER_S_MAX + nodes * (MESSAGES_PER_S_PER_NODE + MESSAGES_PER_S_PER_PAIR * nodes) {
            self.check(index, Property::L7, false, || format!("a storm: {count} messages within a second"));
            self.over = true;
        }
    }

    /// Checks the connections of a process after it got one to the node `of`. Their number must be within the limits.
    /// There must not be connections to two processes at the same address, because the earlier process is dead.
    pub(crate) fn check_connections(&mut self, host: usize, class: Class, of: NodeId) {
        let Some(peers) = self.hosts[host].peers(class) else { return };
        let limits = peers_config(class, self.plan.world.limits);
        let mut theirs: Vec<(Peer, u64)> =
            peers.connections().filter(|(_, peer, _)| peer.id == of).map(|(_, peer, life)| (peer, life)).collect();
        let total = peers.len();
        let count = theirs.len();
        self.check(
            host,
            Property::B2,
            total <= limits.connections_max && count <= limits.connections_of_node_max,
            || format!("{total} connections, {count} of them of one node"),
        );
        theirs.sort_unstable();
        theirs.dedup();
        let both = theirs
            .windows(2)
            .find(|pair| pair[0].0 == pair[1].0 && self.by_address.contains_key(&pair[0].0.address))
            .map(<[_]>::to_vec);
        self.check(host, Property::P5, both.is_none(), || format!("is connected to two processes of a node: {both:?}"));
    }

    /// Checks the size of an outgoing message. One in so many is also decoded and must encode to the same bytes.
    pub(crate) fn check_wire(&mut self, host: usize, delivery: Delivery, bytes: &[u8]) {
        let most = if delivery == Delivery::Datagram { DATAGRAM_BYTES_MAX } else { MESSAGE_BYTES_MAX };
        let fits = bytes.len() <= most;
        let reads = |bytes: &[u8]| match Message::decode(bytes) {
            Ok(Some(message)) => {
                let mut again = Vec::new();
                message.encode(&mut again);
                again == bytes
            }
            // Messages of the control plane itself.
            Ok(None) => matches!(ReachMessage::decode(bytes), Some(Ok(message)) if message.encode() == bytes),
            Err(_) => false,
        };
        let sound = !self.trace.messages.is_multiple_of(DECODE_EVERY) || reads(bytes);
        self.check(host, Property::M16, fits && sound, || {
            format!("sends {} bytes by {delivery:?} that break a limit, or read otherwise", bytes.len())
        });
    }

    /// Checks that every queued or handed-over call waits for something that can end.
    pub(crate) fn check_calls(&mut self, index: usize) {
        let stuck = self.hosts[index].app.as_mut().and_then(crate::world::calls::App::stuck);
        self.check(index, Property::P4, stuck.is_none(), || format!("calls to {stuck:?} wait for nothing"));
    }

    /// Checks that a connection closed as a duplicate was not the only one to its peer.
    pub(crate) fn check_close(&mut self, process: Process, conn: ConnId, why: Goodbye) {
        if why != Goodbye::Duplicate {
            return;
        }
        let Some(held) = self.network.conns.get(conn.0) else { return };
        let Some(other) = held.ends.iter().map(|end| end.process).find(|other| *other != process) else { return };
        let class = held.class;
        let address = self.hosts[other.host].address;
        let Some(peers) = self.hosts[process.host].peers(class) else { return };
        // A connection that the peer closes in the same step counts as open.
        let open = |held: &Conn| {
            let mine = held.end_of(process).is_some_and(|end| held.ends[end].open);
            mine && held.class == class && held.ends.iter().any(|end| end.process == other)
        };
        let another = peers.connections().any(|(id, peer, _)| id != conn && peer.address == address)
            || self.network.conns.of_host(process.host).any(|(id, held)| id != conn.0 && open(held));
        self.check(process.host, Property::P6, another, || {
            format!("closes its only connection to {address} as a duplicate")
        });
    }

    /// Checks that a process still dials the load balancer regularly, whichever seed answered there before.
    pub(crate) fn check_shared_address(&mut self, host: usize) {
        let machine = &self.hosts[host];
        // The first node founded the cluster and has no seed address.
        let old = self.now.since(machine.started) > Duration::from_secs(150) && (host > 0 || machine.life > 1);
        if self.plan.world.balanced && old {
            let tried = self.dials.has_tried(self.now, machine.process(), Class::Gossip, handshakes::balancer());
            self.check(host, Property::P7, tried, || "has not tried the shared address for two minutes".into());
        }
    }

    /// Checks that no gossip connection is left to a process that was removed from the view.
    pub(crate) fn check_gone(&mut self, host: usize, peer: Peer, life: u64) {
        let Some(peers) = self.hosts[host].peers(Class::Gossip) else { return };
        let held = peers.connections().any(|(_, other, process)| other == peer && process == life);
        self.check(host, Property::P5, !held, || format!("is still connected to {}, which is gone", peer.address));
    }

    /// Checks that messages wait for a connection only while a dial is in flight, or its result is queued.
    pub(crate) fn check_waiting(&mut self, index: usize, class: Class) {
        let host = &self.hosts[index];
        let waiting = match class {
            Class::Gossip => {
                let waiting = host.control.iter().flat_map(|control| control.waiting());
                let stuck = waiting.filter(|(target, _)| !self.dials.seed_waits(self.now, host.process(), *target));
                stuck.map(|(_, messages)| messages).sum()
            }
            Class::Calls => host.app.as_ref().map_or(0, crate::world::calls::App::waiting),
        };
        let is_idle = || {
            let unread = !host.inbox.is_empty() || host.busy_until > self.now;
            !unread && !host.closed && self.dials.none_in_flight(host.process(), class)
        };
        let holds = waiting == 0 || !is_idle();
        self.check(index, Property::P4, holds, || {
            format!("{waiting} wait for a connection of {class:?}, and no dial is in flight")
        });
    }

    /// Checks the retry delay after a failed dial. It must double with every failure in a row.
    pub(crate) fn watch_waits(&mut self, index: usize, class: Class, event: &PeersEvent) {
        let process = self.hosts[index].process();
        match event {
            PeersEvent::Up { peer, dialled, .. } => {
                self.dials.connect(self.now, process, class, *peer);
                if let Some(target) = dialled {
                    self.dials.failures(process, class, *target, true);
                }
            }
            PeersEvent::Down { peer, .. } => self.dials.disconnect(process, class, *peer),
            PeersEvent::Failed { target, .. } if self.dials.forgets(self.now, process, class, *target) => {}
            PeersEvent::Failed { target, wait, .. } => {
                let failures = self.dials.failures(process, class, *target, false);
                // Clock drift is at most a thousandth.
                self.dials.wait(self.now, process, class, *target, self.now + *wait * 998 / 1_000);
                let limits = peers_config(class, self.plan.world.limits);
                let doubled = limits.retry_min * (1 << (failures - 1).min(10));
                // The jitter is a quarter in both directions.
                let due = doubled.min(limits.retry_max);
                self.check(index, Property::H2, *wait <= due * 5 / 4 && *wait >= due * 3 / 4, || {
                    format!("waits {wait:?} after {failures} failures in a row")
                });
            }
            _ => {}
        }
    }
}
