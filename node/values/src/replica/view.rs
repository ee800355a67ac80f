//! What a store has to know of the cluster: a part of the node's view.

use std::sync::Arc;

use swimring_membership::{Instance, Phase};
use swimring_proto::view::View;
use swimring_ring::Ring;

use super::cells::{Cells, Layout};

/// What a store has to know of the cluster.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct StoreView {
    /// The ring.
    pub ring: Arc<Ring>,
    /// The cells that this node owns by the ring.
    pub owned: Arc<Cells>,
    /// The other present members: their processes, and whether they are joining.
    pub others: Vec<(Instance, bool)>,
    /// The processes of members that are down. They may come back with outdated entries.
    pub down: Vec<Instance>,
    /// Whether other nodes owned this node's keys for a time.
    pub retaken: bool,
}

impl StoreView {
    /// What a view says. `owned`: the cells of an earlier one, if the ring is the same.
    pub fn of(view: &View, layout: Layout, owned: Option<&Arc<Cells>>, retaken: bool) -> Self {
        let ring = Arc::clone(view.ring());
        let me = view.me();
        let owned = owned.map_or_else(|| Arc::new(Cells::owned(layout, &ring, me.node)), Arc::clone);
        let others = view.members().filter(|member| member.state.is_present() && member.record.id() != me.node);
        let others = others.map(|member| (member.record.instance(), member.record.phase() == Phase::Joining)).collect();
        let down = view.members().filter(|member| member.state == swimring_membership::State::Down);
        let down = down.map(|member| member.record.instance()).collect();
        Self { ring, owned, others, down, retaken }
    }

    /// Whether both views want each entry at the same processes. A suspicion or a new fence changes nothing about that.
    pub(super) fn places_like(&self, other: &Self) -> bool {
        self.ring.digest() == other.ring.digest() && self.others == other.others
    }
}
