//! Values that were begun for lack of the real one, and that must not replace it.
//!
//! An operation that builds on the earlier value makes a *guess* if its key is in a [gap](super::gaps) and has no real entry. The version
//! of a guess is its time divided by eight, which is lower than any real version. So the real value wins by the usual rule, also at
//! nodes of earlier releases and in saved files, and of two guesses the later one wins. A guess becomes real once its gap has closed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::entries::{Entry, Merged};
use super::message::Item;
use super::{Access, Replica, entity};

/// The HLC time begins no earlier than this, in 2006. The versions of guesses stay below it until 2262.
pub(super) const EARLIEST_TIME: Duration = Duration::from_nanos(1 << 60);
const DIVISOR: u64 = 8;
/// A cluster that began with 0.1.1 counts from the uptime of a machine, which lies below these versions. It makes no guesses.
const GUESSES: Range<u64> = 1 << 57..1 << 60;

/// What a write depends on.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Basis {
    /// It replaces whatever the key has, like `SET`, `DEL` and `Map::put`.
    Nothing,
    /// It builds on the earlier value or on its absence, like `INCR`, `LPUSH`, `SET NX` and a method.
    EarlierValue,
    /// It only records an attempt of an effect, and has to lose against any other write that builds on the same version.
    Attempt,
}

#[derive(Debug, Default)]
pub(super) struct Guesses {
    /// The groups that have guesses, and have to be checked when gaps close.
    groups: BTreeSet<u16>,
    /// The versions of the tombstones that guesses have replaced, by the number of their key, until all gaps have closed.
    replaced_tombstones: BTreeMap<u64, u64>,
}

pub(super) fn is_guess(version: u64) -> bool {
    GUESSES.contains(&version)
}

/// The HLC time at which a version was written.
pub(super) fn written_at(version: u64) -> u64 {
    if is_guess(version) { version * DIVISOR } else { version }
}

/// Whether a guess was written after a real tombstone. Then the key was rightly taken for absent.
fn follows_tombstone(version: u64, tombstone: u64) -> bool {
    is_guess(version) && !is_guess(tombstone) && written_at(version) > tombstone
}

impl<W> Replica<W> {
    /// Whether a key has no real entry here, and may have one at members that are lost.
    ///
    /// With the majority rule, an entry from before the loss does not count either. In a gap, it comes from a node that the owner did not keep
    /// up to date, such as one that was on the small side of an earlier partition.
    #[doc(hidden)]
    pub fn may_lack(&self, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        let is_outdated =
            |entry: &Entry| self.majority.is_on() && Some(entry.version()) <= self.gaps.lost_at(key_hash, copies);
        let is_real = |entry: &Entry| !is_guess(entry.version()) && !is_outdated(entry);
        self.gaps.has_losses()
            && !self.entries.find(key_hash, key).is_some_and(is_real)
            && self.gaps.cover(key_hash, copies)
    }

    /// Whether any member is lost. If not, no key is in a gap.
    #[doc(hidden)]
    pub fn has_losses(&self) -> bool {
        self.gaps.has_losses()
    }

    /// The version for a write of this node.
    pub(super) fn version_for(&mut self, now: Instant, key_hash: KeyHash, key: &[u8], copies: u8, basis: Basis) -> u64 {
        if basis == Basis::Attempt
            && let Some(held) = self.entries.find(key_hash, key).map(Entry::version)
        {
            self.version_after(now, key_hash, held)
        } else if basis == Basis::EarlierValue
            && self.may_lack(key_hash, key, copies)
            && is_guess(self.time(now) / DIVISOR)
        {
            self.next_guess(now, key_hash)
        } else {
            self.next_version(now)
        }
    }

    /// The lowest version above `held` that no other key of this key hash has. Offers and claims tell those apart by their versions.
    fn version_after(&mut self, now: Instant, key_hash: KeyHash, held: u64) -> u64 {
        // The next turn still needs a later time than this one.
        self.next_version(now);
        let group = self.entries.group(self.group(key_hash).into());
        let is_taken = |version| group.iter().any(|entry| entry.version() == version && entry.place() == key_hash);
        let mut version = held + 1;
        while is_taken(version) {
            version += 1;
        }
        self.versions.raise_to(version);
        version
    }

    pub(super) fn next_guess(&mut self, now: Instant, key_hash: KeyHash) -> u64 {
        self.guesses.groups.insert(self.group(key_hash));
        self.versions.skip(DIVISOR);
        self.next_version(now) / DIVISOR
    }

    /// How an item compares with what this node has, if one is a guess and the other an earlier tombstone. That is the only case in which the
    /// lower version wins.
    pub(super) fn compare_guess_with_tombstone(&mut self, now: Instant, item: &Item<'_>) -> Option<Merged> {
        let brings_value = item.is_live() && !entity::is_removed(item.key.0, item.value.0);
        if brings_value && !is_guess(item.version) {
            return None;
        }
        let held = self.entries.find(item.key_hash(), item.key.0)?;
        let has_value = held.is_live(now) && !entity::is_removed(item.key.0, held.content().value());
        let (merged, tombstone) = match (has_value, brings_value) {
            (true, false) if follows_tombstone(held.version(), item.version) => (Merged::Older, item.version),
            (false, true) if follows_tombstone(item.version, held.version()) => (Merged::Newer, held.version()),
            _ => return None,
        };
        let latest = self.guesses.replaced_tombstones.entry(self.entries.key_number(item.key.0)).or_default();
        *latest = tombstone.max(*latest);
        Some(merged)
    }

    /// Makes a guess real if the item is a value that was deleted before the guess, and returns whether it did.
    ///
    /// The guess has replaced the tombstone, so the value would return from a third side of the partition. The new version lies just above
    /// the tombstone: values that were written after the deletion still win.
    pub(super) fn defend_guess(&mut self, now: Instant, item: &Item<'_>) -> bool {
        if self.guesses.replaced_tombstones.is_empty() || is_guess(item.version) {
            return false;
        }
        let key_hash = item.key_hash();
        let key = self.entries.key_number(item.key.0);
        let Some(&tombstone) = self.guesses.replaced_tombstones.get(&key) else { return false };
        let holds_guess = self.entries.find(key_hash, item.key.0).is_some_and(|held| is_guess(held.version()));
        if !holds_guess || item.version >= tombstone {
            return false;
        }
        let group = self.group(key_hash);
        self.entries.raise_version(group.into(), key, tombstone + 1);
        self.checks.add(now, group);
        true
    }

    /// Makes those guesses of a group real whose gaps have closed. Until the barrier is passed, later versions of them may still arrive.
    pub(super) fn confirm_guesses(&mut self, group: u16) {
        let is_served_guess = |entry: &&Entry| {
            is_guess(entry.version()) && !entry.is_deleted() && self.access(entry.place()) == Access::Served
        };
        let mut confirmed = Vec::new();
        let mut has_others = false;
        for entry in self.entries.group(group.into()).iter().filter(is_served_guess) {
            if !self.barrier.is_passed() || self.gaps.cover(entry.place(), entry.copies()) {
                has_others = true;
            } else if !self.has_real_sibling(entry) {
                confirmed.push((self.entries.key_number(entry.content().key()), written_at(entry.version())));
            }
        }
        for (key, version) in confirmed {
            self.versions.raise_to(version);
            self.entries.raise_version(group.into(), key, version);
        }
        if has_others {
            self.guesses.groups.insert(group);
        }
    }

    /// Whether a key of a map has a real value under its other encoding. Reads take the higher of the two versions, so the guess has to
    /// keep its own.
    fn has_real_sibling(&self, guess: &Entry) -> bool {
        let mut key = guess.content().key().to_vec();
        let Some(first) = key.first_mut() else { return false };
        *first ^= entity::MARK;
        self.entries.find(guess.place(), &key).is_some_and(|other| !other.is_deleted() && !is_guess(other.version()))
    }

    /// Looks at all guesses again, because gaps may have closed.
    pub(super) fn check_guesses(&mut self, now: Instant) {
        if self.barrier.is_passed() && !self.gaps.has_losses() {
            self.guesses.replaced_tombstones.clear();
        }
        for group in std::mem::take(&mut self.guesses.groups) {
            self.checks.add(now, group);
        }
    }

    /// The names of the lost members that may have values with so many copies: any, or one at `key_hash`. Empty: there is no gap.
    pub(crate) fn awaited_members(&self, key_hash: Option<KeyHash>, copies: u8) -> BTreeSet<String> {
        self.gaps.awaited(key_hash, copies)
    }

    /// Stops waiting for all lost members. Guesses become real, and replace these values if the members still return.
    pub(crate) fn give_up_gaps(&mut self, now: Instant) {
        self.gaps.give_up(None);
        self.saving.note_new_losses();
        self.check_guesses(now);
    }
}
