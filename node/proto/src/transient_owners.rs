//! Members that owned keys only between two published views. They may have accepted writes. So this node treats the arcs
//! that it lost to them and won back as lost and won, although both views say that it owns them.

use std::collections::BTreeMap;
use std::sync::Arc;

use swimring_membership::{Incarnation, Member, NodeId, Phase, State};
use swimring_ring::RingMember;

use super::view::{Owners, ring_member};

/// Collects the owners between two published views.
#[derive(Debug)]
pub struct TransientOwners {
    me: NodeId,
    /// The owners of the last published view.
    last: Arc<Owners>,
    /// Members that owned keys since then, or may have, each with its highest weight.
    seen: BTreeMap<NodeId, RingMember>,
    /// How this node itself was seen since then: with this weight, or as no owner.
    own: Vec<Option<RingMember>>,
    /// Members whose last report said that they take no keys, because they are joining or cordoned, and the incarnation
    /// of that report.
    inactive: BTreeMap<NodeId, Incarnation>,
}

/// The difference between what two published views say and what happened between them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct TransientChanges {
    /// Members that owned keys only between the views, or had another weight then.
    pub owners: Vec<RingMember>,
    /// Whether this node owned fewer keys, or none, between the views. It is not known which members owned them.
    pub retaken: bool,
}

impl TransientOwners {
    /// Nothing was seen yet, and this node owns nothing.
    pub fn new(me: NodeId) -> Self {
        Self { me, last: Arc::default(), seen: BTreeMap::new(), own: Vec::new(), inactive: BTreeMap::new() }
    }

    /// Notes what was believed of a member. Its entry in the member list may be newer by now.
    pub fn note(&mut self, member: &Member, state: State, incarnation: Incarnation, phase: Phase) {
        let id = member.record.id();
        if state.is_present() && phase == Phase::Joining {
            self.inactive.entry(id).or_insert(incarnation);
        } else {
            let was_inactive = self.inactive.remove(&id);
            let is_owner = state.is_present() && phase == Phase::Ready;
            if is_owner || was_inactive.is_some_and(|was_inactive| may_have_owned(was_inactive, incarnation, phase)) {
                self.note_owner(ring_member(member));
            }
            if state.is_present() && phase == Phase::Draining {
                self.inactive.insert(id, incarnation);
            }
        }
    }

    /// Notes that a member owned keys for a moment.
    pub fn note_owner(&mut self, owner: RingMember) {
        if owner.id == self.me {
            return self.own.push(Some(owner));
        }
        let held = self.seen.get(&owner.id).map_or(0, |held| held.weight);
        if owner.weight > held {
            self.seen.insert(owner.id, owner);
        }
    }

    /// Notes a view with these owners that will not be published.
    pub fn note_view(&mut self, owners: &Owners) {
        if owners.get(self.me).is_none() {
            self.own.push(None);
        }
        for owner in owners.all().iter() {
            self.note_owner(owner.clone());
        }
    }

    /// The next published view has these owners. Returns what happened between it and the last one.
    pub fn next(&mut self, owners: Arc<Owners>) -> TransientChanges {
        let seen = std::mem::take(&mut self.seen);
        let own = std::mem::take(&mut self.own);
        let last = std::mem::replace(&mut self.last, owners);
        let before = last.get(self.me);
        if before.is_none() {
            // A node that owned nothing has lost nothing.
            return TransientChanges::default();
        }
        let after = self.last.get(self.me);
        let is_transient =
            |owner: &RingMember| [&last, &self.last].iter().all(|held| held.get(owner.id).as_ref() != Some(owner));
        TransientChanges {
            owners: seen.into_values().filter(is_transient).collect(),
            retaken: own.iter().any(|held| *held != before && *held != after),
        }
    }
}

/// Whether a member may have owned keys between two reports that both say that it takes none. It announces with a new
/// incarnation that it is ready, and with another one that it drains.
fn may_have_owned(was_inactive: Incarnation, last: Incarnation, phase: Phase) -> bool {
    let least = if phase == Phase::Draining { 2 } else { 1 };
    last.boot > was_inactive.boot || last.count.saturating_sub(was_inactive.count) >= least
}

#[cfg(test)]
mod tests {
    use swimring_membership::{Config, Instant, Membership, Name, Preset, Profile, Settings, Start};

    use super::*;

    const ME: NodeId = NodeId::from_u128(1);

    fn owner(number: u128, weight: u16) -> RingMember {
        RingMember { id: NodeId::from_u128(number), weight, zone: None }
    }

    fn since_a_view_of(owners: &[RingMember]) -> TransientOwners {
        let mut transient = TransientOwners::new(ME);
        transient.next(Owners::listed(owners));
        transient
    }

    #[test]
    fn a_member_that_came_and_went_is_a_transient_owner() {
        let mut transient = since_a_view_of(&[owner(1, 1)]);
        transient.note_owner(owner(2, 1));
        assert_eq!(
            transient.next(Owners::listed(&[owner(1, 1)])),
            TransientChanges { owners: vec![owner(2, 1)], retaken: false }
        );
        assert_eq!(transient.next(Owners::listed(&[owner(1, 1)])), TransientChanges::default(), "it is reported once");
    }

    fn joiner() -> Membership {
        let name = |text| Name::new(text).unwrap();
        let address = |port| ([127, 0, 0, 1], port).into();
        let profile = Profile::new(name("n"), address(1), address(2));
        let start = Start { cluster: name("test"), profile, boot: 1, process_id: 1, seed: 1 };
        let config = Config::new(Settings::preset(Preset::Lan)).unwrap();
        Membership::new(Instant::ORIGIN, config, start).unwrap()
    }

    /// How many transient owners result from these reports (state, phase, count) about a joining member.
    fn owners_after(heard: &[(State, Phase, u32)]) -> usize {
        let mut transient = since_a_view_of(&[owner(1, 1)]);
        let record = joiner().record().clone();
        for (state, phase, count) in [&[(State::Alive, Phase::Joining, 0)], heard].concat() {
            let incarnation = Incarnation::new(1, count);
            let member = Member { record: record.clone(), state, incarnation, since: Instant::ORIGIN };
            transient.note(&member, state, incarnation, phase);
        }
        transient.next(Owners::listed(&[owner(1, 1)])).owners.len()
    }

    #[test]
    fn a_member_may_have_owned_keys_between_two_reports_that_it_takes_none() {
        use Phase::*;
        use State::*;
        assert_eq!(owners_after(&[(Left, Draining, 2)]), 1, "ready at 1, draining at 2");
        assert_eq!(owners_after(&[(Alive, Draining, 2), (Left, Draining, 2)]), 1);
        assert_eq!(owners_after(&[(Down, Joining, 1)]), 1, "other members had heard of a later incarnation");
        assert_eq!(owners_after(&[(Down, Joining, 0)]), 0, "it was gone before it was ready");
        assert_eq!(owners_after(&[(Left, Draining, 1)]), 0, "it left before it was ready");
        assert_eq!(owners_after(&[(Alive, Draining, 1), (Alive, Draining, 3)]), 1, "uncordoned at 2, cordoned at 3");
        assert_eq!(owners_after(&[(Alive, Draining, 1), (Alive, Draining, 2)]), 0);
    }

    #[test]
    fn a_member_in_either_view_is_no_transient_owner() {
        let mut transient = since_a_view_of(&[owner(1, 1), owner(2, 1)]);
        transient.note_view(&Owners::listed(&[owner(1, 1), owner(2, 1), owner(3, 1)]));
        assert_eq!(transient.next(Owners::listed(&[owner(1, 1), owner(3, 1)])), TransientChanges::default());
    }

    #[test]
    fn of_several_weights_the_highest_counts() {
        let mut transient = since_a_view_of(&[owner(1, 1), owner(2, 1)]);
        for weight in [5, 10, 1, 0] {
            transient.note_owner(owner(2, weight));
        }
        assert_eq!(transient.next(Owners::listed(&[owner(1, 1), owner(2, 1)])).owners, [owner(2, 10)]);
    }

    #[test]
    fn a_node_that_was_no_owner_for_a_moment_is_told_so() {
        let mut transient = since_a_view_of(&[owner(1, 1), owner(2, 1)]);
        transient.note_view(&Owners::listed(&[owner(2, 1)]));
        assert_eq!(
            transient.next(Owners::listed(&[owner(1, 1), owner(2, 1)])),
            TransientChanges { owners: Vec::new(), retaken: true }
        );
    }

    #[test]
    fn a_node_that_owned_nothing_has_lost_nothing() {
        let mut transient = since_a_view_of(&[owner(2, 1)]);
        transient.note_owner(owner(3, 1));
        assert_eq!(transient.next(Owners::listed(&[owner(1, 1), owner(2, 1)])), TransientChanges::default());
    }
}
