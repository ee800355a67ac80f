//! One direction of a QUIC connection (RFC 9000, 9002): packet numbers, acknowledgements, retransmission, a congestion
//! window and ordered lanes.
//!
//! A flow performs no I/O. The world polls it for packets and tells it what arrived. To keep the number of events
//! small, an acknowledgement is not an event: it is stored with its arrival time, and the sender reads it when it next
//! sends or when its timer fires. The sender sets a timer only after the world has told it, through [`Flow::ensure_timer`],
//! that a packet or an acknowledgement is lost or late.

mod assembly;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use swimring::proto::hello::Class;
use swimring_membership::Instant;

use self::assembly::{Assembly, LanePosition, PAYLOAD_BYTES};
pub(crate) use self::assembly::{LANES, Piece};

/// Bytes of the IPv4, UDP and short QUIC headers and the QUIC authentication tag.
pub(crate) const OVERHEAD_BYTES: usize = 58;
/// Bytes of an acknowledgement within a packet.
const ACK_BYTES: usize = 6;
/// The initial congestion window, and the smallest one.
const WINDOW_BYTES: usize = 12_000;
const WINDOW_BYTES_MIN: usize = 2_400;
/// The assumed round-trip time of a new connection.
const INITIAL_RTT: Duration = Duration::from_millis(20);
/// The share of the window that is kept after a loss, in tenths.
const AFTER_LOSS_TENTHS: usize = 7;
/// A packet is considered lost once a packet with a number this much higher was acknowledged.
const REORDERED: u64 = 20;
/// Limit on how often the retransmission timeout doubles.
const BACKOFF_MAX: u32 = 16;

/// The content of a packet.
#[derive(Clone, Debug)]
pub(crate) enum Content {
    /// Only requests an acknowledgement.
    Probe,
    /// A datagram. It is not retransmitted.
    Datagram(Arc<[u8]>),
    /// A part of a stream. It is retransmitted.
    Piece(Piece),
}

impl Content {
    fn bytes(&self) -> usize {
        match self {
            Self::Probe => 1,
            Self::Datagram(bytes) => bytes.len(),
            Self::Piece(piece) => piece.bytes(),
        }
    }
}

/// A packet in flight.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) number: u64,
    pub(crate) content: Content,
}

impl Packet {
    /// Its size on the wire.
    pub(crate) fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.content.bytes()
    }
}

/// A packet that was sent and is neither acknowledged nor considered lost.
#[derive(Clone, Debug)]
struct Sent {
    number: u64,
    at: Instant,
    bytes: usize,
    piece: Option<Piece>,
}

/// The QUIC settings of a class of connections.
#[derive(Copy, Clone, Debug)]
struct Settings {
    /// How long the receiver may delay an acknowledgement, and after how many packets it sends one at once.
    ack_delay: Duration,
    ack_after: usize,
    /// The size of the congestion window, if it is constant.
    steady: Option<usize>,
    /// Further datagrams are refused while more bytes than this are queued.
    datagram_bytes_max: usize,
    /// Flow control limit: bytes that may be sent and not acknowledged.
    unread_bytes_max: usize,
}

const GOSSIP: Settings = Settings {
    ack_delay: Duration::from_millis(25),
    ack_after: 2,
    steady: Some(64 << 10),
    datagram_bytes_max: 16 << 10,
    unread_bytes_max: 2 << 20,
};
const CALLS: Settings = Settings {
    ack_delay: Duration::from_millis(5),
    ack_after: 11,
    steady: None,
    datagram_bytes_max: 0,
    unread_bytes_max: 16 << 20,
};

/// One direction of a connection, with the state of its sender and its receiver.
#[derive(Clone, Debug)]
pub(crate) struct Flow {
    class: Class,
    // State of the sender.
    next: u64,
    next_frame: u32,
    next_number_on_lane: [u32; LANES],
    unacked: VecDeque<Sent>,
    in_flight: usize,
    acks: VecDeque<(Instant, Vec<u64>)>,
    pieces: VecDeque<Piece>,
    datagrams: VecDeque<Arc<[u8]>>,
    datagram_bytes: usize,
    rtt: Duration,
    variance: Duration,
    measured: bool,
    backoff: u32,
    /// The retransmission timeout, from the round-trip time, its variance and the backoff.
    pto: Duration,
    window: usize,
    threshold: usize,
    recovery: Instant,
    last_sent: Instant,
    /// When the sender last received an acknowledgement.
    heard: Instant,
    /// Whether an acknowledgement may arrive after the retransmission timeout, or never.
    ack_may_be_late: bool,
    /// When the sender next checks for an acknowledgement.
    next_check: Option<Instant>,
    /// When the retransmission timer fires, if it is set.
    pub(crate) timer: Option<Instant>,
    // State of the receiver.
    /// Numbers of the packets that are not acknowledged yet.
    pending_acks: Vec<u64>,
    /// Packets since the last acknowledgement, and when the next one is due.
    since_ack: usize,
    ack_due: Option<Instant>,
    /// How long a separate acknowledgement will take, or `None` if it will be lost.
    ack_after: Option<Duration>,
    assembly: Assembly,
}

/// What the sender's timer has to do.
#[derive(Debug)]
pub(crate) enum TimerAction {
    /// Nothing, because all packets were acknowledged.
    Idle,
    /// Fire at this time.
    Wait(Instant),
    /// Send this packet even if the window is full, then poll again.
    Probe(Packet),
}

impl Flow {
    pub(crate) fn new(class: Class, now: Instant) -> Self {
        let mut flow = Self {
            class,
            next: 0,
            next_frame: 0,
            next_number_on_lane: [0; LANES],
            unacked: VecDeque::new(),
            in_flight: 0,
            acks: VecDeque::new(),
            pieces: VecDeque::new(),
            datagrams: VecDeque::new(),
            datagram_bytes: 0,
            rtt: INITIAL_RTT,
            variance: INITIAL_RTT / 2,
            measured: false,
            backoff: 0,
            pto: Duration::ZERO,
            window: WINDOW_BYTES,
            threshold: usize::MAX,
            recovery: Instant::ORIGIN,
            last_sent: now,
            heard: now,
            ack_may_be_late: false,
            next_check: None,
            timer: None,
            pending_acks: Vec::new(),
            since_ack: 0,
            ack_due: None,
            ack_after: None,
            assembly: Assembly::default(),
        };
        flow.update_pto();
        flow
    }

    fn settings(&self) -> &'static Settings {
        match self.class {
            Class::Gossip => &GOSSIP,
            Class::Calls => &CALLS,
        }
    }

    // The sender.

    /// Queues a datagram. Returns whether there was room.
    pub(crate) fn push_datagram(&mut self, bytes: &[u8]) -> bool {
        let fits = self.datagram_bytes <= self.settings().datagram_bytes_max;
        if fits {
            self.datagram_bytes += bytes.len();
            self.datagrams.push_back(bytes.into());
        }
        fits
    }

    /// Queues a frame, either on a lane, which keeps its order, or on a stream of its own.
    pub(crate) fn push_frame(&mut self, lane: Option<usize>, bytes: &[u8]) {
        let position = lane.map(|lane| {
            self.next_number_on_lane[lane] += 1;
            LanePosition { lane: lane as u8, number: self.next_number_on_lane[lane] - 1 }
        });
        self.pieces.extend(Piece::cut(self.next_frame, position, bytes));
        self.next_frame += 1;
    }

    /// The next packet to send, if the window has room for it. Datagrams go first.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Packet> {
        let window = self.settings().steady.unwrap_or(self.window);
        let room = window.min(self.settings().unread_bytes_max).saturating_sub(self.in_flight);
        let next = self.datagrams.front().map(|bytes| bytes.len());
        let next = next.or_else(|| self.pieces.front().map(Piece::bytes))?;
        if self.in_flight > 0 && next + OVERHEAD_BYTES > room {
            return None;
        }
        let content = match self.datagrams.pop_front() {
            Some(bytes) => {
                self.datagram_bytes -= bytes.len();
                Content::Datagram(bytes)
            }
            None => Content::Piece(self.pieces.pop_front()?),
        };
        Some(self.send(now, content))
    }

    /// Creates a packet that only requests an acknowledgement.
    pub(crate) fn probe(&mut self, now: Instant) -> Packet {
        self.send(now, Content::Probe)
    }

    fn send(&mut self, now: Instant, content: Content) -> Packet {
        let packet = Packet { number: self.next, content };
        let piece = if let Content::Piece(piece) = &packet.content { Some(piece.clone()) } else { None };
        self.unacked.push_back(Sent { number: self.next, at: now, bytes: packet.bytes(), piece });
        self.in_flight += packet.bytes();
        self.next += 1;
        self.last_sent = now;
        packet
    }

    fn update_pto(&mut self) {
        let once = self.rtt + (self.variance * 4).max(Duration::from_millis(1)) + self.settings().ack_delay;
        self.pto = once * (1 << self.backoff.min(BACKOFF_MAX));
    }

    /// Reads the acknowledgements that have arrived, and returns what the retransmission timer has to do.
    pub(crate) fn poll_timer(&mut self, now: Instant) -> TimerAction {
        self.resolve(now);
        let Some(oldest) = self.unacked.front() else {
            return TimerAction::Idle;
        };
        let due = self.last_sent + self.pto;
        if now < due {
            return TimerAction::Wait(due);
        }
        self.backoff = (self.backoff + 1).min(BACKOFF_MAX);
        let content = oldest.piece.clone().map_or(Content::Probe, Content::Piece);
        self.update_pto();
        TimerAction::Probe(self.send(now, content))
    }

    /// When the retransmission timer would fire, if anything is unacknowledged.
    fn timer_due(&self) -> Option<Instant> {
        (!self.unacked.is_empty()).then(|| self.last_sent + self.pto)
    }

    /// Tells the sender that a packet or acknowledgement is lost, or arrives only at `at`. Returns when the
    /// retransmission timer must fire, if it can fire before everything is acknowledged.
    pub(crate) fn ensure_timer(&mut self, at: Option<Instant>) -> Option<Instant> {
        let due = self.timer_due()?;
        self.ack_may_be_late |= at.is_none_or(|at| at > due);
        self.ack_may_be_late.then_some(due)
    }

    /// Reads the acknowledgements that have arrived.
    pub(crate) fn resolve(&mut self, now: Instant) {
        while self.acks.front().is_some_and(|(at, _)| *at <= now) {
            let (at, mut numbers) = self.acks.pop_front().expect("the queue is not empty");
            self.on_ack(at, &numbers);
            if self.pending_acks.capacity() == 0 {
                // Reuses the allocation.
                numbers.clear();
                self.pending_acks = numbers;
            }
        }
    }

    fn on_ack(&mut self, at: Instant, numbers: &[u64]) {
        self.heard = self.heard.max(at);
        let mut highest = None;
        for number in numbers {
            let Ok(index) = self.unacked.binary_search_by_key(number, |sent| sent.number) else { continue };
            let sent = self.unacked.remove(index).expect("the index was found above");
            self.in_flight -= sent.bytes;
            if sent.at >= self.recovery {
                let slow = self.window >= self.threshold;
                self.window += if slow { PAYLOAD_BYTES * sent.bytes / self.window } else { sent.bytes };
            }
            highest = highest.max(Some((sent.number, sent.at)));
        }
        self.ack_may_be_late &= !self.unacked.is_empty();
        let Some((number, sent_at)) = highest else { return };
        let waits = self.backoff;
        let sample = at.since(sent_at);
        self.backoff = 0;
        self.measure(sample);
        self.update_pto();
        self.lose(at, number, waits);
    }

    fn measure(&mut self, sample: Duration) {
        if self.measured {
            self.variance = (self.variance * 3 + self.rtt.abs_diff(sample)) / 4;
            self.rtt = (self.rtt * 7 + sample) / 8;
        } else {
            self.rtt = sample;
            self.variance = sample / 2;
            self.measured = true;
        }
    }

    /// Considers packets lost that were sent well before an acknowledged one. Stream data is sent again, datagrams are
    /// not.
    fn lose(&mut self, at: Instant, arrived: u64, waits: u32) {
        if self.unacked.front().is_none_or(|oldest| oldest.number > arrived) {
            return;
        }
        let long = self.rtt * 5 / 4;
        let lost =
            |sent: &Sent| sent.number + REORDERED <= arrived || (sent.number < arrived && at.since(sent.at) > long);
        let mut last = None;
        let mut again = Vec::new();
        let in_flight = &mut self.in_flight;
        let unacked = &mut self.unacked;
        unacked.retain_mut(|sent| {
            let keep = !lost(sent);
            if !keep {
                *in_flight -= sent.bytes;
                last = last.max(Some(sent.at));
                again.extend(sent.piece.take());
            }
            keep
        });
        for piece in again.into_iter().rev() {
            self.pieces.push_front(piece);
        }
        if last.is_some_and(|sent_at| sent_at >= self.recovery) {
            self.recovery = at;
            self.window = (self.window * AFTER_LOSS_TENTHS / 10).max(WINDOW_BYTES_MIN);
            if waits > 1 {
                // Several timeouts in a row are persistent congestion.
                self.window = WINDOW_BYTES_MIN;
            }
            self.threshold = self.window;
        }
    }

    /// Whether an acknowledgement would let the sender continue, because data waits for the window or may be lost.
    fn wants_acks(&self) -> bool {
        !(self.pieces.is_empty() && self.datagrams.is_empty()) || self.backoff > 0 || self.ack_may_be_late
    }

    /// When an acknowledgement last arrived.
    pub(crate) fn heard(&self) -> Instant {
        self.heard
    }

    // The receiver.

    /// Handles a received packet. Appends the frames that it completes to `ready`, in order.
    pub(crate) fn receive(&mut self, now: Instant, packet: Packet, ready: &mut Vec<Arc<[u8]>>) {
        self.pending_acks.push(packet.number);
        self.since_ack += 1;
        self.ack_due.get_or_insert(now + self.settings().ack_delay);
        match packet.content {
            Content::Probe => {}
            Content::Datagram(bytes) => ready.push(bytes),
            Content::Piece(piece) => self.assembly.put(piece, ready),
        }
    }

    /// Whether enough packets have arrived for an immediate acknowledgement.
    pub(crate) fn must_ack_now(&self) -> bool {
        self.since_ack >= self.settings().ack_after
    }

    /// Whether exactly one packet has arrived since the last acknowledgement.
    pub(crate) fn is_first_unacked(&self) -> bool {
        self.since_ack == 1
    }

    /// Stores how long a separate acknowledgement will take, or `None` if it will be lost. Returns when it would
    /// arrive.
    pub(crate) fn set_ack_delay(&mut self, after: Option<Duration>) -> Option<Instant> {
        self.ack_after = after;
        self.ack_due.zip(after).map(|(due, after)| due + after)
    }

    /// How long a separate acknowledgement will take, or `None` if it will be lost.
    pub(crate) fn ack_after(&self) -> Option<Duration> {
        self.ack_after
    }

    /// When a separate acknowledgement is sent, unless another packet carries it before.
    pub(crate) fn ack_due(&self) -> Option<Instant> {
        self.ack_due
    }

    /// When the sender must check for the next acknowledgement, if it waits for one and has no earlier check scheduled.
    /// An overdue acknowledgement is ignored, because the receiver is stalled.
    pub(crate) fn next_ack(&mut self, now: Instant) -> Option<Instant> {
        if !self.wants_acks() {
            return None;
        }
        let coming = self.acks.iter().map(|(at, _)| *at).find(|at| *at > now);
        let next = self.ack_due.into_iter().chain(coming).filter(|at| *at > now).min()?;
        if self.next_check.is_some_and(|next_check| now < next_check && next_check <= next) {
            return None;
        }
        self.next_check = Some(next);
        Some(next)
    }

    /// Bytes that a pending acknowledgement adds to a packet to the sender.
    pub(crate) fn ack_bytes(&self) -> usize {
        if self.pending_acks.is_empty() { 0 } else { ACK_BYTES }
    }

    /// Acknowledges all received packets with a packet that arrives at `arrives`, or is lost. Returns whether there was
    /// anything to acknowledge.
    pub(crate) fn acknowledge(&mut self, arrives: Option<Instant>) -> bool {
        if self.pending_acks.is_empty() {
            return false;
        }
        self.since_ack = 0;
        self.ack_due = None;
        if let Some(at) = arrives {
            let numbers = std::mem::take(&mut self.pending_acks);
            let position = self.acks.iter().rposition(|(other, _)| *other <= at).map_or(0, |index| index + 1);
            self.acks.insert(position, (at, numbers));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRIP: Duration = Duration::from_millis(5);

    fn at(ms: u64) -> Instant {
        Instant::from_millis(ms)
    }

    fn read(flow: &mut Flow, now: Instant, packet: Packet) -> Vec<Vec<u8>> {
        let mut ready = Vec::new();
        flow.receive(now, packet, &mut ready);
        ready.iter().map(|bytes| bytes.to_vec()).collect()
    }

    #[test]
    fn lost_stream_data_is_retransmitted_after_the_timeout() {
        let mut flow = Flow::new(Class::Gossip, at(0));
        flow.push_frame(None, b"list");
        let _lost = flow.poll(at(0)).expect("there is a frame");
        let TimerAction::Wait(due) = flow.poll_timer(at(1)) else { panic!("it waits for an acknowledgement") };
        let TimerAction::Probe(again) = flow.poll_timer(due) else { panic!("the timeout causes a packet") };
        assert_eq!(read(&mut flow, due, again.clone()), [b"list"]);
        assert!(read(&mut flow, due, again).is_empty(), "a duplicate is not delivered again");
        flow.acknowledge(Some(due + TRIP));
        assert!(matches!(flow.poll_timer(due + TRIP), TimerAction::Idle | TimerAction::Wait(_)));
    }

    #[test]
    fn a_lost_datagram_is_not_retransmitted() {
        let mut flow = Flow::new(Class::Gossip, at(0));
        flow.push_datagram(b"ping");
        let _lost = flow.poll(at(0)).expect("there is a datagram");
        let TimerAction::Wait(due) = flow.poll_timer(at(0)) else { panic!("it waits for an acknowledgement") };
        let TimerAction::Probe(probe) = flow.poll_timer(due) else { panic!("the timeout causes a packet") };
        assert!(read(&mut flow, due, probe).is_empty());
    }

    #[test]
    fn the_timeout_doubles_until_an_acknowledgement_arrives() {
        let mut flow = Flow::new(Class::Gossip, at(0));
        flow.push_datagram(b"ping");
        let _lost = flow.poll(at(0));
        let mut now = at(0);
        let mut waits = Vec::new();
        let mut last = None;
        for _ in 0..4 {
            let TimerAction::Wait(due) = flow.poll_timer(now) else { panic!("it waits for an acknowledgement") };
            waits.push(due.since(now));
            now = due;
            let TimerAction::Probe(probe) = flow.poll_timer(now) else { panic!("the timeout causes a packet") };
            last = Some(probe);
        }
        assert!(waits.windows(2).all(|pair| pair[1] == pair[0] * 2), "{waits:?}");
        let last = last.expect("the loop sent probes");
        read(&mut flow, now, last);
        flow.acknowledge(Some(now));
        assert!(
            matches!(flow.poll_timer(now), TimerAction::Idle),
            "the acknowledgement of a probe settles all packets before it"
        );
        assert_eq!(flow.in_flight, 0);
    }

    #[test]
    fn frames_of_a_lane_arrive_in_order_and_other_lanes_do_not_wait() {
        let mut flow = Flow::new(Class::Calls, at(0));
        flow.push_frame(Some(0), b"first");
        flow.push_frame(Some(0), b"second");
        flow.push_frame(Some(1), b"other");
        let packets: Vec<Packet> = std::iter::from_fn(|| flow.poll(at(0))).collect();
        assert!(read(&mut flow, at(1), packets[1].clone()).is_empty());
        assert_eq!(read(&mut flow, at(1), packets[2].clone()), [b"other"]);
        assert_eq!(read(&mut flow, at(1), packets[0].clone()), [&b"first"[..], b"second"]);
    }

    #[test]
    fn a_large_frame_is_split_into_packets_and_limited_by_the_window() {
        let mut flow = Flow::new(Class::Calls, at(0));
        let body = vec![7; 100_000];
        flow.push_frame(None, &body);
        let mut now = at(0);
        let mut packets = 0;
        let mut whole = Vec::new();
        while whole.is_empty() {
            let sent: Vec<Packet> = std::iter::from_fn(|| flow.poll(now)).collect();
            assert!(!sent.is_empty() && flow.in_flight <= flow.window, "{packets} packets");
            packets += sent.len();
            now = now + TRIP;
            for packet in sent {
                whole.extend(read(&mut flow, now, packet));
            }
            flow.acknowledge(Some(now + TRIP));
            now = now + TRIP;
            flow.resolve(now);
        }
        assert_eq!(packets, 87);
        assert_eq!(whole, vec![body]);
        assert!(now >= at(30), "only {now:?}, but the window requires several round trips");
    }

    #[test]
    fn the_window_shrinks_after_a_loss_and_grows_with_acknowledgements() {
        let mut flow = Flow::new(Class::Calls, at(0));
        flow.push_frame(None, &vec![7; 40_000]);
        flow.poll(at(0)).expect("the packet that is lost");
        let later = flow.poll(at(4)).expect("the window has room");
        read(&mut flow, at(5), later);
        flow.acknowledge(Some(at(10)));
        flow.resolve(at(10));
        assert!(flow.window < WINDOW_BYTES, "{}", flow.window);
        let smaller = flow.window;
        let again: Vec<Packet> = std::iter::from_fn(|| flow.poll(at(11))).collect();
        for packet in again {
            flow.receive(at(15), packet, &mut Vec::new());
        }
        flow.acknowledge(Some(at(20)));
        flow.resolve(at(20));
        assert!(flow.window > smaller);
    }

    #[test]
    fn datagrams_are_refused_while_too_many_are_queued() {
        let mut flow = Flow::new(Class::Gossip, at(0));
        let mut taken = 0;
        while flow.push_datagram(&[7; 1_000]) {
            taken += 1;
            while flow.poll(at(0)).is_some() {}
        }
        assert_eq!(taken, 61 + 17, "a full window in flight, and a full queue");
    }
}
