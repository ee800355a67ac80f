//! The members that count for a majority.

use serde::{Deserialize, Serialize};
use swimring_membership::NodeId;

/// Most voters. Further members get their leases from these.
pub(super) const VOTERS_MAX: usize = 256;

/// A node with its state directory.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Voter {
    pub(super) node: NodeId,
    /// A random number of the directory. A node with another one has forgotten its votes, or is a second machine with the same name.
    pub(super) token: u64,
}

/// Names one list of voters.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) struct Edition {
    /// A random number of the first list, from which the later ones follow.
    pub(super) founding: u64,
    /// Rises by one with each change.
    pub(super) number: u64,
}

impl Edition {
    pub(super) fn is_related(self, other: Self) -> bool {
        self.founding == other.founding
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Voters {
    pub(super) edition: Edition,
    /// The oldest first.
    pub(super) members: Vec<Voter>,
}

impl Voters {
    pub(super) fn founded(founding: u64, mut members: Vec<Voter>) -> Self {
        members.truncate(VOTERS_MAX);
        Self { edition: Edition { founding, number: 0 }, members }
    }

    pub(super) fn followed_by(&self, members: Vec<Voter>) -> Self {
        Self { edition: Edition { number: self.edition.number + 1, ..self.edition }, members }
    }

    pub(super) fn is_valid(&self) -> bool {
        (1..=VOTERS_MAX).contains(&self.members.len())
    }

    pub(super) fn has_room_for(&self, voter: Voter) -> bool {
        self.members.len() < VOTERS_MAX && !self.members.contains(&voter)
    }
}

/// Whether those that have answered are more than half of the voters, or half with the oldest. `token_of` has the token of each that has.
pub(super) fn is_quorum(members: &[Voter], token_of: impl Fn(NodeId) -> Option<u64>) -> bool {
    let has_answered = |voter: &Voter| token_of(voter.node) == Some(voter.token);
    let answered = members.iter().filter(|voter| has_answered(voter)).count();
    2 * answered > members.len() || 2 * answered == members.len() && members.first().is_some_and(has_answered)
}
