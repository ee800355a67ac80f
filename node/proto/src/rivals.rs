//! The voters that may still serve their keys and run their work when this node gains a majority. If a partition has
//! just moved, or this node has restarted in one, they have a lease from the majority before.

use swimring_membership::{Instant, Membership, NodeId, State};

use crate::leases::RIVALS_END_WITHIN;
use crate::majority::Majority;

/// What a view says about rivals.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Rivalry {
    None,
    /// The node finds out when it gains a majority.
    Unknown,
    /// An absent voter may have a lease until then.
    Until(Instant),
}

#[derive(Debug, Default)]
pub(crate) struct Rivals {
    has_majority: bool,
    /// Without the majority rule, a node neither has nor lacks one.
    lacks_majority: bool,
    /// Whether this node has ever lost its majority. A voter that has left may have returned meanwhile.
    was_cut_off: bool,
    nodes: Vec<NodeId>,
    until: Instant,
}

impl Rivals {
    pub(crate) fn follow(&mut self, now: Instant, majority: &Majority, membership: &Membership) {
        let state_of = |node: &NodeId| membership.member(*node).map(|member| member.state);
        let has_majority = majority.lease_until().is_some_and(|until| now < until);
        self.lacks_majority = !has_majority && majority.lease_until().is_some();
        let had_majority = std::mem::replace(&mut self.has_majority, has_majority);
        self.was_cut_off |= had_majority && !has_majority;
        if has_majority && !had_majority {
            // After a restart, it has its view from members that may have been cut off.
            let may_have_missed_return = self.was_cut_off || !majority.is_newcomer();
            let may_run = |voter: &NodeId| may_have_missed_return || state_of(voter) != Some(State::Left);
            self.nodes = majority.voters().filter(may_run).collect();
            self.until = now + RIVALS_END_WITHIN;
        }
        // A rival that is alive again is asked for its work like any member.
        self.nodes.retain(|rival| now < self.until && state_of(rival) != Some(State::Alive));
    }

    /// When their leases have ended. `None` if there is no rival.
    pub(crate) fn until(&self) -> Option<Instant> {
        (!self.nodes.is_empty()).then_some(self.until)
    }

    pub(crate) fn rivalry(&self) -> Rivalry {
        match self.until() {
            Some(lease_ends) => Rivalry::Until(lease_ends),
            None if self.lacks_majority => Rivalry::Unknown,
            None => Rivalry::None,
        }
    }
}
