//! Counts the Redis keys that a node serves. The counts follow each change, so a question need not look at the keys.

use swimring_membership::Instant;

use super::{Entries, Entry, NEVER};
use crate::replica::stored::cells::Cells;
use crate::replica::stored::counter::KEYS_WITH_KINDS;

/// After the served cells have changed, one step counts about so many entries again.
const STEP_ENTRIES: usize = 16_384;

/// The keys of one database.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct KeyCount {
    /// All of them.
    pub keys: usize,
    /// Those with a time to live.
    pub expiring: usize,
}

/// By the number of the database.
pub type KeyCounts = [KeyCount; 1 << u8::BITS];

#[derive(Debug)]
pub(super) struct Census {
    /// The cells whose keys are counted.
    cells: Cells,
    counts: KeyCounts,
}

impl Census {
    /// Adds an entry, or takes it away.
    pub(super) fn count(&mut self, entry: &Entry, by: isize) {
        count_in(&mut self.counts, &self.cells, entry, by);
    }
}

fn count_in(counts: &mut KeyCounts, cells: &Cells, entry: &Entry, by: isize) {
    if let [KEYS_WITH_KINDS, database, ..] = entry.content.key()
        && !entry.is_deleted
        && cells.has(entry.key_hash)
    {
        let count = &mut counts[usize::from(*database)];
        count.keys = count.keys.wrapping_add_signed(by);
        count.expiring = count.expiring.wrapping_add_signed(if entry.expires == NEVER { 0 } else { by });
    }
}

impl Entries {
    /// The keys in the cells that are both `owned` and `serving`. `None`: it has done one step, so ask again.
    pub(crate) fn count_keys(&mut self, now: Instant, owned: &Cells, serving: &Cells) -> Option<KeyCounts> {
        let empty = || Box::new(Census { cells: Cells::none(self.layout), counts: [KeyCount::default(); 256] });
        let mut census = self.sums.census.take().unwrap_or_else(empty);
        let is_current = self.follow_cells(&mut census, owned, serving);
        let counts = is_current.then(|| self.without_expired(now, &census));
        self.sums.census = Some(census);
        counts
    }

    /// Returns false if further groups have changed.
    fn follow_cells(&self, census: &mut Census, owned: &Cells, serving: &Cells) -> bool {
        let mut counted = 0;
        for (number, group) in self.groups.iter().enumerate() {
            let served = || owned.group(number).iter().zip(serving.group(number)).map(|(one, other)| one & other);
            if served().eq(census.cells.group(number).iter().copied()) {
                continue;
            }
            if counted >= STEP_ENTRIES {
                return false;
            }
            counted += group.entries.len();
            for entry in &group.entries {
                census.count(entry, -1);
            }
            for (word, served) in census.cells.group_mut(number).iter_mut().zip(served()) {
                *word = served;
            }
            for entry in &group.entries {
                census.count(entry, 1);
            }
        }
        true
    }

    /// The next sweep removes the few values that have expired since the last one.
    fn without_expired(&self, now: Instant, census: &Census) -> KeyCounts {
        let mut counts = census.counts;
        for (_, group) in self.due.range(..=(now, u32::MAX)) {
            let sections = self.sections_with_expired(now, *group as usize);
            for entry in sections.into_iter().flat_map(|section| self.section(section)) {
                if entry.expires <= now {
                    count_in(&mut counts, &census.cells, entry, -1);
                }
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::Rng;
    use swimring_ring::KeyHash;

    use super::super::{Change, KeyValue, StoreLimits};
    use super::*;
    use crate::replica::stored::cells::Layout;

    #[test]
    fn the_counts_equal_a_look_at_all_keys_while_keys_and_cells_change() {
        let layout = Layout::new(2, 8);
        let mut entries = Entries::new(layout, StoreLimits::default(), 1);
        let mut random = Rng::new(1);
        let mut owned = Cells::none(layout);
        let mut serving = Cells::none(layout);
        let mut most_keys = 0;
        for version in 1..3_000 {
            let now = Instant::from_millis(version);
            let key = random.index(256) as u8;
            entries.replace(Change {
                place: KeyHash(u64::from(key) << 56),
                content: KeyValue::new(&[KEYS_WITH_KINDS, key % 2, key], b""),
                version,
                expires: (random.index(2) == 0).then(|| Instant::from_millis(version + random.index(300) as u64)),
                writes: 1,
                copies: 0,
                is_deleted: random.index(5) == 0,
            });
            match random.index(40) {
                0 => owned.group_mut(random.index(4))[0] = random.next_u64(),
                1 => serving.group_mut(random.index(4))[0] = random.next_u64(),
                2 => _ = entries.sweep_next(now, |entry| !entry.is_deleted),
                _ => {}
            }
            let is_counted = |entry: &&Entry| {
                let is_served = owned.has(entry.key_hash) && serving.has(entry.key_hash);
                is_served && entry.is_live(now) && entry.content.key()[1] == 1
            };
            let counted = Vec::from_iter((0..4).flat_map(|group| entries.group(group)).filter(is_counted));
            let expiring = counted.iter().filter(|entry| entry.expires().is_some()).count();
            let expected = KeyCount { keys: counted.len(), expiring };
            assert_eq!(entries.count_keys(now, &owned, &serving).unwrap()[1], expected);
            most_keys = most_keys.max(expected.keys);
        }
        assert!(most_keys > 15);
    }
}
