//! The tokio tasks and threads that carry out the decisions of [`crate::proto`]: gossip, calls, connections and
//! published views.

pub(crate) mod calls;
pub(crate) mod gossip;
pub(crate) mod keeper;
pub(crate) mod liveness_lease;
pub(crate) mod losses;
pub(crate) mod majority;
pub(crate) mod ordered_mutex;
pub(crate) mod publisher;
pub(crate) mod sabotage;
pub mod service;
pub(crate) mod state;
pub mod streaming;

#[doc(hidden)]
pub use crate::compat::runtime::*;
