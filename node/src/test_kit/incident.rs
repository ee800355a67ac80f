//! Incidents: a script says what happens to a cluster, the player carries it out, and the history records what came of
//! it. `swimring-sim` adds a workload and checks. This module is shared with it, and may change in any release.

#![expect(clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "not a part of the released surface")]

pub mod explanation;
pub mod history;
pub mod impact;
pub mod page;
pub mod player;
#[cfg(feature = "runtime")]
pub mod redis;
pub mod script;
pub mod shrink;
pub mod traffic;

pub use super::seeds::{Ending, run_quietly};
pub use super::world::ClientShutdown;
