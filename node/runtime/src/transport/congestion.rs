//! Limits how many bytes a connection may have in flight.
//!
//! **Gossip** has a constant window, because membership limits itself to a few hundred bytes a second. A window that
//! shrinks with each loss would fill up while a path is down. It would then hold back the next probes until a timer
//! ends that has doubled all the time, so a peer would stay silent for as long again as it was cut off.
//!
//! **Calls** use Cubic, up to the window that keeps a short path busy. Cubic grows until a packet is lost, and
//! between neighbours none is. One large body would then keep a CPU busy at each end, and all other calls of
//! both nodes would wait. Cubic does not hear of a few losses while no queue builds up. It would take them for congestion, and carry
//! only 300 kB/s over a path of 80 ms that loses 0.5 % of its packets.
//!
//! A connection for calls whose whole window is lost may still send a packet every [`STALLED_AFTER`]. QUIC's own probes double their
//! pauses, so a short partition, or a queue that other connections keep full, would stall it for seconds.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::Runtime;
use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;

use super::quic_config::CALLS_PACKET_BYTES_MAX;

/// Bytes in flight on one gossip connection: two minutes of rumours to a peer that does not answer.
const WINDOW_BYTES: u64 = 64 << 10;

/// A constant congestion window.
#[derive(Copy, Clone, Debug)]
pub(crate) struct ConstantWindow;

impl Controller for ConstantWindow {
    fn on_congestion_event(&mut self, _now: Instant, _sent: Instant, _is_persistent: bool, _lost_bytes: u64) {}

    fn on_mtu_update(&mut self, _new_mtu: u16) {}

    fn window(&self) -> u64 {
        WINDOW_BYTES
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(*self)
    }

    fn initial_window(&self) -> u64 {
        WINDOW_BYTES
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

impl ControllerFactory for ConstantWindow {
    fn build(self: Arc<Self>, _now: Instant, _current_mtu: u16) -> Box<dyn Controller> {
        Box::new(*self)
    }
}

/// How many packets may wait for an acknowledgement. One more makes the peer acknowledge at once.
pub(crate) const PACKETS_UNACKNOWLEDGED: u32 = 10;
/// How long a packet waits for its acknowledgement at most.
pub(crate) const ACK_DELAY_MAX: Duration = Duration::from_millis(5);

/// The window on the shortest paths: enough packets to trigger two acknowledgements. With half as many, the two ends take
/// turns and large writes are half as fast. With more, small calls wait longer and receive buffers overflow.
const CLAMP_BYTES_MIN: u64 = CALLS_PACKET_BYTES_MAX as u64 * PACKETS_UNACKNOWLEDGED as u64 * 3;
/// On longer paths, the window allows this rate, in bytes a second. The rate is lower than what a short path carries,
/// so that queueing under load does not raise the window.
const CLAMP_BYTES_PER_S: f64 = 7e8;
/// A round trip counts for one to two of these periods. It must expire, because paths change, and a single
/// measurement can be too short.
const ROUND_TRIP_PERIOD: Duration = Duration::from_secs(60);

/// The shortest round trip of the last one or two minutes.
#[derive(Copy, Clone, Debug)]
struct MinRoundTrip {
    since: Instant,
    current: Duration,
    previous: Duration,
}

impl MinRoundTrip {
    fn new(since: Instant) -> Self {
        Self { since, current: Duration::MAX, previous: Duration::MAX }
    }

    fn add(&mut self, now: Instant, round_trip: Duration) {
        if now.saturating_duration_since(self.since) > ROUND_TRIP_PERIOD {
            self.since = now;
            self.previous = self.current;
            self.current = Duration::MAX;
        }
        self.current = self.current.min(round_trip);
    }

    fn shortest(&self) -> Duration {
        self.current.min(self.previous)
    }

    /// The most bytes in flight on this path.
    fn clamp(&self) -> u64 {
        CLAMP_BYTES_MIN.max((self.shortest().as_secs_f64() * CLAMP_BYTES_PER_S) as u64)
    }

    /// Whether packets with this round trip have waited in a queue, and not only for a delayed acknowledgement.
    fn is_exceeded_by(&self, round_trip: Duration) -> bool {
        round_trip.saturating_sub(ACK_DELAY_MAX) > self.shortest().saturating_add(self.shortest() / 4)
    }
}

/// The share of recent bytes that were lost.
#[derive(Copy, Clone, Debug, Default)]
struct Losses {
    acknowledged: u64,
    lost: u64,
}

impl Losses {
    /// About how many bytes count as recent.
    const RECENT_BYTES: u64 = 4 << 20;
    /// A few lost packets say nothing about a young connection.
    const TOLERATED_BYTES: u64 = 6_000;

    fn add_acknowledged(&mut self, bytes: u64) {
        self.acknowledged += bytes;
        if self.acknowledged > Self::RECENT_BYTES {
            self.acknowledged /= 2;
            self.lost /= 2;
        }
    }

    /// At most 2 %, which BBR tolerates as well (`BBR.LossThresh` in draft-ietf-ccwg-bbr).
    fn are_few(&self) -> bool {
        self.lost <= Self::TOLERATED_BYTES + self.acknowledged / 50
    }
}

/// After this time and two round trips without an acknowledgement, the window has room for one more packet.
const STALLED_AFTER: Duration = Duration::from_millis(50);

/// Cubic, with an upper limit for the window.
pub(crate) struct ClampedCubic {
    cubic: Box<dyn Controller>,
    min_round_trip: MinRoundTrip,
    /// The smoothed round trip.
    round_trip: Duration,
    losses: Losses,
    /// An upper bound, because it includes acknowledgements.
    in_flight_bytes: u64,
    stalls_at: Instant,
    runtime: Arc<dyn Runtime>,
}

impl ClampedCubic {
    fn new(now: Instant, mtu: u16, runtime: Arc<dyn Runtime>) -> Self {
        Self {
            cubic: Arc::new(CubicConfig::default()).build(now, mtu),
            min_round_trip: MinRoundTrip::new(now),
            round_trip: Duration::ZERO,
            losses: Losses::default(),
            in_flight_bytes: 0,
            stalls_at: now + STALLED_AFTER,
            runtime,
        }
    }

    fn postpone_stall(&mut self, now: Instant) {
        self.stalls_at = now + STALLED_AFTER + 2 * self.round_trip;
    }
}

impl Controller for ClampedCubic {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.in_flight_bytes += bytes;
        if now >= self.stalls_at {
            self.postpone_stall(now);
        }
        self.cubic.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.min_round_trip.add(now, now.saturating_duration_since(sent));
        self.round_trip = rtt.get();
        self.losses.add_acknowledged(bytes);
        // Cubic's own window may grow to twice the limit: then a single loss changes nothing, but a second one does.
        let is_unused = self.cubic.window() > self.min_round_trip.clamp().saturating_mul(2);
        self.cubic.on_ack(now, sent, bytes, app_limited || is_unused, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest: Option<u64>) {
        self.in_flight_bytes = in_flight;
        self.postpone_stall(now);
        self.cubic.on_end_acks(now, in_flight, app_limited, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.losses.lost += lost_bytes;
        // Without lost bytes, a router has signalled congestion (ECN).
        let is_signalled = is_persistent || lost_bytes == 0;
        if is_signalled || !self.losses.are_few() || self.min_round_trip.is_exceeded_by(self.round_trip) {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        }
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.cubic.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        let window = self.cubic.window().min(self.min_round_trip.clamp());
        let with_next_packet = self.in_flight_bytes + u64::from(CALLS_PACKET_BYTES_MAX) + 1;
        if window < with_next_packet && self.runtime.now() >= self.stalls_at { with_next_packet } else { window }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { cubic: self.cubic.clone_box(), runtime: Arc::clone(&self.runtime), ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Creates a [`ClampedCubic`] for each connection.
#[derive(Debug)]
pub(crate) struct ClampedCubicFactory(pub(crate) Arc<dyn Runtime>);

impl ControllerFactory for ClampedCubicFactory {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(ClampedCubic::new(now, current_mtu, Arc::clone(&self.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MTU: u16 = 1_452;

    const MS: Duration = Duration::from_millis(1);

    fn calls(now: Instant) -> ClampedCubic {
        ClampedCubic::new(now, MTU, Arc::new(quinn::TokioRuntime))
    }

    #[test]
    fn a_window_that_is_lost_as_a_whole_lets_one_more_packet_out() {
        let began = Instant::now().checked_sub(STALLED_AFTER).unwrap();
        let mut calls = calls(began);
        let full = calls.initial_window();
        calls.on_sent(began, full, 1);
        assert!(calls.window() > full + u64::from(MTU));
        calls.on_sent(began + ROUND_TRIP_PERIOD, MTU.into(), 2);
        assert_eq!(calls.window(), full);
    }

    /// Whether the window shrinks on a path of 80 ms, if so much of a megabyte is lost.
    fn shrinks(lost_bytes: u64, round_trip: Duration) -> bool {
        let now = Instant::now();
        let mut calls = calls(now);
        calls.min_round_trip.add(now, MS * 80);
        calls.round_trip = round_trip;
        calls.losses.add_acknowledged(1_000_000);
        let before = calls.window();
        calls.on_congestion_event(now + MS, now, false, lost_bytes);
        calls.window() < before
    }

    #[test]
    fn the_window_shrinks_with_many_losses_or_a_queue_but_not_with_few_losses_alone() {
        assert!(!shrinks(5_000, MS * 82));
        assert!(shrinks(50_000, MS * 82));
        assert!(shrinks(5_000, MS * 120));
        assert!(shrinks(0, MS * 82), "a router has signalled congestion");
    }

    #[test]
    fn a_short_path_has_enough_in_flight_for_two_acknowledgements() {
        let now = Instant::now();
        let mut calls = calls(now);
        assert_eq!(calls.window(), calls.initial_window(), "nothing is known of the path yet");
        calls.min_round_trip.add(now, MS / 20);
        let brings_one = u64::from(CALLS_PACKET_BYTES_MAX) * u64::from(PACKETS_UNACKNOWLEDGED + 1);
        assert!((2 * brings_one..3 * brings_one).contains(&calls.min_round_trip.clamp()));
        assert_eq!(calls.window(), calls.initial_window(), "Cubic decides while it allows less");
        assert_eq!(calls.clone_box().window(), calls.window());
    }

    #[test]
    fn a_long_path_is_filled() {
        let mut min_round_trip = MinRoundTrip::new(Instant::now());
        min_round_trip.add(min_round_trip.since, MS * 15);
        assert!(min_round_trip.clamp() > 8 << 20, "enough for half a gigabyte a second");
    }

    #[test]
    fn the_window_grows_two_minutes_after_a_path_became_longer() {
        let begun = Instant::now();
        let mut min_round_trip = MinRoundTrip::new(begun);
        min_round_trip.add(begun, MS / 20);
        let clamp_at = |min_round_trip: &mut MinRoundTrip, after: Duration| {
            min_round_trip.add(begun + after, MS);
            min_round_trip.clamp()
        };
        assert_eq!(clamp_at(&mut min_round_trip, ROUND_TRIP_PERIOD / 2), CLAMP_BYTES_MIN);
        assert_eq!(clamp_at(&mut min_round_trip, ROUND_TRIP_PERIOD + MS), CLAMP_BYTES_MIN);
        assert_eq!(clamp_at(&mut min_round_trip, ROUND_TRIP_PERIOD * 2 + MS * 2), 700_000);
    }
}
