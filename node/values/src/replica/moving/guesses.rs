//! Values that were begun for lack of the real one, and that must not replace it.
//!
//! An operation that builds on the earlier value makes a *guess* if its key is in a gap and has no real entry. The version
//! of a guess is its time divided by eight, which is lower than any real version. So the real value wins by the usual rule, also at
//! nodes of earlier releases and in saved files, and of two guesses the later one wins. A guess becomes real once its gap has closed.

use std::collections::{BTreeMap, BTreeSet};

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::Moving;
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entries::{Entry, Merged};
use crate::replica::stored::versions::{DIVISOR, is_guess, written_at};
use crate::replica::stored::{Access, Basis, Stored, entity};

#[derive(Debug, Default)]
pub(super) struct Guesses {
    /// The groups that have guesses, and have to be checked when gaps close.
    groups: BTreeSet<u16>,
    /// The versions of the tombstones that guesses have replaced, by the number of their key, until all gaps have closed.
    replaced_tombstones: BTreeMap<u64, u64>,
}

/// Whether a guess was written after a real tombstone. Then the key was rightly taken for absent.
fn follows_tombstone(version: u64, tombstone: u64) -> bool {
    is_guess(version) && !is_guess(tombstone) && written_at(version) > tombstone
}

impl<W> Moving<W> {
    /// Whether a key has no real entry here, and may have one at members that are lost.
    ///
    /// With the majority rule, an entry from before the loss does not count either. In a gap, it comes from a node that the owner did not keep
    /// up to date, such as one that was on the small side of an earlier partition.
    pub(crate) fn may_lack(&self, stored: &Stored<W>, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        let is_outdated = |entry: &Entry| {
            self.majority.is_on() && Some(entry.version()) <= self.outages.gaps().lost_at(key_hash, copies)
        };
        let is_real = |entry: &Entry| !is_guess(entry.version()) && !is_outdated(entry);
        self.outages.gaps().has_losses()
            && !stored.entries.find(key_hash, key).is_some_and(is_real)
            && self.outages.gaps().cover(key_hash, copies)
    }

    /// The version for a write of this node.
    pub(crate) fn version_for(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        key_hash: KeyHash,
        key: &[u8],
        copies: u8,
        basis: Basis,
    ) -> u64 {
        if basis == Basis::EarlierValue
            && self.may_lack(stored, key_hash, key, copies)
            && is_guess(stored.time(now) / DIVISOR)
        {
            self.next_guess(now, stored, key_hash)
        } else if basis == Basis::EarlierValue
            && let Some(version) = self.version_on_outdated(now, stored, key_hash, key, copies)
        {
            version
        } else {
            stored.next_version(now)
        }
    }

    pub(super) fn next_guess(&mut self, now: Instant, stored: &mut Stored<W>, key_hash: KeyHash) -> u64 {
        self.guesses.groups.insert(stored.group(key_hash));
        stored.versions.skip(DIVISOR);
        stored.next_version(now) / DIVISOR
    }

    /// How an item compares with what this node has, if one is a guess and the other an earlier tombstone. That is the only case in which the
    /// lower version wins.
    pub(super) fn compare_guess_with_tombstone(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        item: &Item<'_>,
    ) -> Option<Merged> {
        let brings_value = item.is_live() && !entity::is_removed(item.key.0, item.value.0);
        if brings_value && !is_guess(item.version) {
            return None;
        }
        let held = stored.entries.find(item.key_hash(), item.key.0)?;
        let has_value = held.is_live(now) && !entity::is_removed(item.key.0, held.content().value());
        let (merged, tombstone) = match (has_value, brings_value) {
            (true, false) if follows_tombstone(held.version(), item.version) => (Merged::Older, item.version),
            (false, true) if follows_tombstone(item.version, held.version()) => (Merged::Newer, held.version()),
            _ => return None,
        };
        let latest = self.guesses.replaced_tombstones.entry(stored.entries.key_number(item.key.0)).or_default();
        *latest = tombstone.max(*latest);
        Some(merged)
    }

    /// Makes a guess real if the item is a value that was deleted before the guess, and returns whether it did.
    ///
    /// The guess has replaced the tombstone, so the value would return from a third side of the partition. The new version lies just above
    /// the tombstone: values that were written after the deletion still win.
    pub(super) fn defend_guess(&mut self, now: Instant, stored: &mut Stored<W>, item: &Item<'_>) -> bool {
        if self.guesses.replaced_tombstones.is_empty() || is_guess(item.version) {
            return false;
        }
        let key_hash = item.key_hash();
        let key = stored.entries.key_number(item.key.0);
        let Some(&tombstone) = self.guesses.replaced_tombstones.get(&key) else { return false };
        let holds_guess = stored.entries.find(key_hash, item.key.0).is_some_and(|held| is_guess(held.version()));
        if !holds_guess || item.version >= tombstone {
            return false;
        }
        let group = stored.group(key_hash);
        stored.entries.raise_version(group.into(), key, tombstone + 1);
        self.checks.add(now, group);
        true
    }

    /// Makes those guesses of a group real whose gaps have closed. Until the barrier is passed, later versions of them may still arrive.
    pub(super) fn confirm_guesses(&mut self, stored: &mut Stored<W>, group: u16) {
        let is_served_guess = |entry: &&Entry| {
            is_guess(entry.version()) && !entry.is_deleted() && stored.access(entry.key_hash()) == Access::Served
        };
        let mut confirmed = Vec::new();
        let mut has_others = false;
        for entry in stored.entries.group(group.into()).iter().filter(is_served_guess) {
            if !self.barrier.is_passed() || self.outages.gaps().cover(entry.key_hash(), entry.copies()) {
                has_others = true;
            } else if !self.has_real_sibling(stored, entry) {
                confirmed.push((stored.entries.key_number(entry.content().key()), written_at(entry.version())));
            }
        }
        for (key, version) in confirmed {
            stored.versions.raise_to(version);
            stored.entries.raise_version(group.into(), key, version);
        }
        if has_others {
            self.guesses.groups.insert(group);
        }
    }

    /// Whether a key of a map has a real value under its other encoding. Reads take the higher of the two versions, so the guess has to
    /// keep its own.
    fn has_real_sibling(&self, stored: &Stored<W>, guess: &Entry) -> bool {
        let mut key = guess.content().key().to_vec();
        let Some(first) = key.first_mut() else { return false };
        *first ^= entity::MARK;
        stored
            .entries
            .find(guess.key_hash(), &key)
            .is_some_and(|other| !other.is_deleted() && !is_guess(other.version()))
    }

    /// Looks at all guesses again, because gaps may have closed.
    pub(super) fn check_guesses(&mut self, now: Instant) {
        if self.barrier.is_passed() && !self.outages.gaps().has_losses() {
            self.guesses.replaced_tombstones.clear();
            self.outdated = Default::default();
        }
        for group in std::mem::take(&mut self.guesses.groups) {
            self.checks.add(now, group);
        }
    }

    /// Stops waiting for all lost members. Guesses become real, and replace these values if the members still return.
    pub(crate) fn give_up_gaps(&mut self, now: Instant) {
        self.outages.give_up(now);
        self.check_guesses(now);
    }
}
