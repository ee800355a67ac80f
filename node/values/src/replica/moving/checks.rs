//! The groups whose entries have to be compared with the ring again, and when.
//!
//! After a change of the members, and once a minute, a *pass* checks all groups, a few at a time. Single groups can be planned besides.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use swimring_membership::Instant;

use crate::replica::stored::cells::Layout;

/// How often all groups are checked although nothing has changed. A node that got a copy because others were slow keeps it until then.
const ROUTINE_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Checks {
    /// The planned checks. Each group has only its earliest: a check looks at all entries, and plans another one if any still needs it.
    due: BTreeSet<(Instant, u16)>,
    of_group: BTreeMap<u16, Instant>,
    /// The groups that the present pass has not reached yet.
    unchecked: Range<usize>,
    /// Whether the present pass has begun although the members have not changed.
    is_routine: bool,
    next_routine: Instant,
}

impl Checks {
    pub(super) fn new(layout: Layout) -> Self {
        Self {
            due: BTreeSet::new(),
            of_group: BTreeMap::new(),
            unchecked: layout.groups()..layout.groups(),
            is_routine: false,
            next_routine: Instant::ORIGIN,
        }
    }

    /// Plans a check of one group.
    pub(super) fn add(&mut self, at: Instant, group: u16) {
        if self.of_group.get(&group).is_none_or(|planned| at < *planned) {
            self.remove(group);
            self.of_group.insert(group, at);
            self.due.insert((at, group));
        }
    }

    fn remove(&mut self, group: u16) {
        if let Some(at) = self.of_group.remove(&group) {
            self.due.remove(&(at, group));
        }
    }

    /// Begins a pass, because something has changed.
    pub(super) fn begin_all(&mut self, now: Instant) {
        self.unchecked.start = 0;
        self.next_routine = now + ROUTINE_EVERY;
        self.is_routine = false;
    }

    pub(super) fn is_routine_due(&self, now: Instant) -> bool {
        self.next_routine <= now
    }

    pub(super) fn begin_routine(&mut self, now: Instant) {
        self.begin_all(now);
        self.is_routine = true;
    }

    /// Takes the next group to check now. Planned checks come before the pass.
    pub(super) fn poll_due(&mut self, now: Instant) -> Option<u16> {
        let group = match self.due.first() {
            Some((at, group)) if *at <= now => *group,
            _ => self.unchecked.next()? as u16,
        };
        self.remove(group);
        Some(group)
    }

    /// Whether [`poll_due`](Self::poll_due) has something.
    pub(super) fn has_due(&self, now: Instant) -> bool {
        !self.unchecked.is_empty() || self.due.first().is_some_and(|(at, _)| *at <= now)
    }

    /// When the next planned check or routine pass is due.
    pub(super) fn poll_timeout(&self) -> Instant {
        self.due.first().map_or(self.next_routine, |(at, _)| self.next_routine.min(*at))
    }

    /// Whether a group still has to be checked, apart from a routine pass.
    pub(super) fn is_pending(&self, group: u16) -> bool {
        self.of_group.contains_key(&group) || !self.is_routine && self.unchecked.contains(&usize::from(group))
    }

    pub(super) fn unchecked(&self) -> Range<usize> {
        self.unchecked.clone()
    }

    /// How many checks are left, not counting those of a routine pass.
    pub(super) fn backlog(&self) -> usize {
        self.due.len() + if self.is_routine { 0 } else { self.unchecked.len() }
    }
}
