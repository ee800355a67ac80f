//! The table with the owner of each arc, and its queries.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use swimring_membership::NodeId;

use crate::hash::{Arc, KeyHash};
use crate::race::{self, Outcome, Racer, Time, VACANT};

pub(crate) mod bulk;

/// log2 of the fewest arcs.
pub const ARCS_LOG2_MIN: u32 = 8;
/// log2 of the most arcs.
pub const ARCS_LOG2_MAX: u32 = 24;

/// What the ring has to know about a member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct RingMember {
    /// The node.
    pub id: NodeId,
    /// The member's share relative to the others. With 0 it owns nothing.
    pub weight: u16,
    /// The member's failure domain.
    pub zone: Option<String>,
}

/// The error if no member owns keys, because none is ready or none has a weight.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no member owns keys")]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct EmptyRing;

/// The constants that all rings of a cluster share.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Placement {
    /// log2 of the number of arcs. More arcs make shares more even, but cost memory (2 bytes each) and time to build.
    ///
    /// With 2^20 arcs, the largest share is 1.003 times the mean at 10 nodes, 1.025 at 100, and 1.06 to 1.08 at 1,000.
    pub arcs_log2: u32,
}

impl Default for Placement {
    fn default() -> Self {
        Self { arcs_log2: 20 }
    }
}

/// Consecutive arcs that move from one owner to another.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct ArcMove {
    /// The first arc.
    pub first: Arc,
    /// The number of arcs.
    pub count: u32,
    /// The previous owner.
    pub from: Option<NodeId>,
    /// The new owner.
    pub to: Option<NodeId>,
}

impl ArcMove {
    /// Whether `arc` is one of these arcs.
    pub fn contains(&self, arc: Arc) -> bool {
        arc.0.checked_sub(self.first.0).is_some_and(|offset| offset < self.count)
    }

    /// Finds the move that `arc` is part of, with a binary search. `moves` must be sorted by arc, as [`Ring::diff`]
    /// returns them.
    pub fn find(moves: &[Self], arc: Arc) -> Option<&Self> {
        let after = moves.partition_point(|moved| moved.first <= arc);
        moves[..after].last().filter(|moved| moved.contains(arc))
    }
}

/// One of the first owners of a key, with its zone.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct ZonedOwner<'a> {
    /// The node.
    pub id: NodeId,
    /// Its zone.
    pub zone: Option<&'a str>,
}

/// A node's rank in the preferences of an arc, with the reason.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Explained {
    /// The node.
    pub id: NodeId,
    /// The node's weight.
    pub weight: u16,
    /// When the node's dart arrives. The node with the lowest value owns the arc.
    pub arrival: u64,
}

/// The owner of every arc. Immutable, so it can be shared.
#[derive(Clone, Debug)]
pub struct Ring {
    placement: Placement,
    pub(crate) owners: Owners,
    /// Has the owner of each arc, as an index into `owners`.
    pub(crate) outcome: Outcome,
    digest: u128,
}

/// The members of a ring. Those with a weight race for the arcs.
#[derive(Clone, Debug)]
pub(crate) struct Owners {
    /// All members, sorted by id.
    members: Vec<RingMember>,
    /// The members with a weight, as indices into `members`. Sorted by id, like the lists below.
    weighted: Vec<u16>,
    /// The id of each weighted member. A lookup reads only this list.
    ids: Vec<NodeId>,
    /// The number of each weighted member's zone. All members without a zone share a number.
    zones: Vec<u16>,
    zone_count: usize,
    racers: Vec<alloc::sync::Arc<Racer>>,
}

impl Owners {
    /// Sorts `members`, and creates their racers. Those that `before` already has are shared with it.
    pub(crate) fn of(
        placement: Placement,
        members: impl IntoIterator<Item = RingMember>,
        before: Option<&Self>,
    ) -> Self {
        let members = sorted(members);
        assert!(members.len() <= usize::from(u16::MAX), "{} members", members.len());
        let weighted: Vec<u16> =
            members.iter().enumerate().filter(|(_, member)| member.weight > 0).map(|(index, _)| index as u16).collect();
        let logs = before.and_then(|before| before.racers.first()).map(|racer| racer.logs());
        let logs = logs.unwrap_or_else(|| race::logs(placement.arcs_log2));
        let racer = |index: &u16| {
            let member = &members[usize::from(*index)];
            let held = before.and_then(|before| before.racer(member.id, member.weight));
            held.unwrap_or_else(|| Racer::new(member.id, member.weight, placement.arcs_log2, &logs).into())
        };
        let racers = weighted.iter().map(racer).collect();
        let ids = weighted.iter().map(|index| members[usize::from(*index)].id).collect();
        let zone = |index: &u16| members[usize::from(*index)].zone.as_deref();
        let numbers: BTreeSet<Option<&str>> = weighted.iter().map(zone).collect();
        let numbers: BTreeMap<Option<&str>, u16> = numbers.into_iter().zip(0..).collect();
        let zones = weighted.iter().map(|index| numbers[&zone(index)]).collect();
        let zone_count = numbers.len();
        Self { members, weighted, ids, zones, zone_count, racers }
    }

    /// The number of members with a weight.
    pub(crate) fn len(&self) -> usize {
        self.weighted.len()
    }

    pub(crate) fn racers(&self) -> &[alloc::sync::Arc<Racer>] {
        &self.racers
    }

    fn member(&self, owner: u16) -> &RingMember {
        &self.members[usize::from(self.weighted[usize::from(owner)])]
    }

    fn index_of(&self, id: NodeId) -> Option<u16> {
        self.ids.binary_search(&id).ok().map(|index| index as u16)
    }

    fn racer(&self, id: NodeId, weight: u16) -> Option<alloc::sync::Arc<Racer>> {
        let index = self.index_of(id).filter(|index| self.member(*index).weight == weight)?;
        Some(self.racers[usize::from(index)].clone())
    }

    /// All members, sorted by id.
    pub(crate) fn members(&self) -> &[RingMember] {
        &self.members
    }

    /// The owner whose dart is the first to arrive at an arc.
    pub(crate) fn winner(&self, arc: Arc) -> Option<NodeId> {
        let arrivals = self.racers.iter().map(|racer| racer.arrival(arc.0));
        arrivals.zip(&self.ids).min().map(|(_, id)| *id)
    }

    /// See [`Ring::owners`].
    pub(crate) fn first(&self, arc: Arc, count: usize) -> Vec<ZonedOwner<'_>> {
        let mut later = self.arrivals(arc);
        let first_of_zones = self.first_of_zones(&later);
        later.retain(|other| first_of_zones[self.zone(other.1)] != Some(*other));
        let first_of_zones: Vec<(Time, u16)> = first_of_zones.into_iter().flatten().collect();
        let rest = count.saturating_sub(first_of_zones.len());
        let chosen = smallest(first_of_zones, count).into_iter().chain(smallest(later, rest));
        let chosen = chosen.map(|(_, owner)| self.member(owner));
        chosen.map(|member| ZonedOwner { id: member.id, zone: member.zone.as_deref() }).collect()
    }

    /// The first owner of each zone, by the zone's number.
    fn first_of_zones(&self, arrivals: &[(Time, u16)]) -> Vec<Option<(Time, u16)>> {
        let mut first_of_zones = alloc::vec![None; self.zone_count];
        for &arrival in arrivals {
            let first: &mut Option<(Time, u16)> = &mut first_of_zones[self.zone(arrival.1)];
            *first = Some(first.map_or(arrival, |held| held.min(arrival)));
        }
        first_of_zones
    }

    fn zone(&self, owner: u16) -> usize {
        usize::from(self.zones[usize::from(owner)])
    }

    /// When each owner's dart arrives at an arc.
    fn arrivals(&self, arc: Arc) -> Vec<(Time, u16)> {
        let racers = self.racers.iter().enumerate();
        racers.map(|(index, racer)| (racer.arrival(arc.0), index as u16)).collect()
    }

    /// The index of the same racer in `other`, or [`VACANT`] if it has none with the same id and weight.
    pub(crate) fn index_in(&self, owner: usize, other: &Self) -> u16 {
        let member = self.member(owner as u16);
        other.index_of(member.id).filter(|index| other.member(*index).weight == member.weight).unwrap_or(VACANT)
    }
}

/// The `count` smallest entries, sorted.
fn smallest(mut all: Vec<(Time, u16)>, count: usize) -> Vec<(Time, u16)> {
    if (1..all.len()).contains(&count) {
        all.select_nth_unstable(count - 1);
    }
    all.truncate(count);
    all.sort_unstable();
    all
}

fn sorted(members: impl IntoIterator<Item = RingMember>) -> Vec<RingMember> {
    let mut members: Vec<RingMember> = members.into_iter().collect();
    members.sort();
    members.dedup_by_key(|member| member.id);
    members
}

impl Ring {
    /// Builds the ring of a member set. The order of `members` does not matter.
    ///
    /// # Panics
    /// If `placement` is out of range, or if there are more than 65,535 members. The configuration prevents both.
    pub fn build(placement: Placement, members: impl IntoIterator<Item = RingMember>) -> Self {
        let log2 = placement.arcs_log2;
        assert!((ARCS_LOG2_MIN..=ARCS_LOG2_MAX).contains(&log2), "2^{log2} arcs");
        Self::race(placement, Owners::of(placement, members, None))
    }

    pub(crate) fn race(placement: Placement, owners: Owners) -> Self {
        let outcome = race::run(&owners.racers);
        Self::assembled(placement, owners, outcome)
    }

    pub(crate) fn assembled(placement: Placement, owners: Owners, outcome: Outcome) -> Self {
        let digest = digest(placement, &owners.members);
        Self { placement, owners, outcome, digest }
    }

    /// The digest of the ring that these members would have, without building it. Equal digests mean equal rings.
    pub fn digest_of(placement: Placement, members: &[RingMember]) -> u128 {
        if members.is_sorted_by(|one, next| one.id < next.id) {
            return digest(placement, members);
        }
        digest(placement, &sorted(members.iter().cloned()))
    }

    /// The constants that all rings of the cluster share.
    pub fn placement(&self) -> Placement {
        self.placement
    }

    /// All members, sorted by id.
    pub fn members(&self) -> &[RingMember] {
        &self.owners.members
    }

    /// A digest of everything that decides which member owns what.
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// The number of arcs.
    pub fn arcs(&self) -> u32 {
        1 << self.placement.arcs_log2
    }

    /// The arc on which a key lies.
    #[inline]
    pub fn arc(&self, key: KeyHash) -> Arc {
        key.arc(self.placement.arcs_log2)
    }

    /// The owner of a key.
    ///
    /// # Errors
    /// [`EmptyRing`] if no member owns keys.
    #[inline]
    pub fn owner(&self, key: KeyHash) -> Result<NodeId, EmptyRing> {
        self.owner_of_arc(self.arc(key)).ok_or(EmptyRing)
    }

    /// The owner of an arc. `None` if no member owns keys.
    #[inline]
    pub fn owner_of_arc(&self, arc: Arc) -> Option<NodeId> {
        let index = *self.outcome.winners.get(arc.0 as usize)?;
        Some(self.owners.ids[usize::from(index)])
    }

    fn member(&self, owner: u16) -> &RingMember {
        self.owners.member(owner)
    }

    /// The first `count` owners of a key, or all if there are fewer.
    ///
    /// The first is the owner of the key. Each further one would own the key without those before it. But the first owner
    /// of each zone comes before all others, so that replicas are spread over zones.
    pub fn owners(&self, key: KeyHash, count: usize) -> Vec<ZonedOwner<'_>> {
        self.owners.first(self.arc(key), count)
    }

    /// The position of a node among the [`owners`](Self::owners) of a key, from 0. `None` if it owns no keys.
    pub fn place(&self, key: KeyHash, id: NodeId) -> Option<usize> {
        let mine = self.owners.index_of(id)?;
        let all = self.owners.arrivals(self.arc(key));
        let mine = all[usize::from(mine)];
        // The first owner of each zone comes before all others.
        let first_of_zones = self.owners.first_of_zones(&all);
        let firsts_before = first_of_zones.iter().flatten().filter(|first| **first < mine).count();
        if first_of_zones[self.owners.zone(mine.1)] == Some(mine) {
            return Some(firsts_before);
        }
        let before = all.iter().filter(|other| **other < mine).count();
        Some(before + first_of_zones.iter().flatten().count() - firsts_before)
    }

    /// All owners in the order in which the key's arc prefers them, with the reason.
    pub fn explain(&self, key: KeyHash) -> Vec<Explained> {
        let order = smallest(self.owners.arrivals(self.arc(key)), usize::MAX);
        let explained = |&(arrival, owner): &(Time, u16)| {
            let member = self.member(owner);
            Explained { id: member.id, weight: member.weight, arrival }
        };
        order.iter().map(explained).collect()
    }

    /// The number of arcs that a node owns.
    pub fn owned_count(&self, id: NodeId) -> u32 {
        let Some(index) = self.owners.index_of(id) else {
            return 0;
        };
        self.outcome.winners.iter().filter(|owner| **owner == index).count() as u32
    }

    /// The number of arcs that each member owns, in the order of [`members`](Self::members).
    pub fn owned_counts(&self) -> Vec<u32> {
        let mut counts = alloc::vec![0; self.owners.members.len()];
        for owner in &self.outcome.winners {
            counts[usize::from(self.owners.weighted[usize::from(*owner)])] += 1;
        }
        counts
    }

    /// The share of the arcs that each member owns, from 0 to 1.
    pub fn shares(&self) -> BTreeMap<NodeId, f64> {
        let counts = self.members().iter().zip(self.owned_counts());
        counts.map(|(member, count)| (member.id, f64::from(count) / f64::from(self.arcs()))).collect()
    }

    /// The arcs that a node owns, in order.
    pub fn owned_arcs(&self, id: NodeId) -> impl Iterator<Item = Arc> {
        let index = self.owners.index_of(id);
        let owned = self.outcome.winners.iter().enumerate().filter(move |(_, owner)| Some(**owner) == index);
        owned.map(|(arc, _)| Arc(arc as u32))
    }

    /// The same as one bit for each arc, the lowest bit of a word first.
    pub fn owned_bits(&self, id: NodeId) -> Vec<u64> {
        let index = self.owners.index_of(id).unwrap_or(VACANT);
        // In two steps with fixed lengths, which compilers vectorise.
        let byte = |arcs: &[u16; 8]| (0..8).fold(0, |byte, bit| byte | u8::from(arcs[bit] == index) << bit);
        let bytes: Vec<u8> = self.outcome.winners.as_chunks().0.iter().map(byte).collect();
        let mut words: Vec<u64> = bytes.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect();
        // An empty ring has no table.
        words.resize(self.arcs().div_ceil(64) as usize, 0);
        words
    }

    /// The arcs that change their owner between two rings of one cluster, as runs in the order of arcs.
    ///
    /// # Panics
    /// If the rings have different numbers of arcs. Within a cluster that number is fixed.
    pub fn diff(old: &Self, new: &Self) -> Vec<ArcMove> {
        assert_eq!(old.placement, new.placement, "rings of one cluster have the same arcs");
        let mut moves: Vec<ArcMove> = Vec::new();
        for arc in 0..old.arcs() {
            let from = old.owner_of_arc(Arc(arc));
            let to = new.owner_of_arc(Arc(arc));
            if from == to {
                continue;
            }
            match moves.last_mut() {
                Some(run) if run.first.0 + run.count == arc && run.from == from && run.to == to => run.count += 1,
                _ => moves.push(ArcMove { first: Arc(arc), count: 1, from, to }),
            }
        }
        moves
    }
}

fn digest(placement: Placement, members: &[RingMember]) -> u128 {
    let mut hasher = blake3::Hasher::new_derive_key("swimring 1 ring");
    hasher.update(&placement.arcs_log2.to_le_bytes());
    hasher.update(&(members.len() as u64).to_le_bytes());
    for member in members {
        hasher.update(&member.id.to_bytes());
        hasher.update(&member.weight.to_le_bytes());
        let zone = member.zone.as_deref().unwrap_or_default();
        hasher.update(&(zone.len() as u64).to_le_bytes());
        hasher.update(zone.as_bytes());
    }
    let mut out = [0; 16];
    hasher.finalize_xof().fill(&mut out);
    u128::from_le_bytes(out)
}

#[cfg(test)]
mod tests;
