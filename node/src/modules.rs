//! The public modules whose items live in internal packages. They list their items, so that a new one stays internal.

/// The stream of events that tells an application which arcs its node gains and loses.
pub mod arcs {
    #[doc(inline)]
    pub use swimring_runtime::arcs::{ArcEvent, ArcEvents};
}

/// Creates certificates: the CA of a cluster, its `Token`, and the identities of its nodes.
pub mod certs {
    #[doc(inline)]
    pub use swimring_runtime::credentials::certs::{
        CertsError, Identity, IdentityError, InvalidToken, Token, describe, issue, make_authority, renew, validity_of,
    };
}

/// Bodies that are written and read in chunks. A duplex call has two: request chunks that follow the opening body, and
/// response chunks that precede the final response. A `LongStream` has one for each direction.
///
/// Few chunks are buffered between a writer and its reader, also across the network, so a writer waits for a slow
/// reader.
pub mod streaming {
    #[doc(inline)]
    pub use swimring_runtime::bodies::{BodyReader, BodyWriter, Cut, Duplex, LongStream, StreamIo};
    #[doc(inline)]
    pub use swimring_runtime::host::StreamRequest;
}

/// What a node gets from the operating system: sockets, time, timers, tasks, threads, randomness and files.
///
/// `OperatingSystem` is the default. Tests can implement `System` to simulate a bad network or another time.
pub mod system {
    #[doc(inline)]
    pub use swimring_runtime::os::system::{OperatingSystem, Resolving, SaveDirectory, Socket, StateDirectory, System};
}

/// Calls whose bodies are serde values.
///
/// With `named`, bodies carry the names of fields and variants, so a deploy can change the types. With `typed`, they are in bincode,
/// and caller and service must have the same types.
pub mod typed {
    #[doc(inline)]
    pub use swimring_runtime::typed::{CallError, TypedFuture, Unencodable, named, typed};
}

/// The names of metrics.
pub mod metrics {
    pub use swimring_runtime::telemetry::metrics::{
        ACTOR_COMMANDS, ACTOR_SECONDS, ADMISSIONS, APP_HEALTHY, AWAITED_NODES, BREAKERS_OPEN, CALL_HOPS, CALL_RANGES,
        CALL_SECONDS, CALLERS, CALLS, CERTIFICATE_EXPIRES, CONNECTIONS, CONNECTIONS_MALFORMED, CONNECTIONS_SILENT,
        DATAGRAMS, DATAGRAMS_REFUSED, DIALS_FAILED, DROPPED, DROPPED_TOMBSTONES, EFFECT_ATTEMPTS, EFFECTS, ENTRIES,
        ENTRIES_LIMIT, ENTRIES_PENDING, ENTRY_BYTES, ENTRY_BYTES_LIMIT, EVICTED, FINDINGS, FRONT_REQUESTS,
        FRONT_RETRIES, FRONT_ROUTED, FRONT_TURNED_AWAY, GAP_MEMBERS, HANDSHAKES_REFUSED, HAS_MAJORITY, HTTP_REFUSED,
        INBOUND_BODIES, INBOUND_CALLS, LOG_LINES_DROPPED, LOST_WRITES, MEMBERS, MEMBERSHIP, METHOD_SECONDS, READY,
        REDIS_CLIENTS_REFUSED, REDIS_COMMANDS, REDIS_FULL, REDIS_LOGINS_FAILED, REDIS_MESSAGES_DROPPED, REDIS_REFUSED,
        REFUSAL, RELAYED, REMEMBERED, REPEATS_LEFT, RUNNING, SAVED_BYTES, SERVICE_CALLS, SERVICE_SECONDS,
        SOCKETS_FAILED, UNSAVED_SECONDS, VALUE_LOSSES, WAITING,
    };
}

/// Spans of calls.
pub mod trace {
    pub use swimring_runtime::telemetry::trace::{CallSpan, of_caller};
}
