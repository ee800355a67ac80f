//! The module paths of earlier releases, kept so that existing programs compile. The documentation shows only the
//! new paths.

/// Now [`proto`](crate::proto).
pub mod core {
    /// Now `transient_owners`.
    pub mod passing {
        pub use crate::proto::transient_owners::{TransientChanges as Passed, TransientOwners as Passing};
    }
    pub use crate::proto::*;
}

/// The decisions about values and Redis commands, which are no longer part of `proto`.
pub mod proto {
    /// Now `values::replica`.
    pub mod store {
        pub use crate::values::replica::{Replica as Store, *};
    }
    pub use crate::redis::commands as redis;
}

/// Now at the crate's root and in its modules `typed`, `streaming`, `arcs`, `certs`, `server` and `system`.
#[cfg(feature = "library")]
pub mod runtime {
    pub use crate::api::arcs::ArcEvents;
    pub use crate::api::{builder, fan_out as gather, node, typed};
    pub use crate::proto::shutdown::Unfinished;
    pub use crate::runtime::calls::CallResponse as Answered;
    pub use crate::runtime::losses::LostMember;
    pub use crate::runtime::publisher::RingChange;
    pub use crate::runtime::streaming as bodies;
    #[cfg(feature = "runtime")]
    pub use crate::server::{admin, http, kv, readiness, web};
    pub use crate::telemetry::metrics;
    pub use crate::transport::stream_limits::{DUPLEX_MAX, LANES};
    pub use crate::transport::{certs, identity, system};
    pub use crate::values::store;
}
