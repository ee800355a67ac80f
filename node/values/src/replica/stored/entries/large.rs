//! The indexes of a group with many entries, such as the keys of one `{tag}`. Ordinary groups have none, and pay nothing.

use std::collections::BTreeSet;

use swimring_membership::Instant;

use super::Entry;
use super::ranks::Ranks;
use super::sections::{SECTION_ENTRIES, Section};

/// A group with more entries is large. Up to here, a look at all of them takes a few microseconds.
pub(super) const ORDINARY_ENTRIES_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct Large {
    /// The last ones may be empty.
    pub(super) sections: Vec<Section>,
    pub(super) ranks: Ranks,
    /// All versions of the entries, and some that they had earlier. Only kept for a while after a search for one.
    versions: Option<BTreeSet<u64>>,
}

impl Large {
    pub(super) fn new(len: usize, next_expiry: Instant) -> Self {
        let sections = (0..len.div_ceil(SECTION_ENTRIES)).map(|_| Section::unswept(next_expiry)).collect();
        Self { sections, ranks: Ranks::default(), versions: None }
    }

    pub(super) fn section_at(&mut self, at: usize) -> &mut Section {
        let section = at / SECTION_ENTRIES;
        if section == self.sections.len() {
            self.sections.push(Section::default());
        }
        &mut self.sections[section]
    }

    /// Notes that the entry at a position is new or has changed.
    pub(super) fn note_change(&mut self, entries: &[Entry], at: usize) {
        let section = self.section_at(at);
        section.next_expiry = section.next_expiry.min(entries[at].expires);
        section.forget_peers();
        self.versions.take_if(|versions| versions.len() > 2 * entries.len());
        if let Some(versions) = &mut self.versions {
            versions.insert(entries[at].version);
        }
    }

    /// Notes that the last entry is about to replace the one at a position. The group expires no earlier for that.
    pub(super) fn note_removal(&mut self, entries: &[Entry], at: usize) {
        self.ranks.note_removal(entries, at);
        let last = entries.len() - 1;
        let Section { next_expiry, has_lapsed, .. } = *self.section_at(last);
        let section = self.section_at(at);
        section.next_expiry = section.next_expiry.min(entries[last].expires.max(next_expiry));
        section.has_lapsed |= has_lapsed;
        section.forget_peers();
    }

    pub(super) fn may_have_version(&mut self, entries: &[Entry], version: u64) -> bool {
        self.versions.get_or_insert_with(|| entries.iter().map(Entry::version).collect()).contains(&version)
    }
}

#[cfg(test)]
mod tests {
    use swimring_ring::KeyHash;

    use super::super::{Change, Entries, Eviction, KeyValue, PeerId, StoreLimits, Victim, rank_of};
    use super::*;
    use crate::replica::stored::cells::Layout;

    const TAG: KeyHash = KeyHash(7);
    const KEYS: u64 = 3_000;

    fn put(entries: &mut Entries, key: u64, expires_ms: Option<u64>) {
        let content = KeyValue::new(&key.to_be_bytes(), b"v");
        let expires = expires_ms.map(Instant::from_millis);
        entries.replace(Change { place: TAG, content, version: key, expires, writes: 1, copies: 1, is_deleted: false });
    }

    fn remove(entries: &mut Entries, key: u64) {
        entries.remove_by_number(0, entries.key_number(&key.to_be_bytes()));
    }

    /// The version of each entry is its key.
    fn one_tag(keys: u64, expires_ms: impl Fn(u64) -> Option<u64>) -> Entries {
        let mut entries = Entries::new(Layout::new(4, 8), StoreLimits::default(), 1);
        for key in 0..keys {
            put(&mut entries, key, expires_ms(key));
        }
        entries
    }

    #[test]
    fn each_key_of_a_large_tag_expires_on_time_and_no_sweep_is_long() {
        let mut entries = one_tag(KEYS, |key| Some(1 + key * 7 % 10));
        for now in 1..=10 {
            let mut before = entries.len();
            while entries.sweep_next(Instant::from_millis(now), |_| false) {
                assert!(before - entries.len() <= SECTION_ENTRIES || before <= ORDINARY_ENTRIES_MAX);
                before = entries.len();
            }
            assert_eq!(entries.len() as u64, KEYS - now * KEYS / 10);
        }
        assert_eq!(entries.next_expiry(), None);
    }

    #[test]
    fn a_lapsed_value_is_found_again_without_a_look_at_its_whole_tag() {
        let mut entries = one_tag(KEYS, |key| (key == KEYS - 1).then_some(1));
        let now = Instant::from_millis(1);
        for section in entries.sections_with_expired(now, 0) {
            entries.sweep_tombstones(now, section);
        }
        assert!(!entries.is_overdue(now, 0));
        remove(&mut entries, 0);
        let sections = entries.sections_with_expired(now, 0);
        let seen: Vec<&Entry> = sections.into_iter().flat_map(|section| entries.section(section)).collect();
        assert!(seen.len() <= 2 * SECTION_ENTRIES && seen.iter().any(|entry| !entry.is_live(now)));
    }

    #[test]
    fn ranks_follow_new_and_removed_keys() {
        let mut entries = one_tag(KEYS, |_| None);
        assert!(entries.by_rank(0, 0).is_none());
        while entries.rank_some(0) {}
        for key in 0..300 {
            if key % 3 == 0 {
                put(&mut entries, KEYS + key, None);
            }
            remove(&mut entries, key * 10);
        }
        put(&mut entries, 2 * KEYS, None);
        let ranked = entries.group(0).iter().map(|entry| (rank_of(entry.content().key()), entry.version()));
        let expected = Vec::from_iter(BTreeSet::from_iter(ranked));
        let listed = entries.by_rank(0, expected[5].0).unwrap().map(|(rank, entry)| (rank, entry.version()));
        assert_eq!(Vec::from_iter(listed), expected[5..]);
    }

    #[test]
    fn a_search_for_what_a_peer_lacks_sees_each_later_change() {
        let mut entries = one_tag(KEYS, |_| None);
        let peer = PeerId(1);
        let lacked = |entries: &Entries| Vec::from_iter(entries.unknown_at(0, peer).map(Entry::version));
        for entry in entries.group_mut(0) {
            entry.note_at(peer);
        }
        assert!(lacked(&entries).is_empty());
        put(&mut entries, 500, None);
        put(&mut entries, KEYS, None);
        remove(&mut entries, 0);
        entries.by_number(0, entries.key_number(&900_u64.to_be_bytes())).unwrap().forget_all();
        assert_eq!(lacked(&entries), [KEYS, 500, 900]);
    }

    #[test]
    fn a_free_version_is_none_that_a_later_write_has_taken() {
        let mut entries = one_tag(KEYS, |_| None);
        assert_eq!(entries.free_version_after(TAG, 5), KEYS);
        put(&mut entries, KEYS, None);
        assert_eq!(entries.free_version_after(TAG, 5), KEYS + 1);
    }

    #[test]
    fn an_eviction_samples_a_large_tag() {
        let entries = one_tag(10_000, |key| (key == 7_000).then_some(1));
        let looked_at = std::cell::Cell::new(0);
        entries.victim(Eviction::AllKeysLru, &mut 0, |_| {
            looked_at.set(looked_at.get() + 1);
            false
        });
        assert!(looked_at.get() < 5_000);
        let victim = entries.victim(Eviction::VolatileLru, &mut 0, |_| true);
        assert!(matches!(victim, Victim::Found(entry) if entry.version() == 7_000));
    }
}
