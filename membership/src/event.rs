//! The events and counters that membership reports to the layer above.

use core::net::SocketAddr;
use core::time::Duration;

use crate::wire::Belief;
use crate::{Incarnation, NodeId, Peer, Phase, State};

/// A change that membership reports, in the order in which the changes happened. Telemetry and the simulator's checks
/// are based on these events alone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Event {
    /// The belief about a member changed. The member may be this node itself.
    Changed {
        /// The member.
        id: NodeId,
        /// The previous belief, or `None` if the member was unknown.
        before: Belief,
        /// The new state.
        state: State,
        /// The new incarnation.
        incarnation: Incarnation,
        /// The phase in the member's last record.
        phase: Phase,
    },
    /// A down or left member is no longer listed.
    Reaped {
        /// The member.
        id: NodeId,
        /// The highest known incarnation of the member.
        incarnation: Incarnation,
    },
    /// This node has joined the cluster.
    Joined,
    /// No seed has answered yet. The node will try again.
    JoinRetrying {
        /// The number of attempts so far.
        attempts: u32,
        /// The time until the next attempt.
        wait: Duration,
    },
    /// The name belongs to another live process, so this process must end.
    NameTaken {
        /// The process that holds the name.
        holder: Peer,
    },
    /// This node refuted what a peer believed of it.
    Refuted {
        /// Its new incarnation.
        incarnation: Incarnation,
        /// The state that was refuted. After *down* or *left*, other nodes may have owned this node's keys for a while.
        against: State,
    },
    /// Other members considered this node dead at one of its earlier incarnations, and may have owned its keys for a
    /// while. Reported once per incarnation.
    Removed {
        /// The earlier incarnation.
        incarnation: Incarnation,
    },
    /// The boot was raised above the one in the state directory, which must be updated.
    Rebooted {
        /// The new boot.
        boot: u32,
    },
    /// This process was stalled for so long that other nodes may have taken its keys. It runs no calls from other nodes
    /// until it is confirmed.
    Stalled {
        /// The length of the stall.
        stall: Duration,
    },
    /// After a stall, a peer has confirmed that it still considers this process alive.
    Confirmed,
    /// A newer process holds the name, so this process must give up its keys and end.
    Superseded {
        /// The gossip address of the newer process.
        by: SocketAddr,
    },
    /// This node's own probe of a present member failed, which started or confirmed a suspicion.
    ProbeFailed {
        /// The member that did not answer.
        id: NodeId,
    },
}

/// Counters since the start of the process.
#[derive(Copy, Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Stats {
    /// Messages that did not decode or exceeded a limit.
    pub malformed: u64,
    /// Messages of a kind that this release does not know.
    pub unknown_kinds: u64,
    /// Incarnations and fences too far above the known ones to be believed.
    pub implausible: u64,
    /// Members refused because the member table was full.
    pub members_refused: u64,
    /// Rumours dropped because the queue was full.
    pub rumours_dropped: u64,
    /// Requests dropped because too many were in flight: relayed pings, claims to names, and probes.
    pub shed: u64,
    /// Probes started.
    pub probes: u64,
    /// Probes that were not answered.
    pub probes_failed: u64,
    /// Failed probes that did not count, because this node may have been at fault.
    pub probes_doubted: u64,
    /// Claims about itself that this node has refuted.
    pub refutations: u64,
    /// Reconciliations started.
    pub reconciliations: u64,
    /// Processes refused because another one holds their name.
    pub names_refused: u64,
    /// Messages that the transport did not accept, because there was no connection or its queue was full.
    pub unsent: u64,
}
