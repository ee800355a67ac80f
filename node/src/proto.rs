//! The decisions of one node, as values without sockets, clocks or tasks.
//!
//! The runtime and the simulator drive the same types; the docs call either of them the driver. [`control::Control`] is
//! the control plane: membership over its connections. [`view::View`] is what the node publishes, and
//! [`publishing::Publishing`] decides when. [`arcs::Arcs`] tells the holder of state which arcs it won and lost.
//! [`peers::Peers`] manages the connections of one class. [`link::Link`] manages the attempts between two processes, with
//! a [`backlog::Backlog`] of answers and a circuit breaker.

pub use swimring_proto::{
    arcs, backlog, breaker, control, hello, link, outbound_call, peers, publishing, transient_owners, view,
};
#[doc(hidden)]
pub use swimring_proto::{detours, diagnosis, footprint, inbound_call, losses, reach, report, shutdown, survey};

#[doc(hidden)]
pub use crate::compat::proto::{redis, store};
