//! Owned work: numbered shards, each of which runs at one member.
//!
//! A `Plan` says which shards belong to this node. Before the node starts one, it makes a `Claim`: it asks all members that list
//! the work whether they still run it. [`Worker`] is one node's part in one kind of work, and [`Schedule`] says when a periodic
//! job is due.

pub use self::message::{Answer, Question, SERVICE};
pub use self::schedule::{Next, Schedule};
pub use self::worker::{Command, Liveness, Worker};

mod claim;
mod message;
mod plan;
mod schedule;
mod task;
#[cfg(test)]
mod tests;
mod worker;
