//! A table for what every write looks up several times. Unlike the tables of the standard library, it has no random order.

use hashbrown::HashTable;

/// Values by numbers that clients cannot choose, such as those of keys and groups.
#[derive(Debug)]
pub(super) struct ByNumber<T>(HashTable<(u64, T)>);

impl<T> Default for ByNumber<T> {
    fn default() -> Self {
        Self(HashTable::new())
    }
}

/// Spreads small numbers over all bits: 2^64 divided by the golden ratio.
fn hash(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl<T> ByNumber<T> {
    pub(super) fn get(&self, number: u64) -> Option<&T> {
        self.0.find(hash(number), |held| held.0 == number).map(|held| &held.1)
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.0.find_mut(hash(number), |held| held.0 == number).map(|held| &mut held.1)
    }

    pub(super) fn get_or_insert(&mut self, number: u64, new: impl FnOnce() -> T) -> &mut T {
        let entry = self.0.entry(hash(number), |held| held.0 == number, |held| hash(held.0));
        &mut entry.or_insert_with(|| (number, new())).into_mut().1
    }

    pub(super) fn insert(&mut self, number: u64, value: T) {
        self.0.entry(hash(number), |held| held.0 == number, |held| hash(held.0)).insert((number, value));
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<T> {
        let ((_, value), _) = self.0.find_entry(hash(number), |held| held.0 == number).ok()?.remove();
        if self.0.is_empty() && self.0.capacity() > KEPT_CAPACITY_MAX {
            self.0 = HashTable::new();
        }
        Some(value)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The numbers of the values for which `is_wanted` holds, sorted.
    pub(super) fn numbers(&self, is_wanted: impl Fn(&T) -> bool) -> Vec<u64> {
        let mut numbers: Vec<u64> = self.0.iter().filter(|held| is_wanted(&held.1)).map(|held| held.0).collect();
        numbers.sort_unstable();
        numbers
    }
}

/// An empty table with more places gives back its memory.
const KEPT_CAPACITY_MAX: usize = 4_096;
