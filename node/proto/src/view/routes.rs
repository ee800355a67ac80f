//! Where the calls of one service go, and whether they may run here.

use swimring_forwarder::wire::Scope;
use swimring_forwarder::{Ownership, Resolution};
use swimring_membership::codec::Blob;
use swimring_membership::{Member, NodeId, OfferId};
use swimring_ring::{KeyHash, Ring};

use super::View;
use super::roles::{Role, Roles, listed_id, lists_its_services};

/// The routes of one service in a view. The methods of [`View`] with the same names document them.
#[doc(hidden)]
#[derive(Copy, Clone, Debug)]
pub struct Routes<'v> {
    view: &'v View,
    basis: Basis,
    /// `None`: the ring decides.
    role: Option<(OfferId, &'v Role)>,
}

/// The ring that routes follow.
#[derive(Copy, Clone, Debug)]
enum Basis {
    Public,
    Services,
    /// For the built-in services.
    Values,
}

impl View {
    /// The routes of the service with this name.
    #[doc(hidden)]
    #[inline]
    pub fn routes(&self, service: &str) -> Routes<'_> {
        let is_same_for_all = self.roles().is_empty() && self.members_by_lease.is_none() && !self.awaits_rivals();
        if is_same_for_all {
            Routes { view: self, basis: Basis::Services, role: None }
        } else {
            self.routes_by_id(listed_id(service))
        }
    }

    /// The routes of the service with this [`listed_id`].
    #[doc(hidden)]
    pub fn routes_by_id(&self, service: Option<OfferId>) -> Routes<'_> {
        let role = service.and_then(|service| Some((service, self.roles().get(service)?)));
        let basis = if service.is_some() { Basis::Services } else { Basis::Values };
        Routes { view: self, basis, role }
    }

    pub(super) fn ring_routes(&self) -> Routes<'_> {
        Routes { view: self, basis: Basis::Public, role: None }
    }

    #[inline]
    fn roles(&self) -> &Roles {
        self.roles.get_or_init(|| Roles::of(self))
    }
}

impl Routes<'_> {
    #[inline]
    fn ring(&self) -> &Ring {
        match self.basis {
            Basis::Public => self.view.ring(),
            Basis::Services => self.view.service_ring(),
            Basis::Values => self.view.value_ring(),
        }
    }

    /// Whether the ring alone decides.
    pub fn is_the_ring(self) -> bool {
        self.role.is_none()
    }

    /// The member that owns the key.
    #[inline]
    pub fn owner(self, key: KeyHash) -> Option<NodeId> {
        let on_ring = self.ring().owner(key).ok();
        match self.role {
            None => on_ring,
            Some((_, role)) => self.owner_in(role, key, on_ring),
        }
    }

    fn owner_in(self, role: &Role, key: KeyHash, on_ring: Option<NodeId>) -> Option<NodeId> {
        // A member of 0.1.2 or earlier accepts all calls for its keys of the ring, so no other member may own them.
        let on_ring = on_ring.and_then(|owner| self.view.member(owner));
        match on_ring {
            Some(owner) if !lists_its_services(owner) => Some(owner.record.id()),
            _ => role.ranking(self.view).owner(key),
        }
    }

    /// The role that decides the first owners of keys. It cannot while the ring has owners that go by the ring alone.
    fn role_of_first_owners(&self) -> Option<&Role> {
        self.role.map(|(_, role)| role).filter(|role| !role.has_unlisted_owner)
    }

    /// The first `count` owners of the key.
    pub fn owners(self, key: KeyHash, count: usize) -> Vec<NodeId> {
        let owners = match self.role_of_first_owners() {
            Some(role) => role.ranking(self.view).owners(key, count),
            None => self.ring().owners(key, count),
        };
        owners.iter().map(|owner| owner.id).collect()
    }

    fn is_among_first_owners(self, id: NodeId, key: KeyHash, count: usize) -> bool {
        match self.role_of_first_owners() {
            Some(_) => self.owners(key, count).contains(&id),
            None => self.ring().place(key, id).is_some_and(|rank| rank < count),
        }
    }

    /// Whether other members have the service, and this one is known to lack it.
    pub fn is_lacking_at(self, member: &Member) -> bool {
        self.role.is_some_and(|(service, _)| lists_its_services(member) && !member.record.offers().lists(service))
    }

    /// See [`View::resolve`].
    #[inline]
    pub fn resolve(self, key: KeyHash) -> Resolution {
        self.owner(key).map_or(Resolution::Nobody, |owner| self.view.instance(owner))
    }

    /// See [`View::resolve_at`].
    pub fn resolve_at(self, id: NodeId, key: KeyHash, scope: Scope) -> Resolution {
        match self.view.instance(id) {
            Resolution::Nobody => Resolution::Gone,
            _ if !self.may_run_at(id, key, scope) => Resolution::Gone,
            found => found,
        }
    }

    fn may_run_at(self, id: NodeId, key: KeyHash, scope: Scope) -> bool {
        match scope {
            Scope::Owner => self.owner(key) == Some(id),
            Scope::Owners(count) => self.is_among_first_owners(id, key, count.into()),
            // This includes draining members: the new owners of their arcs fetch the values from them.
            Scope::Members => true,
        }
    }

    /// See [`View::named`].
    pub fn named(self, id: NodeId, key: KeyHash) -> Resolution {
        match self.view.instance(id) {
            Resolution::Here if self.owner(key) != Some(id) => Resolution::Nobody,
            found => found,
        }
    }

    /// See [`View::ownership`].
    pub fn ownership(self, key: KeyHash, scope: Scope) -> Ownership {
        match scope {
            Scope::Owner => self.ownership_of_owner(key),
            _ if self.may_run_at(self.view.me.node, key, scope) => Ownership::Mine,
            _ => Ownership::Nobody,
        }
    }

    fn ownership_of_owner(self, key: KeyHash) -> Ownership {
        let me = self.view.me.node;
        let Some(owner) = self.owner(key) else {
            return Ownership::Nobody;
        };
        if owner == me {
            return Ownership::Mine;
        }
        let takes_keys = self.view.member(me).is_some_and(|own| self.takes_keys(own));
        let deciding = if takes_keys { owner } else { me };
        let record = self.view.member(deciding).map(|member| member.record.bytes().to_vec());
        Ownership::Theirs(owner, Blob(record.unwrap_or_default()))
    }

    /// Whether the member owns some keys of the service.
    pub fn takes_keys(self, member: &Member) -> bool {
        match self.role {
            Some((service, _)) if lists_its_services(member) => {
                member.serves() && member.record.offers().lists(service)
            }
            _ => member.owns(),
        }
    }
}
