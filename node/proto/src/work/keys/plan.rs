//! Which members share the tasks of one name, by one view. The routes of their service divide the keys.

use serde::Serialize;
use swimring_membership::{Member, NodeId, OfferId, Phase};

use crate::view::View;
use crate::work::plan::digest;

/// Members with equal digests agree on the owner of each key.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) digest: u128,
    /// The other members that may have tasks, including those that have given up their keys. Sorted.
    pub(super) peers: Vec<NodeId>,
    pub(super) lists_me: bool,
    pub(super) has_other_owner: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    id: NodeId,
    process_id: u64,
    /// 0 if it takes no keys.
    weight: u16,
    zone: Option<&'a str>,
}

impl<'a> Listing<'a> {
    fn of(member: &'a Member, service: OfferId) -> Option<Self> {
        let record = &member.record;
        let may_have_tasks =
            member.is_in_service() && record.phase() != Phase::Joining && record.offers().lists(service);
        may_have_tasks.then(|| Self {
            id: record.id(),
            process_id: record.process_id(),
            weight: if member.serves() { record.service_weight() } else { 0 },
            zone: record.profile().zone.as_deref(),
        })
    }
}

impl Plan {
    pub(super) fn of(view: &View, service: OfferId) -> Self {
        let listings = Vec::from_iter(view.members().filter_map(|member| Listing::of(member, service)));
        let me = view.me().node;
        let mut others = listings.iter().filter(|listing| listing.id != me);
        Self {
            digest: digest(&listings),
            peers: others.clone().map(|listing| listing.id).collect(),
            lists_me: listings.iter().any(|listing| listing.id == me),
            has_other_owner: others.any(|listing| listing.weight > 0),
        }
    }

    pub(super) fn has_more_peers_than(&self, other: &Self) -> bool {
        self.peers.iter().any(|peer| other.peers.binary_search(peer).is_err())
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
