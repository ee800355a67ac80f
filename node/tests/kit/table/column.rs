//! What the manual promises during one event. Whatever it does not allow here is a fault.

use std::fmt::Debug;
use std::ops::Range;
use std::time::Duration;

use swimring::Swimring;

use super::cluster::Mode;
use super::events::{Event, VICTIM};
use super::requests::Request;
use crate::majority::SECOND;

/// Detection, the lease of 4 s, and a confirmed majority.
const FAILOVER: Duration = Duration::from_secs(6);
/// A planned handover, or the first start of a task.
const HANDOVER: Duration = Duration::from_secs(3);

/// The error is a complaint.
pub(super) type Verdict = Result<(), String>;

/// Complains if there are any `offenders`, and shows the first.
pub(super) fn none<T: Debug>(complaint: &str, offenders: impl IntoIterator<Item = T>) -> Verdict {
    let mut offenders = offenders.into_iter();
    match offenders.next() {
        Some(first) => Err(format!("{complaint}: {first:?}, and {} more", offenders.count())),
        None => Ok(()),
    }
}

pub(super) fn overlap(one: &Range<Duration>, other: &Range<Duration>) -> bool {
    one.start < other.end && other.start < one.end
}

/// One run of an event.
pub(super) struct Column {
    pub(super) event: Event,
    pub(super) mode: Mode,
    pub(super) during: Range<Duration>,
    pub(super) settled_at: Duration,
    /// A node that runs at the end.
    pub(super) node: Swimring,
}

impl Column {
    pub(super) fn is_partition(&self) -> bool {
        matches!(self.event, Event::Partition | Event::RejectingFirewall)
    }

    /// Whether both sides of a partition serve all keys.
    pub(super) fn has_split_brain(&self) -> bool {
        self.is_partition() && self.mode == Mode::Default
    }

    pub(super) fn has_minority(&self) -> bool {
        self.is_partition() && self.mode == Mode::Majority
    }

    /// Whether tasks end without saving, so that what they have begun runs again.
    pub(super) fn drops_tasks(&self) -> bool {
        self.is_partition() || matches!(self.event, Event::Crash | Event::Restore)
    }

    /// Whether each task finds what its predecessor had in memory.
    pub(super) fn keeps_state_of_tasks(&self) -> bool {
        !self.drops_tasks() && self.event != Event::Eviction
    }

    /// From the event until all nodes have settled.
    pub(super) fn disturbance(&self) -> Range<Duration> {
        self.during.start..self.settled_at + SECOND
    }

    pub(super) fn may_fail(&self, request: &Request, needs_store: bool) -> bool {
        let meets = |time: Range<Duration>| overlap(&request.time, &time);
        let meets_failover = meets(self.during.start..self.during.start + FAILOVER);
        match self.event {
            Event::Crash => meets_failover,
            _ if self.has_minority() && request.node == VICTIM => meets(self.disturbance()),
            // A node that is cut off refuses alarms and methods for the keys in its gap.
            _ if self.has_split_brain() && request.node == VICTIM && needs_store => meets(self.disturbance()),
            Event::Partition | Event::RejectingFirewall => meets_failover,
            Event::FullStore => needs_store && meets(self.disturbance()),
            Event::Restore => request.time.start < self.during.end && meets(self.disturbance()),
            Event::RollingDeploy | Event::TwoLeave | Event::StopOfAll | Event::Eviction | Event::Burst => false,
        }
    }

    /// Whether the write of an acknowledged request came too late for the backup.
    pub(super) fn misses_backup(&self, request: &Request) -> bool {
        self.event == Event::Restore && overlap(&request.time, &self.during)
    }

    /// Whether an acknowledged write of a plain value may be gone.
    pub(super) fn may_lose(&self, request: &Request) -> bool {
        self.event == Event::Eviction || self.misses_backup(request)
    }

    /// For how long a task may run nowhere, and a timer be late.
    pub(super) fn longest_pause(&self) -> Duration {
        match self.event {
            Event::Crash | Event::Partition | Event::RejectingFirewall => FAILOVER + HANDOVER,
            Event::StopOfAll | Event::Restore => self.settled_at - self.during.start + HANDOVER,
            Event::RollingDeploy | Event::TwoLeave | Event::FullStore | Event::Eviction | Event::Burst => HANDOVER,
        }
    }
}
