//! The majority rule as applications use it.

use std::time::Duration;

use tokio::sync::oneshot;

use super::builder::Builder;
use super::node::Swimring;
use crate::proto::supplement::MajorityReport;
use crate::runtime::gossip::ControlRequest;

/// How long a node that leaves waits until the others can do without its vote.
pub(super) const VOTE_HANDED_OVER_WITHIN: Duration = Duration::from_secs(5);

impl Builder {
    /// Lets at most one side of a partition go on: that with more than half of the members, or with half of them and the oldest one.
    /// Set it at all nodes. Default: both sides go on.
    ///
    /// A node that has reached no majority for 4 s gives up its keys, is not [ready](Swimring::is_ready), runs no timers, and refuses
    /// calls as not executed. The other side takes over after that, so a crash takes about 2 s longer to get over. That side refuses
    /// the keys whose values [may be missing](crate::MapError::MayBeMissing), except to replace them.
    ///
    /// `expected_members` matters only for a new cluster, which begins once more than half of them are there. From then on, the
    /// members count each other as they join and leave, and remember that in their [state directories](Self::state).
    ///
    /// A cluster also stops if most of its members crash at once, until they return or an operator
    /// [resets](Swimring::reset_majority) it. So the rule needs at least three nodes to be of use.
    pub fn majority(mut self, expected_members: usize) -> Self {
        self.majority = Some(expected_members);
        self
    }
}

impl Swimring {
    /// Whether this node has reached a majority of its cluster within the last 4 s. Always true without [`Builder::majority`].
    pub fn has_majority(&self) -> bool {
        let calls = &self.0.calls;
        calls.majority.as_ref().is_none_or(|majority| majority.has_lease(calls.clock.now()))
    }

    /// Lets this node and the members that it reaches go on although they are no majority. Returns false, and changes nothing, if
    /// the node has a majority.
    ///
    /// Use it only if the other members are gone for good. If they still run, both sides serve until they meet again.
    pub async fn reset_majority(&self) -> bool {
        let (answer, is_reset) = oneshot::channel();
        self.ask(ControlRequest::ResetMajority(answer)).await;
        is_reset.await == Ok(true)
    }

    pub(super) fn majority_report(&self) -> Option<MajorityReport> {
        let voters = self.0.calls.majority.as_ref()?.voters();
        Some(MajorityReport { has_majority: self.has_majority(), voters })
    }

    /// Whether the cluster still needs this node's vote.
    pub(super) fn is_needed_as_voter(&self) -> bool {
        self.0.calls.majority.as_ref().is_some_and(|majority| !majority.may_leave())
    }
}
