//! What a member that gossips, but serves no calls, says of itself. Part of its record.

use serde::{Deserialize, Serialize};

/// Why a member serves no calls.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Fault {
    /// The application blocks all workers of its runtime.
    StuckRuntime,
    /// Its packets for calls do not reach most members, or theirs do not reach it.
    BlockedPort,
}

/// A fault that a member has found in itself.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Impairment {
    /// What it has found.
    pub fault: Fault,
    /// Whether the others shall take its keys, values and shards, as if it had crashed.
    pub is_ejected: bool,
}

impl Impairment {
    /// An impairment with these fields.
    pub fn new(fault: Fault, is_ejected: bool) -> Self {
        Self { fault, is_ejected }
    }
}
