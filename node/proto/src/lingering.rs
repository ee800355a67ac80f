//! What a node does with its keys between the request to stop and its [shutdown](crate::shutdown).
//!
//! It may be killed at any moment, so it hands its values over at once. If all owners stop together, they take their keys back:
//! clients still ask, and no single node has room for all values.

use std::time::Duration;

use swimring_membership::ordered::OrderedSet;
use swimring_membership::{Instant, NodeId, Phase};

use crate::view::View;

/// How long it may take until the other members have seen a node give up its keys.
const SEEN_WITHIN: Duration = Duration::from_millis(500);
/// Nodes that get their signals within this time stop together.
const TOGETHER_WITHIN: Duration = Duration::from_secs(1);

/// A member, and the id of its process.
type Process = (NodeId, u64);

/// The other present members.
#[derive(Debug, Default)]
pub struct Others {
    owners: OrderedSet<Process>,
    draining: OrderedSet<Process>,
}

impl Others {
    pub fn of(view: &View) -> Self {
        let mut others = Self::default();
        for member in view.members().filter(|member| member.state.is_present() && member.record.id() != view.me().node)
        {
            let process = (member.record.id(), member.record.process_id());
            if member.owns() {
                others.owners.insert(process);
            } else if member.record.phase() == Phase::Draining {
                others.draining.insert(process);
            }
        }
        others
    }

    pub fn own_keys(&self) -> bool {
        !self.owners.is_empty()
    }
}

/// What the driver does next.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum LingerStep {
    GiveUpKeys,
    TakeKeysBack,
    /// Others have the values. This cannot be undone.
    GiveUpVote,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
enum Stage {
    #[default]
    Begins,
    HandsOver {
        since: Instant,
    },
    FoundNoOwner {
        at: Instant,
    },
    AwaitsSuccessor,
    Done,
}

/// The state of a node that owned keys when it was told to stop.
#[derive(Debug, Default)]
pub struct Lingering {
    stage: Stage,
    /// The members that stop too. They are no successors, even if they own keys again.
    stopping: OrderedSet<Process>,
}

impl Lingering {
    pub fn poll_step(&mut self, now: Instant, others: &Others, has_leftovers: bool) -> Option<LingerStep> {
        let has_successor = !others.owners.is_subset(&self.stopping);
        let (stage, step) = match self.stage {
            Stage::Begins if !has_successor && others.draining.is_empty() => (Stage::AwaitsSuccessor, None),
            // Even the last owner does so, which tells the others to keep their values.
            Stage::Begins => (Stage::HandsOver { since: now }, Some(LingerStep::GiveUpKeys)),
            Stage::HandsOver { .. } if !has_successor => {
                self.stopping.extend(&others.draining);
                (Stage::FoundNoOwner { at: now }, None)
            }
            Stage::HandsOver { since } if !has_leftovers && now >= since + TOGETHER_WITHIN => {
                (Stage::Done, Some(LingerStep::GiveUpVote))
            }
            Stage::FoundNoOwner { at } if now >= at + SEEN_WITHIN => {
                (Stage::AwaitsSuccessor, Some(LingerStep::TakeKeysBack))
            }
            Stage::AwaitsSuccessor if has_successor => (Stage::HandsOver { since: now }, Some(LingerStep::GiveUpKeys)),
            unchanged => (unchanged, None),
        };
        self.stage = stage;
        step
    }

    /// Whether no member that stays could take the values.
    pub fn lacks_successor(&self) -> bool {
        matches!(self.stage, Stage::FoundNoOwner { .. } | Stage::AwaitsSuccessor)
    }
}

#[cfg(test)]
mod tests {
    use super::LingerStep::{GiveUpKeys, GiveUpVote, TakeKeysBack};
    use super::*;

    #[derive(Default)]
    struct Node {
        lingering: Lingering,
        now: Instant,
        has_leftovers: bool,
    }

    impl Node {
        /// Its steps in the next two seconds.
        fn beside(&mut self, owners: &[u128], draining: &[u128]) -> Vec<LingerStep> {
            let processes = |numbers: &[u128]| numbers.iter().map(|number| (NodeId::from_u128(*number), 1)).collect();
            let others = Others { owners: processes(owners), draining: processes(draining) };
            let times = Vec::from_iter((1..=20).map(|tick| self.now + tick * Duration::from_millis(100)));
            self.now = times[19];
            times.into_iter().filter_map(|now| self.lingering.poll_step(now, &others, self.has_leftovers)).collect()
        }
    }

    #[test]
    fn the_keys_go_at_once_and_the_vote_follows_the_values() {
        let mut node = Node { has_leftovers: true, ..Node::default() };
        assert_eq!(node.beside(&[1], &[2]), [GiveUpKeys]);
        node.has_leftovers = false;
        assert_eq!(node.beside(&[1], &[2]), [GiveUpVote]);
        assert_eq!(node.beside(&[], &[1, 2]), []);
    }

    #[test]
    fn nodes_that_stop_together_serve_their_own_keys_until_a_new_member_takes_them() {
        let mut node = Node::default();
        assert_eq!(node.beside(&[], &[1, 2]), [GiveUpKeys, TakeKeysBack]);
        assert_eq!(node.beside(&[1, 2], &[]), []);
        assert!(node.lingering.lacks_successor());
        assert_eq!(node.beside(&[1, 2, 3], &[]), [GiveUpKeys, GiveUpVote]);
        assert!(!node.lingering.lacks_successor());
    }

    #[test]
    fn the_only_node_keeps_its_keys() {
        let mut node = Node::default();
        assert_eq!(node.beside(&[], &[]), []);
        assert!(node.lingering.lacks_successor());
    }
}
