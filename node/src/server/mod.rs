//! What a node serves to operators, load balancers and HTTP clients: the admin endpoint, the key-value service and
//! readiness checks.

pub mod admin;
pub mod dashboard;
mod effects;
pub mod http;
mod http_idle;
mod jobs;
mod largest;
pub mod local_host;
mod maps;
pub mod overview;
mod published;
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

/// How many clients each listener of this process serves, so that operators hear when connections run out.
pub mod client_places {
    pub use swimring_runtime::telemetry::client_places::open;
}
#[cfg(feature = "runtime")]
#[doc(hidden)]
pub mod client_tcp {
    pub use swimring_runtime::client_sockets::client_tcp::prepare;
}
#[cfg(feature = "runtime")]
#[doc(inline)]
pub use swimring_runtime::client_sockets::client_tls::{Acceptor, CertificateError, HandshakeError, ServerCertificate};
/// The built-in key-value service. The values of a key follow it from one owner to the next, and survive crashes in copies.
pub mod kv {
    pub use swimring_values::kv::{
        ABSENT, BYTES_MAX, Command, ENTRIES_MAX, FOUND, Keys, MISROUTED, MOVED, SERVICE, Store, StoredData,
    };
}
