//! The TCP and TLS connections of clients, which the Redis port and the front door share.

pub mod client_tcp;
pub mod client_tls;
mod server_certificate;
