//! What a store has to know of the cluster: a part of the node's view.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use swimring_membership::{Formats, Founding, Instance, Instant, Name, NodeId, Phase, Record, State, StopStage};
use swimring_proto::epochs::{List, Lists};
use swimring_proto::view::View;
use swimring_ring::Ring;

use super::cells::{Cells, Layout};

/// The one input through which a store follows its cluster.
#[derive(Debug)]
pub(crate) struct ClusterView {
    pub(crate) ring: Arc<Ring>,
    /// The cells that this node owns by the ring.
    pub(crate) owned: Arc<Cells>,
    /// This node, while it is in service.
    pub(crate) own: Option<PresentMember>,
    pub(crate) others: BTreeMap<NodeId, PresentMember>,
    /// The processes of members that are down or ejected. They may come back with outdated entries.
    pub(crate) down: Vec<Instance>,
    /// Those of them that are ejected, and still gossip.
    pub(crate) ejected: Vec<Instance>,
    pub(crate) has_suspects: bool,
    /// Whether other nodes owned this node's keys for a time.
    pub(crate) retaken: bool,
    pub(crate) is_ejected: bool,
    /// The silent seeds without which this node has founded the cluster.
    pub(crate) founded_without: BTreeSet<SocketAddr>,
    /// `None`: the majority rule is off.
    pub(crate) majority: Option<MajorityView>,
}

#[derive(Debug)]
pub(crate) struct PresentMember {
    pub(crate) process: Instance,
    pub(crate) name: Name,
    /// Its address for gossip, if that is known.
    pub(crate) address: Option<SocketAddr>,
    /// Whether it is joining, and will own keys soon.
    pub(crate) joins: bool,
    /// Whether it shuts down.
    pub(crate) stops: bool,
    pub(crate) has_weight: bool,
    /// Whether it says that it follows epochs, or its release cannot say.
    pub(crate) may_follow_epochs: bool,
    /// Whether its release knows collections, and takes their edits instead of whole values.
    pub(crate) has_collections: bool,
    pub(crate) knows_lineage: bool,
    pub(crate) has_transfers: bool,
    pub(crate) has_queues: bool,
    pub(crate) has_patches: bool,
    pub(crate) shares_room: bool,
}

#[derive(Debug)]
pub(crate) struct MajorityView {
    /// When the node was last known to reach a majority.
    pub(crate) confirmed_at: Instant,
    /// How often it has lost its majority.
    pub(crate) lapses: u64,
    /// The voters that were absent when it first had one.
    pub(crate) absent_voters: Vec<NodeId>,
    /// `None`: epochs are off.
    pub(crate) chosen: Option<Arc<Chosen>>,
}

/// The lists that the voters have chosen, with the ring of the present one. Calls still go by the ring of the view, and
/// wait at their owner while the two differ.
#[derive(Debug)]
pub(crate) struct Chosen {
    pub(crate) lists: Lists,
    pub(crate) present: List,
    pub(crate) ring: Arc<Ring>,
    /// The random number of this node's state directory.
    pub(crate) directory: u64,
}

impl Chosen {
    pub(crate) fn of(view: &View) -> Option<Arc<Self>> {
        let agreement = view.agreement()?;
        let lists = agreement.lists.clone()?;
        let present = lists.present();
        Some(Arc::new(Self {
            ring: view.ring_of(&present.ring_members()),
            lists,
            present,
            directory: agreement.directory,
        }))
    }
}

impl PresentMember {
    /// A store uses a format with a member only if both publish it.
    fn of(record: &Record, own_formats: Formats) -> Self {
        let shares = |format| own_formats.contains(format) && record.formats().contains(format);
        Self {
            process: record.instance(),
            name: record.profile().name.clone(),
            address: Some(record.profile().gossip),
            joins: record.phase() == Phase::Joining,
            stops: record.commitments().stop_stage != StopStage::Stays,
            has_weight: record.profile().weight > 0,
            may_follow_epochs: record.commitments().follows_epochs || !record.formats().contains(Formats::LINEAGE),
            has_collections: shares(Formats::COLLECTIONS),
            knows_lineage: shares(Formats::LINEAGE),
            has_transfers: shares(Formats::TRANSFERS),
            has_queues: shares(Formats::QUEUES),
            has_patches: shares(Formats::PATCHES),
            shares_room: shares(Formats::SHARED_ROOM),
        }
    }
}

impl ClusterView {
    /// What a view says. `owned`: the cells of an earlier one, if the ring is the same.
    pub(crate) fn of(view: &View, layout: Layout, owned: Option<&Arc<Cells>>, retaken: bool) -> Self {
        let ring = Arc::clone(view.value_ring());
        let me = view.me().node;
        let owned = owned.map_or_else(|| Arc::new(Cells::owned(layout, &ring, me)), Arc::clone);
        let own_formats = view.member(me).map_or(Formats::OWN, |own| own.record.formats());
        let present = view.members().filter(|member| member.is_in_service());
        let mut others: BTreeMap<_, _> =
            present.map(|member| (member.record.id(), PresentMember::of(&member.record, own_formats))).collect();
        let own = others.remove(&me);
        let is_ejected = view.member(me).is_some_and(|own| own.record.is_ejected());
        let down = || {
            view.members()
                .filter(|member| !member.is_in_service() && member.state != State::Left && member.record.id() != me)
        };
        let ejected = down().filter(|member| member.state.is_present());
        let ejected = ejected.map(|member| member.record.instance()).collect();
        let down = down().map(|member| member.record.instance()).collect();
        let has_suspects = view.members().any(|member| member.state == State::Suspect);
        let founded_without =
            if let Founding::Without(seeds) = view.founding() { seeds.clone() } else { BTreeSet::new() };
        Self {
            ring,
            owned,
            own,
            others,
            down,
            ejected,
            has_suspects,
            retaken,
            is_ejected,
            founded_without,
            majority: None,
        }
    }

    pub(crate) fn present(&self) -> impl Iterator<Item = &PresentMember> {
        self.others.values().chain(&self.own)
    }

    /// Whether this very process is among the others, and not another one of its node.
    pub(crate) fn has_other(&self, process: Instance) -> bool {
        self.others.get(&process.node).is_some_and(|other| other.process == process)
    }

    pub(crate) fn has_transfers(&self, process: Instance) -> bool {
        self.others.get(&process.node).is_some_and(|other| other.process == process && other.has_transfers)
    }

    pub(crate) fn has_queues(&self) -> bool {
        self.present().all(|member| member.has_queues)
    }

    pub(crate) fn has_patches(&self) -> bool {
        self.present().all(|member| member.has_patches)
    }

    pub(crate) fn shares_room(&self) -> bool {
        self.present().all(|member| member.shares_room)
    }

    pub(crate) fn takes_patches(&self, process: Instance) -> bool {
        self.others.get(&process.node).is_some_and(|other| other.process == process && other.has_patches)
    }

    pub(crate) fn is_owner(&self, node: NodeId) -> bool {
        self.ring.members().binary_search_by_key(&node, |member| member.id).is_ok()
    }

    pub(crate) fn owners_with_transfers(&self) -> impl Iterator<Item = Instance> {
        let owners = self.ring.members().iter().filter_map(|member| self.others.get(&member.id));
        owners.filter(|owner| owner.has_transfers).map(|owner| owner.process)
    }

    /// The other owners that shut down.
    pub(crate) fn leavers(&self) -> Vec<NodeId> {
        let stopping = self.others.values().filter(|other| other.stops).map(|other| other.process.node);
        stopping.filter(|node| self.is_owner(*node)).collect()
    }

    pub(crate) fn lapses(&self) -> u64 {
        self.majority.as_ref().map_or(0, |majority| majority.lapses)
    }

    /// Whether both views want each entry at the same processes. A suspicion or a new fence changes nothing about that.
    pub(crate) fn places_like(&self, other: &Self) -> bool {
        let role = |member: &PresentMember| (member.process, member.joins);
        self.ring.digest() == other.ring.digest() && self.others.values().map(role).eq(other.others.values().map(role))
    }
}
