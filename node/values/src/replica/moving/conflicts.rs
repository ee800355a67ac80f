//! Counts the acknowledged writes that lose in a merge, because the other side of a partition has written the same key.
//!
//! The owner of a key counts, also what the receivers of its copies report, and each key counts once for each partition.
//! A value that is merely older than another is no conflict.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::Moving;
use super::requests::Sent;
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entity::{self, Entity};
use crate::replica::stored::entries::{Entry, PeerId};
use crate::replica::stored::versions::{is_guess, written_at};
use crate::replica::stored::{Access, Stored, VersionRef, counter};

/// Most keys that wait for the log. The count includes further ones.
const UNLOGGED_MAX: usize = 10_000;
/// How many of its latest writes a store recognises when they come back.
const OWN_WRITES_MAX: usize = 16_384;

/// The process that an entry comes from.
#[derive(Copy, Clone, Debug, Default)]
pub(super) struct Source {
    /// `None` if it may not have the entry any more.
    pub(super) holder: Option<PeerId>,
    /// See `Outages::apart_since`.
    pub(super) apart_since: Option<u64>,
    /// Whether it is the owner, and has admitted the write for this holder.
    pub(super) is_admitted: bool,
}

impl Source {
    fn is_apart(self, version: u64) -> bool {
        self.apart_since.is_some_and(|since| written_at(version) > since)
    }
}

/// A version of a key from another side of a partition.
#[derive(Copy, Clone, Debug)]
pub(super) struct Rival {
    pub(super) holder: Option<PeerId>,
    pub(super) version: u64,
}

impl Rival {
    /// With three sides or more, a key can arrive from several.
    fn is_of_same_side(self, other: Self) -> bool {
        self.version == other.version || self.holder == other.holder
    }
}

/// Reports that a copy has replaced a write of another side of a partition.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Replaced {
    /// The position of the copy in its request.
    pub(crate) number: u32,
    /// The version that has lost.
    pub(crate) version: u64,
}

/// The keys that have lost writes at one store.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct LostWrites {
    pub count: u64,
    pub(crate) last: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Conflicts {
    lost: LostWrites,
    /// The numbers of the keys that have counted since the last barrier. The other side sends a key once for each copy.
    counted: BTreeSet<u64>,
    /// The versions that this store has taken from other sides since then, by the number of their key.
    taken: BTreeMap<u64, Rival>,
    unlogged: Vec<KeyHash>,
    /// The version and the key's number of each, in rising order. The beginning of a partition is only an estimate, so a
    /// replica on the other side may have writes of this store that seem to be later.
    own_writes: VecDeque<(u64, u64)>,
}

impl Conflicts {
    pub(super) fn count(&mut self, now: Instant, key_hash: KeyHash, key: u64) {
        if !self.counted.insert(key) {
            return;
        }
        self.lost = LostWrites { count: self.lost.count + 1, last: now };
        if self.unlogged.len() < UNLOGGED_MAX {
            self.unlogged.push(key_hash);
        }
    }

    pub(super) fn note_own_write(&mut self, VersionRef { version, key, .. }: VersionRef) {
        if self.own_writes.back().is_some_and(|(last, _)| version <= *last) {
            return;
        }
        if self.own_writes.len() == OWN_WRITES_MAX {
            self.own_writes.pop_front();
        }
        self.own_writes.push_back((version, key));
    }

    pub(super) fn forget_compared(&mut self) {
        self.counted.clear();
        self.taken.clear();
    }
}

/// Whether the merge loses nothing of two versions. Equal bytes do not show that: both sides may have sold the same item.
fn are_both_kept(held: &Entry, item: &Item<'_>) -> bool {
    let key = item.key.0;
    if written_at(held.version()) == written_at(item.version) || held.is_deleted() && item.is_deleted {
        return true;
    }
    let values = [held.content().value(), item.value.0];
    if entity::is_entity(key) {
        values.into_iter().all(|value| Entity::of(value).is_merged())
    } else {
        counter::join(key, values[0], values[1]).is_some()
    }
}

impl<W> Moving<W> {
    /// The version that this node has, if it was written apart from this item, so that one of them is lost. Called before the merge.
    pub(super) fn rival_of(&self, stored: &Stored<W>, item: &Item<'_>, mut source: Source) -> Option<u64> {
        let knows_of_partition = self.outages.gaps().has_losses() || source.apart_since.is_some();
        if !is_guess(item.version) && (self.barrier.is_passed() || !knows_of_partition) {
            return None;
        }
        // Only an owner has written its version itself. A copy from that time may have come from the other side.
        if stored.access(item.key_hash()) != Access::Elsewhere {
            source.apart_since = source.apart_since.map(|heard_at| self.outages.unreached_since(heard_at));
        }
        let held = stored.entries.find(item.key_hash(), item.key.0)?;
        let overlooks = |guess: u64, real: u64| is_guess(guess) && !is_guess(real) && real < written_at(guess);
        let are_apart = source.is_apart(held.version()) && source.is_apart(item.version);
        let loses_guess = overlooks(held.version(), item.version) && !item.is_deleted
            || overlooks(item.version, held.version()) && !held.is_deleted();
        let is_conflict = (are_apart || loses_guess) && !are_both_kept(held, item);
        is_conflict.then_some(held.version())
    }

    /// Notes that the owner has got a version of a key from the other side. Later versions here may build on it.
    pub(super) fn note_compared(&mut self, stored: &Stored<W>, item: &Item<'_>, source: Source) {
        if source.is_apart(item.version) && stored.access(item.key_hash()) != Access::Elsewhere {
            let theirs = Rival { holder: source.holder, version: item.version };
            self.conflicts.taken.insert(stored.entries.key_number(item.key.0), theirs);
        }
    }

    /// Counts a conflict of the key with this number, if this node owns it and has not counted it yet.
    pub(super) fn note_conflict(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        key_hash: KeyHash,
        key: u64,
        theirs: Rival,
    ) {
        let builds_on_it = self.conflicts.taken.get(&key).is_some_and(|taken| taken.is_of_same_side(theirs));
        let held = stored.entries.get_by_number(stored.group(key_hash).into(), key);
        let follows_own_write = held.is_some_and(|held| held.version() > theirs.version)
            && self.conflicts.own_writes.binary_search(&(theirs.version, key)).is_ok();
        if stored.access(key_hash) != Access::Elsewhere && !builds_on_it && !follows_own_write {
            self.conflicts.count(now, key_hash, key);
        }
    }

    /// Counts the conflicts that the receiver of copies has found.
    pub(super) fn note_reported_conflicts(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        sent: &Sent,
        reports: &[Replaced],
    ) {
        for report in reports {
            let Some(copy) = sent.entries.get(report.number as usize) else { continue };
            let theirs = Rival { holder: Some(sent.peer), version: report.version };
            if let Some(entry) = stored.entries.get_by_number(copy.group.into(), copy.key) {
                self.note_conflict(now, stored, entry.key_hash(), copy.key, theirs);
            }
        }
    }
}

impl Conflicts {
    pub(crate) fn lost_writes(&self) -> LostWrites {
        self.lost
    }

    /// Takes the key hashes of the writes that have lost since the last call.
    pub(crate) fn poll_lost_writes(&mut self) -> Vec<KeyHash> {
        std::mem::take(&mut self.unlogged)
    }
}
