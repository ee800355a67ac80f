//! What a node needs from the part above it that runs shards, jobs and actors.

use std::time::Duration;

use futures_util::future::BoxFuture;
use swimring_membership::{SHARDS_MAX, WORK_MAX};
use swimring_proto::member_report::MemberReport;

use crate::host::Host;

/// The longest name of work, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// Runs the tasks that belong to a node. The steps of its shutdown end them.
pub trait Tasks: Send + Sync {
    /// The node runs, and has not joined yet.
    fn start(&self, host: &Host);

    /// Adds the shards, the jobs and the actors to the node's report.
    fn add_to<'a>(&'a self, host: &'a Host, report: &'a mut MemberReport) -> BoxFuture<'a, ()>;

    /// Whether an actor still runs for a key.
    fn has_key_tasks(&self) -> bool;

    /// Stops shards and jobs permanently.
    fn withdraw_offers(&self);

    /// Ends the actors that no other member would take over. The others end when their keys move.
    fn withdraw_last_actors(&self);

    /// Ends all actors.
    fn withdraw_actors(&self);

    /// Whether a node that leaves still runs shards, jobs, or actors that it has told to end.
    fn has_ending_tasks(&self) -> bool;

    /// Whether a node that leaves has no more tasks.
    fn is_finished(&self) -> bool;

    /// Whether members of an earlier release need this node's vote until their actors have saved.
    fn await_unannounced_saves(&self) -> bool;

    /// So much is left of a shutdown that may take `grace`.
    fn note_time_left(&self, left: Duration, grace: Duration);

    /// Aborts all tasks.
    fn cut_off(&self);

    /// How many actors would lose their state if they were aborted now.
    fn count_running_actors(&self) -> usize;

    /// How many actors have failed or were dropped since the node began to give up its keys.
    fn count_unsaved_actors(&self) -> usize;

    /// The node takes keys again, so those actors do not belong to a later departure.
    fn forget_unsaved_actors(&self);
}

/// Why a node cannot offer work.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidWork {
    /// The name is empty, too long, or has other characters than are allowed.
    #[error(
        "{0:?} is not a name for work: it needs 1 to {NAME_BYTES_MAX} ASCII letters, digits or characters of \"-_.:\""
    )]
    Name(String),
    /// The number of shards is out of range.
    #[error("work has 1 to {SHARDS_MAX} shards, not {0}")]
    Shards(u32),
    /// The period of a job is shorter than a millisecond.
    #[error("the job {0:?} needs a period of at least a millisecond")]
    Period(String),
    /// The node offers work or a job with this name already.
    #[error("this node offers {0:?} already: each kind of work and each job needs a name of its own")]
    Taken(String),
    /// A setting of an `Actor` is out of range.
    #[error("the tasks of {0:?} need {1}")]
    Live(String, String),
    /// The node has reached its limit.
    #[error("a node can offer at most {WORK_MAX} kinds of work and jobs")]
    TooMany,
}
