//! Outages as they are told to other stores and saved in files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::{Ranking, Ring, RingMember};

use super::{Gaps, LASTS, Lost, Outage, RINGS_MAX, has_gap, owners};

/// An [`Outage`] in a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct OutageReport {
    pub(super) rings: Vec<Vec<ReportedMember>>,
    lost: BTreeMap<NodeId, Lost>,
    is_over: bool,
    /// A duration, because clocks differ.
    ends_in_s: u64,
}

impl OutageReport {
    /// An ongoing outage under a ring of only these members. Once they are lost, it covers all keys.
    pub(crate) fn of_unknown_ring(members: impl Iterator<Item = NodeId>) -> Self {
        let ring = members.map(ReportedMember::unknown).collect();
        Self { rings: vec![ring], lost: BTreeMap::new(), is_over: false, ends_in_s: 0 }
    }

    /// The loss of a member that may have any key, and of which only the id is known.
    pub(crate) fn of_unknown_member(node: NodeId) -> Self {
        let lost = Lost { name: format!("the node with the id {node}"), life: 0, heard_at: 0 };
        let ring = vec![ReportedMember::unknown(node)];
        Self { rings: vec![ring], lost: [(node, lost)].into(), is_over: true, ends_in_s: LASTS.as_secs() }
    }

    /// Adds a member to an outage that is not over.
    pub(crate) fn note_lost(&mut self, node: NodeId, lost: &Lost) {
        if !self.is_over {
            self.lost.entry(node).and_modify(|known| known.add(lost.clone())).or_insert_with(|| lost.clone());
            self.ends_in_s = LASTS.as_secs();
        }
    }

    /// Adds the ring that a member has left behind: the last one that it has `saved`, without itself and those that it had lost.
    pub(crate) fn add_successors_of(&mut self, leaver: NodeId, saved: &[Self]) {
        for outage in saved.iter().filter(|outage| !outage.is_over) {
            let has_stayed = |member: &&ReportedMember| member.id != leaver && !outage.lost.contains_key(&member.id);
            let last_ring = outage.rings.last().into_iter().flatten();
            self.rings.push(last_ring.filter(has_stayed).cloned().collect());
        }
    }

    /// When a member was last heard, if it is lost.
    pub(crate) fn heard_at(&self, node: NodeId) -> Option<u64> {
        self.lost.get(&node).map(|lost| lost.heard_at)
    }

    /// Whether it is ongoing, and this member has owned keys in it.
    pub(crate) fn involves(&self, node: NodeId) -> bool {
        !self.is_over && self.has_in_a_ring(node)
    }

    pub(crate) fn has_in_a_ring(&self, node: NodeId) -> bool {
        self.rings.iter().flatten().any(|member| member.id == node)
    }

    /// Whether it is ongoing, and values with so many copies would be missing without these members.
    pub(crate) fn depends_on(&self, is_lost: impl Fn(NodeId) -> bool, copies: u8) -> bool {
        let has_gap_under = |ring: &Vec<ReportedMember>| {
            let members: Vec<RingMember> = ring.iter().cloned().map(ring_member).collect();
            has_gap(&members, &is_lost, copies)
        };
        !self.is_over && self.rings.iter().any(has_gap_under)
    }
}

/// A member of a ring in a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct ReportedMember {
    id: NodeId,
    weight: u16,
    zone: Option<String>,
}

impl ReportedMember {
    fn of(member: &RingMember) -> Self {
        Self { id: member.id, weight: member.weight, zone: member.zone.clone() }
    }

    /// A member of which only the id is known.
    fn unknown(id: NodeId) -> Self {
        Self { id, weight: 1, zone: None }
    }
}

fn ring_member(member: ReportedMember) -> RingMember {
    RingMember { id: member.id, weight: member.weight, zone: member.zone }
}

impl Outage {
    /// Whether a ring is the first one without some lost members. It then covers no further keys, until one of them has returned.
    fn is_implied(&self, ring: &Ranking) -> bool {
        // Both lists are sorted by id.
        let mut remaining = ring.members().iter().peekable();
        let remains_or_is_lost =
            |member: &RingMember| remaining.next_if_eq(&member).is_some() || self.lost.contains_key(&member.id);
        self.rings[0].members().iter().all(remains_or_is_lost) && remaining.next().is_none()
    }

    fn report<'a>(&self, now: Instant, rings: impl IntoIterator<Item = &'a Ranking>) -> OutageReport {
        let members = |ring: &Ranking| ring.members().iter().map(ReportedMember::of).collect();
        OutageReport {
            rings: rings.into_iter().map(members).collect(),
            lost: self.lost.clone(),
            is_over: self.is_over,
            ends_in_s: self.ends.since(now).as_secs(),
        }
    }
}

impl Gaps {
    /// What to tell other stores.
    pub(crate) fn told(&self, now: Instant) -> Vec<OutageReport> {
        self.with_losses().map(|outage| outage.report(now, &outage.rings)).collect()
    }

    /// What to tell a process that claims keys. When a zone dies, each store sees other rings, and almost all claim from all.
    ///
    /// Lost members count as returned only at the barrier, whose messages carry all rings. Only a lost process itself knows it earlier.
    pub(crate) fn told_to_claimant(&self, now: Instant, claimant: Instance) -> Vec<OutageReport> {
        if self.heard_at(claimant).is_some() {
            return self.told(now);
        }
        let report = |outage: &Outage| {
            let later = outage.rings[1..].iter().filter(|ring| !outage.is_implied(ring));
            outage.report(now, outage.rings[..1].iter().chain(later))
        };
        self.with_losses().map(report).collect()
    }

    /// What to save. A start from the files needs the present rings as well.
    pub(crate) fn saved(&self, now: Instant) -> Vec<OutageReport> {
        let mut outages: Vec<OutageReport> =
            self.outages.iter().map(|outage| outage.report(now, &outage.rings)).collect();
        // When all members leave, the last rings are small. But the files of a member keep what it has handed over.
        for outage in outages.iter_mut().filter(|outage| !outage.is_over) {
            let members = outage.rings[0].len();
            outage.rings.retain(|ring| ring.len() >= members);
        }
        outages
    }

    /// Making a ranking takes far longer than finding it, and longest from one that lacks many of its members.
    fn rankings_of(&self, present: &Ring, reported: Vec<Vec<ReportedMember>>) -> Vec<Ranking> {
        let mut rankings: Vec<Ranking> = Vec::new();
        for members in reported.into_iter().take(RINGS_MAX) {
            let members: Vec<RingMember> = members.into_iter().take(u16::MAX.into()).map(ring_member).collect();
            let known = self.outages.iter().flat_map(|outage| &outage.rings).find(|ring| ring.members() == members);
            let ranking = match (known, rankings.first()) {
                (Some(known), _) => known.clone(),
                (None, Some(first)) => first.ranking_of(members),
                (None, None) => present.ranking_of(members),
            };
            rankings.push(ranking);
        }
        rankings
    }

    /// Learns of the outages that another store has seen. `ring` is the present one.
    pub(crate) fn hear(&mut self, now: Instant, ring: &Ring, told: Vec<OutageReport>) {
        for OutageReport { rings, lost, is_over, ends_in_s } in told {
            let mut rings = self.rankings_of(ring, rings);
            rings.retain(|ring| owners(ring).next().is_some());
            let ends = now + Duration::from_secs(ends_in_s).min(LASTS);
            if !rings.is_empty() {
                self.add(Outage { rings, lost, without_replicas: BTreeSet::new(), is_over, ends });
            }
        }
    }
}
