//! QUIC with mutual TLS between nodes: sockets, endpoints and connections.

#[doc(hidden)]
pub mod closed_ports;
pub(crate) mod congestion;
#[doc(hidden)]
pub mod crypto;
pub(crate) mod endpoint;
pub(crate) mod families;
pub(crate) mod handshake_limiter;
#[cfg(target_os = "linux")]
mod icmp;
pub(crate) mod keep_alive;
pub(crate) mod quic_config;
pub(crate) mod quic_runtime;
pub(crate) mod relay;
mod socket_watch;
pub mod stream_limits;
pub mod tls;
mod udp_filter;
pub(crate) mod udp_socket;
