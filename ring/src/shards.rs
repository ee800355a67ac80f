//! Which member runs each of a few numbered shards.
//!
//! Hashing alone spreads few shards badly: of 16 shards on 5 members, the busiest would get more than five, and the idlest
//! about one. So each member has room for its share only, and each shard goes to the first member in its own order of
//! preference that has room left (consistent hashing with bounded loads).

use alloc::vec::Vec;
use core::hash::Hasher;

use siphasher::sip::SipHasher13;
use swimring_membership::{NodeId, OfferId};

use crate::RingMember;

/// The owner of each shard of `work`, by the number of the shard. Empty if no member has a weight.
///
/// Each member gets its share by weight, rounded down or up. The order of `members` does not matter, and neither do their zones.
pub fn shard_owners(work: OfferId, shards: u32, members: &[RingMember]) -> Vec<NodeId> {
    let members = members.iter().filter(|member| member.weight > 0);
    let weight_of_all: u64 = members.clone().map(|member| u64::from(member.weight)).sum();
    let mut takers: Vec<Taker> = members.map(|member| Taker::new(member, work, shards, weight_of_all)).collect();
    let mut remainder = shards - takers.iter().map(|taker| taker.share).sum::<u32>();

    let mut owners = Vec::new();
    for shard in 0..shards {
        let with_room = takers.iter_mut().filter(|taker| taker.has_room(remainder));
        let Some(taker) = with_room.min_by_key(|taker| (taker.score(shard), taker.id)) else { break };
        if taker.taken == taker.share {
            remainder -= 1;
        }
        taker.taken += 1;
        owners.push(taker.id);
    }
    owners
}

/// A member while the shards are dealt out.
struct Taker {
    id: NodeId,
    /// Differs between kinds of work, so that singletons do not gather at one member.
    seed: u64,
    /// Its share of the shards, rounded down.
    share: u32,
    /// Whether that has cut off a fraction.
    may_round_up: bool,
    taken: u32,
}

impl Taker {
    fn new(member: &RingMember, work: OfferId, shards: u32, weight_of_all: u64) -> Self {
        let mut hasher = SipHasher13::new_with_keys(work.to_u32().into(), 0);
        hasher.write(&member.id.to_bytes());
        let weighted_shards = u64::from(shards) * u64::from(member.weight);
        Self {
            id: member.id,
            seed: hasher.finish(),
            share: (weighted_shards / weight_of_all) as u32,
            may_round_up: !weighted_shards.is_multiple_of(weight_of_all),
            taken: 0,
        }
    }

    /// `remainder` is how many members may still get one shard more than their share.
    fn has_room(&self, remainder: u32) -> bool {
        self.taken < self.share || (self.taken == self.share && self.may_round_up && remainder > 0)
    }

    /// The shard prefers the member with the lowest score. This is the `shard`-th output of SplitMix64.
    fn score(&self, shard: u32) -> u64 {
        let mixed = self.seed.wrapping_add(u64::from(shard).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(weights: impl IntoIterator<Item = u16>) -> Vec<RingMember> {
        let member = |(number, weight)| RingMember { id: NodeId::from_u128(number), weight, zone: None };
        (0..).zip(weights).map(member).collect()
    }

    fn counts(work: &str, shards: u32, members: &[RingMember]) -> Vec<usize> {
        let owners = shard_owners(OfferId::of(work), shards, members);
        assert_eq!(owners.len(), shards as usize);
        members.iter().map(|member| owners.iter().filter(|owner| **owner == member.id).count()).collect()
    }

    #[test]
    fn equal_members_differ_by_at_most_one_shard() {
        for (shards, count, fewest) in [(1, 5, 0), (16, 5, 3), (512, 50, 10), (4_096, 7, 585)] {
            for work in ["orders", "mails", "x"] {
                let counts = counts(work, shards, &members(alloc::vec![1; count]));
                assert!(counts.iter().all(|count| (fewest..=fewest + 1).contains(count)), "{counts:?}");
            }
        }
    }

    #[test]
    fn shares_follow_the_weights() {
        assert_eq!(counts("orders", 16, &members([1, 3, 0, 4])), [2, 6, 0, 8]);
        assert_eq!(counts("orders", 6, &members([1, 1, 2]))[2], 3, "a share without a fraction is not rounded up");
        assert_eq!(shard_owners(OfferId::of("orders"), 16, &members([0])), []);
    }

    #[test]
    fn a_leave_moves_few_shards_of_the_members_that_stay() {
        let members = members([1; 5]);
        let before = shard_owners(OfferId::of("orders"), 512, &members);
        let after = shard_owners(OfferId::of("orders"), 512, &members[1..]);
        let moved = before.iter().zip(&after).filter(|(before, after)| before != after).count();
        assert!((102..140).contains(&moved), "{moved} shards moved, and the member that left had 102 or 103");
    }

    #[test]
    fn singletons_spread_over_the_members() {
        let members = members([1; 5]);
        let owner = |number| shard_owners(OfferId::of(&alloc::format!("job-{number}")), 1, &members)[0];
        let owners: alloc::collections::BTreeSet<NodeId> = (0..30).map(owner).collect();
        assert_eq!(owners.len(), 5);
    }

    #[test]
    fn owners_are_the_same_in_every_release_and_for_any_order_of_the_members() {
        let mut members = members([1, 1, 2, 1, 1]);
        let owners = shard_owners(OfferId::of("orders"), 16, &members);
        let numbers: Vec<_> =
            owners.iter().flat_map(|owner| members.iter().position(|member| member.id == *owner)).collect();
        assert_eq!(numbers, [1, 3, 2, 4, 0, 3, 0, 4, 1, 0, 3, 1, 2, 2, 2, 2]);
        members.reverse();
        assert_eq!(shard_owners(OfferId::of("orders"), 16, &members), owners);
    }
}
