//! The decisions of one node, as values without sockets, clocks or tasks.
//!
//! The runtime and the simulator drive the same types; the docs call either of them the driver. [`control::Control`] is
//! the control plane: membership over its connections. [`view::View`] is what the node publishes, and
//! [`publishing::Publishing`] decides when. [`arcs::Arcs`] tells the holder of state which arcs it won and lost.
//! [`peers::Peers`] manages the connections of one class. [`link::Link`] manages the attempts between two processes, with
//! a [`backlog::Backlog`] of answers and a circuit breaker.
//!
//! This package is a part of [`swimring`](https://docs.rs/swimring). Only what that re-exports is stable.
//! `DESIGN.md` in this package has the rules and their reasons.

#[doc(hidden)]
pub mod affiliation;
pub mod arcs;
pub mod backlog;
pub mod breaker;
#[doc(hidden)]
pub mod bursts;
#[doc(hidden)]
pub mod capacity;
#[doc(hidden)]
pub mod compat;
pub mod control;
#[doc(hidden)]
pub mod detours;
#[doc(hidden)]
pub mod ejection;
#[doc(hidden)]
pub mod eligibility;
mod envelope;
#[doc(hidden)]
pub mod epochs;
#[doc(hidden)]
pub mod fences;
#[doc(hidden)]
pub mod footprint;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
#[doc(hidden)]
pub mod guessed_address;
pub mod hello;
#[doc(hidden)]
pub mod inbound_call;
pub mod jobs;
#[doc(hidden)]
pub mod leases;
pub mod link;
#[doc(hidden)]
pub mod load;
#[doc(hidden)]
pub mod losses;
#[doc(hidden)]
pub mod majority;
#[doc(hidden)]
pub mod member_report;
#[doc(hidden)]
pub mod member_state;
pub mod outbound_call;
pub mod peers;
pub mod publishing;
#[doc(hidden)]
pub mod reach;
#[doc(hidden)]
pub mod rebalancing;
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod requests;
#[doc(hidden)]
pub mod response_times;
#[doc(hidden)]
pub mod rivals;
#[doc(hidden)]
pub mod shutdown;
#[doc(hidden)]
pub mod support;
#[doc(hidden)]
pub mod survey;
#[cfg(test)]
mod testing;
#[doc(hidden)]
pub mod timebase;
pub mod transient_owners;
pub mod view;
#[doc(hidden)]
pub mod waits;
#[doc(hidden)]
pub mod winding_down;
#[doc(hidden)]
pub mod wording;
