//! The tokio tasks and threads that carry out the decisions of `swimring_proto`: gossip, calls, connections and published views.
//! [`host::Host`] is the handle through which the layers above use them.
//!
//! This package is a part of [`swimring`](https://docs.rs/swimring). Only what that re-exports is stable.
//! `DESIGN.md` in this package has the rules and their reasons.

// Each module has `cfg(unix)`, so that this is the only error on other systems.
#[cfg(not(unix))]
compile_error!("A Swimring node needs Linux or macOS. On Windows, use WSL.");

#[cfg(unix)]
pub mod arcs;
#[cfg(unix)]
pub mod bodies;
#[expect(missing_docs, reason = "only the packages of Swimring use it")]
#[cfg(unix)]
pub mod calls;
#[cfg(all(unix, feature = "clients"))]
pub mod client_sockets;
#[cfg(unix)]
pub mod credentials;
#[doc(hidden)]
#[cfg(unix)]
pub mod development;
#[cfg(unix)]
pub mod failures;
#[cfg(unix)]
mod gossip;
#[expect(missing_docs, reason = "`swimring::Swimring` and `swimring::Builder` document its methods and settings")]
#[cfg(unix)]
pub mod host;
#[cfg(unix)]
pub mod keeper;
#[cfg(unix)]
mod liveness_lease;
#[cfg(unix)]
pub mod lock;
#[cfg(unix)]
pub mod losses;
#[expect(missing_docs, reason = "only the packages of Swimring use it")]
#[cfg(unix)]
pub mod majority;
#[doc(hidden)]
#[cfg(unix)]
pub mod member_state;
#[doc(hidden)]
#[cfg(unix)]
pub mod options;
#[cfg(unix)]
mod ordered_mutex;
#[cfg(unix)]
pub mod os;
#[doc(hidden)]
#[cfg(unix)]
pub mod preparation;
#[cfg(unix)]
pub mod publisher;
#[doc(hidden)]
#[cfg(all(unix, feature = "responses"))]
pub mod responses;
#[cfg(unix)]
pub mod sabotage;
#[cfg(unix)]
pub mod service;
#[cfg(unix)]
pub mod spawning;
#[cfg(unix)]
mod state;
#[cfg(unix)]
pub mod tasks;
#[cfg(unix)]
pub mod telemetry;
#[cfg(unix)]
pub mod transport;
#[cfg(unix)]
pub mod typed;
#[cfg(all(unix, feature = "test-kit"))]
pub mod virtual_time;
#[cfg(unix)]
mod voters_leases;
