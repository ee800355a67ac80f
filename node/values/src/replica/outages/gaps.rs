//! For which keys values may be missing, because their owner and all nodes with their copies were lost at once.
//!
//! A store remembers the rings since all values last had their copies, and the members that it has lost since. A key is in a *gap* if
//! all its nodes in one of these rings are lost. The barrier says when the copies exist again, and when members that
//! have returned have handed over what they had.
//!
//! A store that has had no room for some replicas of an owner does not count as their holder. It alone knows that, and it is the
//! next owner of those keys.

mod reports;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instance, Instant, NodeId};
use swimring_proto::report::DeathImpact;
use swimring_ring::{KeyHash, Ranking, Ring, RingMember};

pub(crate) use self::reports::OutageReport;
use super::silent_seeds::SilentSeeds;
use crate::replica::stored::entries::COPIES_MAX;

/// A gap is given up after this time. It outlasts a partition over a long weekend.
pub(super) const LASTS: Duration = Duration::from_secs(7 * 86_400);
/// Most outages that are remembered. The one with the fewest lost members goes first.
const OUTAGES_MAX: usize = 32;
/// Most rings of one outage: the first, and the latest.
const RINGS_MAX: usize = 16;

/// A member that has gone without handing over its values.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Lost {
    pub(crate) name: String,
    /// The id of its process. 0: only its saved files are known.
    pub(crate) life: u64,
    /// The HLC time at which it was last heard.
    pub(crate) heard_at: u64,
}

impl Lost {
    /// Whether the store that has lost this process had just started, and had no time yet.
    pub(crate) fn was_never_heard(&self) -> bool {
        self.life != 0 && self.heard_at == 0
    }

    /// Adds another report of the same member. Of two processes, the earlier one had the values.
    fn add(&mut self, other: Self) {
        if other.life == self.life {
            self.heard_at = self.heard_at.max(other.heard_at);
        } else if self.was_never_heard() || other.heard_at < self.heard_at && !other.was_never_heard() {
            *self = other;
        }
    }
}

/// What has become of a lost member.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Return {
    /// It is away, or lacks the files that it has saved.
    Awaited,
    /// It has restarted and saves nothing, so it will never bring its values.
    Empty,
    /// It has handed over what it had saved. Another lost member may have the writes of its last second.
    WithFiles,
    /// It has handed over what it had.
    WithValues,
}

/// The members that were lost together, and where values were until then.
#[derive(Debug)]
struct Outage {
    /// The last ring under which all values had their copies, and the later ones. Never empty.
    rings: Vec<Ranking>,
    lost: BTreeMap<NodeId, Lost>,
    /// Those of them whose replicas this store had refused.
    without_replicas: BTreeSet<NodeId>,
    /// Whether the remaining values have their copies again. Until then, further losses add to this outage.
    is_over: bool,
    /// When it is given up.
    ends: Instant,
}

/// A gap that has ended without its values.
#[derive(Debug)]
pub(super) struct EndedGap {
    pub(super) members: BTreeMap<NodeId, Lost>,
    /// Values with up to so many copies were in it.
    pub(super) copies_max: u8,
}

/// The outages that a store knows of.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    outages: Vec<Outage>,
    ended: Vec<EndedGap>,
    /// The owners whose replicas this store has refused since all values last had theirs.
    refused: BTreeSet<NodeId>,
    pub(crate) silent_seeds: SilentSeeds,
}

impl Outage {
    fn add_lost(&mut self, node: NodeId, lost: Lost) {
        match self.lost.get_mut(&node) {
            Some(known) => known.add(lost),
            None => _ = self.lost.insert(node, lost),
        }
    }

    fn add_ring(&mut self, ranking: Ranking) {
        if self.rings.iter().all(|known| known.digest() != ranking.digest()) {
            self.rings.push(ranking);
        }
        if self.rings.len() > RINGS_MAX {
            self.rings.remove(1);
        }
    }

    /// Whether a value at `key_hash` with so many copies was at lost members only.
    fn covers(&self, key_hash: KeyHash, copies: u8) -> bool {
        let is_lost_under = |ring: &Ranking| {
            let has_too_few = self.lost.len() <= copies.into() && self.lost.len() < owners(ring).count();
            !has_too_few
                && ring.owners(key_hash, usize::from(copies) + 1).iter().all(|owner| self.lost.contains_key(&owner.id))
        };
        let was_only_at_owner = |ring: &Ranking| {
            ring.owners(key_hash, 1).iter().any(|owner| self.lost_without_replicas().any(|node| node == owner.id))
        };
        !self.lost.is_empty() && self.rings.iter().any(is_lost_under)
            || !self.without_replicas.is_empty() && self.rings.iter().any(was_only_at_owner)
    }

    fn lost_without_replicas(&self) -> impl Iterator<Item = NodeId> {
        self.without_replicas.iter().copied().filter(|node| self.lost.contains_key(node))
    }

    /// Whether it [covers](Self::covers) any key hash.
    fn covers_any(&self, copies: u8) -> bool {
        self.lost_without_replicas().next().is_some()
            || self.rings.iter().any(|ring| has_gap(ring.members(), |node| self.lost.contains_key(&node), copies))
    }

    /// Stops waiting for its members. Returns the gap that they leave, if there is one.
    fn end(&mut self) -> Option<EndedGap> {
        let copies_max = (0..=COPIES_MAX as u8).rfind(|copies| self.covers_any(*copies));
        let members = std::mem::take(&mut self.lost);
        // A voter that no store has heard was only assumed to have values.
        let is_known = members.values().any(|lost| lost.heard_at > 0);
        is_known.then_some(EndedGap { members, copies_max: copies_max? })
    }

    /// `None` if no owner of keys is lost.
    fn toll(&self, now: Instant, copies: u8) -> Option<DeathImpact> {
        let all_owners = self.rings.iter().flat_map(owners).map(|owner| owner.id);
        let dead: BTreeSet<NodeId> = all_owners.filter(|node| self.lost.contains_key(node)).collect();
        let for_s = LASTS.saturating_sub(self.ends.since(now)).as_secs();
        (!dead.is_empty()).then(|| DeathImpact { dead: dead.len(), loses_values: self.covers_any(copies), for_s })
    }
}

/// Whether some values with so many copies were at lost members only.
fn has_gap(members: &[RingMember], is_lost: impl Fn(NodeId) -> bool, copies: u8) -> bool {
    let nodes_of_a_value = usize::from(copies) + 1;
    let all: Vec<&RingMember> = members.iter().filter(|member| member.weight > 0).collect();
    let lost: Vec<&RingMember> = all.iter().copied().filter(|member| is_lost(member.id)).collect();
    // The nodes of a value are in as many zones as they can be.
    !lost.is_empty()
        && lost.len() >= nodes_of_a_value.min(all.len())
        && count_zones(&lost) >= nodes_of_a_value.min(count_zones(&all))
}

fn owners(ring: &Ranking) -> impl Iterator<Item = &RingMember> {
    ring.members().iter().filter(|member| member.weight > 0)
}

fn count_zones(members: &[&RingMember]) -> usize {
    members.iter().map(|member| &member.zone).collect::<BTreeSet<_>>().len()
}

impl Gaps {
    /// Whether any member is lost. If not, there is no gap.
    pub(crate) fn has_losses(&self) -> bool {
        self.with_losses().next().is_some() || self.await_seeds()
    }

    pub(crate) fn await_seeds(&self) -> bool {
        !self.silent_seeds.awaited().is_empty()
    }

    /// Whether a value at `key_hash` with so many copies may be missing.
    pub(crate) fn cover(&self, key_hash: KeyHash, copies: u8) -> bool {
        self.await_seeds() || self.outages.iter().any(|outage| outage.covers(key_hash, copies))
    }

    /// The HLC time at which the members that may have a value at `key_hash` were last heard. `None` if it is in no gap.
    pub(crate) fn lost_at(&self, key_hash: KeyHash, copies: u8) -> Option<u64> {
        let outages = self.outages.iter().filter(|outage| outage.covers(key_hash, copies));
        outages.flat_map(|outage| outage.lost.values()).map(|lost| lost.heard_at).max()
    }

    /// The names of the members whose return would close the gaps of values with so many copies: all gaps, or that of one key hash.
    pub(crate) fn awaited(&self, key_hash: Option<KeyHash>, copies: u8) -> BTreeSet<String> {
        let is_open = |outage: &&Outage| {
            key_hash.map_or_else(|| outage.covers_any(copies), |key_hash| outage.covers(key_hash, copies))
        };
        let lost = self.outages.iter().filter(is_open).flat_map(|outage| outage.lost.values());
        let seeds = self.silent_seeds.awaited().iter().map(ToString::to_string);
        lost.map(|lost| lost.name.clone()).chain(seeds).collect()
    }

    pub(crate) fn lost(&self) -> impl Iterator<Item = (&NodeId, &Lost)> {
        self.outages.iter().flat_map(|outage| &outage.lost)
    }

    pub(crate) fn is_lost(&self, node: NodeId) -> bool {
        self.outages.iter().any(|outage| outage.lost.contains_key(&node))
    }

    /// Whether values with so many copies may be at this lost member and at no present one.
    pub(crate) fn depend_on(&self, node: NodeId, copies: u8) -> bool {
        let mut with_it = self.outages.iter().filter(|outage| outage.lost.contains_key(&node));
        with_it.any(|outage| !outage.is_over || outage.covers_any(copies))
    }

    /// Whether values still lack copies because a member is lost.
    pub(crate) fn are_being_restored(&self) -> bool {
        self.with_losses().any(|outage| !outage.is_over)
    }

    /// What each outage costs, if each value has so many copies.
    pub(super) fn tolls(&self, now: Instant, copies: u8) -> impl Iterator<Item = DeathImpact> {
        self.with_losses().filter_map(move |outage| outage.toll(now, copies))
    }

    pub(super) fn poll_ended(&mut self) -> Option<EndedGap> {
        self.ended.pop()
    }

    /// When a process was last heard before it was lost. `None` if it is not lost.
    pub(super) fn heard_at(&self, process: Instance) -> Option<u64> {
        let losses = self.outages.iter().filter_map(|outage| outage.lost.get(&process.node));
        let of_process = losses.filter(|lost| lost.life == process.life);
        // The stores that have heard it know better.
        of_process.min_by_key(|lost| (lost.was_never_heard(), lost.heard_at)).map(|lost| lost.heard_at)
    }

    /// Whether it knows under which ring the values are.
    pub(super) fn has_ring(&self) -> bool {
        self.outages.iter().any(|outage| !outage.is_over)
    }

    /// Forgets all that was lost together with this process.
    pub(super) fn forget_outages_with(&mut self, process: Instance) {
        self.outages.retain(|outage| outage.lost.get(&process.node).is_none_or(|lost| lost.life != process.life));
    }

    /// Forgets that other stores have lost this process. It still has its values.
    pub(super) fn forget_loss_of(&mut self, me: Instance) {
        for outage in &mut self.outages {
            outage.lost.retain(|node, lost| *node != me.node || lost.life != me.life);
        }
    }

    fn with_losses(&self) -> impl Iterator<Item = &Outage> {
        self.outages.iter().filter(|outage| !outage.lost.is_empty())
    }

    fn ongoing(&mut self) -> impl Iterator<Item = &mut Outage> {
        self.outages.iter_mut().filter(|outage| !outage.is_over)
    }

    /// Notes that values now move to the owners of this ring.
    pub(crate) fn note_ring(&mut self, now: Instant, ring: &Ring) {
        let ranking = ring.ranking_of(ring.members().iter().cloned());
        if owners(&ranking).next().is_none() {
            return;
        }
        // What a lost member's next process gets is not lost with the first one.
        let is_before = |outage: &&mut Outage| !owners(&ranking).any(|owner| outage.lost.contains_key(&owner.id));
        let mut is_added = false;
        for outage in self.ongoing().filter(is_before) {
            outage.add_ring(ranking.clone());
            is_added = true;
        }
        if !is_added {
            self.outages.push(Outage {
                rings: vec![ranking],
                lost: BTreeMap::new(),
                without_replicas: BTreeSet::new(),
                is_over: false,
                ends: now,
            });
            self.limit();
        }
    }

    /// Notes that a process is gone, and has not handed over its values.
    pub(crate) fn note_lost(&mut self, now: Instant, node: NodeId, lost: &Lost) {
        let lacks_replicas = self.refused.contains(&node);
        for outage in self.ongoing() {
            // The times are estimates, and may put this process before one that was lost while it ran.
            let is_predecessor = |known: &Lost| known.life != lost.life && !known.was_never_heard();
            if !outage.lost.get(&node).is_some_and(is_predecessor) {
                outage.add_lost(node, lost.clone());
            }
            outage.without_replicas.extend(lacks_replicas.then_some(node));
            outage.ends = now + LASTS;
        }
    }

    /// Returns whether that is news.
    pub(super) fn note_refused(&mut self, owner: NodeId) -> bool {
        self.refused.insert(owner)
    }

    pub(super) fn continue_refusals(&mut self, owners: &BTreeSet<NodeId>) {
        self.refused.extend(owners.iter().copied());
        for outage in &mut self.outages {
            outage.without_replicas.extend(owners.iter().copied().filter(|owner| outage.lost.contains_key(owner)));
        }
    }

    /// The present and the lost owners whose replicas this store lacks.
    pub(super) fn refused_owners(&self) -> BTreeSet<NodeId> {
        let lost = self.outages.iter().flat_map(Outage::lost_without_replicas);
        self.refused.iter().copied().chain(lost).collect()
    }

    /// Notes that all values are where this ring wants them, including those that members have brought back.
    pub(super) fn note_restored(&mut self, now: Instant, ring: &Ring, return_of: impl Fn(NodeId, &Lost) -> Return) {
        // Without owners, no value has been restored.
        if ring.members().is_empty() {
            return;
        }
        self.refused.clear();
        for mut outage in std::mem::take(&mut self.outages) {
            outage.is_over = true;
            let has_absent = outage.lost.keys().any(|node| ring.members().iter().all(|member| member.id != *node));
            outage.lost.retain(|node, lost| match return_of(*node, lost) {
                Return::Awaited | Return::Empty => true,
                Return::WithFiles => has_absent,
                Return::WithValues => false,
            });
            // A member that has returned empty stays lost while another one may still have its values.
            if outage.lost.iter().any(|(node, lost)| return_of(*node, lost) == Return::Awaited) {
                self.add(outage);
            } else {
                outage.lost.retain(|node, lost| return_of(*node, lost) == Return::Empty);
                self.ended.extend(outage.end());
            }
        }
        self.note_ring(now, ring);
    }

    /// Stops waiting for lost members: for all, or only for those whose outage has ended by a time.
    pub(super) fn give_up(&mut self, ended_by: Option<Instant>) {
        self.silent_seeds.give_up(ended_by);
        for outage in self.outages.iter_mut().filter(|outage| ended_by.is_none_or(|now| outage.ends <= now)) {
            self.ended.extend(outage.end());
        }
        self.outages.retain(|outage| !outage.is_over || !outage.lost.is_empty());
    }

    /// Joins the reports of one outage. A ring can recur, so outages that are over must also have lost the same members.
    fn add(&mut self, new: Outage) {
        let is_same = |known: &&mut Outage| {
            known.is_over == new.is_over
                && known.rings[0].digest() == new.rings[0].digest()
                && (!new.is_over || known.lost.keys().eq(new.lost.keys()))
        };
        let Some(known) = self.outages.iter_mut().find(is_same) else {
            self.outages.push(new);
            return self.limit();
        };
        for ring in new.rings {
            known.add_ring(ring);
        }
        for (node, lost) in new.lost {
            known.add_lost(node, lost);
        }
        known.without_replicas.extend(new.without_replicas);
        known.ends = known.ends.max(new.ends);
    }

    fn limit(&mut self) {
        let least =
            |index: &usize| (!self.outages[*index].is_over, self.outages[*index].lost.len(), self.outages[*index].ends);
        if self.outages.len() > OUTAGES_MAX
            && let Some(index) = (0..self.outages.len()).min_by_key(least)
        {
            self.ended.extend(self.outages.remove(index).end());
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

    fn key_hashes() -> impl Iterator<Item = KeyHash> {
        (0..256).map(|arc| KeyHash(arc << 56))
    }

    fn loss_of(name: char) -> Lost {
        Lost { name: name.into(), life: 1, heard_at: 1 }
    }

    /// These members are still away. All others are back with their values.
    fn away(names: &str) -> impl Fn(NodeId, &Lost) -> Return {
        move |_, lost| if names.contains(&lost.name) { Return::Awaited } else { Return::WithValues }
    }

    /// The gaps of a node in the cluster `names` that loses these members, one right after the other.
    fn after_losing(names: &str, lost: &str) -> Gaps {
        let mut gaps = Gaps::default();
        gaps.note_ring(NOW, &ring(names));
        let mut left = names.to_owned();
        for name in lost.chars() {
            left.retain(|other| other != name);
            gaps.note_lost(NOW, id(name), &loss_of(name));
            gaps.note_ring(NOW, &ring(&left));
        }
        gaps
    }

    fn awaited(gaps: &Gaps, copies: u8) -> String {
        let awaited = gaps.awaited(None, copies);
        assert_eq!(key_hashes().any(|key_hash| gaps.cover(key_hash, copies)), !awaited.is_empty());
        awaited.into_iter().collect()
    }

    #[test]
    fn a_key_is_in_a_gap_if_its_owner_and_its_copies_are_lost() {
        let gaps = after_losing("abcde", "de");
        let before = ring("abcde");
        for key_hash in key_hashes() {
            let is_lost = before.owners(key_hash, 2).iter().all(|owner| [id('d'), id('e')].contains(&owner.id));
            assert_eq!(gaps.cover(key_hash, 1), is_lost);
        }
        assert_eq!([0, 1, 2].map(|copies| awaited(&gaps, copies)), ["de", "de", ""]);
    }

    #[test]
    fn the_keys_of_one_lost_owner_are_in_a_gap_if_this_store_has_had_no_room_for_their_replicas() {
        for (refused, expected) in [('c', "c"), ('b', "")] {
            let mut gaps = after_losing("abc", "");
            gaps.note_refused(id(refused));
            gaps.note_lost(NOW, id('c'), &loss_of('c'));
            assert_eq!(awaited(&gaps, 1), expected);
        }
    }

    #[test]
    fn the_loss_of_a_later_process_does_not_replace_that_of_the_one_with_the_values() {
        let mut gaps = after_losing("abc", "b");
        gaps.note_lost(NOW, id('c'), &Lost { heard_at: 9, ..loss_of('c') });
        gaps.note_lost(NOW, id('c'), &Lost { life: 2, heard_at: 8, ..loss_of('c') });
        assert_eq!(gaps.heard_at(Instance { node: id('c'), life: 1 }), Some(9));
    }

    #[test]
    fn the_loss_of_a_zone_leaves_no_gap() {
        assert_eq!(awaited(&after_losing("abCD", "CD"), 1), "");
        assert_eq!(awaited(&after_losing("abCD", "bD"), 1), "Db");
    }

    #[test]
    fn losses_do_not_add_up_once_the_copies_exist_again() {
        let mut gaps = after_losing("abc", "c");
        gaps.note_restored(NOW, &ring("ab"), away("c"));
        gaps.note_lost(NOW, id('b'), &loss_of('b'));
        assert_eq!([0, 1].map(|copies| awaited(&gaps, copies)), ["bc", ""]);
    }

    #[test]
    fn disks_that_are_lost_one_after_the_other_leave_no_gap() {
        let mut gaps = after_losing("abc", "b");
        gaps.note_restored(NOW, &ring("abc"), away("bc"));
        gaps.note_lost(NOW, id('c'), &loss_of('c'));
        gaps.note_restored(NOW, &ring("abc"), away("bc"));
        assert_eq!([0, 1].map(|copies| awaited(&gaps, copies)), ["bc", ""]);
    }

    #[test]
    fn a_ring_after_the_return_of_a_lost_member_adds_nothing_to_its_gap() {
        let mut gaps = after_losing("abc", "c");
        gaps.note_ring(NOW, &ring("c"));
        assert_eq!(awaited(&gaps, 1), "");
    }

    #[test]
    fn the_only_owner_takes_its_values_along_until_a_joiner_has_copies() {
        let mut gaps = after_losing("a", "");
        gaps.note_ring(NOW, &ring("ab"));
        gaps.note_lost(NOW, id('a'), &loss_of('a'));
        assert!(key_hashes().all(|key_hash| gaps.cover(key_hash, 1)));
    }

    #[test]
    fn a_gap_lasts_until_a_member_has_returned_or_it_is_given_up() {
        let lone = || {
            let mut gaps = after_losing("abc", "bc");
            gaps.note_restored(NOW, &ring("a"), away("bc"));
            gaps
        };
        let mut gaps = lone();
        gaps.note_ring(NOW, &ring("ab"));
        assert_eq!(awaited(&gaps, 1), "bc", "b has not handed over its values yet");
        gaps.note_restored(NOW, &ring("ab"), away("c"));
        assert_eq!(awaited(&gaps, 1), "");

        for (ended_by, left) in [(Some(NOW + LASTS / 2), "bc"), (Some(NOW + LASTS), ""), (None, "")] {
            let mut gaps = lone();
            gaps.give_up(ended_by);
            assert_eq!(awaited(&gaps, 1), left);
        }
    }

    #[test]
    fn a_member_that_returns_empty_closes_a_gap_only_once_no_other_is_awaited() {
        let mut gaps = after_losing("abc", "bc");
        let only_b_is_back = |node, _: &Lost| if node == id('b') { Return::Empty } else { Return::Awaited };
        gaps.note_restored(NOW, &ring("ab"), only_b_is_back);
        assert_eq!(awaited(&gaps, 1), "bc");
        gaps.note_restored(NOW, &ring("abc"), |_, _| Return::Empty);
        assert!(!gaps.has_losses());
    }

    #[test]
    fn a_joiner_learns_the_gaps_of_rings_that_it_has_not_seen() {
        let gaps = after_losing("abc", "bc");
        let mut joiner = after_losing("aj", "");
        for _ in 0..2 {
            joiner.hear(NOW, &ring("aj"), gaps.told(NOW));
        }
        assert!(key_hashes().all(|key_hash| joiner.cover(key_hash, 1) == gaps.cover(key_hash, 1)));
        assert_eq!(joiner.told(NOW), gaps.told(NOW));
    }

    #[test]
    fn a_claimant_gets_only_the_rings_that_add_to_its_gaps() {
        let mut gaps = after_losing("abcdEFG", "bEc");
        gaps.note_ring(NOW, &ring("adFGx"));
        gaps.note_lost(NOW, id('x'), &loss_of('x'));
        let told = gaps.told_to_claimant(NOW, Instance { node: id('j'), life: 1 });
        assert_eq!(told[0].rings.len(), 2, "the first, and the one with a joiner");

        let mut claimant = Gaps::default();
        claimant.hear(NOW, &ring("adFGj"), told);
        for copies in 0..4 {
            assert!(key_hashes().all(|key_hash| claimant.cover(key_hash, copies) == gaps.cover(key_hash, copies)));
        }
        assert_eq!(gaps.told_to_claimant(NOW, Instance { node: id('b'), life: 1 }), gaps.told(NOW), "it has returned");
    }
}
