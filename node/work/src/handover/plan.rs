//! Which shards of one kind of work belong to this node, by one view.

use std::collections::BTreeSet;

use serde::Serialize;
use swimring_membership::{Member, NodeId, OfferId, codec};
use swimring_proto::view::View;
use swimring_ring::{RingMember, shard_owners};

/// How the members that list a kind of work divide it. Members with equal digests have the same plan.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    pub(super) digest: u128,
    /// The lowest number of shards that a member offers. They differ during a deploy that changes it.
    pub(super) shards: u32,
    pub(super) own: BTreeSet<u32>,
    pub(super) has_other_taker: bool,
    /// The other members that list the work, including those that take no shards. Sorted.
    pub(super) peers: Vec<NodeId>,
}

/// What a plan takes from the record of a present member that lists the work. Other changes of a record must not delay a handover.
#[derive(Serialize)]
struct Listing {
    id: NodeId,
    process_id: u64,
    shards: u32,
    /// 0 if it takes no shards.
    weight: u16,
}

impl Listing {
    fn of(member: &Member, work: OfferId) -> Option<Self> {
        let record = &member.record;
        let offer = record.offers().work(work).filter(|_| member.is_in_service())?;
        let weight = if offer.takes_shards && member.serves() { record.service_weight() } else { 0 };
        Some(Self { id: record.id(), process_id: record.process_id(), shards: offer.shards, weight })
    }
}

impl Plan {
    /// The plan of the view, unless it is this one.
    pub(super) fn next(&self, view: &View, work: OfferId) -> Option<Self> {
        let listings: Vec<Listing> = view.members_with_tasks().filter_map(|member| Listing::of(member, work)).collect();
        let digest = digest(&listings);
        if digest == self.digest {
            return None;
        }
        let me = view.me().node;
        let owners = (0..).zip(deal(work, &listings));
        Some(Self {
            digest,
            shards: count_shards(&listings),
            has_other_taker: listings.iter().any(|listing| listing.id != me && listing.weight > 0),
            own: owners.filter(|(_, owner)| *owner == me).map(|(shard, _)| shard).collect(),
            peers: listings.iter().map(|listing| listing.id).filter(|id| *id != me).collect(),
        })
    }
}

fn count_shards(listings: &[Listing]) -> u32 {
    listings.iter().map(|listing| listing.shards).min().unwrap_or_default()
}

fn deal(work: OfferId, listings: &[Listing]) -> Vec<NodeId> {
    let taker = |listing: &Listing| RingMember { id: listing.id, weight: listing.weight, zone: None };
    let takers: Vec<RingMember> = listings.iter().map(taker).collect();
    shard_owners(work, count_shards(listings), &takers)
}

/// The owner of each shard of a work, by its number. Empty while no member takes shards.
pub fn owners_of_shards(view: &View, work: OfferId) -> Vec<NodeId> {
    deal(work, &Vec::from_iter(view.members_with_tasks().filter_map(|member| Listing::of(member, work))))
}

/// The shard of a key. Databases outlast clusters, so it depends on no secret or setting.
pub fn shard_of(key: &[u8], shards: u32) -> u32 {
    let [a, b, c, d, ..] = *blake3::hash(key).as_bytes();
    u32::from_le_bytes([a, b, c, d]) % shards
}

pub(super) fn digest(listings: &[impl Serialize]) -> u128 {
    let mut bytes = Vec::new();
    codec::encode(&listings, &mut bytes);
    let mut out = [0; 16];
    blake3::Hasher::new_derive_key("swimring 1 plan").update(&bytes).finalize_xof().fill(&mut out);
    u128::from_le_bytes(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_the_same_shard_in_every_release() {
        // The BLAKE3 hash of "abc" begins with 64 37 b3 ac.
        assert_eq!(shard_of(b"abc", 1_000), 0xacb3_3764 % 1_000);
    }

    #[test]
    fn the_digest_is_the_same_in_every_release() {
        let listing = Listing { id: NodeId::from_u128(1), process_id: 2, shards: 16, weight: 1 };
        assert_eq!(digest(&[listing]), 34_401_877_439_249_869_581_447_298_730_554_977_412);
    }
}
