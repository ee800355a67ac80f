//! The QUIC transport parameters of each class of connections: timeouts, streams, windows and packet sizes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt};
use swimring_proto::hello::Class;

use super::congestion::{ACK_DELAY_MAX, ClampedCubicFactory, ConstantWindow, PACKETS_UNACKNOWLEDGED};
use super::keep_alive::{GOSSIP_WINDOW, calls_interval};
use super::stream_limits::{ConnectionLimits, DUPLEX_BYTES};
use super::tls::IdleTimeouts;
use crate::os::system::Clock;

/// The most bytes of datagrams that wait to be sent on a connection.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 64 << 10;

/// The longest packet for calls, in bytes, if the path can carry it. Large packets save work on loopback and with
/// jumbo frames. quinn hands up to ten packets to the system at once, and Linux drops more than 65,507 bytes.
pub(crate) const CALLS_PACKET_BYTES_MAX: u16 = 6_500;

/// The size of packets that every path carries.
const PACKET_BYTES_MIN: u16 = 1_200;

/// The flow control window of one stream for calls, in bytes.
const STREAM_WINDOW: u32 = DUPLEX_BYTES as u32;

/// A packet that later ones have overtaken is lost after this time, or behind so many of them. With QUIC's defaults of 1.125
/// and 3, a path that reorders packets keeps the window at its minimum. TCP's RACK widens its time on such a path, up to
/// this one (RFC 8985, section 6.2). quinn cannot adapt, and a relay doubles the jitter.
const LOST_AFTER_ROUND_TRIPS: f32 = 2.0;
const REORDERED_PACKETS_MAX: u32 = 20;

/// quinn's defaults are meant for the open internet. A cluster needs few streams (quinn allocates each allowed one
/// when it connects), bounded windows, a short estimate for the first round trip, and connections that stay open.
pub(super) fn transport_config(class: Class, idle: IdleTimeouts, peer: IpAddr, clock: &Clock) -> TransportConfig {
    let mut config = TransportConfig::default();
    config.initial_rtt(Duration::from_millis(20));
    let int = VarInt::from_u32;
    config.packet_threshold(REORDERED_PACKETS_MAX).time_threshold(LOST_AFTER_ROUND_TRIPS);
    match class {
        Class::Gossip => {
            config.max_idle_timeout(Some(timeout(idle.gossip)));
            config.max_concurrent_bidi_streams(int(2)).max_concurrent_uni_streams(int(16));
            config.stream_receive_window(int(256 << 10)).receive_window(int(GOSSIP_WINDOW)).send_window(2 << 20);
            config.datagram_receive_buffer_size(Some(256 << 10)).datagram_send_buffer_size(DATAGRAM_BYTES_MAX);
            config.congestion_controller_factory(Arc::new(ConstantWindow));
            // Its datagrams fit into the smallest packet, and probing would take a third of a connection's first packets.
            config.mtu_discovery_config(None);
        }
        Class::Calls => {
            config.max_idle_timeout(Some(timeout(idle.calls)));
            // Long streams raise them.
            let limits = ConnectionLimits::with_long_streams(0);
            config.max_concurrent_bidi_streams(int(limits.bidirectional_streams)).max_concurrent_uni_streams(int(16));
            config.stream_receive_window(int(STREAM_WINDOW)).receive_window(limits.receive_window());
            config.send_window(limits.send_window);
            // A handler may run for longer than a connection may be silent.
            config.keep_alive_interval(Some(calls_interval(idle.calls)));
            config.congestion_controller_factory(Arc::new(ClampedCubicFactory(clock.system().runtime())));
            config.datagram_receive_buffer_size(None);
            let mut acknowledgements = quinn::AckFrequencyConfig::default();
            acknowledgements.ack_eliciting_threshold(int(PACKETS_UNACKNOWLEDGED)).max_ack_delay(Some(ACK_DELAY_MAX));
            config.ack_frequency_config(Some(acknowledgements));
            config.mtu_discovery_config(Some(mtu_discovery(peer)));
        }
    }
    config
}

/// A binary search takes nine probes from each end. On loopback its result is known, so one probe for the largest size is enough.
fn mtu_discovery(peer: IpAddr) -> MtuDiscoveryConfig {
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(CALLS_PACKET_BYTES_MAX);
    if peer.to_canonical().is_loopback() {
        discovery.minimum_change(CALLS_PACKET_BYTES_MAX - PACKET_BYTES_MIN);
    }
    discovery
}

fn timeout(idle: Duration) -> IdleTimeout {
    IdleTimeout::try_from(idle).unwrap_or(VarInt::MAX.into())
}
