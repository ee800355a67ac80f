//! One key of a map, which a caller can inspect and then change without a second search.

use super::OrderedMap;
use super::map::Position;

#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Entry<'a, K, V> {
    Occupied(OccupiedEntry<'a, K, V>),
    Vacant(VacantEntry<'a, K, V>),
}

pub struct OccupiedEntry<'a, K, V> {
    pub(super) map: &'a mut OrderedMap<K, V>,
    pub(super) position: Position,
}

pub struct VacantEntry<'a, K, V> {
    pub(super) map: &'a mut OrderedMap<K, V>,
    pub(super) position: Position,
    pub(super) key: K,
}

impl<'a, K, V> Entry<'a, K, V> {
    pub fn and_modify(mut self, change: impl FnOnce(&mut V)) -> Self {
        if let Self::Occupied(entry) = &mut self {
            change(entry.get_mut());
        }
        self
    }

    pub fn or_insert_with(self, new: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Self::Occupied(entry) => entry.map.value_at(entry.position),
            Self::Vacant(entry) => entry.insert(new()),
        }
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<K, V> OccupiedEntry<'_, K, V> {
    pub fn key(&self) -> &K {
        &self.map.at(self.position).0
    }

    pub fn get(&self) -> &V {
        &self.map.at(self.position).1
    }

    pub fn get_mut(&mut self) -> &mut V {
        self.map.value_at(self.position)
    }

    pub fn remove(self) -> V {
        self.remove_entry().1
    }

    pub fn remove_entry(self) -> (K, V) {
        self.map.remove_at(self.position)
    }
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    pub fn insert(self, value: V) -> &'a mut V {
        self.map.insert_at(self.position, self.key, value)
    }
}
