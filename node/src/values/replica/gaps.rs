//! For which keys values may be missing, because their owner and all nodes with their copies were lost at once.
//!
//! A store remembers the rings since all values last had their copies, and the members that it has lost since. A key is in a *gap* if
//! all its nodes in one of these rings are lost. The [barrier](super::barrier) says when the copies exist again, and when members that
//! have returned have handed over what they had.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, NodeId};
use swimring_ring::{KeyHash, Ranking, Ring, RingMember};

/// A gap is given up after this time. It outlasts a partition over a long weekend.
const LASTS: Duration = Duration::from_secs(7 * 86_400);
/// Most outages that are remembered. The one with the fewest lost members goes first.
const OUTAGES_MAX: usize = 32;
/// Most rings of one outage: the first, and the latest.
const RINGS_MAX: usize = 16;

/// The members that were lost together, and where values were until then.
#[derive(Debug)]
struct Outage {
    /// The last ring under which all values had their copies, and the later ones. Never empty.
    rings: Vec<Ranking>,
    /// The lost members, with their names.
    lost: BTreeMap<NodeId, String>,
    /// Whether the remaining values have their copies again. Until then, further losses add to this outage.
    is_over: bool,
    /// When it is given up.
    ends: Instant,
}

/// An [`Outage`] in a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct ToldOutage {
    /// The members of each ring: id, weight and zone.
    rings: Vec<Vec<(NodeId, u16, Option<String>)>>,
    lost: BTreeMap<NodeId, String>,
    is_over: bool,
    /// A duration, because clocks differ.
    ends_in_s: u64,
}

/// The outages that a store knows of.
#[derive(Debug, Default)]
pub(super) struct Gaps(Vec<Outage>);

impl Outage {
    fn add_ring(&mut self, ranking: Ranking) {
        if self.rings.iter().all(|known| known.digest() != ranking.digest()) {
            self.rings.push(ranking);
        }
        if self.rings.len() > RINGS_MAX {
            self.rings.remove(1);
        }
    }

    /// Whether a value at `place` with so many copies was at lost members only.
    fn covers(&self, place: KeyHash, copies: u8) -> bool {
        let is_lost_under = |ring: &Ranking| {
            let has_too_few = self.lost.len() <= copies.into() && self.lost.len() < owners(ring).count();
            !has_too_few
                && ring.owners(place, usize::from(copies) + 1).iter().all(|owner| self.lost.contains_key(&owner.id))
        };
        !self.lost.is_empty() && self.rings.iter().any(is_lost_under)
    }

    /// Whether it [covers](Self::covers) any place.
    fn covers_any(&self, copies: u8) -> bool {
        let nodes_of_a_value = usize::from(copies) + 1;
        self.rings.iter().any(|ring| {
            let all: Vec<&RingMember> = owners(ring).collect();
            let lost: Vec<&RingMember> = owners(ring).filter(|member| self.lost.contains_key(&member.id)).collect();
            // The nodes of a value are in as many zones as they can be.
            lost.len() >= nodes_of_a_value.min(all.len())
                && count_zones(&lost) >= nodes_of_a_value.min(count_zones(&all))
        })
    }
}

fn owners(ring: &Ranking) -> impl Iterator<Item = &RingMember> {
    ring.members().iter().filter(|member| member.weight > 0)
}

fn count_zones(members: &[&RingMember]) -> usize {
    members.iter().map(|member| &member.zone).collect::<BTreeSet<_>>().len()
}

impl Gaps {
    /// Whether any member is lost. If not, there is no gap.
    pub(super) fn has_losses(&self) -> bool {
        self.0.iter().any(|outage| !outage.lost.is_empty())
    }

    /// Whether a value at `place` with so many copies may be missing.
    pub(super) fn cover(&self, place: KeyHash, copies: u8) -> bool {
        self.0.iter().any(|outage| outage.covers(place, copies))
    }

    /// The names of the members whose return would close the gaps of values with so many copies: all gaps, or that of one place.
    pub(super) fn awaited(&self, place: Option<KeyHash>, copies: u8) -> BTreeSet<String> {
        let is_open =
            |outage: &&Outage| place.map_or_else(|| outage.covers_any(copies), |place| outage.covers(place, copies));
        self.0.iter().filter(is_open).flat_map(|outage| outage.lost.values().cloned()).collect()
    }

    fn ongoing(&mut self) -> impl Iterator<Item = &mut Outage> {
        self.0.iter_mut().filter(|outage| !outage.is_over)
    }

    /// Notes that values now move to the owners of this ring.
    pub(super) fn note_ring(&mut self, now: Instant, ring: &Ring) {
        let ranking = ring.ranking_of(ring.members().iter().cloned());
        if owners(&ranking).next().is_none() {
            return;
        }
        for outage in self.ongoing() {
            outage.add_ring(ranking.clone());
        }
        if self.ongoing().next().is_none() {
            self.0.push(Outage { rings: vec![ranking], lost: BTreeMap::new(), is_over: false, ends: now });
        }
    }

    /// Notes that a process is gone, and has not handed over its values.
    pub(super) fn note_lost(&mut self, now: Instant, node: NodeId, name: &str) {
        for outage in self.ongoing() {
            outage.lost.insert(node, name.into());
            outage.ends = now + LASTS;
        }
    }

    /// Notes that all values are where this ring wants them, including those that the members which `are_back` had.
    pub(super) fn note_restored(&mut self, now: Instant, ring: &Ring, are_back: impl Fn(NodeId) -> bool) {
        for mut outage in std::mem::take(&mut self.0) {
            outage.is_over = true;
            outage.lost.retain(|node, _| !are_back(*node));
            if !outage.lost.is_empty() {
                self.add(outage);
            }
        }
        self.note_ring(now, ring);
    }

    /// Takes the values of all lost members for lost, or only of those whose outage has ended by a time.
    pub(super) fn give_up(&mut self, ended_by: Option<Instant>) {
        for outage in self.0.iter_mut().filter(|outage| ended_by.is_none_or(|now| outage.ends <= now)) {
            outage.lost.clear();
        }
        self.0.retain(|outage| !outage.is_over || !outage.lost.is_empty());
    }

    /// Outages that began under the same ring are one, as different nodes saw it.
    fn add(&mut self, new: Outage) {
        let is_same =
            |known: &&mut Outage| known.is_over == new.is_over && known.rings[0].digest() == new.rings[0].digest();
        let Some(known) = self.0.iter_mut().find(is_same) else {
            self.0.push(new);
            return self.limit();
        };
        for ring in new.rings {
            known.add_ring(ring);
        }
        known.lost.extend(new.lost);
        known.ends = known.ends.max(new.ends);
    }

    fn limit(&mut self) {
        let least = |index: &usize| (!self.0[*index].is_over, self.0[*index].lost.len(), self.0[*index].ends);
        if let Some(index) = (0..self.0.len()).min_by_key(least).filter(|_| self.0.len() > OUTAGES_MAX) {
            self.0.remove(index);
        }
    }

    /// What to tell other stores.
    pub(super) fn told(&self, now: Instant) -> Vec<ToldOutage> {
        let members = |ring: &Ranking| {
            ring.members().iter().map(|member| (member.id, member.weight, member.zone.clone())).collect()
        };
        let tell = |outage: &Outage| ToldOutage {
            rings: outage.rings.iter().map(members).collect(),
            lost: outage.lost.clone(),
            is_over: outage.is_over,
            ends_in_s: outage.ends.since(now).as_secs(),
        };
        self.0.iter().filter(|outage| !outage.lost.is_empty()).map(tell).collect()
    }

    /// Learns of the outages that another store has seen. `ring` is the present one.
    pub(super) fn hear(&mut self, now: Instant, ring: &Ring, told: Vec<ToldOutage>) {
        let ranking = |members: Vec<(NodeId, u16, Option<String>)>| {
            let members = members.into_iter().take(u16::MAX.into());
            ring.ranking_of(members.map(|(id, weight, zone)| RingMember { id, weight, zone }))
        };
        for ToldOutage { rings, lost, is_over, ends_in_s } in told {
            let rankings = rings.into_iter().take(RINGS_MAX).map(ranking);
            let rings: Vec<Ranking> = rankings.filter(|ring| owners(ring).next().is_some()).collect();
            let ends = now + Duration::from_secs(ends_in_s).min(LASTS);
            if !rings.is_empty() {
                self.add(Outage { rings, lost, is_over, ends });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use swimring_ring::Placement;

    use super::*;

    const NOW: Instant = Instant::ORIGIN;

    fn id(name: char) -> NodeId {
        NodeId::from_u128(name.into())
    }

    /// Capital letters are in another zone.
    fn ring(names: &str) -> Ring {
        let member =
            |name: char| RingMember { id: id(name), weight: 1, zone: name.is_uppercase().then(|| "far".into()) };
        Ring::build(Placement { arcs_log2: 8 }, names.chars().map(member))
    }

    fn places() -> impl Iterator<Item = KeyHash> {
        (0..256).map(|arc| KeyHash(arc << 56))
    }

    /// The gaps of a node in the cluster `names` that loses these members, one right after the other.
    fn after_losing(names: &str, lost: &str) -> Gaps {
        let mut gaps = Gaps::default();
        gaps.note_ring(NOW, &ring(names));
        let mut left = names.to_owned();
        for name in lost.chars() {
            left.retain(|other| other != name);
            gaps.note_lost(NOW, id(name), &name.to_string());
            gaps.note_ring(NOW, &ring(&left));
        }
        gaps
    }

    fn awaited(gaps: &Gaps, copies: u8) -> String {
        let awaited = gaps.awaited(None, copies);
        assert_eq!(places().any(|place| gaps.cover(place, copies)), !awaited.is_empty());
        awaited.into_iter().collect()
    }

    #[test]
    fn a_key_is_in_a_gap_if_its_owner_and_its_copies_are_lost() {
        let gaps = after_losing("abcde", "de");
        let before = ring("abcde");
        for place in places() {
            let is_lost = before.owners(place, 2).iter().all(|owner| [id('d'), id('e')].contains(&owner.id));
            assert_eq!(gaps.cover(place, 1), is_lost);
        }
        assert_eq!([0, 1, 2].map(|copies| awaited(&gaps, copies)), ["de", "de", ""]);
    }

    #[test]
    fn the_loss_of_a_zone_leaves_no_gap() {
        assert_eq!(awaited(&after_losing("abCD", "CD"), 1), "");
        assert_eq!(awaited(&after_losing("abCD", "bD"), 1), "Db");
    }

    #[test]
    fn losses_do_not_add_up_once_the_copies_exist_again() {
        let mut gaps = after_losing("abc", "c");
        gaps.note_restored(NOW, &ring("ab"), |node| node != id('c'));
        gaps.note_lost(NOW, id('b'), "b");
        assert_eq!([0, 1].map(|copies| awaited(&gaps, copies)), ["bc", ""]);
    }

    #[test]
    fn the_only_owner_takes_its_values_along_until_a_joiner_has_copies() {
        let mut gaps = after_losing("a", "");
        gaps.note_ring(NOW, &ring("ab"));
        gaps.note_lost(NOW, id('a'), "a");
        assert!(places().all(|place| gaps.cover(place, 1)));
    }

    #[test]
    fn a_gap_lasts_until_a_member_has_returned_or_it_is_given_up() {
        let lone = || {
            let mut gaps = after_losing("abc", "bc");
            gaps.note_restored(NOW, &ring("a"), |node| node == id('a'));
            gaps
        };
        let mut gaps = lone();
        gaps.note_ring(NOW, &ring("ab"));
        assert_eq!(awaited(&gaps, 1), "bc", "b has not handed over its values yet");
        gaps.note_restored(NOW, &ring("ab"), |node| node != id('c'));
        assert_eq!(awaited(&gaps, 1), "");

        for (ended_by, left) in [(Some(NOW + LASTS / 2), "bc"), (Some(NOW + LASTS), ""), (None, "")] {
            let mut gaps = lone();
            gaps.give_up(ended_by);
            assert_eq!(awaited(&gaps, 1), left);
        }
    }

    #[test]
    fn a_joiner_learns_the_gaps_of_rings_that_it_has_not_seen() {
        let gaps = after_losing("abc", "bc");
        let mut joiner = after_losing("aj", "");
        for _ in 0..2 {
            joiner.hear(NOW, &ring("aj"), gaps.told(NOW));
        }
        assert!(places().all(|place| joiner.cover(place, 1) == gaps.cover(place, 1)));
        assert_eq!(joiner.told(NOW), gaps.told(NOW));
    }
}
