//! Key hashes that are reserved for one operation, and the callers that wait for its end.
//!
//! A reservation only ensures progress. Its holder still checks versions, because merges, imports and evictions ignore it.

use std::collections::BTreeMap;

use swimring_ring::KeyHash;

use super::Stored;

#[derive(Debug)]
pub(crate) struct Reservations<W> {
    /// Has an entry for each reserved key hash.
    waiting: BTreeMap<KeyHash, Vec<W>>,
}

impl<W> Default for Reservations<W> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new() }
    }
}

impl<W> Stored<W> {
    pub(crate) fn reserve(&mut self, key_hash: KeyHash) {
        self.reservations.waiting.entry(key_hash).or_default();
    }

    /// Whether an operation has reserved this key hash.
    pub(crate) fn is_reserved(&self, key_hash: KeyHash) -> bool {
        self.reservations.waiting.contains_key(&key_hash)
    }

    /// Releases the caller once the key hash is free.
    pub(crate) fn await_end_of_reservation(&mut self, key_hash: KeyHash, caller: W) {
        self.reservations.waiting.get_mut(&key_hash).unwrap_or(&mut self.released).push(caller);
    }

    pub(crate) fn end_reservation(&mut self, key_hash: KeyHash) {
        self.released.extend(self.reservations.waiting.remove(&key_hash).unwrap_or_default());
    }
}
