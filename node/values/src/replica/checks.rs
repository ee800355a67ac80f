//! The groups whose entries have to be compared with the ring again, and when.

use std::collections::{BTreeMap, BTreeSet};

use swimring_membership::Instant;

/// Each group has one time, its earliest: a check looks at all its entries, and asks for another one if any still needs it.
#[derive(Debug, Default)]
pub(super) struct Checks {
    due: BTreeSet<(Instant, u16)>,
    of_group: BTreeMap<u16, Instant>,
}

impl Checks {
    pub(super) fn add(&mut self, at: Instant, group: u16) {
        if self.of_group.get(&group).is_none_or(|planned| at < *planned) {
            self.remove(group);
            self.of_group.insert(group, at);
            self.due.insert((at, group));
        }
    }

    pub(super) fn remove(&mut self, group: u16) {
        if let Some(at) = self.of_group.remove(&group) {
            self.due.remove(&(at, group));
        }
    }

    pub(super) fn first(&self) -> Option<&(Instant, u16)> {
        self.due.first()
    }

    pub(super) fn len(&self) -> usize {
        self.due.len()
    }
}
