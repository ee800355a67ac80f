//! Drops an owner whose store leaves others without an answer, because all writes of which it has copies wait for it.
//!
//! That is quicker than an ejection, and also ends a block between two members. The owner then gives up its keys for a while,
//! and for as long as its witnesses do not answer it.

use swimring_membership::NodeId;

use super::{Electorate, Majority};
use crate::epochs::{EpochId, Owner};

/// Whether epochs have dropped this process for its silence.
#[derive(Debug, Default)]
pub(super) struct Dropped {
    /// The last epoch that has.
    by: Option<EpochId>,
    /// Whether the node has yet to begin its probation.
    is_news: bool,
    is_on_probation: bool,
}

impl Majority {
    pub(crate) fn is_on_probation(&self) -> bool {
        self.dropped.is_news || self.dropped.is_on_probation
    }

    /// Whether an epoch has dropped this process since the last call.
    pub(crate) fn poll_dropped(&mut self) -> bool {
        std::mem::take(&mut self.dropped.is_news)
    }

    /// Meanwhile, the node does not ask to be an owner again.
    pub(crate) fn set_on_probation(&mut self, is_on_probation: bool) {
        self.dropped.is_on_probation = is_on_probation;
    }

    pub(super) fn note_if_dropped(&mut self) {
        if let Some(lists) = self.state.lists.as_ref().filter(|lists| lists.silent() == Some(self.process_id)) {
            let epoch = lists.present_id();
            self.dropped.is_news |= self.dropped.by.replace(epoch) != Some(epoch);
        }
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
