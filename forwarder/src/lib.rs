//! Gets a call to the owner of its key, and exactly one outcome back: the decisions, without I/O.
//!
//! [`Call`] is the caller's side of one call. [`Admission`] is the owner's side of all calls that other nodes send to it.
//! Both take `(now, input)` and return outputs. Sockets, tasks and handlers are elsewhere; the crate is `no_std`.
//!
//! The guarantee: every call has one outcome by its deadline. A call that is not idempotent never has more than one
//! attempt that may still run. [`Outcome::NotExecuted`] always has proof: either the call was never handed to the
//! transport, or the process that it was sent to refused it.
//!
//! `DESIGN.md` in this package has the rules and their reasons.
#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod admission;
mod budget;
mod call;
mod outcome;
mod pace;
mod window;
pub mod wire;

pub use admission::{Admission, AdmissionStats, Incoming, Limits, Ownership, Permit, Remembered, Running, Verdict};
pub use budget::{Budget, Repeat};
pub use call::{Call, CallConfig, CallSpec, HOPS_MAX, Resolution, Step};
pub use outcome::{NeverSent, NotExecuted, Outcome, Unknown, Unsent, Why};
pub use window::Window;
