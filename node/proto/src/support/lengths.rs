//! How long a member's two leases last.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::leases;

/// In a larger cluster, the lease for keys takes so long for each member. That bounds the poller's rate of messages.
const KEYS_PER_MEMBER: Duration = Duration::from_millis(14);

/// A poll has two lengths for each member, and has to fit into a datagram.
const UNIT: Duration = Duration::from_millis(100);

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Lengths {
    keys: u16,
    tasks: u16,
}

impl Lengths {
    /// For a member that others may remove as soon as its lease for keys has ended.
    pub(super) fn quick(members: usize) -> Self {
        let keys = (KEYS_PER_MEMBER * members as u32).clamp(leases::KEYS, leases::MAJORITY);
        let tasks = (keys + (leases::TASKS - leases::KEYS)).min(leases::MAJORITY);
        Self { keys: in_units(keys), tasks: in_units(tasks) }
    }

    /// For a member that only SWIM may remove.
    pub(super) fn patient(length: Duration) -> Self {
        Self { keys: in_units(length), tasks: in_units(length) }
    }

    pub(super) fn is_quick(self) -> bool {
        self.keys < self.tasks
    }

    pub(super) fn keys(self) -> Duration {
        UNIT * u32::from(self.keys)
    }

    pub(super) fn tasks(self) -> Duration {
        UNIT * u32::from(self.tasks)
    }
}

fn in_units(length: Duration) -> u16 {
    length.as_millis().div_ceil(UNIT.as_millis()).try_into().unwrap_or(u16::MAX)
}

/// A span in a message. Rounded up.
pub(super) fn millis(span: Duration) -> u32 {
    span.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u32::MAX)
}

pub(super) fn span(millis: u32) -> Duration {
    Duration::from_millis(millis.into())
}
