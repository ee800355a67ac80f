//! The collections against those of the standard library, under the same random operations.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

use super::{OrderedMap, OrderedSet};
use crate::{Rng, codec};

/// Enough for about ten leaves.
const KEYS: u64 = 600;

fn encoded(body: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(body, &mut bytes);
    bytes
}

fn bound(random: &mut Rng, key: u64) -> Bound<u64> {
    [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][random.index(3)]
}

#[derive(Default)]
struct Maps {
    ordered: OrderedMap<u64, u64>,
    model: BTreeMap<u64, u64>,
}

impl Maps {
    fn grow(&mut self, random: &mut Rng) {
        let key = random.below(KEYS);
        let value = random.below(100);
        match random.below(2) {
            0 => assert_eq!(self.ordered.insert(key, value), self.model.insert(key, value)),
            _ => assert_eq!(self.ordered.entry(key).or_insert(value), self.model.entry(key).or_insert(value)),
        }
    }

    fn shrink(&mut self, random: &mut Rng) {
        let key = random.below(KEYS);
        match random.below(100) {
            0 => {
                let keeps = |held: &u64, value: &mut u64| {
                    *value += 1;
                    !(key..key + 150).contains(held) && !value.is_multiple_of(7)
                };
                self.ordered.retain(keeps);
                self.model.retain(keeps);
            }
            1..20 => assert_eq!(self.ordered.pop_first(), self.model.pop_first()),
            20..40 => assert_eq!(self.ordered.pop_last(), self.model.pop_last()),
            _ => assert_eq!(self.ordered.remove(&key), self.model.remove(&key)),
        }
    }

    fn compare(&self, random: &mut Rng) {
        self.ordered.assert_invariants();
        assert!(self.ordered.iter().eq(&self.model));
        let low = random.below(KEYS);
        assert_eq!(self.ordered.get(&low), self.model.get(&low));

        let high = low + 1 + random.below(100);
        let keys = (bound(random, low), bound(random, high));
        let mut ordered = self.ordered.range(keys);
        let mut model = self.model.range(keys);
        for _ in 0..=model.clone().count() {
            match random.below(2) {
                0 => assert_eq!(ordered.next(), model.next()),
                _ => assert_eq!(ordered.next_back(), model.next_back()),
            }
        }
    }
}

#[test]
fn a_map_behaves_like_a_b_tree_while_it_fills_and_empties() {
    let random = &mut Rng::new(0);
    let mut maps = Maps::default();
    for growing_percent in [95, 50, 5].repeat(4) {
        for _ in 0..800 {
            if random.below(100) < growing_percent {
                maps.grow(random);
            } else {
                maps.shrink(random);
            }
            maps.compare(random);
        }
        assert!(maps.ordered.iter_mut().eq(&mut maps.model));
        assert!(maps.ordered.clone().into_iter().eq(maps.model.clone()));
        assert_eq!(encoded(&maps.ordered), encoded(&maps.model));
        assert_eq!(codec::decode(&encoded(&maps.model)).as_ref(), Ok(&maps.ordered));
    }
}

#[test]
fn sets_compare_and_encode_like_b_trees() {
    let mut random = Rng::new(0);
    for length in 0..200 {
        let elements = Vec::from_iter((0..length).map(|_| random.below(KEYS)));
        let parts = [&elements[..], &elements[..length / 2]];
        let [all, half]: [OrderedSet<u64>; 2] = parts.map(|part| part.iter().copied().collect());
        let [all_model, half_model]: [BTreeSet<u64>; 2] = parts.map(|part| part.iter().copied().collect());
        assert!(all.difference(&half).eq(all_model.difference(&half_model)));
        assert!(half.is_subset(&all));
        assert_eq!(all.is_subset(&half), all_model.is_subset(&half_model));
        assert!(half.is_disjoint(&(&all - &half)));
        assert_eq!(all.is_disjoint(&half), half.is_empty());
        assert_eq!(&(&all - &half) | &half, all);
        assert_eq!(all.cmp(&half), all_model.cmp(&half_model));
        assert_eq!(all == half, all_model == half_model);
        assert_eq!(encoded(&all), encoded(&all_model));
        assert_eq!(codec::decode(&encoded(&elements)), Ok(all));
    }
}

#[test]
fn sorting_is_stable() {
    let mut random = Rng::new(0);
    for length in 0..100 {
        let mut items = Vec::from_iter((0..length).map(|position| (random.below(10), position)));
        let mut expected = items.clone();
        expected.sort_unstable();
        super::sort_by_key(&mut items, |(key, _)| *key);
        assert_eq!(items, expected);
    }
}
