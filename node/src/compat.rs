//! The module paths and method names of earlier releases, kept so that existing programs compile. The documentation shows only
//! the new ones. `tests/surface` fails if one is missing.
//!
//! These are lists and not globs, so that new items do not become public under old paths.

/// Now [`proto`](crate::proto).
pub mod core {
    /// Now `transient_owners`.
    pub mod passing {
        pub use swimring_proto::transient_owners::{TransientChanges as Passed, TransientOwners as Passing};
    }
    pub use crate::proto::{
        arcs, backlog, breaker, control, detours, diagnosis, hello, inbound_call, link, losses, outbound_call, peers,
        publishing, reach, redis, report, shutdown, store, survey, transient_owners, view,
    };
}

/// The decisions about values and Redis commands, which are no longer part of `proto`.
pub mod proto {
    /// Now `values::replica`.
    pub mod store {
        pub use swimring_values::replica::{
            Access, GROUPS_LOG2, MESSAGE_BYTES_MAX_MIN, Merger, Outgoing, Progress, Replica, Replica as Store,
            RequestOutcome as Answer, StoreConfig, StoreView as Surroundings, WatcherId, WriteOptions as Terms, cells,
            counter, deaths, entity, entries, history, message, saving,
        };
    }
    pub use swimring_redis::commands as redis;
}

/// Now at the crate's root and in its modules `typed`, `streaming`, `arcs`, `certs`, `server` and `system`.
#[cfg(feature = "library")]
pub mod runtime {
    pub use swimring_runtime::arcs::ArcEvents;
    pub mod builder {
        pub use crate::{Builder, StartError, is_seed};
    }
    pub mod gather {
        pub use crate::{CALLS_AT_ONCE_MAX, Gathered, OWNERS_MAX};
    }
    pub mod node {
        pub use crate::{CALL_TIMEOUT, CALL_TIMEOUT_MAX, CallRequest, NameLost, NeverReady, Swimring};
    }
    pub use swimring_proto::shutdown::Unfinished;
    pub use swimring_runtime::calls::CallResponse as Answered;
    pub use swimring_runtime::losses::LostMember;
    pub use swimring_runtime::publisher::RingChange;
    pub use swimring_runtime::telemetry::metrics;
    pub use swimring_runtime::transport::stream_limits::{DUPLEX_MAX, LANES};
    pub use swimring_runtime::transport::{certs, identity, system};
    pub use swimring_runtime::{bodies, bodies as streaming, service, typed};
    pub mod store {
        pub use swimring_values::store::{BYTES_MAX, ENTRIES_MAX, Store, StoredData};
    }

    #[cfg(feature = "runtime")]
    pub use crate::server::{admin, http, kv, readiness, web};
}
