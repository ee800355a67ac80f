//! The tokio tasks and threads that carry out the decisions of `swimring_proto`: gossip, calls, connections and published views.
//! [`host::Host`] is the handle through which the layers above use them.
//!
//! This package is a part of [`swimring`](https://docs.rs/swimring), and has no stable interface of its own.
//! `DESIGN.md` in this package has the rules and their reasons.

pub mod arcs;
pub mod bodies;
#[expect(missing_docs, reason = "only the packages of Swimring use it")]
pub mod calls;
mod gossip;
#[expect(missing_docs, reason = "`swimring::Swimring` and `swimring::Builder` document its methods and settings")]
pub mod host;
pub mod keeper;
mod liveness_lease;
pub mod losses;
#[expect(missing_docs, reason = "only the packages of Swimring use it")]
pub mod majority;
#[doc(hidden)]
pub mod options;
mod ordered_mutex;
pub mod publisher;
pub mod sabotage;
pub mod service;
mod state;
pub mod telemetry;
pub mod transport;
pub mod typed;
#[expect(missing_docs, reason = "only the packages of Swimring use it")]
pub mod work;
