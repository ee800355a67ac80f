//! Whether other members may have run this node's tasks, whatever its own views say.

use std::time::Duration;

use swimring_membership::Instant;

/// For how long after it has learnt of its removal a node may still meet members from the other side of a partition.
const REUNITED_WITHIN: Duration = Duration::from_secs(10);

/// Whether other members may have taken over this node's shards.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Liveness {
    /// Numbers the periods for which the node has had its liveness lease without a break. `None`: it has none now, because it was
    /// paused or has lost its majority.
    pub term: Option<u64>,
    /// How often the node has learnt that other members had removed it.
    pub removals: u64,
}

/// What has to happen to all tasks.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(in crate::handover) enum Interruption {
    /// Other members may start them at any moment.
    Abort,
    /// Other members may have run them under higher fences.
    Stop,
}

#[derive(Debug, Default)]
pub(super) struct Tenure {
    pub(super) liveness: Liveness,
    reuniting_until: Instant,
}

impl Tenure {
    /// `meets_more`: the view has a new member with the same work.
    pub(super) fn follow(&mut self, now: Instant, liveness: Liveness, meets_more: bool) -> Option<Interruption> {
        let before = std::mem::replace(&mut self.liveness, liveness);
        let was_removed = liveness.removals != before.removals;
        if was_removed {
            self.reuniting_until = now + REUNITED_WITHIN;
        }
        if liveness.term != before.term {
            return Some(Interruption::Abort);
        }
        (was_removed || meets_more && now < self.reuniting_until).then_some(Interruption::Stop)
    }
}
