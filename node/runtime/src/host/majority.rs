//! The majority rule as applications use it.

use swimring_proto::majority::RefusedVoters;
use swimring_proto::member_report::MajorityReport;
use swimring_proto::view::View;
use tokio::sync::oneshot;

use super::Host;
use crate::gossip::ControlRequest;

impl Host {
    pub fn has_majority(&self) -> bool {
        self.0.calls.has_majority()
    }

    pub async fn reset_majority(&self) -> bool {
        let epoch_of = |view: &View| Some(view.agreement()?.lists.as_ref()?.epoch());
        let before = epoch_of(&self.view());
        let (answer, is_reset) = oneshot::channel();
        self.ask(ControlRequest::ResetMajority(answer)).await;
        let is_reset = is_reset.await == Ok(true);
        if is_reset && before.is_some() {
            // The operator's next command may give up values, and that covers only the epochs that the store has left.
            self.wait_for(|view| epoch_of(view) != before).await;
        }
        is_reset
    }

    pub(super) fn majority_report(&self) -> Option<MajorityReport> {
        let majority = self.0.calls.majority.as_ref()?;
        let standing = majority.standing();
        Some(MajorityReport {
            has_majority: self.has_majority(),
            voters: standing.voters,
            lacks_vote: !standing.has_vote,
            is_on_probation: standing.is_on_probation,
            expected: Some(majority.expected),
            slow_failover_s: Some(majority.fallback_left().as_secs()).filter(|seconds| *seconds > 0),
        })
    }

    pub(super) fn refused_voters(&self, view: &View) -> Option<RefusedVoters<String>> {
        let name_of = |node| Some(view.member(node)?.record.profile().name.to_string());
        match self.0.calls.majority.as_ref()?.standing().refused? {
            RefusedVoters::Reset(node) => name_of(node).map(RefusedVoters::Reset),
            RefusedVoters::SecondCluster(node) => name_of(node).map(RefusedVoters::SecondCluster),
        }
    }

    /// Whether the cluster still needs this node's vote.
    pub(super) fn is_needed_as_voter(&self) -> bool {
        self.0.calls.majority.as_ref().is_some_and(|majority| !majority.may_leave())
    }
}
