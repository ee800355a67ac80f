//! A map that every write enters and leaves, under the store's lock. An ordered map would move its neighbours each time.

use std::hash::{BuildHasher, Hash};

use foldhash::fast::FixedState;
use hashbrown::hash_table::{Entry, HashTable};

/// The most slots that an empty table keeps.
const KEPT_CAPACITY: usize = 256;

/// Its keys are numbers that clients cannot choose freely. It lists them only in their order, so decisions are reproducible.
#[derive(Debug)]
pub(super) struct LookupTable<K, V>(HashTable<(K, V)>);

impl<K, V> Default for LookupTable<K, V> {
    fn default() -> Self {
        Self(HashTable::new())
    }
}

fn hash_of(key: impl Hash) -> u64 {
    FixedState::default().hash_one(key)
}

impl<K: Copy + Ord + Hash, V> LookupTable<K, V> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.0.find(hash_of(key), |(held, _)| held == key).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.find_mut(hash_of(key), |(held, _)| held == key).map(|(_, value)| value)
    }

    pub(super) fn get_or_insert_with(&mut self, key: K, new: impl FnOnce() -> V) -> &mut V {
        let (_, value) = self.entry(key).or_insert_with(|| (key, new())).into_mut();
        value
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        self.entry(key).insert((key, value));
    }

    fn entry(&mut self, key: K) -> Entry<'_, (K, V)> {
        self.0.entry(hash_of(key), |(held, _)| *held == key, |(held, _)| hash_of(held))
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let entry = self.0.find_entry(hash_of(key), |(held, _)| held == key).ok()?;
        let ((_, removed), _) = entry.remove();
        if self.is_empty() {
            self.0.shrink_to(KEPT_CAPACITY, |(held, _)| hash_of(held));
        }
        Some(removed)
    }

    /// The keys of those values that are `wanted`, the lowest first.
    pub(super) fn keys_where(&self, wanted: impl Fn(&V) -> bool) -> Vec<K> {
        let mut keys: Vec<K> = self.0.iter().filter(|(_, value)| wanted(value)).map(|(key, _)| *key).collect();
        keys.sort();
        keys
    }

    pub(super) fn has_value(&self, is_wanted: impl Fn(&V) -> bool) -> bool {
        self.0.iter().any(|(_, value)| is_wanted(value))
    }

    pub(super) fn keys(&self) -> Vec<K> {
        self.keys_where(|_| true)
    }

    pub(super) fn into_values(mut self) -> impl Iterator<Item = V> {
        self.keys().into_iter().filter_map(move |key| self.remove(&key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table_of(keys: impl Iterator<Item = u64>) -> LookupTable<u64, u64> {
        let mut table = LookupTable::default();
        for key in keys {
            table.insert(key, key + 1);
        }
        table
    }

    #[test]
    fn keys_and_values_come_in_the_order_of_the_keys() {
        let table = table_of((0..100).rev());
        assert_eq!(table.keys_where(|value| value % 25 == 0), [24, 49, 74, 99]);
        assert!(table.into_values().eq(1..=100));
    }

    #[test]
    fn the_memory_of_a_burst_returns_once_the_table_is_empty() {
        let mut table = table_of(0..10_000);
        for key in table.keys() {
            table.remove(&key);
        }
        assert!(table.0.capacity() <= 2 * KEPT_CAPACITY);
    }
}
