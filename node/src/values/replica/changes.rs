//! The changes that another process has to copy, by group.
//!
//! All waiting changes of a group leave in one message, and the next ones after its answer. So the process has or lacks what was
//! changed in one step as a whole, and never has a later change without an earlier one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::peer::VersionRef;

/// Most changes that wait for a process. If there are more, it gets them by a repair of all groups.
const CHANGES_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(super) struct Changes {
    waiting: BTreeMap<u16, Vec<VersionRef>>,
    /// The groups whose changes can be sent now, the oldest first.
    ready: VecDeque<u16>,
    /// The groups with changes in flight.
    in_flight: BTreeSet<u16>,
    count: usize,
}

impl Changes {
    /// Adds a change. Returns false if too many wait.
    #[must_use]
    pub(super) fn push(&mut self, change: VersionRef) -> bool {
        let has_room = self.count < CHANGES_MAX;
        if has_room {
            let group = self.waiting.entry(change.group).or_default();
            if group.is_empty() && !self.in_flight.contains(&change.group) {
                self.ready.push_back(change.group);
            }
            group.push(change);
            self.count += 1;
        }
        has_room
    }

    /// Takes the changes of the next group. They are in flight until [`end`](Self::end).
    pub(super) fn begin(&mut self) -> Option<(u16, Vec<VersionRef>)> {
        let group = self.ready.pop_front()?;
        let changes = self.waiting.remove(&group).unwrap_or_default();
        self.count -= changes.len();
        self.in_flight.insert(group);
        Some((group, changes))
    }

    /// Puts changes back that did not fit into a message, before those that have come since.
    pub(super) fn put_back(&mut self, group: u16, mut changes: Vec<VersionRef>) {
        self.count += changes.len();
        changes.extend(self.waiting.remove(&group).into_iter().flatten());
        self.waiting.insert(group, changes);
    }

    /// The changes of this group in flight have arrived, or have to be sent again.
    pub(super) fn end(&mut self, group: u16) {
        if self.in_flight.remove(&group) && self.waiting.contains_key(&group) {
            self.ready.push_back(group);
        }
    }

    /// How many wait.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Whether any can be sent now.
    pub(super) fn are_ready(&self) -> bool {
        !self.ready.is_empty()
    }
}
