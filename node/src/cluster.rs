//! Members, ownership, and the life of a node. `docs/library.md` and `docs/peers.md` are the manual.
//!
//! Most programs need only [`Peer`]. [`View`] and [`Member`] show the state of the membership protocol itself.

#[cfg(feature = "library")]
pub use self::{
    peer::Peer,
    peers::{PeerChange, Peers},
};

#[cfg(feature = "library")]
#[doc(inline)]
pub use {
    crate::environment::InvalidEnvironment,
    crate::node_handle::NodeHandle,
    swimring_proto::shutdown::Unfinished,
    swimring_runtime::host::{FenceTooHigh, NameLost, NeverReady},
    swimring_runtime::losses::LostMember,
    swimring_runtime::publisher::RingChange,
    swimring_runtime::telemetry::journal::Journal,
};
#[doc(inline)]
pub use {
    swimring_membership::{Event, InvalidProfile, Member, Name, NodeId, Preset, Profile, Settings},
    swimring_proto::view::View,
};

#[cfg(feature = "library")]
mod peer;
#[cfg(feature = "library")]
mod peers;
