//! Splits the arcs of a group by owner, by holders and by verdict. Each epoch does that for all arcs, so it works in bulk.
//!
//! A list and the members of its ring are both sorted by node. So the index of a member is its place in the list.

use swimring_ring::Ring;

use super::Epochs;
use super::evidence::{Evidence, Verdict};
use crate::replica::stored::arcs::{ArcId, Arcs, Division};
use crate::replica::stored::entries::COPIES_MAX;
use crate::replica::stored::positions::Holders;

impl<W> Epochs<W> {
    /// By the index of their present owner. Empty if the ring has no owners.
    pub(super) fn split_by_owner(&self, group: u16, arcs: &Arcs) -> Vec<(u16, Arcs)> {
        let division = self.positions.scheme.division;
        let ring = &*self.chosen.ring;
        debug_assert_eq!(ring.members().len(), self.count_owners(), "a list names each node once");
        let mut owners = Vec::with_capacity(arcs.len());
        owners.extend(arcs.iter().map_while(|number| ring.owner_index(division.start_of(ArcId { group, number }))));
        arcs.split(owners)
    }

    /// By their present holders besides the owner.
    pub(super) fn split_by_holders(&self, group: u16, arcs: &Arcs) -> Vec<(Holders, Arcs)> {
        split_by_holders(&self.chosen.ring, self.chosen.present.copies, group, arcs)
    }

    /// For arcs that this store has at their highest position.
    pub(super) fn split_by_verdict(&self, evidence: &Evidence, group: u16, arcs: &Arcs) -> Vec<(Verdict, Arcs)> {
        if evidence.proves_all() && !arcs.is_empty() {
            return vec![(Verdict::Proven, arcs.clone())];
        }
        let starts = self.positions.scheme.division.starts_of(group, arcs);
        let stamps = Vec::from_iter(arcs.iter().map(|number| self.positions.of(ArcId { group, number }).stamp));
        arcs.split(evidence.verdicts(&starts, &stamps))
    }
}

fn split_by_holders(ring: &Ring, copies: u8, group: u16, arcs: &Arcs) -> Vec<(Holders, Arcs)> {
    let starts = Division(ring.placement().arcs_log2).starts_of(group, arcs);
    let owners = ring.owner_indices(&starts, usize::from(copies) + 1);
    let holders = (0..starts.len()).map(|at| PackedHolders::of(owners.of(at))).collect();
    arcs.split::<PackedHolders>(holders).into_iter().map(|(holders, arcs)| (holders.unpack(), arcs)).collect()
}

/// Sorted [`Holders`] that are compared in one instruction: each is its place plus 1, or 0 for none.
#[derive(Copy, Clone, PartialEq)]
struct PackedHolders([u16; COPIES_MAX]);

impl PackedHolders {
    /// From the indices of the first owners of an arc.
    fn of(owners: &[u16]) -> Self {
        let holder = |rank: usize| owners.get(rank).map_or(0, |link_index| link_index + 1);
        Self([holder(1).min(holder(2)), holder(1).max(holder(2))])
    }

    fn unpack(self) -> Holders {
        self.0.map(|holder| holder.checked_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::{NodeId, Rng};
    use swimring_ring::{Placement, RingMember};

    use super::*;

    #[test]
    fn each_arc_is_in_the_one_part_with_its_holders() {
        let mut rng = Rng::new(1);
        let division = Division(17);
        let all = Arcs::from_iter(0..division.arcs_of_group());
        for nodes in [0, 1, 2, 3, 7] {
            let member = |node| RingMember { id: NodeId::from_u128(node), weight: (node as u16 + 1) % 4, zone: None };
            let ring = Ring::build(Placement { arcs_log2: division.0 }, (0..nodes).map(member));
            let place_of = |id: NodeId| ring.members().iter().position(|member| member.id == id).unwrap() as u16;
            for copies in 0..=COPIES_MAX {
                let group = rng.below(4_096) as u16;
                let holders_of = |number: u16| {
                    let owners = ring.owners(division.start_of(ArcId { group, number }), copies + 1);
                    let mut holders: Holders = std::array::from_fn(|at| Some(place_of(owners.get(at + 1)?.id)));
                    holders.sort_unstable();
                    holders
                };
                assert_eq!(split_by_holders(&ring, copies as u8, group, &all), all.split_by(holders_of).into_vec());
            }
        }
    }
}
