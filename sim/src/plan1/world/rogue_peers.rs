//! Rogue peers: they connect from other clusters, under false names or too often, or send invalid or false messages.
//!
//! Their ends of the connections are not simulated, so nothing that is sent to them arrives.

use std::net::SocketAddr;
use std::time::Duration;

use swimring::forwarder::wire::{CallHeader, Frame, Scope};
use swimring::proto::hello::{Class, Hello};
use swimring::proto::peers::ConnId;
use swimring_membership::codec::Slice;
use swimring_membership::wire::{Header, Message, RowBody, Update};
use swimring_membership::{Incarnation, Name, NodeId, Peer, Rng, State};

use crate::checks::Property;
use crate::network::connections::Process;
use crate::world::calls::CallInput;
use crate::world::draws::For;
use crate::world::host::{Input, cluster, peers_config};
use crate::world::{World, WorldEvent};

/// Connections that the rogue peers of one name open, which exceeds the limit of every node.
const CONNECTIONS_OF_NODE: usize = 40;
/// Number of false claims in one message.
const CLAIMS: usize = 6;

/// Number of claims in one message that raise a boot number step by step.
const RISING_CLAIMS: u32 = 100;

/// What a rogue peer does.
#[derive(Copy, Clone, Debug)]
enum Trick {
    /// Sends a hello for gossip to the port for calls, or the other way round.
    OtherClass,
    /// Has the secret of another cluster.
    OtherCluster,
    /// Claims a name that differs from its certificate.
    BorrowedName,
    /// Has a valid certificate and secret, but its node never joins. It sends nothing.
    Silent,
    /// Is accepted like the silent one, then sends invalid bytes.
    Garbage,
    /// Is accepted like the silent one, then sends a call.
    Call,
    /// Is accepted like the silent one, then sends impossible claims about members and fences.
    FalseClaims,
}

/// A scheduled action of a rogue peer, or a check of its connection.
#[derive(Clone, Debug)]
pub(crate) enum RoguePeer {
    /// It connects.
    Connects { at: Process, class: Class, number: usize, until: swimring_membership::Instant },
    /// It sends a message, which may be invalid.
    Sends { at: Process, class: Class, conn: ConnId, bytes: Vec<u8>, is_garbage: bool },
    /// The world checks that its connection was closed.
    CheckClosed { at: Process, class: Class, conn: ConnId },
    /// It disconnects.
    Disconnects { at: Process, class: Class, conn: ConnId, since: Duration },
}

impl World {
    /// Lets `count` rogue peers connect to each of some hosts before `until`.
    pub(crate) fn start_rogue_peers(
        &mut self,
        hosts: &[usize],
        count: usize,
        until: swimring_membership::Instant,
    ) -> usize {
        let span = until.since(self.now);
        for host in hosts {
            let at = self.hosts[*host].process();
            for number in 0..count {
                let class = if self.rng.chance(500_000) { Class::Gossip } else { Class::Calls };
                let when = self.now + self.rng.span(Duration::ZERO, span / 2);
                self.schedule(when, WorldEvent::RoguePeer(RoguePeer::Connects { at, class, number, until }));
            }
        }
        hosts.len()
    }

    pub(crate) fn on_rogue_peer(&mut self, rogue: RoguePeer) {
        match rogue {
            RoguePeer::Connects { at, class, number, until } if self.is_running(at) => {
                self.connect_rogue_peer(at, class, number, until);
            }
            RoguePeer::Sends { at, class, conn, bytes, is_garbage } => {
                let message = input(class, Input::Message(conn, bytes.clone()), CallInput::Frame(conn, bytes.into()));
                // A busy process may drop the message unread, and then has no reason to close the connection.
                let is_read = self.hosts[at.host].has_room_for(&message);
                self.deliver(at, message);
                if is_garbage && is_read {
                    let when = self.now + Duration::from_secs(1);
                    self.schedule(when, WorldEvent::RoguePeer(RoguePeer::CheckClosed { at, class, conn }));
                }
            }
            RoguePeer::CheckClosed { at, class, conn }
                if self.is_running(at) && self.hosts[at.host].inbox.is_empty() =>
            {
                let held = self.peer_of(at.host, class, conn).is_some();
                self.check(at.host, Property::P2, !held, || "a peer that broke the protocol is still connected".into());
            }
            RoguePeer::Disconnects { at, class, conn, since } => {
                if self.is_running(at) {
                    let held = self.peer_of(at.host, class, conn).is_some();
                    let aged = since > peers_config(class, self.plan.world.limits).age_max * 3;
                    self.check(at.host, Property::P2, !(held && aged), || format!("a connection is {since:?} old"));
                }
                self.deliver(at, input(class, Input::Closed(conn), CallInput::Closed(conn)));
            }
            RoguePeer::Connects { .. } | RoguePeer::CheckClosed { .. } => {}
        }
    }

    fn is_running(&self, process: Process) -> bool {
        let host = &self.hosts[process.host];
        host.process() == process && host.is_up() && !host.is_stalled()
    }

    fn connect_rogue_peer(&mut self, at: Process, class: Class, number: usize, until: swimring_membership::Instant) {
        let mut rng = self.draws(For::RoguePeer, (at.host * CONNECTIONS_OF_NODE + number) as u64);
        let trick = match rng.below(8) {
            0 => Trick::OtherClass,
            1 => Trick::OtherCluster,
            2 => Trick::BorrowedName,
            3 => Trick::Garbage,
            4 | 5 if class == Class::Calls => Trick::Call,
            4 | 5 => Trick::FalseClaims,
            _ => Trick::Silent,
        };
        let (certified, hello) = rogue_hello(&mut rng, class, number, trick);
        let refused = self.judge(at.host, class, &hello, certified, None).is_err();
        if matches!(trick, Trick::OtherClass | Trick::OtherCluster | Trick::BorrowedName) {
            return self.check(at.host, Property::P2, refused, || format!("let a stranger in: {trick:?}"));
        }
        if refused {
            return;
        }
        let conn = ConnId(self.network.conns.number());
        let of = hello.peer.id;
        self.deliver(at, input(class, Input::Accepted(conn, Box::new(hello)), CallInput::Accepted(conn, hello)));
        self.check_connections(at.host, class, of);
        let message = match trick {
            Trick::Garbage => Some(vec![0xff; 40]),
            Trick::Call => Some(self.rogue_call(at.host, &mut rng)),
            Trick::FalseClaims => self.false_claims(at.host, &mut rng),
            _ => None,
        };
        if let Some(bytes) = message {
            let is_garbage = matches!(trick, Trick::Garbage);
            let when = self.now + Duration::from_millis(10);
            self.schedule(when, WorldEvent::RoguePeer(RoguePeer::Sends { at, class, conn, bytes, is_garbage }));
        }
        // A few keep their connection beyond its maximum age.
        let until =
            if rng.chance(50_000) { self.now + peers_config(class, self.plan.world.limits).age_max * 3 } else { until };
        let since = until.since(self.now) + Duration::from_nanos(1);
        self.schedule(until, WorldEvent::RoguePeer(RoguePeer::Disconnects { at, class, conn, since }));
    }

    /// Builds a call that is valid except for some random errors.
    fn rogue_call(&self, host: usize, rng: &mut Rng) -> Vec<u8> {
        let machine = &self.hosts[host];
        let life = machine.control.as_ref().map_or(0, |control| control.membership().record().life());
        let deadline = machine.local(self.now + Duration::from_secs(1)).as_nanos();
        let key = if rng.chance(250_000) { String::new() } else { format!("k{}", rng.below(1_000)) };
        let life = if rng.chance(250_000) { life + 1 } else { life };
        let hop = rng.below(5) as u8;
        let key = Slice(key.as_bytes());

        let header = CallHeader {
            seq: 1,
            floor: 0,
            process_id: life,
            deadline,
            error_us: 0,
            hop,
            service: "sim",
            key,
            record: None,
            scope: Scope::Owner,
            context: Slice(&[]),
        };
        let mut bytes = Vec::new();
        Frame::Call(header).encode(&u64::MAX.to_le_bytes(), &mut bytes);
        bytes
    }

    /// Builds a message with false claims about the members that the host knows, itself included: that they are dead,
    /// or have impossible incarnations.
    fn false_claims(&self, host: usize, rng: &mut Rng) -> Option<Vec<u8>> {
        let roster = self.hosts[host].control.as_ref()?.membership().roster();
        let known: Vec<(NodeId, Incarnation)> = roster.iter().map(|(id, member)| (id, member.incarnation)).collect();
        let mut bytes = Vec::new();
        if rng.chance(250_000) {
            // Each claim is plausible after the one before.
            let (id, held) = known[rng.index(known.len())];
            let updates = (1..=RISING_CLAIMS)
                .map(|step| Update::Left(id, Incarnation::new(held.boot.saturating_add(4_096 * step), 0)));
            let header = Header { belief: None, digest: 1, fence: 0, fence_heard: 0, updates: updates.collect() };
            Message::Rumours { header }.encode(&mut bytes);
            return Some(bytes);
        }
        let known: Vec<NodeId> = known.into_iter().map(|(id, _)| id).collect();
        if rng.chance(500_000) {
            let rows = (0..CLAIMS).map(|_| {
                let id = known[rng.index(known.len())];
                let state = if rng.chance(500_000) { State::Down } else { State::Left };
                RowBody { id, state, incarnation: Incarnation::new(u32::MAX, 0), record: None }
            });
            Message::Rows { fence: u64::MAX, rows: rows.collect() }.encode(&mut bytes);
            return Some(bytes);
        }
        let updates = (0..CLAIMS).map(|_| {
            let id = known[rng.index(known.len())];
            let at = Incarnation::new(u32::MAX - rng.below(2) as u32, u32::MAX - rng.below(2) as u32);
            match rng.below(4) {
                0 => Update::Suspect(id, at, known[0]),
                1 => Update::Down(id, at, vec![0]),
                2 => Update::Notice(id, at),
                _ => Update::Left(id, at),
            }
        });
        let updates = updates.collect();
        let fence = u64::MAX - rng.below(2);
        let header = Header { belief: None, digest: 1, fence, fence_heard: fence, updates };
        Message::Rumours { header }.encode(&mut bytes);
        Some(bytes)
    }

    fn peer_of(&self, host: usize, class: Class, conn: ConnId) -> Option<Peer> {
        self.hosts[host].peers(class).and_then(|peers| peers.peer(conn))
    }
}

fn input(class: Class, gossip: Input, calls: CallInput) -> Input {
    match class {
        Class::Gossip => gossip,
        Class::Calls => Input::Call(Box::new(calls)),
    }
}

/// The node that a rogue peer's certificate names, and its hello.
fn rogue_hello(rng: &mut Rng, class: Class, number: usize, trick: Trick) -> (NodeId, Hello) {
    let name = |number: usize| Name::new(&format!("stranger-{number}")).expect("the name is valid");
    let node = number / CONNECTIONS_OF_NODE;
    let certified = NodeId::of(&cluster(), &name(node));
    let named = if matches!(trick, Trick::BorrowedName) { NodeId::of(&cluster(), &name(node + 1)) } else { certified };
    let address = SocketAddr::from(([10, 250, (number >> 8) as u8, number as u8], 7_946));
    let said = match (trick, class) {
        (Trick::OtherClass, Class::Gossip) => Class::Calls,
        (Trick::OtherClass, Class::Calls) => Class::Gossip,
        _ => class,
    };
    let fingerprint = if matches!(trick, Trick::OtherCluster) { [8; 16] } else { [7; 16] };
    (
        certified,
        Hello {
            class: said,
            peer: Peer { id: named, address },
            process_id: rng.next_u64(),
            fingerprint,
            clock: 1,
            replaces_connection: false,
        },
    )
}
