//! Owned work: numbered shards, each of which runs at one member.
//!
//! A `Plan` says which shards belong to this node. Before the node starts one, it makes a `Claim`: it asks all members that list
//! the work whether they still run it. [`Worker`] is one node's part in one kind of work.
//! [`keys`] has the same handover for a task for each key.

pub use self::fences::fence_at;
pub use self::message::{Answer, Question, SERVICE};
pub use self::plan::{owners_of_shards, shard_of};
pub use self::task::Progress;
pub use self::tenure::Liveness;
pub use self::worker::{Command, Worker};

mod claim;
mod confirmation;
mod fences;
pub mod keys;
pub mod mailbox;
mod message;
mod orphans;
mod plan;
mod standing_back;
mod task;
mod tenure;
#[cfg(test)]
mod tests;
mod worker;
