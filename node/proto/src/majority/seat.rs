//! Which answers make a quorum for [support](crate::support), also while the voters change.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swimring_membership::NodeId;

use super::Majority;
use super::voters::{Edition, Voter};

/// What a node knows of the voters, and which of them it is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Seat {
    token: u64,
    edition: Option<Edition>,
    /// See [`Majority::digest_of_voters`].
    digest: u64,
    /// The other voters that it has accepted for the next edition. They may have been chosen.
    accepted: Option<Vec<Voter>>,
}

impl Majority {
    pub(crate) fn seat(&self) -> Seat {
        Seat {
            token: self.state.token,
            edition: self.edition(),
            digest: self.digest_of_voters(),
            accepted: self.accepted_change().map(<[Voter]>::to_vec),
        }
    }

    /// Equal for editions with the same voters. Most editions change only the owners of values.
    pub(crate) fn digest_of_voters(&self) -> u64 {
        let members = self.state.voters.iter().flat_map(|voters| &voters.members);
        members.fold(0, |digest: u64, voter| digest.rotate_left(5) ^ voter.token)
    }

    fn accepted_change(&self) -> Option<&[Voter]> {
        let (_, accepted) = self.state.vote.accepted.as_ref()?;
        (*accepted != self.state.voters.as_ref()?.members).then_some(accepted)
    }

    /// The voters that stay in the change which this node has accepted. `None` if there is no such change.
    pub(crate) fn staying_voters(&self) -> Option<Vec<NodeId>> {
        let accepted = self.accepted_change()?;
        Some(self.voters().filter(|node| accepted.iter().any(|voter| voter.node == *node)).collect())
    }

    /// Whether a node has no voters of another founding.
    pub(crate) fn is_related(&self, seat: &Seat) -> bool {
        seat.edition.zip(self.edition()).is_none_or(|(theirs, own)| theirs.is_related(own))
    }

    /// Whether a node knows of voters that have replaced those of this node.
    pub(crate) fn is_outdated_by(&self, seat: &Seat) -> bool {
        self.is_related(seat) && seat.edition > self.edition() && seat.digest != self.digest_of_voters()
    }

    /// Whether these nodes are a quorum of the voters, and of each list that may have been chosen after them.
    pub(crate) fn is_quorum_of<'a>(&self, seats: impl Iterator<Item = (NodeId, &'a Seat)>) -> bool {
        let Some(voters) = &self.state.voters else { return false };
        let counts = |seat: &Seat| self.is_related(seat) && !self.is_outdated_by(seat);
        let seats: BTreeMap<NodeId, &Seat> = seats.filter(|(_, seat)| counts(seat)).collect();
        let is_quorum = |members: &[Voter]| self.is_quorum_by(members, |node| Some(seats.get(&node)?.token));
        let current = seats.values().filter(|seat| seat.edition >= Some(voters.edition));
        is_quorum(&voters.members) && current.filter_map(|seat| seat.accepted.as_deref()).all(is_quorum)
    }
}

/// For tests of what builds on the voters. A voter's token is the low half of its id.
#[cfg(test)]
impl Majority {
    fn as_voters(nodes: &[NodeId]) -> Vec<Voter> {
        nodes.iter().map(|node| Voter { node: *node, token: node.to_u128() as u64 }).collect()
    }

    pub(crate) fn pretend_chosen(&mut self, number: u64, nodes: &[NodeId]) {
        let edition = Edition { founding: 1, number };
        self.state.token = self.me.to_u128() as u64;
        self.state.voters = Some(super::Voters { edition, members: Self::as_voters(nodes) });
    }

    pub(crate) fn pretend_accepted(&mut self, nodes: &[NodeId]) {
        self.state.vote.accepted = Some((super::paxos::Ballot::default(), Self::as_voters(nodes)));
    }

    pub(crate) fn pretend_answered(&mut self, now: swimring_membership::Instant, node: NodeId, agrees: bool) {
        let status =
            super::Status { token: 0, edition: None, is_leaving: false, vote: None, addendum: Default::default() };
        self.heard.insert(node, super::LastAnswer { asked: now, status, agrees });
    }

    pub(crate) fn pretend_confirmed(&mut self, now: swimring_membership::Instant) {
        self.lease_until = now + super::LEASE;
        self.agreed_at = now;
    }
}
