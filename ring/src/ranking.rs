//! The first owners of keys under a ring that need not be built.

use alloc::vec::Vec;

use swimring_membership::NodeId;

use crate::hash::KeyHash;
use crate::ring::bulk::OwnerIndices;
use crate::ring::{Owners, Placement, Ring, RingMember, ZonedOwner};

/// A ring without its table. It is small and quick to make, and each lookup looks at every member.
///
/// A node keeps one to know where keys were under an earlier ring, and one for each service that only some members offer.
#[derive(Clone, Debug)]
pub struct Ranking {
    placement: Placement,
    owners: Owners,
    digest: u128,
}

impl Ring {
    /// The ranking of other members, or of the same ones, with the placement of this ring.
    ///
    /// # Panics
    /// If there are more than 65,535 members.
    pub fn ranking_of(&self, members: impl IntoIterator<Item = RingMember>) -> Ranking {
        Ranking::of(self.placement(), members, &self.owners)
    }
}

impl Ranking {
    fn of(placement: Placement, members: impl IntoIterator<Item = RingMember>, similar: &Owners) -> Self {
        let owners = Owners::of(placement, members, Some(similar));
        let digest = Ring::digest_of(placement, owners.members());
        Self { placement, owners, digest }
    }

    /// The same as [`Ring::ranking_of`]. It is quickest for members that this ranking has.
    ///
    /// # Panics
    /// If there are more than 65,535 members.
    #[must_use]
    pub fn ranking_of(&self, members: impl IntoIterator<Item = RingMember>) -> Self {
        Self::of(self.placement, members, &self.owners)
    }

    /// The same as [`Ring::members`].
    pub fn members(&self) -> &[RingMember] {
        self.owners.members()
    }

    /// The same as [`Ring::digest`].
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// The same as [`Ring::owner`]. `None` if no member has a weight.
    pub fn owner(&self, key: KeyHash) -> Option<NodeId> {
        self.owners.winner(key.arc(self.placement.arcs_log2))
    }

    /// The same as [`Ring::owners`].
    pub fn owners(&self, key: KeyHash, count: usize) -> Vec<ZonedOwner<'_>> {
        self.owners.first(key.arc(self.placement.arcs_log2), count)
    }

    /// The same as [`Ring::owner_indices`].
    pub fn owner_indices(&self, keys: &[KeyHash], count: usize) -> OwnerIndices {
        self.owners.first_of_each(self.placement, keys, count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ranking_names_the_owners_that_its_ring_would() {
        let member = |number: u16| RingMember {
            id: NodeId::from_u128(number.into()),
            weight: number % 3,
            zone: Some(["x", "y"][usize::from(number % 2)].into()),
        };
        let placement = Placement { arcs_log2: 10 };
        let earlier = Ring::build(placement, (0..9).map(member));
        let ranking = Ring::build(placement, (5..12).map(member)).ranking_of((0..9).rev().map(member));
        assert_eq!(ranking.digest(), earlier.digest());
        assert_eq!(ranking.members(), earlier.members());
        for key in (0..1_000_u64).map(|step| KeyHash(step.wrapping_mul(0x9E37_79B9_7F4A_7C15))) {
            assert_eq!(ranking.owners(key, 3), earlier.owners(key, 3));
            assert_eq!(ranking.owner(key), earlier.owner(key).ok());
        }
    }
}
