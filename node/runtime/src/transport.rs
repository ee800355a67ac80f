//! QUIC with mutual TLS between nodes: sockets, endpoints, identities and certificates.

pub(crate) mod atomic_file;
pub mod ca_replacement;
pub mod certs;
pub mod cgroup;
#[cfg(feature = "clients")]
pub mod client_tcp;
#[cfg(feature = "clients")]
pub mod client_tls;
#[doc(hidden)]
pub mod closed_ports;
pub(crate) mod congestion;
#[doc(hidden)]
pub mod crypto;
pub(crate) mod endpoint;
pub(crate) mod families;
#[doc(hidden)]
pub mod file_limit;
pub(crate) mod handshake_limiter;
#[cfg(target_os = "linux")]
mod icmp;
pub mod identity;
pub mod identity_source;
mod identity_text;
pub(crate) mod keep_alive;
pub(crate) mod quic_config;
pub(crate) mod quic_runtime;
pub(crate) mod relay;
mod save_directory;
#[cfg(feature = "clients")]
mod server_certificate;
#[cfg(feature = "test-kit")]
pub mod simulated_identity;
#[doc(hidden)]
pub mod socket_directory;
mod socket_watch;
pub mod state_directory;
pub mod stream_limits;
pub mod system;
pub mod tls;
pub(crate) mod token;
mod token_text;
mod udp_filter;
mod udp_socket;
