//! The map: a list of short, sorted vectors.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt::{self, Debug, Formatter};
use core::ops::{Bound, Index, RangeBounds};

use super::{Entry, IntoIter, Iter, IterMut, Keys, OccupiedEntry, Range, VacantEntry};

/// A change moves up to this many entries. Shorter leaves would make a split move more leaves instead.
const LEAF_MAX: usize = 64;

pub(super) type Leaf<K, V> = Vec<(K, V)>;

/// An ordered map. Its methods behave like those of `BTreeMap`.
#[derive(Clone)]
pub struct OrderedMap<K, V> {
    /// No leaf is empty, unless it is the only one. So a map that is often empty does not allocate each time.
    leaves: Vec<Leaf<K, V>>,
    len: usize,
}

/// Where an entry is, or where a new one belongs.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Position {
    pub(super) leaf: usize,
    pub(super) index: usize,
}

impl Position {
    const FIRST: Self = Self { leaf: 0, index: 0 };
}

impl<K, V> OrderedMap<K, V> {
    pub const fn new() -> Self {
        Self { leaves: Vec::new(), len: 0 }
    }

    pub const fn len(&self) -> usize {
        self.len
    }

    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::new(Range::new(&self.leaves, Position::FIRST, self.end()), self.len)
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator + Clone {
        self.iter().map(|(_, value)| value)
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut(self.leaves.iter_mut().flatten())
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub fn into_keys(self) -> impl Iterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.leaves.last()?.last()?;
        Some((key, value))
    }

    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        if self.is_empty() { None } else { Some(OccupiedEntry { map: self, position: Position::FIRST }) }
    }

    pub fn last_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        let end = self.end();
        let position = Position { index: end.index.checked_sub(1)?, ..end };
        Some(OccupiedEntry { map: self, position })
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        Some(self.first_entry()?.remove_entry())
    }

    pub fn pop_last(&mut self) -> Option<(K, V)> {
        Some(self.last_entry()?.remove_entry())
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        let mut position = Position::FIRST;
        while position < self.end() {
            let Some((key, value)) = self.leaves[position.leaf].get_mut(position.index) else {
                position = Position { leaf: position.leaf + 1, index: 0 };
                continue;
            };
            if keeps(key, value) {
                position.index += 1;
            } else {
                self.remove_at(position);
            }
        }
    }

    /// The position after the last entry.
    fn end(&self) -> Position {
        match self.leaves.as_slice() {
            [] => Position::FIRST,
            [earlier @ .., last] => Position { leaf: earlier.len(), index: last.len() },
        }
    }

    pub(super) fn at(&self, position: Position) -> &(K, V) {
        &self.leaves[position.leaf][position.index]
    }

    pub(super) fn value_at(&mut self, position: Position) -> &mut V {
        &mut self.leaves[position.leaf][position.index].1
    }

    pub(super) fn insert_at(&mut self, mut position: Position, key: K, value: V) -> &mut V {
        if self.leaves.is_empty() {
            self.leaves.insert(0, Leaf::new());
        }
        let leaf = &mut self.leaves[position.leaf];
        if leaf.len() == LEAF_MAX {
            let upper_half = leaf.split_off(LEAF_MAX / 2);
            self.leaves.insert(position.leaf + 1, upper_half);
            if let Some(index) = position.index.checked_sub(LEAF_MAX / 2) {
                position = Position { leaf: position.leaf + 1, index };
            }
        }
        self.leaves[position.leaf].insert(position.index, (key, value));
        self.len += 1;
        self.value_at(position)
    }

    pub(super) fn remove_at(&mut self, position: Position) -> (K, V) {
        let has_other_leaves = self.leaves.len() > 1;
        let leaf = &mut self.leaves[position.leaf];
        let removed = leaf.remove(position.index);
        self.len -= 1;
        if has_other_leaves && leaf.is_empty() {
            self.leaves.remove(position.leaf);
        } else if has_other_leaves && leaf.len() <= leaf.capacity() / 8 {
            // Leaves are never merged, so sparse ones have to give their memory back.
            leaf.shrink_to_fit();
        }
        removed
    }

    #[cfg(test)]
    pub(super) fn assert_invariants(&self) {
        assert_eq!(self.leaves.iter().map(Vec::len).sum::<usize>(), self.len);
        assert!(self.leaves.iter().all(|leaf| leaf.len() <= LEAF_MAX));
        assert!(self.leaves.len() == 1 || self.leaves.iter().all(|leaf| !leaf.is_empty()));
    }
}

impl<K: Ord, V> OrderedMap<K, V> {
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let [_, later @ ..] = self.leaves.as_slice() else { return Err(Position::FIRST) };
        let leaf = later.partition_point(|leaf| leaf[0].0.borrow() <= key);
        match self.leaves[leaf].binary_search_by(|(held, _)| held.borrow().cmp(key)) {
            Ok(index) => Ok(Position { leaf, index }),
            Err(index) => Err(Position { leaf, index }),
        }
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        Some(&self.at(self.search(key).ok()?).1)
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        Some(self.value_at(self.search(key).ok()?))
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_at(self.search(key).ok()?).1)
    }

    pub fn remove_entry(&mut self, key: &K) -> Option<(K, V)> {
        Some(self.remove_at(self.search(key).ok()?))
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        // Keys often arrive in order: sequence numbers, or the keys of another map.
        let is_last = self.last_key_value().is_none_or(|(last, _)| *last < key);
        let found = if is_last { Err(self.end()) } else { self.search(&key) };
        match found {
            Ok(position) => Some(core::mem::replace(self.value_at(position), value)),
            Err(position) => {
                self.insert_at(position, key, value);
                None
            }
        }
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.search(&key) {
            Ok(position) => Entry::Occupied(OccupiedEntry { map: self, position }),
            Err(position) => Entry::Vacant(VacantEntry { map: self, position, key }),
        }
    }

    pub fn range(&self, keys: impl RangeBounds<K>) -> Range<'_, K, V> {
        let start = match keys.start_bound() {
            Bound::Included(key) => self.before(key),
            Bound::Excluded(key) => self.after(key),
            Bound::Unbounded => Position::FIRST,
        };
        let end = match keys.end_bound() {
            Bound::Included(key) => self.after(key),
            Bound::Excluded(key) => self.before(key),
            Bound::Unbounded => self.end(),
        };
        Range::new(&self.leaves, start, end)
    }

    fn before(&self, key: &K) -> Position {
        let (Ok(position) | Err(position)) = self.search(key);
        position
    }

    fn after(&self, key: &K) -> Position {
        match self.search(key) {
            Ok(position) => Position { index: position.index + 1, ..position },
            Err(position) => position,
        }
    }
}

impl<K, V> Default for OrderedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Debug, V: Debug> Debug for OrderedMap<K, V> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for OrderedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for OrderedMap<K, V> {}

impl<K: PartialOrd, V: PartialOrd> PartialOrd for OrderedMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.iter().partial_cmp(other)
    }
}

impl<K: Ord, V: Ord> Ord for OrderedMap<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for OrderedMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for OrderedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<'a, K: Ord + Copy, V: Copy> Extend<(&'a K, &'a V)> for OrderedMap<K, V> {
    fn extend<I: IntoIterator<Item = (&'a K, &'a V)>>(&mut self, entries: I) {
        self.extend(entries.into_iter().map(|(key, value)| (*key, *value)));
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for OrderedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for OrderedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K, V> IntoIterator for OrderedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        IntoIter(self.leaves.into_iter().flatten())
    }
}

impl<'a, K, V> IntoIterator for &'a OrderedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut OrderedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
