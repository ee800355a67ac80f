//! The first owners of many keys at once.
//!
//! Each loop takes one member through all keys, without a branch that depends on a key. So the CPU overlaps their lookups.

use alloc::vec;
use alloc::vec::Vec;

use super::{Owners, Placement, Ring};
use crate::hash::KeyHash;
use crate::race::{self, Bid};

/// The first owners of some keys, as indices into [`Ring::members`].
#[derive(Clone, Debug, Default)]
pub struct OwnerIndices {
    per_key: usize,
    indices: Vec<u16>,
}

impl OwnerIndices {
    /// The owners of the key at this position, in the order of [`Ring::owners`].
    ///
    /// # Panics
    /// May panic if there were not so many keys.
    #[inline]
    pub fn of(&self, position: usize) -> &[u16] {
        &self.indices[position * self.per_key..][..self.per_key]
    }
}

impl Ring {
    /// The [`owner`](Self::owner) of a key, as an index into [`members`](Self::members). `None` if no member owns keys.
    #[inline]
    pub fn owner_index(&self, key: KeyHash) -> Option<u16> {
        let winner = self.outcome.winners.get(self.arc(key).0 as usize)?;
        Some(self.owners.weighted[usize::from(*winner)])
    }

    /// The first `count` [`owners`](Self::owners) of each key. It is quickest for neighbouring keys and a small `count`.
    pub fn owner_indices(&self, keys: &[KeyHash], count: usize) -> OwnerIndices {
        self.owners.first_of_each(self.placement, keys, count)
    }
}

impl Owners {
    /// See [`Ring::owner_indices`].
    pub(crate) fn first_of_each(&self, placement: Placement, keys: &[KeyHash], count: usize) -> OwnerIndices {
        let per_key = count.min(self.len());
        if keys.is_empty() || per_key == 0 {
            return OwnerIndices::default();
        }
        let arcs: Vec<u32> = keys.iter().map(|key| key.arc(placement.arcs_log2).0).collect();
        // Both tables have a column for each key. This one has a row for each owner, and `best` one for each rank.
        let mut bids = race::bids(&self.racers, &arcs);
        if self.zone_count > 1 {
            self.prefer_first_of_zones(&mut bids, keys.len());
        }
        let mut best = vec![Bid::NONE; per_key * keys.len()];
        for of_owner in bids.chunks_mut(keys.len()) {
            for of_rank in best.chunks_mut(keys.len()) {
                for (held, bid) in of_rank.iter_mut().zip(&mut *of_owner) {
                    (*held, *bid) = held.sorted_with(*bid);
                }
            }
        }
        let mut indices = vec![0; best.len()];
        for (rank, of_rank) in best.chunks(keys.len()).enumerate() {
            for (of_key, bid) in indices.chunks_exact_mut(per_key).zip(of_rank) {
                of_key[rank] = self.weighted[usize::from(bid.racer())];
            }
        }
        OwnerIndices { per_key, indices }
    }

    /// Defers each bid that is not the first of its zone.
    fn prefer_first_of_zones(&self, bids: &mut [Bid], keys: usize) {
        let mut firsts = vec![Bid::NONE; self.zone_count * keys];
        for (of_owner, zone) in bids.chunks(keys).zip(&self.zones) {
            for (bid, first) in of_owner.iter().zip(&mut firsts[usize::from(*zone) * keys..]) {
                *first = (*first).min(*bid);
            }
        }
        for (of_owner, zone) in bids.chunks_mut(keys).zip(&self.zones) {
            for (bid, first) in of_owner.iter_mut().zip(&firsts[usize::from(*zone) * keys..]) {
                *bid = bid.deferred_if(*bid != *first);
            }
        }
    }
}
