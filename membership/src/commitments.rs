//! What other members have to respect about a member, whatever its phase. Part of its record.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::membership::scaled_to_cluster;

/// The default is what a record of 0.1.4 or earlier says.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Commitments {
    /// It is joining again, and the tasks of its former keys have not all ended. The next owners have to ask it.
    pub stops_tasks: bool,
    /// Its keys are linearizable. A new member that would end that takes no keys.
    pub follows_epochs: bool,
    /// For how long work in other processes may outlive it. Like all fields after 0.1.5, it is appended to the record separately.
    #[serde(skip)]
    #[doc(hidden)]
    pub base_lease: BaseLease,
    /// How far its graceful shutdown is.
    #[serde(skip)]
    #[doc(hidden)]
    pub stop_stage: StopStage,
}

/// How far a member's graceful shutdown is. It only advances, unless the member revokes a hand-over.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[doc(hidden)]
#[non_exhaustive]
pub enum StopStage {
    /// It has not been told to stop, or runs 0.1.5 or earlier.
    #[default]
    Stays,
    /// It finishes the requests of its clients.
    ServesClients,
    /// Its shards, jobs, effects and actors finish and save.
    EndsTasks,
    /// It needs nothing of other members any more.
    Finished,
}

/// A bound for a member's [liveness lease](crate::Membership::stall_limit) that does not change with the cluster.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[doc(hidden)]
pub struct BaseLease {
    /// In a cluster of up to ten members. 0: unknown.
    ms: u32,
}

impl BaseLease {
    pub(crate) fn new(length: Duration) -> Self {
        Self { ms: length.as_millis().try_into().unwrap_or(u32::MAX) }
    }

    /// The longest lease in a cluster of this size.
    pub fn among(self, members: usize) -> Duration {
        scaled_to_cluster(Duration::from_millis(self.ms.into()), members)
    }
}
