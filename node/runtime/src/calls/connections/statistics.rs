//! What reports and metrics say about the connections for calls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::{Instant, NodeId, Peer};
use swimring_proto::view::View;

use super::Connections;
use crate::calls::Calls;

impl Connections {
    /// Returns the number of connections that are not closed yet.
    pub(crate) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Returns the number of connections that `Peers` keeps.
    pub(in crate::calls) fn kept(&self) -> usize {
        self.peers().len()
    }

    /// The round-trip times to at most `count` nodes, in microseconds.
    pub(crate) fn round_trips(&self, count: usize) -> Vec<(NodeId, u64)> {
        let mut all: Vec<_> =
            self.open.iter().map(|open| (open.node, open.connection.rtt().as_micros() as u64)).collect();
        all.sort_unstable();
        all.dedup_by_key(|(node, _)| *node);
        all.truncate(count);
        all
    }

    /// How many acknowledgements each node has sent. QUIC sends them without a handler, so they arrive in time even from
    /// a node whose CPU is overloaded.
    pub(crate) fn acknowledged(&self) -> BTreeMap<NodeId, u64> {
        let mut all = BTreeMap::new();
        for open in &self.open {
            *all.entry(open.node).or_default() += open.connection.stats().frame_rx.acks;
        }
        all
    }

    /// The nodes that have acknowledged packets since [`acknowledged`](Self::acknowledged) returned `before`.
    pub(crate) fn reached_since(&self, before: &BTreeMap<NodeId, u64>) -> BTreeSet<NodeId> {
        let mut acknowledged = self.acknowledged();
        acknowledged.retain(|node, acks| *acks > before.get(node).copied().unwrap_or(0));
        acknowledged.into_keys().collect()
    }

    /// The peers that this node cannot connect to, or only through another member.
    pub(crate) fn unreached(&self, now: Instant, view: &View) -> Vec<Peer> {
        let blocked = self.port.blocked_addresses();
        let relayed = view.members().filter(|member| blocked.contains(&member.record.profile().calls));
        let mut unreached = BTreeSet::from_iter(relayed.map(|member| member.record.peer()));
        unreached.extend(self.peers().unreached(now));
        unreached.into_iter().collect()
    }
}

impl Calls {
    /// The shortest round trip to a member so far, if there is a connection to it.
    pub fn min_round_trip(&self, node: NodeId) -> Option<Duration> {
        let link = self.links.find(self.view().member(node)?.record.instance())?;
        let conn = link.lock().preferred()?;
        Some(self.connections.find(conn)?.min_rtt())
    }
}
