//! The module paths and method names of earlier releases, kept so that existing programs compile. The documentation shows only
//! the new ones. `tests/surface` fails if one is missing.
//!
//! These are lists and not globs, so that new items do not become public under old paths.

use swimring_membership::{Instant, NodeId};

use crate::proto::link::Link;
use crate::proto::peers::{ConnId, DialId, Peers};

/// Now [`proto`](crate::proto).
pub mod core {
    /// Now `transient_owners`.
    pub mod passing {
        pub use crate::proto::transient_owners::{TransientChanges as Passed, TransientOwners as Passing};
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
        pub use crate::values::replica::{
            Access, Answer, GROUPS_LOG2, MESSAGE_BYTES_MAX_MIN, Merger, Outgoing, Progress, Replica, Replica as Store,
            StoreConfig, Surroundings, Terms, WatcherId, cells, counter, deaths, entity, entries, history, message,
            saving,
        };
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

#[doc(hidden)]
impl<T, B: AsRef<[u8]> + Clone> Link<T, B> {
    pub fn keep_clock(&mut self, now: Instant) {
        self.compare_clocks(now);
    }

    pub fn is_idle(&self) -> bool {
        self.is_obsolete(false)
    }

    pub fn is_choked(&self) -> bool {
        self.is_over_soft_limit()
    }

    pub fn is_deaf(&self) -> bool {
        self.is_over_hard_limit()
    }

    pub fn open_count(&self) -> usize {
        self.in_flight_count()
    }

    pub fn has_returns_on(&self, conn: ConnId) -> bool {
        self.has_replies_on(conn)
    }

    pub fn returns_on(&self) -> Option<ConnId> {
        self.connection_with_replies()
    }
}

#[doc(hidden)]
impl Peers {
    pub fn keep_room(&mut self, now: Instant, in_use: impl IntoIterator<Item = ConnId>) {
        self.close_unneeded(now, in_use);
    }

    pub fn make_way(&mut self, node: NodeId, dial: Option<DialId>, is_member: impl Fn(NodeId) -> bool) {
        self.evict_for(node, dial, is_member);
    }

    pub fn is_anew(&self, dial: DialId) -> bool {
        self.replaces_connection(dial)
    }
}
