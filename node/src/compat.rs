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
        pub use swimring_values::replica::compat::StoreView as Surroundings;
        pub use swimring_values::replica::{
            Access, GROUPS_LOG2, MESSAGE_BYTES_MAX_MIN, Merger, Outgoing, Progress, Replica, Replica as Store,
            RequestOutcome as Answer, StoreConfig, WatcherId, WriteOptions as Terms,
        };
        pub mod cells {
            pub use swimring_values::replica::stored::cells::{Cells, Layout, numbers};
        }
        pub mod counter {
            pub use swimring_values::replica::stored::counter::{COUNTER, Counter, KEYS_WITH_KINDS, Writer, join};
        }
        pub mod deaths {}
        pub mod entity {
            pub use swimring_values::replica::stored::entity::{
                CallId, Entity, MARK, NO_NOTES, Notes, Remembered, TIMERS_MAX, Timer, is_removed, split_key,
            };
        }
        pub mod entries {
            pub use swimring_values::replica::stored::entries::{
                COPIES_MAX, Change, Entries, Entry, Eviction, Full, KeyValue, Merged, PeerId, StoreLimits,
                deletion_ends,
            };
        }
        pub mod history {
            pub use swimring_values::replica::stored::history::{History, Write};
        }
        pub mod message {
            pub use swimring_values::replica::Told;
            pub use swimring_values::replica::compat::{Request, decode_response};
            pub use swimring_values::replica::moving::message::{
                Cursor, HELD_GROUP_BYTES, HeldGroup, Response, Verdict,
            };
            pub use swimring_values::replica::stored::encoding::{Item, bytes_of, decode, encode, encode_long};
        }
        pub mod saving {
            pub mod reading {
                pub use swimring_values::replica::saving::reading::{Damage, LaterFormat, Reader};
            }
        }
    }
    pub mod redis {
        pub use swimring_redis::commands::{DATABASES, REDIS_VERSION, database_of, stored_key, tag};
        pub mod glob {
            pub use swimring_redis::commands::glob::{Pattern, matches};
        }
        pub mod header {
            pub use swimring_redis::commands::header::{Header, parse};
        }
        pub mod number {
            pub use swimring_redis::commands::number::{add, general};
        }
        pub mod outbox {
            pub use swimring_redis::commands::outbox::{LATE_AFTER, Outbox};
        }
        pub mod parser {
            pub use swimring_redis::commands::parser::{CommandLimits, Malformed, Parser, number};
        }
        pub mod pattern {
            pub use swimring_redis::commands::pattern::{Capture, Found, Problem, find, find_bytes, starts};
        }
        pub mod renames {
            pub use swimring_redis::commands::renames::{DUMP, RESTORE, no_such_key};
        }
        pub mod reply {
            pub use swimring_redis::commands::reply::Reply;
        }
        pub mod run {
            pub use swimring_redis::commands::run::{Database, VERSION, kind_of};
        }
        pub mod split {
            pub use swimring_redis::commands::split::{Command, Join, split};
        }
        pub mod table {
            pub use swimring_redis::commands::table::{COMMANDS, Keys, Spec, count_keys, find};
        }
    }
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
    pub use swimring_runtime::transport::stream_limits::{DUPLEX_MAX, LANES};

    pub use crate::{certs, metrics, streaming, streaming as bodies, system, typed};
    pub mod identity {
        pub use crate::certs::{Identity, IdentityError};
    }
    pub mod service {
        pub use crate::{Handler, Request, ServiceError, handler};
    }
    pub mod store {
        pub use swimring_values::store::{BYTES_MAX, ENTRIES_MAX, Store, StoredData};
    }

    #[cfg(feature = "runtime")]
    pub use crate::server::{admin, http, kv, readiness, web};
}
