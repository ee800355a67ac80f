//! Established connections: sends packets, acknowledges them, and closes idle or broken connections.

use std::sync::Arc;
use std::time::Duration;

use swimring::proto::hello::Class;
use swimring::proto::peers::{ConnId, SILENCE_MAX};
use swimring_membership::{Delivery, Instant};
use swimring_runtime::transport::tls::IdleTimeouts;

use super::WorldEvent;
use super::{IDLE_TIMEOUT, IDLE_TIMEOUT_PER_NODE, World};
use crate::network::Fate;
use crate::network::connections::{Conn, Process};
use crate::network::flow::{Content, OVERHEAD_BYTES, Packet, TimerAction};
use crate::plan::Carried;
use crate::plan::Limits;
use crate::world::calls::CallInput;
use crate::world::draws::For;
use crate::world::host::Input;

impl World {
    /// Sends a message of the control plane. Returns `false` if the connection is closed or its queue is full.
    pub(super) fn send(&mut self, from: Process, conn: ConnId, delivery: Delivery, bytes: &[u8]) -> bool {
        self.check_wire(from.host, delivery, bytes);
        let Some((mine, held)) = self.open_end(conn.0, from) else {
            return false;
        };
        let to = held.ends[1 - mine].process.host;
        let taken = match delivery {
            Delivery::Datagram => held.flows[mine].push_datagram(bytes),
            Delivery::Stream => {
                held.flows[mine].push_frame(None, bytes);
                true
            }
        };
        self.send_unknown(conn.0, mine, Class::Gossip, None);
        self.note_probe(from.host, to, bytes);
        self.transmit(conn.0, mine);
        taken
    }

    /// Sends a frame of the data plane, either on a lane or on a stream of its own.
    pub(crate) fn send_call_frame(&mut self, from: Process, conn: u64, lane: Option<usize>, bytes: &[u8]) {
        if let Some((mine, held)) = self.open_end(conn, from) {
            held.flows[mine].push_frame(lane, bytes);
            self.send_unknown(conn, mine, Class::Calls, lane);
            self.transmit(conn, mine);
        }
    }

    /// Lets a process of a later release occasionally send something that this release does not know.
    fn send_unknown(&mut self, conn: u64, mine: usize, class: Class, lane: Option<usize>) {
        let Some(host) = self.network.conns.get(conn).map(|held| held.ends[mine].process.host) else { return };
        if !self.hosts[host].upgraded || !self.draws(For::Unknown, host as u64).chance(UNKNOWN_SHARE) {
            return;
        }
        let message = self.unknown_message(host, class);
        if let (Some(message), Some(held)) = (message, self.network.conns.get_mut(conn)) {
            held.flows[mine].push_frame(lane, &message);
        }
    }

    pub(super) fn open_end(&mut self, conn: u64, process: Process) -> Option<(usize, &mut Conn)> {
        let held = self.network.conns.get_mut(conn)?;
        let mine = held.end_of(process).filter(|end| held.ends[*end].open)?;
        Some((mine, held))
    }

    /// Sends what the window has room for, and sets the timer.
    fn transmit(&mut self, conn: u64, mine: usize) {
        self.settle_acks(conn, mine);
        let sender = self.network.conns.get(conn).map(|held| held.ends[mine].process.host);
        if sender.is_some_and(|host| self.hosts[host].blocked) {
            return;
        }
        loop {
            let now = self.now;
            let held = self.network.conns.get_mut(conn).filter(|held| held.ends[mine].open);
            let Some(packet) = held.and_then(|held| held.flows[mine].poll(now)) else { break };
            self.put_on_wire(conn, mine, packet);
        }
        self.wait_for_ack(conn, mine);
        self.set_timer(conn, mine);
    }

    /// Schedules the sender's next check if it waits for an acknowledgement. Acknowledgements are computed only when a
    /// sender checks for them.
    fn wait_for_ack(&mut self, conn: u64, mine: usize) {
        let now = self.now;
        let Some(held) = self.network.conns.get_mut(conn) else { return };
        if let Some(next) = held.flows[mine].next_ack(now) {
            self.schedule(next, WorldEvent::Timer { conn, end: mine });
        }
    }

    /// Called before a process is paused or ends. Acknowledgements that are due by now were sent, and no others will
    /// be.
    pub(crate) fn settle_flows(&mut self, process: Process) {
        for (conn, end) in self.network.conns.ends_of(process) {
            self.settle_last_ack(conn, 1 - end);
        }
    }

    fn settle_last_ack(&mut self, conn: u64, mine: usize) {
        self.settle_ack(conn, mine);
        if self.network.conns.get(conn).is_some_and(|held| held.flows[mine].ack_due().is_some()) {
            self.ensure_timer(conn, mine, None);
        }
    }

    fn set_timer(&mut self, conn: u64, mine: usize) {
        let now = self.now;
        let Some(held) = self.network.conns.get_mut(conn).filter(|held| held.ends[mine].open) else { return };
        match held.flows[mine].poll_timer(now) {
            TimerAction::Idle => {}
            TimerAction::Wait(due) => self.ensure_timer(conn, mine, Some(due)),
            TimerAction::Probe(packet) => {
                self.put_on_wire(conn, mine, packet);
                self.set_timer(conn, mine);
            }
        }
    }

    /// Sets the timer of the sender `mine`, if its packets may not be acknowledged in time. `at` is when the
    /// acknowledgement or packet arrives, or `None` if it is lost.
    fn ensure_timer(&mut self, conn: u64, mine: usize, at: Option<Instant>) {
        let now = self.now;
        let Some(held) = self.network.conns.get_mut(conn).filter(|held| held.ends[mine].open) else { return };
        let flow = &mut held.flows[mine];
        // The timer may be set to a later time, from when acknowledgements took longer.
        if let Some(due) =
            flow.ensure_timer(at).map(|due| due.max(now)).filter(|due| flow.timer.is_none_or(|set| set > *due))
        {
            flow.timer = Some(due);
            self.schedule(due, WorldEvent::Timer { conn, end: mine });
        }
    }

    /// Handles the timer of a sender, or the arrival of an acknowledgement that it waits for.
    pub(super) fn on_flow_timer(&mut self, conn: u64, mine: usize) {
        let now = self.now;
        let Some(held) = self.network.conns.get_mut(conn).filter(|held| held.ends[mine].open) else { return };
        let flow = &mut held.flows[mine];
        if flow.timer.is_some_and(|due| due <= now) {
            flow.timer = None;
        }
        // A stalled process continues when it resumes.
        if !self.hosts[held.ends[mine].process.host].is_stalled() {
            self.transmit(conn, mine);
        }
    }

    /// Runs the timers of a process that resumes.
    pub(crate) fn wake_flows(&mut self, process: Process) {
        let ends = self.network.conns.ends_of(process);
        for (conn, end) in ends {
            self.schedule(self.now, WorldEvent::Timer { conn, end });
        }
    }

    /// Sends a packet, which also carries the pending acknowledgement for the other direction.
    fn put_on_wire(&mut self, conn: u64, mine: usize, packet: Packet) {
        let now = self.now;
        let end = 1 - mine;
        self.settle_ack(conn, end);
        let Some(held) = self.network.conns.get(conn) else { return };
        let class = held.class;
        let bytes = packet.bytes() + held.flows[end].ack_bytes();
        let from = held.ends[mine].process.host;
        let to = held.ends[end].process.host;
        let carried =
            if matches!(packet.content, Content::Datagram(_)) { Carried::Datagrams } else { Carried::Streams };
        let fate = if mine == 1 && self.is_forgotten(conn) {
            Fate { arrivals: [None; 2], dropped: Some("forgotten") }
        } else {
            self.fate(class, from, to, bytes, carried)
        };
        let arrives = fate.arrivals[0].map(|after| now + after);
        self.acknowledge(conn, end, arrives);
        self.ensure_timer(conn, mine, arrives);
        self.note_sent(conn, end, packet.number);
        if let [Some(first), Some(second)] = fate.arrivals {
            match &packet.content {
                // QUIC delivers a datagram once, but the protocol must not rely on that.
                Content::Datagram(_) => {
                    let packet = packet.clone();
                    self.schedule(now + second, WorldEvent::Packet { conn, end: end as u8, packet });
                }
                Content::Piece(piece) => {
                    if let Some(bytes) = piece.whole().filter(|bytes| class == Class::Calls && is_call(bytes)) {
                        let duplicate = WorldEvent::Stray { conn, end, bytes: bytes.into() };
                        self.schedule(now + first * DUPLICATE_DELAY_FACTOR, duplicate);
                    }
                }
                Content::Probe => {}
            }
        }
        if let Some(at) = arrives {
            self.schedule(at, WorldEvent::Packet { conn, end: end as u8, packet });
        }
    }

    /// Whether a router has forgotten the flow, so that the dialler receives nothing until it sends a packet. A running
    /// process sends keep-alive packets, which limits the silence.
    fn is_forgotten(&mut self, conn: u64) -> bool {
        let Some(held) = self.network.conns.get(conn) else { return false };
        let dialler = held.ends[0].process;
        let silence = self.now.since(held.heard(1));
        let machine = &self.hosts[dialler.host];
        let runs = machine.process() == dialler && !machine.is_stalled();
        self.network.forgets(dialler.host, if runs { silence.min(SILENCE_MAX) } else { silence })
    }

    /// Acknowledges what the sender `mine` has sent, by a packet that arrives at `arrives` or is lost.
    fn acknowledge(&mut self, conn: u64, mine: usize, arrives: Option<Instant>) {
        let Some(held) = self.network.conns.get_mut(conn) else { return };
        if held.flows[mine].acknowledge(arrives) {
            self.ensure_timer(conn, mine, arrives);
            self.wait_for_ack(conn, mine);
        }
    }

    /// Computes the acknowledgements that the sender `mine` has received by now.
    fn settle_acks(&mut self, conn: u64, mine: usize) {
        let now = self.now;
        self.settle_ack(conn, mine);
        if let Some(held) = self.network.conns.get_mut(conn) {
            held.flows[mine].resolve(now);
        }
    }

    /// Sends the separate acknowledgement that was due by now, unless another packet carried it. This must happen
    /// before the pending acknowledgements change.
    fn settle_ack(&mut self, conn: u64, mine: usize) {
        let now = self.now;
        let Some(held) = self.network.conns.get(conn) else { return };
        if let Some(due) = held.flows[mine].ack_due().filter(|due| *due <= now) {
            let to = held.ends[mine].process.host;
            let from = held.ends[1 - mine].process.host;
            let after = held.flows[mine].ack_after();
            if self.acknowledges(conn, mine) {
                self.network.count(from, to, OVERHEAD_BYTES, after.is_some());
                self.acknowledge(conn, mine, after.map(|after| due + after));
            } else {
                self.ensure_timer(conn, mine, None);
            }
        }
    }

    /// Whether the other end can acknowledge what the sender `mine` has sent.
    fn acknowledges(&self, conn: u64, mine: usize) -> bool {
        let Some(held) = self.network.conns.get(conn) else { return false };
        let other = &held.ends[1 - mine];
        let machine = &self.hosts[other.process.host];
        other.open && machine.process() == other.process && !machine.is_stalled()
    }

    /// Plans the acknowledgement of a received packet: at once, or after a delay unless another packet carries it
    /// before.
    fn schedule_ack(&mut self, conn: u64, mine: usize) {
        let now = self.now;
        let Some(held) = self.network.conns.get_mut(conn) else { return };
        let to = held.ends[mine].process.host;
        let from = held.ends[1 - mine].process.host;
        let class = held.class;
        let flow = &mut held.flows[mine];
        if flow.must_ack_now() {
            let fate = self.fate(class, from, to, OVERHEAD_BYTES, Carried::Streams);
            self.acknowledge(conn, mine, fate.arrivals[0].map(|after| now + after));
        } else if flow.is_first_unacked() {
            let after = self.draw_ack_delay(class, from, to, OVERHEAD_BYTES);
            let arrives = self.network.conns.get_mut(conn).and_then(|held| held.flows[mine].set_ack_delay(after));
            self.ensure_timer(conn, mine, arrives);
            self.wait_for_ack(conn, mine);
        }
    }

    /// Handles a packet that arrives at a host. If the process there does not know the connection, the host answers
    /// with a reset.
    pub(super) fn on_packet_arrives(&mut self, conn: u64, end: usize, packet: Packet) {
        let Some(held) = self.network.conns.get(conn) else { return };
        let to = held.ends[end].process;
        let from = held.ends[1 - end].process;
        let machine = &self.hosts[to.host];
        if !machine.is_up()
            || machine.process() != to
            || machine.is_stalled()
            || machine.slow > 1
            || machine.inbox.len() > BUSY_INPUTS
        {
            self.ensure_timer(conn, 1 - end, None);
        }
        if self.hosts[to.host].process() == to {
            self.deliver(to, Input::Packet { conn, end: end as u8, packet });
        } else if self.hosts[to.host].is_up() {
            self.redirect_call(conn, end, &packet);
            self.send_reset(conn, to.host, from);
        }
    }

    /// Lets a process handle a packet.
    pub(super) fn on_packet(&mut self, conn: u64, end: usize, packet: Packet) {
        let now = self.now;
        let Some(held) = self.network.conns.get_mut(conn) else { return };
        let class = held.class;
        let to = held.ends[end].process;
        let from = held.ends[1 - end].process;
        if !held.ends[end].open {
            self.ensure_timer(conn, 1 - end, None);
            self.redirect_call(conn, end, &packet);
            return self.send_reset(conn, to.host, from);
        }
        held.ends[end].heard = now;
        self.settle_ack(conn, 1 - end);
        self.note_reading(conn, end, packet.number, [from.host, to.host]);
        let Some(held) = self.network.conns.get_mut(conn) else { return };
        let flow = &mut held.flows[1 - end];
        let mut ready = std::mem::take(&mut self.frame_buffer);
        flow.receive(now, packet, &mut ready);
        let early = held.ends[end].early.as_mut().map(|early| early.append(&mut ready)).is_some();
        self.schedule_ack(conn, 1 - end);
        if early {
            self.frame_buffer = ready;
            return;
        }
        for bytes in ready.drain(..) {
            match class {
                Class::Gossip => self.handle_message(to.host, ConnId(conn), &bytes),
                Class::Calls => self.handle_call(to.host, CallInput::Frame(ConnId(conn), bytes)),
            }
        }
        self.frame_buffer = ready;
    }

    /// Handles the frames that arrived before the dialler knew the connection.
    pub(super) fn read_early(&mut self, conn: u64) {
        let Some(held) = self.network.conns.get_mut(conn) else { return };
        let class = held.class;
        let host = held.ends[0].process.host;
        for bytes in held.ends[0].early.take().unwrap_or_default() {
            match class {
                Class::Gossip => self.handle_message(host, ConnId(conn), &bytes),
                Class::Calls => self.handle_call(host, CallInput::Frame(ConnId(conn), bytes)),
            }
        }
    }

    /// Handles the late duplicate of a frame.
    pub(super) fn on_stray(&mut self, conn: u64, end: usize, bytes: Arc<[u8]>) {
        let Some(held) = self.network.conns.get(conn) else { return };
        let to = held.ends[end].process;
        if held.ends[end].open {
            self.deliver_stray(to, conn, bytes);
        }
    }

    /// Gives a frame to a process without the simulated QUIC flow.
    fn deliver_stray(&mut self, to: Process, conn: u64, bytes: Arc<[u8]>) {
        if let Some(app) = &mut self.hosts[to.host].app {
            app.note_heard(ConnId(conn));
        }
        self.deliver(to, Input::Call(Box::new(CallInput::Frame(ConnId(conn), bytes))));
    }

    /// Redirects a call that arrives on a closed connection to the newest connection, perhaps of the next process. QUIC
    /// would drop the packet, but the protocol must not rely on that.
    fn redirect_call(&mut self, conn: u64, end: usize, packet: &Packet) {
        let Some(held) = self.network.conns.get(conn) else { return };
        let now_there = self.hosts[held.ends[end].process.host].process();
        let class = held.class;
        let from = held.ends[1 - end].process;
        let Content::Piece(piece) = &packet.content else { return };
        if let Some(bytes) = piece.whole().filter(|bytes| class == Class::Calls && is_call(bytes))
            && let Some(conn) = self.network.conns.newest(class, from, now_there)
        {
            self.deliver_stray(now_there, conn, bytes.into());
        }
    }

    /// Lets a host tell a process that the connection is unknown.
    fn send_reset(&mut self, conn: u64, host: usize, process: Process) {
        let Some(class) = self.network.conns.get(conn).map(|held| held.class) else { return };
        if let [Some(after), _] = self.fate(class, host, process.host, OVERHEAD_BYTES, Carried::Streams).arrivals {
            self.schedule(self.now + after, WorldEvent::Reset { conn, process });
        }
    }

    /// Closes a connection that the other end does not know.
    pub(super) fn on_reset(&mut self, conn: u64, process: Process) {
        if let Some((_, held)) = self.open_end(conn, process) {
            let class = held.class;
            self.network.conns.close_end(conn, process);
            self.deliver(process, closed(class, conn));
        }
    }

    /// Closes one end of a connection. The other end learns of it by a reset, or when it next sends something.
    pub(crate) fn close(&mut self, conn: u64, process: Process) {
        let Some(held) = self.network.conns.get(conn) else {
            return;
        };
        let other = held.ends.iter().find(|end| end.process != process).map(|end| end.process);
        if let Some(end) = held.end_of(process) {
            self.settle_last_ack(conn, 1 - end);
        }
        self.network.conns.close_end(conn, process);
        if let Some(other) = other {
            self.send_reset(conn, process.host, other);
        }
    }

    fn idle_timeout(&self, class: Class) -> Duration {
        match (self.plan.world.limits, class) {
            (Limits::Shipped, Class::Gossip) => IdleTimeouts::default().gossip,
            (Limits::Shipped, Class::Calls) => IdleTimeouts::default().calls,
            (Limits::Tight, _) => {
                IDLE_TIMEOUT + IDLE_TIMEOUT_PER_NODE * self.hosts.len().min(self.plan.world.mesh) as u32
            }
        }
    }

    pub(super) fn on_idle(&mut self, conn: u64, process: Process) {
        let now = self.now;
        let Some((end, class)) = self.open_end(conn, process).map(|(end, held)| (end, held.class)) else { return };
        let idle_timeout = self.idle_timeout(class);
        if self.hosts[process.host].is_stalled() {
            return self.schedule(now + PAUSED_CHECK_EVERY, WorldEvent::Idle { conn, process });
        }
        self.transmit(conn, end);
        let Some((_, held)) = self.open_end(conn, process) else { return };
        let heard = held.heard(end);
        let due = heard + idle_timeout;
        if due <= now {
            self.network.conns.close_end(conn, process);
            return self.deliver(process, closed(class, conn));
        }
        if class == Class::Calls && now.since(heard) >= KEEP_ALIVE {
            let packet = held.flows[end].probe(now);
            self.put_on_wire(conn, end, packet);
            self.set_timer(conn, end);
        }
        self.watch_idle(conn, class, process, heard);
    }

    /// Schedules the next idle check of a connection. A connection for calls also sends a keep-alive packet after a
    /// silence.
    pub(super) fn watch_idle(&mut self, conn: u64, class: Class, process: Process, heard: Instant) {
        let alive = if self.now.since(heard) < KEEP_ALIVE { heard } else { self.now } + KEEP_ALIVE;
        let due = heard + self.idle_timeout(class);
        let next = if class == Class::Calls { due.min(alive) } else { due };
        self.schedule(next.max(self.now + Duration::from_millis(1)), WorldEvent::Idle { conn, process });
    }
}

/// Share of the messages of a later release that are followed by an unknown one, in millionths.
const UNKNOWN_SHARE: u32 = 100_000;
/// Interval of the idle checks while a process is stalled.
const PAUSED_CHECK_EVERY: Duration = Duration::from_secs(1);
/// A process with more queued inputs than this may acknowledge late.
const BUSY_INPUTS: usize = 64;
/// The silence after which a connection for calls sends a keep-alive packet.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// A duplicate call takes this many times longer than the original.
const DUPLICATE_DELAY_FACTOR: u32 = 50;

fn is_call(bytes: &[u8]) -> bool {
    use swimring::forwarder::wire::Frame;
    matches!(Frame::decode(bytes), Ok(Some((Frame::Call(_), _))))
}

fn closed(class: Class, conn: u64) -> Input {
    match class {
        Class::Gossip => Input::Closed(ConnId(conn)),
        Class::Calls => Input::Call(Box::new(CallInput::Closed(ConnId(conn)))),
    }
}
