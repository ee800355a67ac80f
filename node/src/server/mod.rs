//! What a node serves to operators, load balancers and HTTP clients: the admin endpoint, the key-value service and
//! readiness checks.

pub mod admin;
mod cordon;
pub mod dashboard;
pub mod http;
mod http_idle;
pub mod kv;
pub mod local_host;
pub mod overview;
pub mod readiness;
#[doc(hidden)]
pub mod transfer;
pub mod web;

pub use crate::redis::clients as redis;
pub use crate::telemetry::client_places;
#[doc(hidden)]
pub use crate::transport::client_tcp;
pub use crate::transport::client_tls::{Acceptor, CertificateError, HandshakeError, ServerCertificate};
