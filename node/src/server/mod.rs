//! What a node serves to operators, load balancers and HTTP clients: the admin endpoint, the key-value service and
//! readiness checks.

pub mod admin;
mod cordon;
pub mod dashboard;
mod effects;
pub mod http;
mod http_idle;
pub mod local_host;
mod maps;
pub mod overview;
pub mod readiness;
#[cfg(feature = "runtime")]
pub mod redis;
pub(crate) mod refusals;
#[cfg(feature = "runtime")]
#[doc(hidden)]
pub mod transfer;
pub mod web;
#[doc(hidden)]
pub mod work;

#[doc(inline)]
pub use swimring_runtime::telemetry::client_places;
#[cfg(feature = "runtime")]
#[doc(hidden)]
pub use swimring_runtime::transport::client_tcp;
#[cfg(feature = "runtime")]
#[doc(inline)]
pub use swimring_runtime::transport::client_tls::{Acceptor, CertificateError, HandshakeError, ServerCertificate};
#[doc(inline)]
pub use swimring_values::kv;
