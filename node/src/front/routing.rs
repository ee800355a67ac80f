//! Which instance gets a request. Knows no sockets and no clock.

use std::collections::BTreeMap;

use swimring_ring::{KeyHash, Ring};

use super::application::Health;
use crate::NodeId;

/// What ties a request to an instance.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Affinity {
    Key(KeyHash),
    /// Its session is `at` this member. The hash of the session says where it goes if that instance is gone.
    Pin {
        at: NodeId,
        session: Option<KeyHash>,
    },
    None,
}

/// What a member says of itself and of its application.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) struct Standing {
    pub(super) health: Health,
    /// A cordoned member keeps its sessions, and gets no new ones.
    pub(super) is_cordoned: bool,
    pub(super) is_suspect: bool,
}

/// The members that have an application.
#[derive(Debug)]
pub(super) struct Routes {
    pub(super) me: NodeId,
    pub(super) members: BTreeMap<NodeId, Standing>,
}

/// Where a request goes.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) struct Route {
    pub(super) to: NodeId,
    /// Whether the request has to wait if that instance is busy. Any other one lacks its state.
    pub(super) is_bound: bool,
}

impl Routes {
    /// Chooses among the instances that the request has not `passed` yet. `load` says how busy one is; the lowest wins.
    pub(super) fn choose<L: Ord>(
        &self,
        ring: &Ring,
        affinity: Affinity,
        passed: &[NodeId],
        load: impl Fn(NodeId) -> L,
    ) -> Option<Route> {
        let standing = |id: &NodeId| self.members.get(id).filter(|_| !passed.contains(id));
        let health = |id: &NodeId| standing(id).map(|standing| standing.health);
        let keeps_keys = |id: &NodeId| matches!(health(id), Some(Health::Well | Health::Failing));
        let takes_any = |id: &NodeId| health(id) == Some(Health::Well) || keeps_keys(id) && !self.has_well();
        let bound = |to| Route { to, is_bound: true };
        match affinity {
            Affinity::Key(hash) => return first_owner(ring, hash, keeps_keys).map(bound),
            // Also if it is said to be ill. Its node knows better than gossip, and a session must not end by mistake.
            Affinity::Pin { at, .. } if health(&at).is_some_and(|health| health != Health::Leaving) => {
                return Some(bound(at));
            }
            // All doors choose alike, because a browser sends several requests before it has a new pin.
            Affinity::Pin { session: Some(hash), .. } => {
                if let Some(successor) = first_owner(ring, hash, takes_any) {
                    return Some(bound(successor));
                }
            }
            Affinity::Pin { .. } | Affinity::None => {}
        }
        let rank =
            |id: &NodeId| self.members.get(id).map(|of| (of.is_cordoned, of.is_suspect, *id != self.me, load(*id)));
        let near = Some(self.me).filter(|me| takes_any(me) && !self.members[me].is_cordoned);
        near.or_else(|| self.members.keys().copied().filter(takes_any).min_by_key(rank))
            .map(|to| Route { to, is_bound: false })
    }

    /// Whether any instance passes its health checks. If none does, the failing ones are used.
    pub(super) fn has_well(&self) -> bool {
        self.members.values().any(|standing| standing.health == Health::Well)
    }

    /// Whether a stream may stay at an instance.
    pub(super) fn keeps(&self, ring: &Ring, affinity: Affinity, at: NodeId) -> bool {
        let stays = self.members.get(&at).is_some_and(|standing| standing.health != Health::Leaving);
        let has_moved = || self.choose(ring, affinity, &[], |_| 0).is_some_and(|route| route.to != at);
        stays && !(matches!(affinity, Affinity::Key(_)) && has_moved())
    }
}

/// The first of a hash's owners that `fits`.
fn first_owner(ring: &Ring, hash: KeyHash, fits: impl Fn(&NodeId) -> bool) -> Option<NodeId> {
    let next = || ring.explain(hash).into_iter().map(|owner| owner.id).find(&fits);
    ring.owner(hash).ok().filter(&fits).or_else(next)
}

#[cfg(test)]
mod tests {
    use swimring_ring::{Placement, RingMember};

    use super::*;

    fn id(number: u128) -> NodeId {
        NodeId::from_u128(number)
    }

    fn pin(number: u128) -> Affinity {
        Affinity::Pin { at: id(number), session: None }
    }

    fn ring(members: &[u128]) -> Ring {
        Ring::build(
            Placement { arcs_log2: 8 },
            members.iter().map(|member| RingMember { id: id(*member), weight: 1, zone: None }),
        )
    }

    /// As the member 1 sees the members from 1 on.
    fn routes(healths: &[Health]) -> Routes {
        let standing = |health: &Health| Standing { health: *health, is_cordoned: false, is_suspect: false };
        Routes { me: id(1), members: (1..).map(id).zip(healths.iter().map(standing)).collect() }
    }

    #[test]
    fn the_keys_of_an_ill_instance_go_where_they_would_without_its_node() {
        let all = ring(&[1, 2, 3, 4]);
        let without = ring(&[1, 3]);
        // The member 4 has no application.
        let well = routes(&[Health::Well; 3]);
        let ill = routes(&[Health::Well, Health::Ill, Health::Well]);
        for hash in (0..256).map(|arc| KeyHash(arc << 56)) {
            let key = Affinity::Key(hash);
            let next = without.owner(hash).unwrap();
            assert_eq!(ill.choose(&all, key, &[], |_| 0), Some(Route { to: next, is_bound: true }));
            assert_eq!(well.choose(&all, key, &[id(2)], |_| 0), Some(Route { to: next, is_bound: true }));
            assert!(ill.keeps(&all, key, next) && !ill.keeps(&all, key, id(2)));
        }
    }

    #[test]
    fn a_failing_instance_keeps_its_keys_and_takes_other_requests_only_if_none_is_well() {
        let ring = ring(&[1, 2, 3]);
        let mut hashes = (0..256).map(|arc| KeyHash(arc << 56));
        let key = Affinity::Key(hashes.find(|hash| ring.owner(*hash) == Ok(id(2))).unwrap());
        let to = |routes: &Routes, affinity, passed: &[NodeId]| {
            routes.choose(&ring, affinity, passed, |_| 0).map(|route| route.to.to_u128())
        };
        let one_well = routes(&[Health::Ill, Health::Failing, Health::Well]);
        assert_eq!([key, Affinity::None].map(|affinity| to(&one_well, affinity, &[])), [Some(2), Some(3)]);
        assert_eq!(to(&one_well, Affinity::None, &[id(3)]), None, "the well one is only full");
        assert!(one_well.keeps(&ring, key, id(2)));
        assert_eq!(to(&routes(&[Health::Ill, Health::Failing, Health::Leaving]), Affinity::None, &[]), Some(2));
    }

    #[test]
    fn all_doors_move_a_session_to_the_same_instance() {
        let ring = ring(&[1, 2, 3]);
        let mut routes = routes(&[Health::Well; 3]);
        let orphan = Affinity::Pin { at: id(9), session: Some(KeyHash(7)) };
        for door in 1..=4 {
            routes.me = id(door);
            assert_eq!(routes.choose(&ring, orphan, &[], |_| 0).map(|route| route.to), ring.owner(KeyHash(7)).ok());
        }
    }

    #[test]
    fn a_session_stays_until_its_instance_refuses_and_other_requests_go_to_the_nearest_or_least_busy() {
        let ring = ring(&[1]);
        let mut routes = routes(&[Health::Well, Health::Ill, Health::Well, Health::Well, Health::Leaving]);
        let to = |routes: &Routes, affinity, passed: &[NodeId]| {
            routes.choose(&ring, affinity, passed, |of| of == id(3)).map(|route| (route.to.to_u128(), route.is_bound))
        };
        assert_eq!(to(&routes, pin(2), &[]), Some((2, true)));
        assert_eq!(to(&routes, pin(2), &[id(2)]), Some((1, false)));
        assert_eq!([5, 9].map(|gone| to(&routes, pin(gone), &[])), [Some((1, false)); 2]);
        assert_eq!(to(&routes, Affinity::None, &[id(1)]), Some((4, false)));
        routes.members.entry(id(1)).and_modify(|own| own.is_cordoned = true);
        assert_eq!((to(&routes, Affinity::None, &[]), to(&routes, pin(1), &[])), (Some((4, false)), Some((1, true))));
        assert_eq!(to(&routes, Affinity::None, &[id(3), id(4)]), Some((1, false)));
        assert_eq!(to(&routes, Affinity::None, &[id(1), id(3), id(4)]), None);
    }
}
