//! A map with its types and its policy, as one constant.

use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::time::Duration;

use super::sending::RawMap;
use super::typed_keys::Declared;
use super::wire::{InGap, MAP_NAME_BYTES_MAX, Policy};
use super::{Copies, Map};
use crate::node::Values;

/// The handle of a declared map. `Swimring::open` makes it.
pub type DeclaredMap<K, V> = Map<K, V, Declared>;

/// Declares a map: its name, the types of its [keys](super::Key) and values, and how its values are kept.
///
/// Register it with `Builder::map`, so that the owners apply its policy to every write. `Swimring::open` returns its handle.
///
/// A declared map fails with [`MayBeMissing`](super::MapError::MayBeMissing) if a value may be at members that are dead or cut off.
pub struct MapOf<K: ?Sized, V> {
    name: &'static str,
    pub(super) policy: Policy,
    types: PhantomData<fn(&K) -> V>,
}

impl<K: ?Sized, V> MapOf<K, V> {
    /// A map whose values never expire, and have one copy before the answer.
    ///
    /// # Panics
    /// If the name is empty, longer than 64 bytes, or `kv`. In a constant, that is an error of the build.
    #[track_caller]
    pub const fn new(name: &'static str) -> Self {
        assert!(is_map_name(name), "the name of a map needs 1 to 64 bytes, and `kv` is taken");
        Self { name, policy: Policy { in_gap: InGap::Refuse, ..Policy::DEFAULT }, types: PhantomData }
    }

    /// Its name.
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// How many copies its values have. Default: [`Copies::Before(1)`](Copies::Before).
    #[must_use]
    pub const fn copies(mut self, copies: Copies) -> Self {
        self.policy = self.policy.with_copies(copies);
        self
    }

    /// Lets values expire this long after their last write. Default: never.
    #[must_use]
    pub const fn expires_after(mut self, ttl: Duration) -> Self {
        self.policy = self.policy.with_ttl(ttl);
        self
    }

    /// Takes a value that may be at members that are dead or cut off for absent. What a method makes of it is dropped when the real
    /// value returns, but its effects may have run.
    #[must_use]
    pub const fn guessing(mut self) -> Self {
        self.policy.in_gap = InGap::Guess;
        self
    }
}

/// Whether a map may have this name.
pub const fn is_map_name(name: &str) -> bool {
    !matches!(name.as_bytes(), [] | b"kv") && name.len() <= MAP_NAME_BYTES_MAX
}

impl<K: ?Sized, V> Copy for MapOf<K, V> {}

impl<K: ?Sized, V> Clone for MapOf<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K: ?Sized, V> Debug for MapOf<K, V> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "MapOf({})", self.name)
    }
}

impl Values {
    /// See `Swimring::open`.
    pub fn open<K: ?Sized, V>(&self, map: MapOf<K, V>) -> DeclaredMap<K, V> {
        let mut raw = RawMap::new(self.clone(), map.name.into());
        raw.policy = map.policy;
        Map { raw, types: PhantomData }
    }
}
