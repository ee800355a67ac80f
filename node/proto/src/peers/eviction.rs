//! Which connections are closed to make room for new ones.

use std::time::Duration;

use swimring_membership::{Instant, NodeId, Peer};

use super::{Command, ConnId, DialId, Goodbye, Peers};

/// How long a connection for calls must be unused before it may be closed to make room.
const UNUSED_CLOSED_AFTER: Duration = Duration::from_secs(60);

impl Peers {
    /// Notes that a connection is in use.
    pub fn note_use(&mut self, now: Instant, conn: ConnId) {
        if let Some(conn) = self.conns.get_mut(&conn) {
            conn.last_used = now;
        }
    }

    /// Closes the connections that have been `unused` for this long and lead to peers that are not `wanted`.
    pub fn close_unused(&mut self, now: Instant, unused: Duration, wanted: impl Fn(Peer) -> bool) {
        let idle = self.conns.iter().filter(|(_, conn)| now.since(conn.last_used) >= unused && !wanted(conn.peer));
        for conn in idle.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.close_one(conn, Goodbye::Unused);
        }
    }

    /// Closes unused connections for calls if more than half of the allowed number exist. The driver calls this
    /// regularly.
    ///
    /// No call is lost if the other end uses such a connection at the same moment: after this much silence it first asks
    /// whether this end is still there.
    pub fn close_unneeded(&mut self, now: Instant, in_use: impl IntoIterator<Item = ConnId>) {
        for conn in in_use {
            self.note_use(now, conn);
        }
        if self.conns.len() > self.config.connections_max / 2 {
            self.close_unused(now, UNUSED_CLOSED_AFTER, |_| false);
        }
    }

    /// Makes room for `node` if the limit of connections is reached. The node has dialled this process, or has answered its `dial`.
    ///
    /// Closes the connection to a non-member that has been unused for the longest time. Only members, and nodes that this
    /// process dials itself, get room in this way. So an attacker with many certificates cannot lock members out.
    pub fn evict_for(&mut self, node: NodeId, dial: Option<DialId>, is_member: impl Fn(NodeId) -> bool) {
        if !self.is_full() || dial.is_none() && !is_member(node) {
            return;
        }
        let non_members = self.conns.iter().filter(|(_, conn)| !is_member(conn.peer.id));
        if let Some((&conn, _)) = non_members.min_by_key(|(_, conn)| conn.last_used) {
            self.close_one(conn, Goodbye::Full);
        }
    }

    /// Closes the oldest connection of a node that has too many.
    pub(super) fn evict_oldest_of(&mut self, id: NodeId) {
        let of_node = self.conns.iter().filter(|(_, conn)| conn.peer.id == id);
        let of_node: Vec<ConnId> = of_node.map(|(conn, _)| *conn).collect();
        if of_node.len() >= self.config.connections_of_node_max {
            self.commands.push_back(Command::Close { conn: of_node[0], why: Goodbye::Gone });
            self.handle_closed(of_node[0]);
        }
    }
}
