//! Which voters prevail when two foundings meet: after a reset, or after nodes on empty directories have begun a cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, NodeId};

use super::Majority;
use super::message::Status;
use super::voters::{Edition, Voters};
use crate::epochs::{FoundValues, Lists};

/// Voters refuse a reset once they have had their quorum for so long. Those that return after it meet the other nodes sooner.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(10);

/// For how long a node names the member whose voters it has refused.
const NAMED_FOR: Duration = Duration::from_secs(600);

/// What a node says of its cluster, since 0.1.5.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Stake {
    /// Whether any member is known to have had a value. A node with a lease has heard that from a quorum.
    pub(super) has_values: bool,
    pub(super) is_established: bool,
}

/// A member with other voters, to which this node does not give way.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum RefusedVoters<Member> {
    /// It was reset, although this node's voters had their quorum.
    Reset(Member),
    /// It is in a second cluster, while this node has values of the first one, and no majority.
    SecondCluster(Member),
}

#[derive(Debug, Default)]
pub(super) struct Precedence {
    pub(super) has_values: bool,
    saves: bool,
    established_at: Instant,
    refused: Option<(RefusedVoters<NodeId>, Instant)>,
}

impl Precedence {
    pub(super) fn note_new_quorum(&mut self, since: Instant) {
        self.established_at = since + ESTABLISHED_AFTER;
        self.refused.take_if(|(refused, _)| matches!(refused, RefusedVoters::SecondCluster(_)));
    }

    pub(super) fn refused(&self) -> Option<RefusedVoters<NodeId>> {
        self.refused.map(|(refused, _)| refused)
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.refused.take_if(|(_, at)| *at + NAMED_FOR <= now);
    }
}

/// The voters of one founding, as one of its members knows them.
#[derive(Copy, Clone, Debug)]
struct Side<'a> {
    edition: Edition,
    lists: Option<&'a Lists>,
    has_lease: bool,
    /// `None`: the member runs 0.1.4 or earlier.
    stake: Option<Stake>,
}

impl Side<'_> {
    fn has_values(self) -> bool {
        self.stake.is_some_and(|stake| stake.has_values)
    }

    fn is_empty(self) -> bool {
        self.has_lease && self.stake.is_some_and(|stake| !stake.has_values)
    }

    fn refuses_reset_to(self, other: &Lists) -> bool {
        self.stake.is_some_and(|stake| stake.is_established)
            && self.lists.is_some_and(|own| own.precedes_reset_to(other.epoch()))
    }

    /// `saves`: this side's values are in files, so its absent voters can bring them back.
    fn gives_way_to(self, other: Self, saves: bool) -> bool {
        let is_younger = other.edition > self.edition;
        match (self.lists, other.lists) {
            // Without epochs, the stores merge their values.
            (None, None) => other.has_lease && (is_younger || !self.has_lease),
            // One of the two has been reset.
            (Some(own), Some(theirs)) if own.era() == theirs.era() => {
                other.refuses_reset_to(own) || theirs.epoch() > own.epoch() && !self.refuses_reset_to(theirs)
            }
            _ if self.is_empty() && other.has_values() => true,
            _ if other.is_empty() && self.has_values() => false,
            // Voters without a majority may be left over from a cluster that is gone.
            _ => {
                let may_go_on = self.has_lease || saves && self.has_values();
                other.has_lease && (is_younger || !may_go_on)
            }
        }
    }
}

impl Majority {
    /// Notes that this node saves its values. To be called before the first message, which can come before the store runs.
    pub fn note_saving(&mut self, found: Option<FoundValues>) {
        self.precedence.saves = true;
        // If only the state directories were missing, other voters have continued the values.
        let era = self.state.lists.as_ref().map(Lists::era);
        self.precedence.has_values |=
            found.is_some_and(|found| found.era.zip(era).is_none_or(|(saved, own)| saved == own));
    }

    pub(super) fn stake(&self, now: Instant) -> Stake {
        let is_established = self.has_lease(now) && self.precedence.established_at <= now;
        Stake { has_values: self.precedence.has_values, is_established }
    }

    pub(super) fn is_of_other_founding(&self, status: &Status) -> bool {
        status.edition.zip(self.edition()).is_some_and(|(theirs, own)| !theirs.is_related(own))
    }

    /// Takes later voters of the same founding, and those of another founding that prevails.
    pub(super) fn hear_voters(&mut self, now: Instant, sender: Sender, voters: Voters, lists: Option<Lists>) {
        if !voters.is_valid() {
            return;
        }
        let Some(edition) = self.edition() else { return self.adopt(now, voters, lists) };
        if edition.is_related(voters.edition) {
            if voters.edition > edition {
                self.adopt(now, voters, lists);
            }
            return;
        }
        let own = Side {
            edition,
            lists: self.state.lists.as_ref(),
            has_lease: self.has_lease(now),
            stake: Some(self.stake(now)),
        };
        let theirs =
            Side { edition: voters.edition, lists: lists.as_ref(), has_lease: sender.has_lease, stake: sender.stake };
        if own.gives_way_to(theirs, self.precedence.saves) {
            if !sender.has_lease {
                self.lease_until = self.lease_until.min(now);
            }
            self.precedence.note_new_quorum(now);
            self.adopt(now, voters, lists);
        } else if theirs.has_lease && !own.has_lease && !theirs.gives_way_to(own, true) {
            self.precedence.refused = Some((RefusedVoters::SecondCluster(sender.node), now));
        }
    }

    pub(super) fn hear_stake(&mut self, now: Instant, sender: Sender, status: &Status) {
        if self.is_of_other_founding(status) {
            // A member that was reset can give way before it has ever sent its lists.
            let era = self.state.lists.as_ref().map(Lists::era);
            let is_of_era = status.addendum.settled.is_some_and(|settled| Some(settled.era) == era);
            if is_of_era && status.edition > self.edition() && self.stake(now).is_established {
                self.precedence.refused = Some((RefusedVoters::Reset(sender.node), now));
            }
        } else if let Some(stake) = sender.stake.filter(|_| status.edition.is_some()) {
            self.precedence.has_values |= stake.has_values;
            if stake.is_established && self.has_lease(now) {
                self.precedence.established_at = self.precedence.established_at.min(now);
            }
        } else if status.edition.is_some() {
            // An earlier release does not tell.
            self.precedence.has_values = true;
        }
    }
}

/// The member from which a message comes.
#[derive(Copy, Clone, Debug)]
pub(super) struct Sender {
    pub(super) node: NodeId,
    pub(super) has_lease: bool,
    pub(super) stake: Option<Stake>,
}

#[cfg(test)]
mod tests {
    use swimring_membership::{Instance, Rng};

    use super::*;
    use crate::epochs::{EPOCHS_SKIPPED, List};

    /// With a lease and with values. The higher founding is the older one.
    fn side(founding: u64, lists: &Lists) -> Side<'_> {
        let stake = Some(Stake { has_values: true, is_established: true });
        Side { edition: Edition { founding, number: 0 }, lists: Some(lists), has_lease: true, stake }
    }

    fn prevails(winner: Side<'_>, loser: Side<'_>) -> bool {
        loser.gives_way_to(winner, true) && !winner.gives_way_to(loser, true)
    }

    #[test]
    fn saved_values_count_only_for_the_voters_of_their_own_era() {
        for (era, counts) in [(Some(1), true), (None, true), (Some(2), false)] {
            let mut rule = Majority::new(Instance { node: NodeId::MAX, life: 1 }, Rng::new(1));
            rule.state.lists = Some(Lists::blank(1));
            rule.note_saving(Some(FoundValues { era }));
            assert_eq!(rule.stake(Instant::ORIGIN).has_values, counts);
        }
    }

    #[test]
    fn a_reset_prevails_only_over_voters_that_have_not_kept_their_quorum() {
        let before = Lists::blank(1);
        let after = before.followed_by(List { epoch: EPOCHS_SKIPPED, copies: 0, owners: Vec::new() });
        assert!(prevails(side(1, &before), side(2, &after)));
        let returned = Side { stake: Some(Stake { has_values: true, is_established: false }), ..side(1, &before) };
        assert!(prevails(side(2, &after), returned));
    }

    #[test]
    fn a_cluster_with_values_prevails_over_an_empty_one_of_any_age_even_without_a_majority() {
        let [first, second] = [1, 2].map(Lists::blank);
        for founding in [4, 6] {
            let empty =
                Side { stake: Some(Stake { has_values: false, is_established: true }), ..side(founding, &second) };
            assert!(prevails(Side { has_lease: false, ..side(5, &first) }, empty));
        }
    }

    #[test]
    fn if_both_have_values_the_older_one_waits_for_its_majority_unless_it_saves_nothing() {
        let [first, second] = [1, 2].map(Lists::blank);
        let younger = side(4, &second);
        let waiting = Side { has_lease: false, ..side(5, &first) };
        assert!(!waiting.gives_way_to(younger, true) && !younger.gives_way_to(waiting, true));
        assert!(waiting.gives_way_to(younger, false));
        assert!(prevails(side(5, &first), younger));
    }
}
