//! What a member offers besides keeping values: its services, and the work that it can run. Part of its record.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::WEIGHT_MAX;

/// The most services that a member lists.
pub const SERVICES_MAX: usize = 128;
/// The most kinds of work that a member offers.
pub const WORK_MAX: usize = 32;
/// The most shards of one kind of work.
pub const SHARDS_MAX: u32 = 4_096;

/// The most bytes that offers take in a record.
#[allow(dead_code, reason = "Rust 1.88 overlooks its use in a compile-time assertion")]
pub(crate) const OFFERS_BYTES_MAX: usize = 4 * SERVICES_MAX + 8 * WORK_MAX + 16;

/// Stands for the name of a service or of work, which would make records too long.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct OfferId([u8; 4]);

impl OfferId {
    /// The FNV-1a hash of the name. Names come from programmers, not from clients, and calls have to hash them quickly.
    pub fn of(name: &str) -> Self {
        let mut hash: u32 = 0x811c_9dc5;
        for byte in name.bytes() {
            hash = (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        }
        Self(hash.to_be_bytes())
    }

    /// The hash as a number.
    pub fn to_u32(self) -> u32 {
        u32::from_be_bytes(self.0)
    }
}

/// A member's part in one kind of work.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkOffer {
    /// Which work it is.
    pub id: OfferId,
    /// Into how many shards the member would divide it, 1 to [`SHARDS_MAX`].
    pub shards: u32,
    /// Whether the member takes shards. If not, it may still run some, so others have to ask it before they start one.
    pub takes_shards: bool,
}

impl WorkOffer {
    /// An offer with these fields.
    pub fn new(id: OfferId, shards: u32, takes_shards: bool) -> Self {
        Self { id, shards, takes_shards }
    }
}

/// What a member offers. The default is what a record of 0.1.2 or earlier says.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Offers {
    /// Its services, sorted; at most [`SERVICES_MAX`]. `None`: it does not list them, and gets the calls of all services for
    /// its keys of the ring.
    pub services: Option<Vec<OfferId>>,
    /// The weight of a member that stays out of the ring, and only runs services and work. Its profile has the weight 0.
    pub services_only_weight: Option<u16>,
    /// Its work, sorted by id; at most [`WORK_MAX`].
    pub work: Vec<WorkOffer>,
}

impl Offers {
    /// Whether the service is among those that the member lists.
    pub fn lists(&self, service: OfferId) -> bool {
        self.services.as_ref().is_some_and(|services| services.binary_search(&service).is_ok())
    }

    /// The member's part in this work.
    pub fn work(&self, id: OfferId) -> Option<&WorkOffer> {
        self.work.iter().find(|offer| offer.id == id)
    }

    /// Whether there is neither a service nor work.
    pub(crate) fn is_empty(&self) -> bool {
        self.services.as_ref().is_none_or(Vec::is_empty) && self.work.is_empty()
    }

    /// Whether the lists are sorted, and everything is within its limit.
    pub(crate) fn is_valid(&self) -> bool {
        let services = self.services.as_deref().unwrap_or_default();
        services.len() <= SERVICES_MAX
            && services.is_sorted_by(|one, next| one < next)
            && self.services_only_weight.is_none_or(|weight| weight <= WEIGHT_MAX)
            && self.work.len() <= WORK_MAX
            && self.work.is_sorted_by(|one, next| one.id < next.id)
            && self.work.iter().all(|offer| (1..=SHARDS_MAX).contains(&offer.shards))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn ids_are_the_published_test_vectors_of_fnv_1a() {
        assert_eq!(OfferId::of("a").to_u32(), 0xe40c_292c);
        assert_eq!(OfferId::of("foobar").to_u32(), 0xbf9c_f968);
    }

    #[test]
    fn the_largest_offers_fit_into_their_part_of_a_record() {
        let id = |number: usize| OfferId([0xff, 0xff, 0xff, number as u8]);
        let offers = Offers {
            services: Some((0..SERVICES_MAX).map(id).collect()),
            services_only_weight: Some(WEIGHT_MAX),
            work: (0..WORK_MAX).map(|number| WorkOffer::new(id(number), SHARDS_MAX, true)).collect(),
        };
        assert!(offers.is_valid());
        let mut bytes = Vec::new();
        codec::encode(&offers, &mut bytes);
        assert!(bytes.len() <= OFFERS_BYTES_MAX, "{} bytes", bytes.len());
    }
}
