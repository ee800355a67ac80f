//! What the application and the data plane ask of the gossip thread.

use std::net::SocketAddr;

use quinn::Connection;
use swimring_membership::{InvalidProfile, NodeId, Peer, Profile};
use tokio::sync::oneshot;

/// A request of the application, or of the data plane.
pub(crate) enum ControlRequest {
    /// Merge a member record, which the given node sent as its reason for a refusal. Answered once it is in the
    /// published view.
    Merge(NodeId, Vec<u8>, oneshot::Sender<()>),
    /// Answered once everything that is known now is in the published view.
    Publish(oneshot::Sender<()>),
    Seeds(Vec<SocketAddr>),
    /// Give up the keys for good. Answered once the published view says so.
    Drain(oneshot::Sender<()>),
    /// Give up the keys while this is true. Answered once the published view says so.
    Cordon(bool, oneshot::Sender<()>),
    /// Stop withholding the keys.
    ReleaseKeys,
    /// Return whether the node has joined its cluster, or begun one.
    IsJoined(oneshot::Sender<bool>),
    /// Return the peers that cannot be connected to for gossip.
    Unreached(oneshot::Sender<Vec<Peer>>),
    /// Return the gossip connections.
    Connections(oneshot::Sender<Vec<Connection>>),
    Profile(Box<dyn FnOnce(&mut Profile) + Send>, oneshot::Sender<ProfileChanged>),
    /// Advertise these addresses for gossip and for calls. Answered once the published view says so.
    Move([SocketAddr; 2], oneshot::Sender<()>),
    /// Tell the other members that this node leaves. Answered when the messages were handed to the transport.
    Leave(oneshot::Sender<()>),
    /// End without telling the other members.
    Close,
}

/// The result of a profile change, or the panic of the closure that made it.
pub(crate) type ProfileChanged = std::thread::Result<Result<(), InvalidProfile>>;
