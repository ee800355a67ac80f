//! The events of a simulated world.

use std::sync::Arc;

use swimring_membership::{Instant, Peer};

use super::handshakes::Handshake;
use crate::network::connections::Process;
use crate::network::flow::Packet;
use crate::world::host::Input;

/// How a process's dial for calls has ended.
#[derive(Copy, Clone, Debug)]
pub(crate) struct DialResult {
    pub(crate) process: Process,
    pub(crate) peer: Peer,
    pub(crate) reached: bool,
}

/// A scheduled event.
#[derive(Clone, Debug)]
pub(crate) enum WorldEvent {
    /// A deadline of a process may have passed. Ignored if its wake-up was rescheduled.
    Wake(Process, Instant),
    /// A busy process can handle its next input.
    Next(Process),
    /// A packet arrives at one end of a connection.
    Packet { conn: u64, end: u8, packet: Packet },
    /// A duplicate of a frame arrives late at one end of a connection.
    Stray { conn: u64, end: usize, bytes: Arc<[u8]> },
    /// The sender at one end looks for acknowledgements and retransmits if its timer has fired.
    Timer { conn: u64, end: usize },
    /// A process learns that the peer does not know the connection.
    Reset { conn: u64, process: Process },
    /// The packets of a handshake stage arrive.
    Handshake(Box<Handshake>),
    /// One end checks its idle timeout.
    Idle { conn: u64, process: Process },
    /// All hosts start as one existing cluster.
    Form,
    /// A step of the plan begins.
    Begin(usize),
    /// The delayed part of a plan step is due.
    Delayed(crate::world::faults::DelayedPart),
    /// An event of a data plane.
    Call(crate::world::calls::CallEvent),
    /// A datagram of a whole node arrives at a host.
    Datagram(usize, Box<swimring::test_kit::driven::Datagram>),
    /// A node begins an operation on a value.
    Operate,
    /// The last messages of processes that died together have arrived.
    ForgiveLosses,
    /// A leaving process takes its next step.
    Leaving(Process, crate::world::leaving::Stage),
    /// The control plane learns how a dial for calls has ended.
    CallsDialled(Box<DialResult>),
    /// An action of a rogue peer.
    RoguePeer(crate::world::rogue_peers::RoguePeer),
    /// A node takes the next step of its status survey.
    Ask(usize),
    /// The faults end, and the core is healed.
    Quiet,
    /// The world checks whether the core agrees.
    CompareViews,
    /// The core has served calls for long enough, so the final checks are due.
    Over,
    /// The owners of some arcs are recorded.
    RecordOwners,
}

/// A large world queues very many events and reads them much later, so each fits into one cache line.
const _: () = assert!(size_of::<WorldEvent>() <= 64 && size_of::<Input>() <= 64);
