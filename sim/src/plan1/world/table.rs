//! A hash table without iteration, so that its internal order cannot affect a run.

use std::borrow::Borrow;
use std::hash::Hash;

use foldhash::fast::FixedState;

/// Values by key. It is faster than a tree.
#[expect(clippy::disallowed_types, reason = "the wrapper offers no iteration")]
#[derive(Clone, Debug)]
pub struct Table<K, V>(std::collections::HashMap<K, V, FixedState>);

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self(Default::default())
    }
}

impl<K: Eq + Hash, V> Table<K, V> {
    /// The value of `key`.
    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.0.get(key)
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The value of `key`, for changes.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key)
    }

    /// Sets the value of `key`. Returns the old one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert(key, value)
    }

    /// Removes the value of `key`.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.0.remove(key)
    }

    /// The value of `key`, which is created with its default if necessary.
    pub fn of(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        self.of_or(key, V::default)
    }

    /// The value of `key`, which is created with `make` if necessary.
    pub fn of_or(&mut self, key: K, make: impl FnOnce() -> V) -> &mut V {
        self.0.entry(key).or_insert_with(make)
    }
}
