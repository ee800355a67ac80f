//! Under epochs: what a store tells an export about the arcs that it holds, so that the export can pick the latest holder.

use serde::{Deserialize, Serialize};
use swimring_proto::epochs::{Epoch, EpochId};
use swimring_ring::{KeyHash, Placement};

use super::Replica;
use super::stored::arcs::Division;
use super::stored::positions::{Bundle, Position};

/// How far one store is in the history of each arc of a group.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct GroupPositions(Vec<Bundle>);

impl GroupPositions {
    /// Of two stores, the one with the higher rank has the later values at a key hash of this group.
    pub fn rank(&self, placement: Placement, key_hash: KeyHash) -> (Epoch, u64) {
        let arc = Division(placement.arcs_log2).arc_of(key_hash);
        let bundle = self.0.iter().find(|bundle| bundle.arcs.has(arc.number));
        let position = bundle.map_or(Position::UNSTAMPED, |bundle| bundle.position);
        (position.stamp, position.count)
    }
}

impl<W> Replica<W> {
    /// `None` if the store is in another era, or knows of later epochs than these.
    #[doc(hidden)]
    pub fn group_positions(&self, group: u16, present: EpochId, settled: EpochId) -> Option<GroupPositions> {
        let positions = &self.mode.epochs()?.positions;
        let lists = &self.stored.view.as_ref()?.majority.as_ref()?.chosen.as_ref()?.lists;
        let is_ahead = lists.epoch() > present.epoch || lists.settled() > settled.epoch;
        (positions.scheme.era == present.era && !is_ahead).then(|| GroupPositions(positions.group(group).into()))
    }

    /// The ids of the processes whose confirmed writes this store has.
    #[doc(hidden)]
    pub fn vouches_for(&self) -> Vec<u64> {
        self.mode.epochs().map(|epochs| epochs.vouches_for(&self.stored)).unwrap_or_default()
    }
}
