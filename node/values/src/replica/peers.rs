//! The other processes that a store talks to: one for each present member.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

use swimring_membership::{Instance, NodeId};

use super::entries::PeerId;
use super::peer::Peer;

/// All iterators run in the order of the node ids.
#[derive(Debug, Default)]
pub(super) struct Peers {
    by_node: BTreeMap<NodeId, Peer>,
    last_id: u32,
}

impl Peers {
    /// Follows the other members of a new view, at this HLC time. Each comes with whether it is joining.
    ///
    /// Returns the new peers that are not joining. They have served keys already, as on the other side of a partition.
    pub(super) fn observe(&mut self, others: &[(Instance, bool)], time: u64) -> BTreeSet<NodeId> {
        let others: BTreeMap<NodeId, (Instance, bool)> = others.iter().map(|other| (other.0.node, *other)).collect();
        self.by_node.retain(|node, peer| others.get(node).is_some_and(|(process, _)| *process == peer.process));
        let mut returned = BTreeSet::new();
        for (node, (process, joins)) in others {
            if let Some(peer) = self.by_node.get_mut(&node) {
                peer.joins = joins;
                continue;
            }
            self.last_id += 1;
            self.by_node.insert(node, Peer::new(PeerId(self.last_id), process, joins, time));
            if !joins {
                returned.insert(node);
            }
        }
        returned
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
