//! Finds and removes expired entries, one section of a group at a time.

use swimring_membership::Instant;

use super::{Entries, Entry, NEVER, TOMBSTONE_LIFETIME};
use crate::replica::stored::receipts::is_receipt;
use crate::replica::stored::versions::written_at;

/// A section of a large group, or all of an ordinary one.
#[derive(Copy, Clone, Debug)]
pub(crate) struct SectionId {
    group: usize,
    number: usize,
}

impl SectionId {
    /// Where [`Entries::release_tombstones`] begins.
    pub(crate) const START: Self = Self { group: 0, number: usize::MAX };
}

/// So many entries take well under a millisecond.
const RELEASED_AT_ONCE: usize = 4_096;

/// What a sweep does with an expired entry.
enum Fate {
    Dropped,
    /// It becomes or stays a tombstone for a while.
    Tombstone,
    /// It stays as it is, and no longer makes its group overdue.
    Lapsed,
}

impl Entries {
    /// Removes expired entries of the group that is most overdue. Returns false if no group has any.
    ///
    /// If `keeps` says so, an expired value leaves a tombstone, and an expired tombstone stays for another while.
    pub fn sweep_next(&mut self, now: Instant, mut keeps: impl FnMut(&Entry) -> bool) -> bool {
        let Some(section) = self.overdue_section(now) else { return false };
        self.sweep(now, section, |entry| {
            (entry.expires <= now).then(|| if keeps(entry) { Fate::Tombstone } else { Fate::Dropped })
        });
        true
    }

    /// Removes the expired tombstones of a section. Its expired values stay, and no longer make its group overdue.
    pub(crate) fn sweep_tombstones(&mut self, now: Instant, section: SectionId) {
        if self.is_overdue(now, section.group) || self.groups[section.group].large.is_some() {
            self.sweep(now, section, |entry| {
                (entry.expires <= now).then_some(if entry.is_deleted { Fate::Dropped } else { Fate::Lapsed })
            });
        }
    }

    /// Drops the tombstones of some sections that were written up to an HLC time, however long they would have lasted.
    /// Receipts stay. Returns where to continue.
    pub(crate) fn release_tombstones(&mut self, now: Instant, from: SectionId, until: u64) -> Option<SectionId> {
        let is_released = |entry: &Entry| entry.is_deleted && !is_receipt(entry) && written_at(entry.version) <= until;
        let SectionId { mut group, mut number } = from;
        let mut looked_at = 0;
        while looked_at < RELEASED_AT_ONCE {
            // Backwards, because a removal fills its position from the end.
            let Some(before) = number.min(self.groups.get(group)?.sections().len()).checked_sub(1) else {
                group += 1;
                number = usize::MAX;
                continue;
            };
            number = before;
            let section = SectionId { group, number };
            looked_at += self.section(section).len();
            if self.section(section).iter().any(is_released) {
                self.sweep(now, section, |entry| is_released(entry).then_some(Fate::Dropped));
            }
        }
        Some(SectionId { group, number })
    }

    /// `fate`: `None` for an entry that stays as it is.
    fn sweep(&mut self, now: Instant, section: SectionId, mut fate: impl FnMut(&Entry) -> Option<Fate>) {
        let SectionId { group, number } = section;
        let due = self.groups[group].next_expiry;
        self.groups[group].begin_sweep(number);
        // Backwards, because a removal fills its position from the end.
        for at in self.groups[group].positions(number).rev() {
            let entry = &self.groups[group].entries[at];
            match fate(entry) {
                None => self.groups[group].note_expiry(at),
                Some(Fate::Dropped) => self.drop_expired(group, at),
                Some(Fate::Tombstone) => self.keep_as_tombstone(now, group, at),
                Some(Fate::Lapsed) => self.groups[group].note_lapsed(at),
            }
        }
        self.groups[group].end_sweep(&self.hasher);
        self.schedule(group, due);
    }

    fn drop_expired(&mut self, group: usize, at: usize) {
        let removed = self.groups[group].remove(at, &self.hasher);
        self.forgotten = self.forgotten.max(written_at(removed.version));
        self.sums.count(&removed, -1);
        self.log.remove_expired(&removed);
    }

    fn keep_as_tombstone(&mut self, now: Instant, group: usize, at: usize) {
        let entry = &mut self.groups[group].entries[at];
        if entry.is_deleted {
            entry.expires = now + TOMBSTONE_LIFETIME;
        } else {
            let tombstone = entry.to_tombstone(now);
            self.sums.count(&tombstone, 1);
            self.log.put(&tombstone);
            let value = std::mem::replace(&mut self.groups[group].entries[at], tombstone);
            self.sums.count(&value, -1);
        }
        self.groups[group].note_expiry(at);
    }

    /// The section that is most overdue.
    pub(crate) fn overdue_section(&self, now: Instant) -> Option<SectionId> {
        let (_, group) = self.due.first().filter(|(due, _)| *due <= now)?;
        let group = *group as usize;
        let held = &self.groups[group];
        let number = held.sections().min_by_key(|number| held.summary(*number).map(|summary| summary.next_expiry))?;
        Some(SectionId { group, number })
    }

    /// The sections of a group that may have expired entries. Sweeps in this order move no entry past the search.
    pub(crate) fn sections_with_expired(&self, now: Instant, group: usize) -> Vec<SectionId> {
        let held = &self.groups[group];
        let may_have_expired = |number: &usize| match held.summary(*number) {
            Some(summary) => summary.has_lapsed || summary.next_expiry <= now,
            None => !held.entries.is_empty() || held.next_expiry <= now,
        };
        held.sections().rev().filter(may_have_expired).map(|number| SectionId { group, number }).collect()
    }

    pub(crate) fn section(&self, section: SectionId) -> &[Entry] {
        self.groups[section.group].entries_of(section.number)
    }

    pub(crate) fn is_overdue(&self, now: Instant, group: usize) -> bool {
        self.groups[group].next_expiry <= now
    }

    /// When the next entry expires.
    pub fn next_expiry(&self) -> Option<Instant> {
        self.due.first().map(|(due, _)| *due)
    }

    /// Notes that the next expiry of a group may have changed from `before`.
    pub(super) fn schedule(&mut self, group: usize, before: Instant) {
        let next = self.groups[group].next_expiry;
        let number = group as u32;
        if next != before {
            self.due.remove(&(before, number));
            if next != NEVER {
                self.due.insert((next, number));
            }
        }
    }
}
