//! The commands, events and settings of [`Peers`](super::Peers).

use std::net::SocketAddr;
use std::time::Duration;

use swimring_membership::{NodeId, Peer};

/// The number of a connection. The driver assigns it, and never uses one twice.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct ConnId(pub u64);

/// The number of a dial, assigned by [`Peers`](super::Peers).
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct DialId(pub u64);

/// A node or an address to connect to.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Target {
    /// The node at this gossip address. The second address is the one to dial: that of the connection's class.
    Peer(Peer, SocketAddr),
    /// Whichever node answers at this address.
    Seed(SocketAddr),
}

/// Limits and timeouts of the connections of one class.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct PeersConfig {
    /// How long a dial may take, including the answer to its hello. An overloaded node waits for up to 8 s.
    pub dial_timeout: Duration,
    /// How long to wait after the first failed dial. Doubles with each further failure.
    pub retry_min: Duration,
    /// The longest wait after a failed dial.
    pub retry_max: Duration,
    /// How long a duplicate connection stays open, so that what is in flight on it can finish.
    pub linger: Duration,
    /// Most connections. Further hellos are refused.
    pub connections_max: usize,
    /// Most connections to one node, whatever address it claims. A process has one, and two for a moment. Beyond the
    /// limit the oldest is closed.
    pub connections_of_node_max: usize,
    /// Most dials in progress.
    pub dials_max: usize,
    /// How old a connection gets before a new one replaces it. The new handshake checks the certificates again.
    pub age_max: Duration,
}

impl Default for PeersConfig {
    fn default() -> Self {
        Self {
            dial_timeout: Duration::from_secs(2),
            retry_min: Duration::from_millis(100),
            retry_max: Duration::from_secs(3),
            linger: Duration::from_secs(2),
            connections_max: 2_048,
            connections_of_node_max: 8,
            dials_max: 256,
            age_max: Duration::from_secs(12 * 3_600),
        }
    }
}

impl PeersConfig {
    /// The settings for calls. A duplicate connection lingers for as long as the longest deadline, because calls may
    /// still run on it.
    pub fn calls() -> Self {
        Self { linger: Duration::from_secs(300), ..Self::default() }
    }
}

/// Something that the driver has to do.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Command {
    /// Connect, send the hello, and report the result with [`handle_dialled`](super::Peers::handle_dialled) or
    /// [`handle_dial_failed`](super::Peers::handle_dial_failed).
    Dial {
        /// The number of the dial.
        dial: DialId,
        /// The address to dial.
        address: SocketAddr,
        /// The node that must answer. The handshake fails for any other.
        expect: Option<NodeId>,
    },
    /// Give up a dial.
    Abort {
        /// The number of the dial.
        dial: DialId,
    },
    /// Close a connection.
    Close {
        /// The connection.
        conn: ConnId,
        /// The reason, for the other end and the log.
        why: Goodbye,
    },
}

/// Why this end closes a connection.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Goodbye {
    /// Another connection between the same two processes is kept.
    Duplicate,
    /// The dial had already been given up.
    Late,
    /// The member is down, has left, or was replaced by a newer process.
    Gone,
    /// This process is shutting down.
    Leaving,
    /// This process has reached its limit of connections.
    Full,
    /// The other end violated the protocol.
    Malformed,
    /// The connection was unused for a while, and the peer is no neighbour.
    Unused,
    /// Nothing arrived for a long time, although an answer was due.
    Silent,
}

/// How to reach a target.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Route {
    /// Send on this connection.
    Connected(ConnId),
    /// Hold the message: a dial is in progress, or a seed will be dialled as soon as its retry wait ends.
    Dialling,
    /// The last dial failed, and the retry wait has not ended.
    Unreachable,
    /// Not tried, because a limit is reached or the address is this process itself.
    Refused,
}

/// A change of the connections.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum PeersEvent {
    /// A connection to this peer is open: the first one, or one that was dialled.
    Up {
        /// The peer.
        peer: Peer,
        /// The connection to use.
        conn: ConnId,
        /// The target that this end has dialled, or would have dialled if the peer had not connected first.
        dialled: Option<Target>,
    },
    /// The last connection to this peer has ended.
    Down {
        /// The peer.
        peer: Peer,
    },
    /// A dial failed.
    Failed {
        /// The target that was dialled.
        target: Target,
        /// The reason that the driver reported.
        why: String,
        /// How long the target is not dialled again.
        wait: Duration,
    },
    /// A seed is this process itself.
    Oneself {
        /// The seed's address.
        address: SocketAddr,
    },
}
