//! A model of HashiCorp's memberlist, for comparison only: SWIM with memberlist's probe loop, which runs one probe at a time.
//! Each part of Lifeguard (Dadgar, Phillips, Currey: arXiv 1707.00788) can be switched on.
//!
//! A blocked member stops just before it sends and just after it receives, while its timers continue. Each of its loops waits
//! with its next message, and incoming packets queue up. When the block ends, both continue.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::Serialize;
use swimring_membership::{Instant, Rng};

use crate::experiments::logarithm::log2_milli;
use crate::world::queue::Queue;

mod broadcasts;
mod loops;
mod news;

use broadcasts::Broadcasts;
use loops::{Gossip, Probe, Relay};
use news::Row;

/// The settings of the model.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Model {
    /// Lifeguard's local health lengthens the probe intervals and timeouts, and helpers report it if they cannot reach the target.
    pub lha_probe: bool,
    /// Suspicion timeouts start long, and shrink with each independent confirmation.
    pub lha_suspicion: bool,
    /// A ping to a suspect tells it that it is suspected.
    pub buddy: bool,
    /// The number of members.
    pub members: usize,
    /// The time between two probes.
    pub probe_interval_ms: u64,
    /// How long a direct ping may take.
    pub probe_timeout_ms: u64,
    /// How many helpers are asked for an indirect ping.
    pub indirect_checks: usize,
    /// The shortest suspicion timeout, in probe intervals times log10 of the members.
    pub alpha: u32,
    /// The longest suspicion timeout, as a multiple of the shortest. Used with `lha_suspicion` only.
    pub beta: u32,
    /// How many confirmations shorten the suspicion timeout to its minimum.
    pub confirmations: u32,
    /// The highest local health score.
    pub health_max: u32,
    /// A helper that has not reached the target says so after this share of the probe timeout, in percent.
    pub nack_percent: u64,
    /// The time between two rounds of gossip.
    pub gossip_interval_ms: u64,
    /// How many members receive a round of gossip.
    pub gossip_nodes: usize,
    /// How long dead members still receive gossip.
    pub gossip_to_the_dead_s: u64,
    /// How often a broadcast is sent: this number times log10 of the members plus one, rounded up.
    pub retransmit_mult: u32,
    /// The time between two exchanges of full state: memberlist's 30 s, which it lengthens for large clusters.
    pub push_pull_interval_s: u64,
    /// How long an exchange of full state may take.
    pub tcp_timeout_s: u64,
    /// The largest packet in bytes.
    pub packet_bytes: usize,
    /// The compressed sizes in bytes of an alive message with its metadata, of a suspect or dead message, and of a ping, an ack
    /// or a request.
    pub message_bytes: [usize; 3],
    /// The shortest and longest delay until a packet is read or a timer's work begins, as 128 agents shared one machine.
    pub latency_us: [u64; 2],
    /// How long a member takes for each queued packet.
    pub service_us: u64,
}

impl Model {
    /// The paper's baseline: Consul's settings, with all parts of Lifeguard switched off.
    pub(crate) fn swim() -> Self {
        Self {
            lha_probe: false,
            lha_suspicion: false,
            buddy: false,
            members: 128,
            probe_interval_ms: 1_000,
            probe_timeout_ms: 500,
            indirect_checks: 3,
            alpha: 5,
            beta: 6,
            confirmations: 3,
            health_max: 8,
            nack_percent: 80,
            gossip_interval_ms: 200,
            gossip_nodes: 3,
            gossip_to_the_dead_s: 30,
            retransmit_mult: 4,
            push_pull_interval_s: 90,
            tcp_timeout_s: 10,
            packet_bytes: 1_400,
            message_bytes: [80, 40, 30],
            latency_us: [5_000, 20_000],
            service_us: 12,
        }
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.probe_interval_ms)
    }

    /// The shortest suspicion timeout.
    fn suspicion_min(&self) -> Duration {
        let log10_milli = (log2_milli(self.members as u64) * 30_103 / 100_000).max(1_000);
        Duration::from_millis(self.probe_interval_ms * u64::from(self.alpha) * log10_milli / 1_000)
    }

    fn retransmit_limit(&self) -> u32 {
        let members = self.members as u64 + 1;
        let digits = (0..).find(|digits| 10_u64.pow(*digits) >= members).unwrap_or(1);
        self.retransmit_mult * digits
    }
}

type Id = usize;

/// What one member claims about another.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
struct Update {
    about: Id,
    claim: Claim,
    incarnation: u32,
    by: Id,
}

#[derive(Copy, Clone, Debug, PartialEq, Eq)]
enum Claim {
    Alive,
    Suspect,
    Dead,
}

#[derive(Clone, Debug)]
enum Kind {
    Ping {
        seq: u32,
    },
    PingReq {
        seq: u32,
        target: Id,
        nack: bool,
    },
    Ack {
        seq: u32,
    },
    Nack {
        seq: u32,
    },
    Gossip,
    /// A ping over TCP. `TcpAck` is its answer.
    TcpPing {
        seq: u32,
    },
    TcpAck {
        seq: u32,
    },
    /// The full state over TCP. The receiver replies with its own.
    State {
        rows: Vec<Update>,
        asked_at: Instant,
        is_reply: bool,
    },
}

#[derive(Clone, Debug)]
struct Packet {
    from: Id,
    kind: Kind,
    updates: Vec<Update>,
}

#[derive(Clone, Debug)]
enum Event {
    ProbeTick(Id),
    GossipTick(Id),
    PushPullTick(Id),
    Arrive(Id, Packet),
    /// A member reads the next queued packet.
    Next(Id),
    /// The direct ping of a probe times out.
    Direct(Id, u32),
    /// A probe ends.
    ProbeEnd(Id, u32),
    /// A helper reports that it has not reached the target, if it has not.
    Nack(Id, u32),
    /// A helper forgets a request.
    RelayEnd(Id, u32),
    /// A suspicion timeout may have expired.
    Suspicion {
        at: Id,
        about: Id,
    },
}

/// One member has declared another one failed.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// When it did so.
    pub at: Instant,
    /// The member that declared it.
    pub observer: usize,
    /// The member that was declared failed.
    pub subject: usize,
}

#[derive(Debug)]
struct Member {
    rows: Vec<Option<Row>>,
    incarnation: u32,
    health: u32,
    broadcasts: Broadcasts,
    order: Vec<Id>,
    next: usize,
    seq: u32,
    probe: Option<Probe>,
    /// Whether a probe is due that has to wait for the current one.
    tick_waits: bool,
    relays: BTreeMap<u32, Relay>,
    gossip: Gossip,
    /// The peer for the next exchange of full state, if the member was blocked before it could begin.
    push_pull: Option<Id>,
    blocked: bool,
    /// The packets that the other loops could not send because the member is blocked.
    held: Vec<(Id, Packet)>,
    inbox: VecDeque<Packet>,
}

/// A simulated memberlist cluster, in which all members know each other from the start.
#[derive(Debug)]
pub(crate) struct Cluster {
    model: Model,
    /// [`Model::suspicion_min`], computed once.
    suspicion_min: Duration,
    now: Instant,
    members: Vec<Member>,
    events: Queue<Event>,
    rng: Rng,
    /// All declarations that a member has failed.
    pub failures: Vec<Failure>,
    /// The number of packets sent. Piggybacked updates are part of their packet.
    pub messages: u64,
    /// The number of bytes sent.
    pub bytes: u64,
}

impl Cluster {
    /// A cluster at time zero.
    pub(crate) fn new(model: Model, seed: u64) -> Self {
        let count = model.members;
        let mut cluster = Self {
            now: Instant::ORIGIN,
            members: Vec::new(),
            events: Queue::default(),
            rng: Rng::new(seed),
            failures: Vec::new(),
            messages: 0,
            bytes: 0,
            suspicion_min: model.suspicion_min(),
            model,
        };
        for id in 0..count {
            let mut order: Vec<Id> = (0..count).filter(|other| *other != id).collect();
            cluster.rng.shuffle(&mut order);
            cluster.members.push(Member {
                rows: vec![Some(Row::default()); count],
                incarnation: 1,
                health: 0,
                broadcasts: Broadcasts::default(),
                order,
                next: 0,
                seq: 0,
                probe: None,
                tick_waits: false,
                relays: BTreeMap::new(),
                gossip: Gossip::default(),
                push_pull: None,
                blocked: false,
                held: Vec::new(),
                inbox: VecDeque::new(),
            });
            let periods = [
                (Event::ProbeTick(id), cluster.model.probe_interval_ms),
                (Event::GossipTick(id), cluster.model.gossip_interval_ms),
                (Event::PushPullTick(id), cluster.model.push_pull_interval_s * 1_000),
            ];
            for (event, period) in periods {
                let first = cluster.rng.span(Duration::ZERO, Duration::from_millis(period));
                cluster.after(first, event);
            }
        }
        cluster
    }

    /// Runs the cluster until `end`.
    pub(crate) fn run_to(&mut self, end: Duration) {
        let end = Instant::ORIGIN + end;
        while let Some((at, event)) = self.events.pop(end) {
            self.now = at;
            self.happen(event);
        }
        self.now = end;
    }

    /// Blocks or unblocks members.
    pub(crate) fn block(&mut self, ids: &[usize], blocked: bool) {
        for id in ids {
            self.members[*id].blocked = blocked;
        }
        if !blocked {
            for id in ids {
                self.go_on(*id);
            }
        }
    }

    /// Whether all members consider each other alive.
    pub(crate) fn is_healthy(&self) -> bool {
        self.members.iter().all(|member| member.rows.iter().all(|row| row.as_ref().is_some_and(Row::is_alive)))
    }

    fn after(&mut self, span: Duration, event: Event) {
        self.events.push(self.now + span, event);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::ProbeTick(id) => {
                self.after(self.model.interval(), Event::ProbeTick(id));
                self.on_probe_tick(id);
            }
            Event::GossipTick(id) => {
                self.after(Duration::from_millis(self.model.gossip_interval_ms), Event::GossipTick(id));
                self.on_gossip_tick(id);
            }
            Event::PushPullTick(id) => {
                self.after(Duration::from_secs(self.model.push_pull_interval_s), Event::PushPullTick(id));
                self.on_push_pull_tick(id);
            }
            Event::Arrive(id, packet) if self.members[id].blocked || !self.members[id].inbox.is_empty() => {
                self.members[id].inbox.push_back(packet);
            }
            Event::Next(id) => self.take_next(id),
            Event::Arrive(id, packet) => self.on_packet(id, packet),
            Event::Direct(id, seq) => self.on_direct_end(id, seq),
            Event::ProbeEnd(id, seq) => self.on_probe_end(id, seq),
            Event::Nack(id, seq) => self.on_nack_due(id, seq),
            Event::RelayEnd(id, seq) => _ = self.members[id].relays.remove(&seq),
            Event::Suspicion { at, about } => self.on_suspicion_due(at, about),
        }
    }

    /// Continues after a block: first the member's loops, then the queued packets.
    fn go_on(&mut self, id: Id) {
        for (to, packet) in std::mem::take(&mut self.members[id].held) {
            self.put_on_wire(id, to, packet);
        }
        self.go_on_probing(id);
        self.go_on_gossiping(id);
        if let Some(other) = self.members[id].push_pull.take() {
            self.push_pull(id, other);
        }
        self.after(Duration::from_micros(self.model.service_us), Event::Next(id));
    }

    /// Reads one queued packet, unless the member is blocked again.
    fn take_next(&mut self, id: Id) {
        if !self.members[id].blocked
            && let Some(packet) = self.members[id].inbox.pop_front()
        {
            self.on_packet(id, packet);
            self.after(Duration::from_micros(self.model.service_us), Event::Next(id));
        }
    }

    /// Builds a packet, and fills it up with updates.
    fn packet(&mut self, from: Id, kind: Kind) -> Packet {
        let [alive, other, own] = self.model.message_bytes;
        let room = self.model.packet_bytes - if matches!(kind, Kind::Gossip) { 0 } else { own };
        let limit = self.model.retransmit_limit();
        let size = |update: &Update| if update.claim == Claim::Alive { alive } else { other };
        let updates = self.members[from].broadcasts.take(room, limit, size);
        Packet { from, kind, updates }
    }

    /// Sends a message with updates, or holds it back while the member is blocked.
    fn send(&mut self, from: Id, to: Id, kind: Kind) {
        let packet = self.packet(from, kind);
        self.send_packet(from, to, packet);
    }

    fn send_packet(&mut self, from: Id, to: Id, packet: Packet) {
        if self.members[from].blocked {
            self.members[from].held.push((to, packet));
        } else {
            self.put_on_wire(from, to, packet);
        }
    }

    fn put_on_wire(&mut self, _from: Id, to: Id, packet: Packet) {
        let [alive, other, own] = self.model.message_bytes;
        let size = |update: &Update| if update.claim == Claim::Alive { alive } else { other };
        let rows = if let Kind::State { rows, .. } = &packet.kind { rows.len() * alive } else { 0 };
        self.messages += 1;
        self.bytes += (own + rows + packet.updates.iter().map(size).sum::<usize>()) as u64;
        self.after_waking(self.now, Event::Arrive(to, packet));
    }

    /// Schedules an event that needs its member's process to run: it comes late by a random scheduling delay.
    fn after_waking(&mut self, due: Instant, event: Event) {
        let [least, most] = self.model.latency_us.map(Duration::from_micros);
        let latency = self.rng.span(least, most);
        self.events.push(due + latency, event);
    }

    fn on_packet(&mut self, id: Id, packet: Packet) {
        let from = packet.from;
        match packet.kind {
            Kind::Ping { seq } => self.send(id, from, Kind::Ack { seq }),
            Kind::PingReq { seq, target, nack } => self.on_ping_req(id, from, seq, target, nack),
            Kind::Ack { seq } => self.on_ack(id, seq),
            Kind::Nack { seq } => self.on_nack(id, seq),
            Kind::Gossip => {}
            Kind::TcpPing { seq } => {
                self.send_packet(id, from, Packet { from: id, kind: Kind::TcpAck { seq }, updates: Vec::new() });
            }
            Kind::TcpAck { seq } => self.on_tcp_ack(id, seq),
            Kind::State { rows, asked_at, is_reply } => self.on_state(id, from, rows, asked_at, is_reply),
        }
        for update in packet.updates {
            self.on_update(id, update);
        }
    }

    /// Picks up to `count` random members for which `fits` holds.
    fn pick(&mut self, id: Id, count: usize, fits: impl Fn(Id, &Row) -> bool) -> Vec<Id> {
        let rows = self.members[id].rows.iter().enumerate();
        let fits = |other: Id, row: &Row| other != id && fits(other, row);
        let mut found: Vec<Id> =
            rows.filter_map(|(other, row)| row.as_ref().filter(|row| fits(other, row)).map(|_| other)).collect();
        for position in 0..count.min(found.len()) {
            let other = position + self.rng.index(found.len() - position);
            found.swap(position, other);
        }
        found.truncate(count);
        found
    }
}

#[cfg(test)]
mod tests;
