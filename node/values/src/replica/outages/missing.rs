//! Processes that may come back with entries that were deleted while they were away.
//!
//! A member that is down is soon removed from the view. A process that starts later has never seen it there, so stores also tell each
//! other who is missing.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};

use crate::replica::stored::entries::deletion_ends;
use crate::replica::stored::view::ClusterView;

/// How long tombstones are kept for a process that is missing.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);
/// Of how many processes other stores are told. Those that were lost last come first.
const TOLD_MAX: usize = 1_024;

/// A missing process, and for how many more milliseconds it may come back.
pub type Told = (Instance, u64);

/// The missing processes, and until when tombstones are kept for them.
#[derive(Debug, Default)]
pub(crate) struct Missing(BTreeMap<NodeId, (Instance, Instant)>);

impl Missing {
    pub(super) fn observe(&mut self, now: Instant, view: &ClusterView) {
        for process in &view.down {
            self.note_down(now, *process);
        }
        for node in view.others.keys() {
            if let Some((_, until)) = self.0.get_mut(node) {
                // It is back, or another process is, perhaps with its saved values. The entries are being compared.
                *until = deletion_ends(now).min(*until);
            }
        }
    }

    pub(super) fn note_down(&mut self, now: Instant, process: Instance) {
        self.0.insert(process.node, (process, now + REMEMBERED_FOR));
    }

    /// Keeps tombstones for a process that is about to bring saved values.
    pub(super) fn expect(&mut self, process: Instance, until: Instant) {
        self.0.insert(process.node, (process, until));
    }

    /// Whether a member has died, and is not back.
    pub(crate) fn is_down(&self, now: Instant, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|(_, until)| *until > deletion_ends(now))
    }

    /// Forgets those that are not expected any more.
    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (_, until)| *until > now);
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What to tell other stores.
    pub(crate) fn told(&self, now: Instant) -> Vec<Told> {
        let mut all: Vec<Told> =
            self.0.values().map(|(process, until)| (*process, until.since(now).as_millis() as u64)).collect();
        all.sort_unstable_by_key(|(_, left)| std::cmp::Reverse(*left));
        all.truncate(TOLD_MAX);
        all
    }

    /// Learns of another store who is missing. `is_present`: whether a node is in the view.
    pub(super) fn hear(&mut self, now: Instant, told: Vec<Told>, is_present: impl Fn(NodeId) -> bool) {
        for (process, left) in told.into_iter().filter(|(process, _)| !is_present(process.node)) {
            let until = now + Duration::from_millis(left).min(REMEMBERED_FOR);
            let held = self.0.entry(process.node).or_insert((process, until));
            if held.1 < until {
                *held = (process, until);
            }
        }
    }
}
