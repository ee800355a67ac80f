//! Which value a full store removes to make room. As in Redis, it is the best of a sample.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring_membership::Instant;

use super::group::Group;
use super::sections::Section;
use super::{Entries, Entry, NEVER};
use crate::replica::stored::counter::{FIRST_UNSHARDED_DATABASE, KEYS_WITH_KINDS};

/// How many values are compared at least, and how many entries are looked at for them once there is one.
const SAMPLE: usize = 32;
const LOOKED_AT_MAX: usize = 4_096;
/// A prime above any number of sections, so that steps of this length reach each of them once.
const STRIDE: u64 = 2_654_435_761;
/// How many entries lie between two draws, and how many are drawn at most to find a value that may be evicted.
const DRAW_STEP: usize = 7;

/// What a full store does with a new value.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Eviction {
    /// It refuses the value. Sessions need this.
    #[default]
    None,
    /// It removes values that were not used for long. Caches need this.
    AllKeysLru,
    /// The same, among the values that expire.
    VolatileLru,
    /// It removes values that expire soon.
    VolatileTtl,
}

impl Eviction {
    /// All policies.
    pub const ALL: &[Self] = &[Self::None, Self::AllKeysLru, Self::VolatileLru, Self::VolatileTtl];

    /// The name that Redis has for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "noeviction",
            Self::AllKeysLru => "allkeys-lru",
            Self::VolatileLru => "volatile-lru",
            Self::VolatileTtl => "volatile-ttl",
        }
    }
}

/// Whether a policy may evict a value with this key. `expires`: whether the value does.
pub(crate) fn is_evictable(policy: Eviction, key: &[u8], expires: bool) -> bool {
    let is_covered = match policy {
        Eviction::None => false,
        Eviction::AllKeysLru => true,
        Eviction::VolatileLru | Eviction::VolatileTtl => expires,
    };
    is_covered && !is_never_evicted(key)
}

/// Counts the uses of entries. Only the holder of the store's lock does, so nothing is lost without an atomic addition.
#[derive(Debug, Default)]
pub(super) struct Uses(AtomicU64);

impl Uses {
    /// Counts a use, and returns its stamp. Stamps repeat after 2^36 uses.
    pub(super) fn tick(&self) -> u32 {
        let uses = self.0.load(Relaxed) + 1;
        self.0.store(uses, Relaxed);
        (uses >> 4) as u32
    }
}

/// The unsharded databases are for queues, whose keys depend on each other.
fn is_never_evicted(key: &[u8]) -> bool {
    matches!(key, [KEYS_WITH_KINDS, database, ..] if *database >= FIRST_UNSHARDED_DATABASE)
}

/// What a search for a value to remove has found.
pub(crate) enum Victim<'a> {
    Found(&'a Entry),
    /// Only values that this node may not remove.
    OfOthers,
    /// The policy allows none.
    None,
}

impl Entries {
    /// Looks for the value to remove next, among those for which `is_own` holds. Begins after the group `cursor`, and advances it.
    pub(crate) fn victim(&self, policy: Eviction, cursor: &mut usize, is_own: impl Fn(&Entry) -> bool) -> Victim<'_> {
        let candidates = match policy {
            Eviction::None => 0,
            Eviction::AllKeysLru => self.len(),
            Eviction::VolatileLru | Eviction::VolatileTtl => self.sums.expiring,
        };
        if candidates == 0 {
            return Victim::None;
        }
        let stamp = self.uses.tick();
        let urgency = |entry: &Entry| match policy {
            Eviction::VolatileTtl => !entry.expires.as_nanos(),
            _ => stamp.wrapping_sub(entry.used.load(Relaxed)).into(),
        };
        let may_go = |entry: &Entry| !entry.is_deleted && (policy == Eviction::AllKeysLru || entry.expires != NEVER);
        let mut best = None::<&Entry>;
        let mut seen = 0;
        let mut own = 0;
        let mut looked_at = 0;
        for _ in 0..self.groups.len() {
            *cursor = (*cursor + 1) % self.groups.len();
            let group = &self.groups[*cursor];
            let mut kept = 0;
            for (sampled, entry) in sample(group, policy, stamp).enumerate() {
                if seen > 0 && sampled >= LOOKED_AT_MAX || kept >= LOOKED_AT_MAX {
                    break;
                }
                if !may_go(entry) {
                    continue;
                }
                if is_never_evicted(entry.content.key()) {
                    kept += 1;
                    continue;
                }
                seen += 1;
                if best.is_none_or(|best| urgency(entry) > urgency(best)) && is_own(entry) {
                    best = Some(entry);
                }
                own += usize::from(best.is_some());
            }
            looked_at += if kept > 0 { 0 } else { group.entries.len() };
            if own >= SAMPLE || seen == candidates || seen > 0 && looked_at >= LOOKED_AT_MAX {
                break;
            }
        }
        best.map_or(if seen > 0 { Victim::OfOthers } else { Victim::None }, Victim::Found)
    }
}

/// A position among all entries.
#[derive(Copy, Clone, Debug, Default)]
pub(crate) struct DrawCursor {
    group: usize,
    position: usize,
}

impl Entries {
    /// A value that the policy may evict. Over many draws, each has the same chance, whoever owns it and however it is used.
    pub(crate) fn draw(&self, policy: Eviction, cursor: &mut DrawCursor) -> Option<&Entry> {
        let step = DRAW_STEP.min(self.len());
        let mut next = || {
            cursor.position += step;
            while let Some(rest) = cursor.position.checked_sub(self.groups[cursor.group].entries.len()) {
                *cursor = DrawCursor { group: (cursor.group + 1) % self.groups.len(), position: rest };
            }
            &self.groups[cursor.group].entries[cursor.position]
        };
        let may_go =
            |entry: &&Entry| !entry.is_deleted && is_evictable(policy, entry.content.key(), entry.expires != NEVER);
        (0..step).map(|_| next()).find(may_go)
    }
}

/// The entries of a group among which a policy chooses. Neighbours have about the same age, so the sections are shuffled.
fn sample(group: &Group, policy: Eviction, seed: u32) -> impl Iterator<Item = &Entry> {
    let count = group.sections().len() as u64;
    let shuffled = (0..count).map(move |step| ((u64::from(seed) + step) * STRIDE % count) as usize);
    let may_expire = |summary: &Section| summary.has_lapsed || summary.next_expiry != NEVER;
    shuffled
        .filter(move |section| policy == Eviction::AllKeysLru || group.summary(*section).is_none_or(may_expire))
        .flat_map(|section| group.entries_of(section))
}

/// How long the tombstone of an evicted value is kept while tombstones take much memory. It reaches the copies far sooner.
pub(crate) const EVICTED_FOR: Duration = Duration::from_secs(5);
/// The same while they crowd out the values. Writes wait for their copies, so even a busy link is not that far behind.
pub(crate) const EVICTED_IN_CROWD_FOR: Duration = Duration::from_millis(250);

/// How a store evicts values.
#[derive(Debug, Default)]
pub(crate) struct Evictions {
    pub(crate) policy: Eviction,
    /// The group that was looked at last.
    pub(crate) cursor: usize,
    pub(crate) count: u64,
    /// When a search for a value to evict has last found none, unless a later one has.
    pub(crate) exhausted_at: Option<Instant>,
}
