//! Keeps connections usable behind routers that forget idle UDP flows.
//!
//! Many routers forget a flow after 20 to 30 s without a packet. The node's next packet then leaves from another
//! port, and packets to the old port are dropped.
//!
//! A node of a large cluster has hundreds of idle connections, so only those behind address translation get packets that often.
//! This file does it for gossip, and the upkeep of links does it for calls.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, Runtime, VarInt};
use swimring_proto::peers::SILENCE_MAX;

/// The connection-level flow control window of gossip streams, in bytes.
pub(crate) const GOSSIP_WINDOW: u32 = 2 << 20;

/// The longest silence of any connection for calls. A Linux firewall remembers a flow for twice as long
/// (`nf_conntrack_udp_timeout_stream`).
const CALLS_SILENCE_MAX: Duration = Duration::from_secs(60);

/// QUIC's keep-alive interval for calls. `idle`: how long a connection may be silent before it counts as lost.
pub(crate) fn calls_interval(idle: Duration) -> Duration {
    (idle / 2).min(CALLS_SILENCE_MAX)
}

/// Whether a router translates an address: the one that is seen differs from the one that the node advertises.
pub(crate) fn is_translated(seen: SocketAddr, advertised: SocketAddr) -> bool {
    // A dual-stack socket reports IPv4 addresses as IPv6 ones.
    seen.ip().to_canonical() != advertised.ip().to_canonical() || seen.port() != advertised.port()
}

/// Sends a packet on a gossip connection whenever it has been silent, until the connection ends.
pub(crate) async fn keep_alive(connection: Connection, runtime: Arc<dyn Runtime>) {
    let mut received = 0;
    loop {
        let mut timer = runtime.new_timer(runtime.now() + SILENCE_MAX / 2);
        tokio::select! {
            biased;
            _ = connection.closed() => return,
            () = poll_fn(|context| timer.as_mut().poll(context)) => {}
        }
        let before = std::mem::replace(&mut received, connection.stats().udp_rx.datagrams);
        if received == before {
            ping(&connection);
        }
    }
}

/// Makes the peer answer. quinn cannot send a PING frame on request, but it announces a larger window at once. The
/// window itself does not change.
fn ping(connection: &Connection) {
    connection.set_receive_window(VarInt::from_u32(GOSSIP_WINDOW + 1));
    connection.set_receive_window(VarInt::from_u32(GOSSIP_WINDOW));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_for_calls_are_kept_alive_before_a_firewall_forgets_them() {
        assert_eq!(calls_interval(Duration::from_secs(600)), Duration::from_secs(60));
        assert_eq!(calls_interval(Duration::from_secs(8)), Duration::from_secs(4), "and before they count as lost");
    }

    #[test]
    fn another_address_or_port_means_address_translation() {
        let at = |text: &str| text.parse().unwrap();
        assert!(!is_translated(at("[::ffff:10.0.0.1]:7946"), at("10.0.0.1:7946")));
        assert!(is_translated(at("10.0.0.1:7947"), at("10.0.0.1:7946")));
        assert!(is_translated(at("10.0.0.2:7946"), at("10.0.0.1:7946")));
    }
}
