//! Drops an owner whose store leaves others without an answer, because all writes of which it has copies wait for it.
//!
//! That is quicker than an ejection, and also ends a block between two members. The owner then gives up its keys for a while,
//! and for as long as its witnesses do not answer it.

use std::time::Duration;

use swimring_membership::{Instant, NodeId};

use super::{Electorate, Majority};
use crate::eligibility::next_probation;
use crate::epochs::{EpochId, Owner};

/// A probation ends only after all probes have been answered for so long.
const PROBED_FOR: Duration = Duration::from_millis(2_500);

#[derive(Debug, Default)]
pub(super) struct Probation {
    pub(super) until: Option<Instant>,
    /// The last epoch that has dropped this process, when it began, and how long the probation was.
    last: Option<(EpochId, Instant, Duration)>,
}

impl Majority {
    pub(crate) fn is_on_probation(&self) -> bool {
        self.probation.until.is_some()
    }

    /// Some member does not answer on the port for calls, so this node would hold up writes again.
    pub(crate) fn prolong_probation(&mut self, now: Instant) {
        if let Some(until) = &mut self.probation.until {
            *until = (now + PROBED_FOR).max(*until);
        }
    }

    pub(super) fn begin_probation_if_dropped(&mut self, now: Instant) {
        let Some(lists) = self.state.lists.as_ref().filter(|lists| lists.silent() == Some(self.process_id)) else {
            return;
        };
        let length = match self.probation.last {
            Some((epoch, ..)) if epoch == lists.present_id() => return,
            Some((_, at, length)) => next_probation(length, now.since(at)),
            None => next_probation(Duration::ZERO, Duration::ZERO),
        };
        self.probation = Probation { until: Some(now + length), last: Some((lists.present_id(), now, length)) };
    }

    /// Removes the owner with the most complaints in this epoch, if the others are a majority. Returns the id of its process.
    pub(super) fn drop_silent(&self, view: &impl Electorate, owners: &mut Vec<Owner>, voters: usize) -> Option<u64> {
        if view.is_overloaded() || 2 * owners.len().saturating_sub(1) <= voters {
            return None;
        }
        let lists = self.state.lists.as_ref()?;
        let stores = owners.iter().filter_map(|owner| self.store_of(owner.process));
        let complaints: Vec<NodeId> = stores
            .filter(|store| store.followed == Some(lists.present_id()))
            .filter_map(|store| store.silent)
            .collect();
        let accused =
            complaints.iter().max_by_key(|accused| complaints.iter().filter(|other| other == accused).count())?;
        let listed = lists.owners().find(|owner| owner.process.node == *accused)?;
        let at = owners.iter().position(|owner| owner.process == listed.process)?;
        Some(owners.remove(at).process.life)
    }
}
