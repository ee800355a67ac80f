//! Members, ownership, and the life of a node. `docs/library.md` is the manual.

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
    swimring_membership::{Event, Member, Name, NodeId, Preset, Settings},
    swimring_proto::view::View,
};
