//! The changes that another process has to copy, by group.
//!
//! All waiting changes of a group leave in one message, and the next ones after its answer. So the process has or lacks what was
//! changed in one step as a whole, and never has a later change without an earlier one.

use std::collections::VecDeque;

use smallvec::SmallVec;

use super::lookup_table::LookupTable;
use super::peer::Kind;
use crate::replica::stored::VersionRef;

/// Most changes that wait for a process. If there are more, it gets them by a repair of all groups.
const CHANGES_MAX: usize = 65_536;

type Waiting = SmallVec<[VersionRef; 1]>;

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The changes that wait. Each of these groups is in one of the two queues, or has changes in flight.
    groups: LookupTable<u16, Waiting>,
    /// The groups whose changes can be sent now, the oldest first.
    ready: VecDeque<u16>,
    /// The same for groups whose changes are large, so that small ones do not wait behind them.
    large: VecDeque<u16>,
    count: usize,
}

impl Changes {
    /// Adds a change. Returns false if too many wait.
    #[must_use]
    pub(super) fn push(&mut self, change: VersionRef) -> bool {
        if self.count >= CHANGES_MAX {
            return false;
        }
        let waiting = self.groups.get_or_insert_with(change.group, || {
            self.ready.push_back(change.group);
            Waiting::new()
        });
        // A message carries the latest version of a key, so a busy key needs one slot.
        if waiting.last().is_none_or(|last| last.key != change.key) {
            waiting.push(change);
            self.count += 1;
        }
        true
    }

    /// Takes the changes of the next group. They are in flight until [`end`](Self::end) or [`set_aside`](Self::set_aside).
    pub(super) fn begin(&mut self, kind: Kind) -> Option<(u16, Waiting)> {
        let group = if kind == Kind::LargeChange { self.large.pop_front() } else { self.ready.pop_front() }?;
        let changes = std::mem::take(self.groups.get_mut(&group)?);
        self.count -= changes.len();
        Some((group, changes))
    }

    /// Puts changes back that did not fit into a message.
    pub(super) fn put_back(&mut self, group: u16, changes: &[VersionRef]) {
        self.count += changes.len();
        self.groups.get_or_insert_with(group, Waiting::new).insert_from_slice(0, changes);
    }

    /// Leaves a group that was begun to the requests for large changes.
    pub(super) fn set_aside(&mut self, group: u16) {
        self.large.push_back(group);
    }

    /// The changes of this group in flight have arrived, or have to be sent again.
    pub(super) fn end(&mut self, group: u16) {
        match self.groups.get(&group) {
            Some(waiting) if !waiting.is_empty() => self.ready.push_back(group),
            _ => _ = self.groups.remove(&group),
        }
    }

    /// Whether changes of this group wait, or are in flight.
    pub(super) fn has(&self, group: u16) -> bool {
        self.groups.contains_key(&group)
    }

    /// Whether one with this version or an earlier one waits.
    pub(super) fn has_up_to(&self, version: u64) -> bool {
        self.groups.has_value(|waiting| waiting.iter().any(|change| change.version <= version))
    }

    /// How many wait.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Whether any can be sent now.
    pub(super) fn are_ready(&self) -> bool {
        !self.ready.is_empty() || !self.large.is_empty()
    }
}
