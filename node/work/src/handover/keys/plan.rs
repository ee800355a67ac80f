//! Which members share the tasks of one name, by one view. The routes of their service divide the keys.

use serde::Serialize;
use swimring_membership::{Member, NodeId, OfferId, Phase, StopStage};
use swimring_proto::view::View;

use crate::handover::plan::digest;
use crate::handover::takeover::Witnesses;

/// Members with equal digests agree on the owner of each key.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) digest: u128,
    /// The other members that may have tasks, including those that have given up their keys. Sorted.
    pub(super) peers: Vec<NodeId>,
    pub(super) lists_me: bool,
    /// Whether another member takes keys, and still starts tasks.
    pub(super) has_successor: bool,
    /// Whether a member that is not asked may be about to run tasks.
    has_joiner: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    id: NodeId,
    process_id: u64,
    /// 0 if it takes no keys.
    weight: u16,
    zone: Option<&'a str>,
}

fn offers(member: &Member, service: OfferId) -> bool {
    member.is_in_service() && member.record.offers().lists(service)
}

fn may_have_tasks(member: &Member, service: OfferId) -> bool {
    let record = &member.record;
    offers(member, service) && (record.phase() != Phase::Joining || record.commitments().stops_tasks)
}

/// Whether the member takes keys of the service, and has not begun to end its tasks.
pub fn starts_tasks(member: &Member, service: OfferId) -> bool {
    offers(member, service) && member.serves() && member.record.commitments().stop_stage < StopStage::EndsTasks
}

impl<'a> Listing<'a> {
    fn of(member: &'a Member, service: OfferId) -> Option<Self> {
        let record = &member.record;
        // As in 0.1.4. A member that stops its tasks is asked without being listed.
        let is_listed = offers(member, service) && record.phase() != Phase::Joining;
        is_listed.then(|| Self {
            id: record.id(),
            process_id: record.process_id(),
            weight: if member.serves() { record.service_weight() } else { 0 },
            zone: record.profile().zone.as_deref(),
        })
    }
}

impl Plan {
    pub(super) fn of(view: &View, service: OfferId) -> Self {
        let listings = Vec::from_iter(view.members_by_lease().filter_map(|member| Listing::of(member, service)));
        let me = view.me().node;
        let with_tasks = view.members_with_tasks().filter(|member| may_have_tasks(member, service));
        Self {
            digest: digest(&listings),
            peers: with_tasks.map(|member| member.record.id()).filter(|id| *id != me).collect(),
            lists_me: listings.iter().any(|listing| listing.id == me),
            has_successor: view
                .members_by_lease()
                .any(|member| member.record.id() != me && starts_tasks(member, service)),
            has_joiner: view
                .members_by_lease()
                .any(|member| offers(member, service) && !may_have_tasks(member, service)),
        }
    }

    pub(super) fn witnesses(&self) -> Witnesses {
        if self.peers.is_empty() {
            Witnesses::None
        } else if self.has_joiner {
            Witnesses::Some
        } else {
            Witnesses::All
        }
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec;

    use super::*;

    /// Members of two releases hand keys over only if their digests are equal.
    #[test]
    fn a_listing_has_the_same_bytes_in_every_release() {
        let mut bytes = Vec::new();
        codec::encode(&Listing { id: NodeId::from_u128(2), process_id: 3, weight: 4, zone: Some("z") }, &mut bytes);
        assert_eq!(bytes, [2, 3, 4, 1, 1, b'z']);
    }
}
