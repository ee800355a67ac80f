//! Which nodes should have the copies of an entry.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;

use smallvec::SmallVec;
use swimring_membership::NodeId;
use swimring_ring::KeyHash;

use super::Moving;
use crate::replica::stored::entries::COPIES_MAX;

/// The holders of one cell, as positions in [`KnownHolders::nodes`] from 1 on. 0: there is none, or it is not known yet.
type Positions = [AtomicU16; COPIES_MAX];

/// The holders of the cells that were used under the current view. Finding them in the ring looks at every member.
#[derive(Debug, Default)]
pub(super) struct KnownHolders {
    /// All present nodes, sorted.
    nodes: Vec<NodeId>,
    groups: Vec<OnceLock<Box<[Positions]>>>,
}

impl<W> Moving<W> {
    /// Forgets the holders that are known, because the ring or the peers have changed.
    pub(super) fn forget_holders(&mut self) {
        let mut nodes: Vec<NodeId> = self.peers.nodes().chain([self.config.me]).collect();
        nodes.sort_unstable();
        let groups = std::iter::repeat_with(OnceLock::new).take(self.config.layout.groups()).collect();
        self.known_holders = KnownHolders { nodes, groups };
    }

    /// The nodes that should have the copies of an entry.
    pub(crate) fn holders(&self, key_hash: KeyHash, copies: u8) -> SmallVec<[NodeId; COPIES_MAX]> {
        if copies == 0 || self.peers.is_empty() {
            return SmallVec::new();
        }
        let nodes = &self.known_holders.nodes;
        let positions = self.positions_of(key_hash);
        if positions[0].load(Relaxed) == 0 {
            for (position, node) in positions.iter().zip(self.next_nodes(key_hash, COPIES_MAX)) {
                position.store(nodes.binary_search(&node).map_or(0, |at| at + 1) as u16, Relaxed);
            }
        }
        let node = |position: &AtomicU16| Some(nodes[usize::from(position.load(Relaxed)).checked_sub(1)?]);
        positions.iter().take(copies.into()).filter_map(node).collect()
    }

    fn positions_of(&self, key_hash: KeyHash) -> &Positions {
        let layout = self.config.layout;
        let unknown = || std::iter::repeat_with(Positions::default).take(layout.cells_of_group()).collect();
        let cell = layout.cell_of(key_hash) & (layout.cells_of_group() - 1);
        &self.known_holders.groups[layout.group_of(key_hash)].get_or_init(unknown)[cell]
    }

    /// Loads the holders of several keys into the CPU's cache. In a loop of their own, the loads overlap.
    pub(crate) fn prefetch_holders(&self, key_hashes: impl Iterator<Item = KeyHash>) {
        if self.peers.is_empty() {
            return;
        }
        let positions: SmallVec<[&Positions; 32]> = key_hashes.map(|key_hash| self.positions_of(key_hash)).collect();
        for [first, ..] in positions {
            std::hint::black_box(first.load(Relaxed));
        }
    }

    /// The next nodes of the ring after the owner that can keep copies. If there are too few, also those
    /// that are joining.
    pub(super) fn next_nodes(&self, key_hash: KeyHash, copies: usize) -> Vec<NodeId> {
        if copies == 0 || self.peers.is_empty() {
            return Vec::new();
        }
        let Some(view) = &self.view else { return Vec::new() };
        let owner = view.ring.owner(key_hash).ok();
        let me = self.config.me;
        let is_able = |node: &NodeId| *node == me || self.peers.get(node).is_some_and(|peer| peer.is_able);
        let unable = self.peers.count_unable();
        let next = view.ring.owners(key_hash, copies + 1 + unable);
        let joining = self.peers.iter().filter(|(_, peer)| peer.joins).map(|(node, _)| *node);
        let candidates = next.iter().map(|owner| owner.id).chain(joining);
        candidates.filter(|node| Some(*node) != owner && is_able(node)).take(copies).collect()
    }

    /// Whether there are enough other nodes for so many copies.
    pub(crate) fn has_holders(&self, key_hash: KeyHash, copies: u8) -> bool {
        self.holders(key_hash, copies).len() >= copies.into()
    }
}
