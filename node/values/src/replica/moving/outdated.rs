//! Writes in a gap that build on a value from saved files, or from a node that was handing it over. A lost member may have a
//! later value, which they must not erase.
//!
//! Such a write gets the lowest version above its base, so any later real value wins. That version does not show when it
//! was written, so only its writer can count the loss.

use std::collections::BTreeMap;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::Moving;
use crate::replica::stored::Stored;
use crate::replica::stored::entries::Entry;
use crate::replica::stored::versions::is_guess;

/// A version at most so far above such a write is that of another one, which builds on it.
const SUCCESSORS_MAX: u64 = 100_000;

/// Whether `later` is the version of a write that builds on the version `earlier`, or is that version itself.
pub(super) fn continues(earlier: u64, later: u64) -> bool {
    later.checked_sub(earlier).is_some_and(|distance| distance < SUCCESSORS_MAX)
}

/// The version of each such write of this store, by the number of its key, until all gaps close.
#[derive(Debug, Default)]
pub(super) struct OutdatedBases(BTreeMap<u64, u64>);

impl OutdatedBases {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<W> Moving<W> {
    /// The version for a write that builds on the value of a key, if that value may be outdated.
    pub(super) fn version_on_outdated(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        key_hash: KeyHash,
        key: &[u8],
        copies: u8,
    ) -> Option<u64> {
        let lost_at = self.outages.gaps().lost_at(key_hash, copies)?;
        let base = stored
            .entries
            .find(key_hash, key)
            .map(Entry::version)
            .filter(|base| !is_guess(*base) && *base <= lost_at)?;
        let version = stored.version_after(now, key_hash, base);
        self.outdated.0.insert(stored.entries.key_number(key), version);
        Some(version)
    }

    /// Counts a loss if this store has written on an outdated base, and is about to drop that for the version `winner`.
    pub(super) fn note_superseded(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        group: u16,
        key: u64,
        winner: Option<u64>,
    ) {
        let Some(written) = self.outdated.0.get(&key).copied() else { return };
        let is_successor = |version| continues(written, version);
        let held = stored.entries.get_by_number(group.into(), key).filter(|held| is_successor(held.version()));
        if let Some(held) = held
            && !winner.is_some_and(is_successor)
        {
            self.outdated.0.remove(&key);
            self.conflicts.count(now, held.key_hash(), key);
        }
    }
}
