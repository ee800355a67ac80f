//! The other processes that a store talks to: one for each present member.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

use swimring_membership::{Instance, NodeId};

use super::peer::Peer;
use crate::replica::stored::entries::PeerId;
use crate::replica::stored::view::ClusterView;

/// All iterators run in the order of the node ids.
#[derive(Debug, Default)]
pub(super) struct Peers {
    by_node: BTreeMap<NodeId, Peer>,
    last_id: u32,
}

impl Peers {
    /// Follows the other members of a new view, at this HLC time.
    ///
    /// Returns the new peers that are not joining. They have served keys already, as on the other side of a partition.
    pub(super) fn observe(&mut self, view: &ClusterView, time: u64) -> BTreeSet<NodeId> {
        self.by_node.retain(|_, peer| view.has_other(peer.process));
        let mut returned = BTreeSet::new();
        for (node, other) in &view.others {
            let peer = self.by_node.entry(*node).or_insert_with(|| {
                if !other.joins {
                    returned.insert(*node);
                }
                self.last_id += 1;
                Peer::new(PeerId(self.last_id), other.process, other.joins, time)
            });
            peer.joins = other.joins;
            peer.takes_edits = other.has_collections;
            peer.takes_patches = other.has_patches;
            peer.has_transfers = other.has_transfers;
            peer.shares_room = other.shares_room;
            peer.stops = other.stops;
            // With another ring, other owners may send it these values.
            peer.unfitting.clear();
        }
        returned
    }

    /// Entries still name the peers so far, so later ones get other ids.
    pub(super) fn emptied(self) -> Self {
        Self { by_node: BTreeMap::new(), ..self }
    }

    pub(super) fn len(&self) -> usize {
        self.by_node.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    pub(super) fn contains(&self, node: &NodeId) -> bool {
        self.by_node.contains_key(node)
    }

    pub(super) fn get(&self, node: &NodeId) -> Option<&Peer> {
        self.by_node.get(node)
    }

    pub(super) fn get_mut(&mut self, node: &NodeId) -> Option<&mut Peer> {
        self.by_node.get_mut(node)
    }

    /// The peer that is this very process, and not another one of its node.
    pub(super) fn of_process(&self, process: Instance) -> Option<&Peer> {
        self.get(&process.node).filter(|peer| peer.process == process)
    }

    /// How many peers cannot keep copies.
    pub(super) fn count_unable(&self) -> usize {
        self.values().filter(|peer| !peer.is_able).count()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.by_node.keys().copied()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Peer> {
        self.by_node.values()
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.by_node.values_mut()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&NodeId, &Peer)> {
        self.by_node.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&NodeId, &mut Peer)> {
        self.by_node.iter_mut()
    }
}

impl Index<&NodeId> for Peers {
    type Output = Peer;

    fn index(&self, node: &NodeId) -> &Peer {
        &self.by_node[node]
    }
}
