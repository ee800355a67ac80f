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

/// The state of a member and of its application, as gossip has it.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) struct MemberStatus {
    pub(super) health: Health,
    /// A cordoned member keeps its sessions, and gets no new ones.
    pub(super) is_cordoned: bool,
    pub(super) is_suspect: bool,
}

/// The members that have an application.
#[derive(Debug)]
pub(super) struct Routes {
    pub(super) me: NodeId,
    pub(super) members: BTreeMap<NodeId, MemberStatus>,
    /// Members that are down, and may still serve their keys behind a partition. Requests for these keys wait.
    pub(super) leaseholders: Vec<NodeId>,
}

/// Where a request goes.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) struct Route {
    pub(super) to: NodeId,
    /// Whether the request has to wait if that instance is busy. Any other one lacks its state.
    pub(super) is_bound: bool,
}

impl Routes {
    /// Chooses among the instances that the request has not `tried` yet. `load` says how busy one is; the lowest wins.
    pub(super) fn choose<L: Ord>(
        &self,
        ring: &Ring,
        affinity: Affinity,
        tried: &[NodeId],
        load: impl Fn(NodeId) -> L,
    ) -> Option<Route> {
        let health = |id: &NodeId| {
            if tried.contains(id) { None } else { self.members.get(id).map(|status| status.health) }
        };
        let keeps_keys = |id: &NodeId| health(id).is_some_and(Health::keeps_keys);
        // A leaseholder counts as tried only once a later view has ended its lease.
        let has_lease = |id: &NodeId| self.leaseholders.contains(id) && !tried.contains(id);
        let may_serve_keys = |id: &NodeId| keeps_keys(id) || has_lease(id);
        let takes_any = |id: &NodeId| health(id) == Some(Health::Healthy) || keeps_keys(id) && !self.has_healthy();
        let bound = |to| Route { to, is_bound: true };
        match affinity {
            Affinity::Key(hash) => return first_owner(ring, hash, may_serve_keys).map(bound),
            // Even if it is unhealthy. Its node knows better than gossip, and a session must not end by mistake.
            Affinity::Pin { at, .. } if health(&at).is_some_and(|health| health != Health::Leaving) => {
                return Some(bound(at));
            }
            // All proxies choose alike, because a browser sends several requests before it has a new pin.
            Affinity::Pin { session: Some(hash), .. } => {
                if let Some(successor) = first_owner(ring, hash, takes_any) {
                    return Some(bound(successor));
                }
            }
            Affinity::Pin { .. } | Affinity::None => {}
        }
        if takes_any(&self.me) && !self.members[&self.me].is_cordoned {
            return Some(Route { to: self.me, is_bound: false });
        }
        let candidates = self.members.iter().filter(|(id, _)| takes_any(id));
        let (&to, _) =
            candidates.min_by_key(|&(&id, status)| (status.is_cordoned, status.is_suspect, id != self.me, load(id)))?;
        Some(Route { to, is_bound: false })
    }

    /// Whether any instance passes its health checks. If none does, the failing ones are used.
    pub(super) fn has_healthy(&self) -> bool {
        self.members.values().any(|status| status.health == Health::Healthy)
    }

    /// Whether a stream may stay at an instance.
    pub(super) fn keeps(&self, ring: &Ring, affinity: Affinity, at: NodeId) -> bool {
        let stays = self.members.get(&at).is_some_and(|status| status.health != Health::Leaving);
        let has_moved = || self.choose(ring, affinity, &[], |_| 0).is_some_and(|route| route.to != at);
        stays && !(matches!(affinity, Affinity::Key(_)) && has_moved())
    }
}

/// The first of a hash's owners that `fits`.
fn first_owner(ring: &Ring, hash: KeyHash, fits: impl Fn(&NodeId) -> bool) -> Option<NodeId> {
    match ring.owner(hash) {
        Ok(owner) if fits(&owner) => Some(owner),
        _ => ring.explain(hash).into_iter().map(|owner| owner.id).find(fits),
    }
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

    /// The routes of member 1, in a cluster whose members are numbered from 1.
    fn routes(healths: &[Health]) -> Routes {
        let status = |health: &Health| MemberStatus { health: *health, is_cordoned: false, is_suspect: false };
        Routes { me: id(1), members: (1..).map(id).zip(healths.iter().map(status)).collect(), leaseholders: Vec::new() }
    }

    #[test]
    fn the_keys_of_an_unhealthy_instance_go_where_they_would_without_its_node() {
        let all = ring(&[1, 2, 3, 4]);
        let without = ring(&[1, 3]);
        // The member 4 has no application.
        let healthy = routes(&[Health::Healthy; 3]);
        let unhealthy = routes(&[Health::Healthy, Health::Unhealthy, Health::Healthy]);
        for hash in (0..256).map(|arc| KeyHash(arc << 56)) {
            let key = Affinity::Key(hash);
            let next = without.owner(hash).unwrap();
            assert_eq!(unhealthy.choose(&all, key, &[], |_| 0), Some(Route { to: next, is_bound: true }));
            assert_eq!(healthy.choose(&all, key, &[id(2)], |_| 0), Some(Route { to: next, is_bound: true }));
            assert!(unhealthy.keeps(&all, key, next));
            assert!(!unhealthy.keeps(&all, key, id(2)));
        }
    }

    #[test]
    fn a_failing_instance_keeps_its_keys_and_takes_other_requests_only_if_none_is_healthy() {
        let ring = ring(&[1, 2, 3]);
        let mut hashes = (0..256).map(|arc| KeyHash(arc << 56));
        let key = Affinity::Key(hashes.find(|hash| ring.owner(*hash) == Ok(id(2))).unwrap());
        let to = |routes: &Routes, affinity, tried: &[NodeId]| {
            routes.choose(&ring, affinity, tried, |_| 0).map(|route| route.to.to_u128())
        };
        let one_healthy = routes(&[Health::Unhealthy, Health::Failing, Health::Healthy]);
        assert_eq!(to(&one_healthy, key, &[]), Some(2));
        assert_eq!(to(&one_healthy, Affinity::None, &[]), Some(3));
        assert_eq!(to(&one_healthy, Affinity::None, &[id(3)]), None, "the healthy one is only full");
        assert!(one_healthy.keeps(&ring, key, id(2)));
        assert_eq!(to(&routes(&[Health::Unhealthy, Health::Failing, Health::Leaving]), Affinity::None, &[]), Some(2));
    }

    #[test]
    fn a_leaseholder_keeps_its_keys_and_gets_no_other_request() {
        let ring = ring(&[1, 2]);
        let routes = Routes { leaseholders: vec![id(2)], ..routes(&[Health::Healthy]) };
        let hash = (0..256).map(|arc| KeyHash(arc << 56)).find(|hash| ring.owner(*hash) == Ok(id(2))).unwrap();
        let to = |affinity| routes.choose(&ring, affinity, &[], |_| 0).map(|route| route.to);
        assert_eq!([Affinity::Key(hash), pin(2), Affinity::None].map(to), [2, 1, 1].map(id).map(Some));
        let after_its_lease = routes.choose(&ring, Affinity::Key(hash), &[id(2)], |_| 0);
        assert_eq!(after_its_lease.map(|route| route.to), Some(id(1)));
    }

    #[test]
    fn all_proxies_move_a_session_to_the_same_instance() {
        let ring = ring(&[1, 2, 3]);
        let mut routes = routes(&[Health::Healthy; 3]);
        let orphan = Affinity::Pin { at: id(9), session: Some(KeyHash(7)) };
        for proxy in 1..=4 {
            routes.me = id(proxy);
            assert_eq!(routes.choose(&ring, orphan, &[], |_| 0).map(|route| route.to), ring.owner(KeyHash(7)).ok());
        }
    }

    #[test]
    fn a_session_stays_until_its_instance_refuses_and_other_requests_go_to_the_nearest_or_least_busy() {
        let ring = ring(&[1]);
        let mut routes =
            routes(&[Health::Healthy, Health::Unhealthy, Health::Healthy, Health::Healthy, Health::Leaving]);
        let to = |routes: &Routes, affinity, tried: &[NodeId]| {
            routes.choose(&ring, affinity, tried, |of| of == id(3)).map(|route| (route.to.to_u128(), route.is_bound))
        };
        assert_eq!(to(&routes, pin(2), &[]), Some((2, true)));
        assert_eq!(to(&routes, pin(2), &[id(2)]), Some((1, false)));
        assert_eq!(to(&routes, pin(5), &[]), Some((1, false)));
        assert_eq!(to(&routes, pin(9), &[]), Some((1, false)));
        assert_eq!(to(&routes, Affinity::None, &[id(1)]), Some((4, false)));
        routes.members.entry(id(1)).and_modify(|own| own.is_cordoned = true);
        assert_eq!(to(&routes, Affinity::None, &[]), Some((4, false)));
        assert_eq!(to(&routes, pin(1), &[]), Some((1, true)));
        assert_eq!(to(&routes, Affinity::None, &[id(3), id(4)]), Some((1, false)));
        assert_eq!(to(&routes, Affinity::None, &[id(1), id(3), id(4)]), None);
    }
}
