//! Which members own the keys of a service: those that list it in their records.
//!
//! While all owners of the ring list a service, and no other member does, the ring itself decides. So a cluster of one
//! program pays nothing for roles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use swimring_membership::{Member, OfferId, Record};
use swimring_ring::{Ranking, RingMember};

use super::View;

/// The prefix of the node's own services, including those of later releases.
pub const RESERVED_PREFIX: &str = "swimring.";

/// The built-in services that are older than the prefix.
const BUILT_IN_WITHOUT_PREFIX: [&str; 4] = ["kv", "front.tunnel", "front.tunnel.lasting", "front.sessions"];

/// The service for the calls and streams of the actors with this name.
#[doc(hidden)]
pub fn service_of_actors(name: &str) -> String {
    [name, ".live"].concat()
}

/// The id by which members list a service. `None` for the built-in services: their calls go to named members, or to the ring, where the
/// values are.
pub fn listed_id(service: &str) -> Option<OfferId> {
    let is_built_in = service.starts_with(RESERVED_PREFIX) || BUILT_IN_WITHOUT_PREFIX.contains(&service);
    (!is_built_in).then(|| OfferId::of(service))
}

/// The services of a view whose keys the ring alone does not decide.
#[derive(Debug, Default)]
pub(super) struct Roles(BTreeMap<OfferId, Role>);

/// The members that own the keys of one service.
#[derive(Debug)]
pub(super) struct Role {
    /// Empty while all members that list the service are joining, cordoned or gone.
    servers: Vec<RingMember>,
    /// Whether the ring has an owner that does not list its services.
    pub(super) has_unlisted_owner: bool,
    ranking: OnceLock<Ranking>,
}

impl Roles {
    pub(super) fn of(view: &View) -> Self {
        // The ring of a node that awaits rivals is empty, so no service has an owner.
        if runs_one_program(view) || view.awaits_rivals() {
            return Self::default();
        }
        let services: BTreeSet<OfferId> =
            view.members().flat_map(|member| services_of(&member.record)).copied().collect();
        let has_unlisted_owner = view.members_by_lease().any(|member| member.owns() && !lists_its_services(member));
        let mut roles = BTreeMap::new();
        for service in services {
            let serves = |member: &Member| member.serves() && member.record.offers().lists(service);
            let servers: Vec<RingMember> =
                view.members_by_lease().filter(|member| serves(member)).map(server).collect();
            let mut listing = view.members_by_lease().filter(|member| lists_its_services(member));
            let is_the_ring = !servers.is_empty() && listing.all(|member| serves(member) == member.owns());
            if !is_the_ring {
                roles.insert(service, Role { servers, has_unlisted_owner, ranking: OnceLock::new() });
            }
        }
        Self(roles)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, service: OfferId) -> Option<&Role> {
        self.0.get(&service)
    }
}

impl Role {
    /// Ranks the servers as a ring of them would. A table for each service would take megabytes.
    pub(super) fn ranking(&self, view: &View) -> &Ranking {
        self.ranking.get_or_init(|| view.service_ring().ranking_of(self.servers.iter().cloned()))
    }
}

/// Whether all members have the same services, and none stays out of the ring.
fn runs_one_program(view: &View) -> bool {
    let mut offers = view.members().map(|member| member.record.offers());
    let first = view.members().next().map(|member| &member.record.offers().services);
    offers.all(|offers| Some(&offers.services) == first && offers.services_only_weight.is_none())
}

pub(super) fn lists_its_services(member: &Member) -> bool {
    member.record.offers().services.is_some()
}

/// A member without a weight only calls others, whatever it has registered.
fn services_of(record: &Record) -> &[OfferId] {
    match &record.offers().services {
        Some(services) if record.service_weight() > 0 => services,
        _ => &[],
    }
}

/// A member with its weight for services.
fn server(member: &Member) -> RingMember {
    let record = &member.record;
    RingMember { id: record.id(), weight: record.service_weight(), zone: record.profile().zone.clone() }
}
