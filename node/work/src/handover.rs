//! The decisions about owned work, without I/O: numbered shards, each of which runs at one member.
//!
//! A `Plan` says which shards belong to this node. Before the node starts one, it makes a `Claim`: it asks all members that list
//! the work whether they still run it. [`Worker`] is one node's part in one kind of work.
//! [`keys`] has the same handover for a task for each key. For both, `Takeover` says how long the node waits for members that
//! it cannot ask.

pub use self::message::{Answer, Question, SERVICE};
pub use self::plan::{owners_of_shards, shard_of};
pub use self::takeover::Liveness;
pub use self::task::Progress;
pub use self::worker::{Command, Worker};

mod claim;
pub mod keys;
pub mod mailbox;
mod message;
mod plan;
mod standing_back;
mod takeover;
mod task;
#[cfg(test)]
mod tests;
mod worker;
