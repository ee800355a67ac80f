//! Arranges the stores of a cluster in a tree, so that they can agree on something without all talking to the same one.
//!
//! The members are sorted by id, and numbered as in a heap. Members without a store are skipped: their children move up.

use swimring_membership::NodeId;

/// Most children of a member.
const FAN_OUT: usize = 4;

/// The tree as one store knows it.
#[derive(Debug)]
pub(super) struct StoreTree {
    /// All members by id, and whether each may be another store.
    members: Vec<(NodeId, bool)>,
    /// The position of this store.
    own: usize,
}

impl StoreTree {
    /// `peers`: the other members by id, and whether each may have a store.
    pub(super) fn new(me: NodeId, peers: impl Iterator<Item = (NodeId, bool)>) -> Self {
        let mut members: Vec<_> = peers.collect();
        let own = members.partition_point(|(node, _)| *node < me);
        members.insert(own, (me, false));
        Self { members, own }
    }

    fn store_at(&self, position: usize) -> Option<NodeId> {
        let (node, is_store) = self.members[position];
        is_store.then_some(node)
    }

    /// The nearest store above this one, or else the first store. `None` if this is the first store, which is the root.
    pub(super) fn parent(&self) -> Option<NodeId> {
        let above = |position: &usize| Some(position.checked_sub(1)? / FAN_OUT);
        let ancestors = std::iter::successors(above(&self.own), above);
        ancestors.chain(0..self.own).find_map(|position| self.store_at(position))
    }

    /// The stores whose parent this one is.
    pub(super) fn children(&self) -> Vec<NodeId> {
        let top = if self.parent().is_some() { self.own } else { 0 };
        let mut children = Vec::new();
        let mut skipped = vec![top];
        while let Some(position) = skipped.pop() {
            let below = (position * FAN_OUT + 1..self.members.len()).take(FAN_OUT);
            for position in below {
                match self.store_at(position) {
                    Some(node) => children.push(node),
                    None => skipped.push(position),
                }
            }
        }
        children
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::Rng;

    use super::*;

    /// The tree of the store `me` among these members.
    fn tree_of(me: NodeId, members: &[(NodeId, bool)]) -> StoreTree {
        StoreTree::new(me, members.iter().copied().filter(|(node, _)| *node != me))
    }

    #[test]
    fn all_stores_agree_on_one_tree_whichever_members_have_none() {
        let mut rng = Rng::new(1);
        for size in 1..80 {
            let odds = 1 + rng.index(4);
            let members: Vec<_> = (0..size).map(|number| (NodeId::from_u128(number), rng.index(odds) == 0)).collect();
            let stores: Vec<_> = members.iter().filter(|(_, is_store)| *is_store).map(|(node, _)| *node).collect();
            for store in &stores {
                let tree = tree_of(*store, &members);
                assert_eq!(tree.parent().is_none(), *store == stores[0]);
                let mut children = tree.children();
                children.sort_unstable();
                let is_child = |other: &NodeId| tree_of(*other, &members).parent() == Some(*store);
                assert_eq!(children, stores.iter().copied().filter(is_child).collect::<Vec<_>>());
            }
        }
    }
}
