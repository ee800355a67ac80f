//! Swimring: peer-to-peer cluster membership and sharding over QUIC.
//!
//! [`Swimring`] is a node of the cluster that runs inside your server:
//!
//! ```no_run
//! use swimring::{CallRequest, Request, Swimring, handler};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Swimring::builder("a") // the identity directory from `swimring certs issue`
//!     .listen("10.0.0.7:7946".parse()?)
//!     .seed("10.0.0.1:7946")
//!     .service("greet", handler(|request: Request| async move { Ok(request.key) }))
//!     .start()
//!     .await?;
//! node.ready().await?;
//! let response = node.call(CallRequest::new("greet", "user:42", "hello")).await; // runs at the owner of user:42
//! # Ok(())
//! # }
//! ```
//!
//! A [`Map`] keeps values in the memory of the cluster, through deploys and crashes, and runs [`Method`]s on them.
//! [`typed`] exchanges serde values instead of
//! bytes, and `server::kv` is a key-value store, with the feature `runtime`. [`membership`], [`ring`],
//! [`forwarder`] and [`proto`] make the protocol decisions, without sockets, clocks or threads.

// On docs.rs, each item says which feature it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "library")]
mod builder;
#[doc(hidden)]
pub mod compat;
#[cfg(feature = "front")]
pub mod front;
#[cfg(feature = "library")]
mod node;
pub mod proto;
#[cfg(feature = "runtime")]
pub mod server;
#[cfg(feature = "library-test-kit")]
pub mod test_kit;

pub use swimring_forwarder as forwarder;
pub use swimring_forwarder::{Limits, NotExecuted, Outcome, Unknown, Why};
pub use swimring_membership as membership;
pub use swimring_membership::{Event, Member, Name, NodeId, Preset, Settings};
pub use swimring_proto::view::View;
#[doc(hidden)]
pub use swimring_redis::rdb;
pub use swimring_ring as ring;
#[cfg(feature = "library")]
pub use {
    self::builder::Builder,
    self::node::Swimring,
    swimring_proto::shutdown::Unfinished,
    swimring_runtime::bodies::LongStream,
    swimring_runtime::calls::CallResponse,
    swimring_runtime::host::{
        CALL_TIMEOUT, CALL_TIMEOUT_MAX, CALLS_AT_ONCE_MAX, CallRequest, Gathered, NameLost, NeverReady, OWNERS_MAX,
        StartError, StreamRequest, is_seed,
    },
    swimring_runtime::losses::LostMember,
    swimring_runtime::publisher::RingChange,
    swimring_runtime::service::{Handler, Request, ServiceError, handler},
    swimring_runtime::telemetry::journal::Journal,
    swimring_runtime::telemetry::{metrics, trace},
    swimring_runtime::transport::stream_limits::{DUPLEX_MAX, LANES, LONG_STREAMS_MAX},
    swimring_runtime::transport::{certs, system},
    swimring_runtime::{arcs, bodies as streaming, typed},
    swimring_values::map::{
        Copies, Encoding, KeyCursor, KeyPage, ListedKey, MAP_NAME_BYTES_MAX, Map, MapError, Method, Turn, Watch,
    },
    swimring_values::replica::entries::{Eviction, StoreLimits},
    swimring_values::store::Store,
};

#[doc(hidden)]
pub use self::compat::core;
#[cfg(feature = "library")]
#[doc(hidden)]
pub use self::compat::runtime;

/// Compiles the examples in the README and the docs.
#[cfg(all(doctest, feature = "runtime"))]
#[doc = include_str!("../../README.md")]
#[doc = include_str!("../../docs/library.md")]
struct Pages;

/// Compiles and runs the example in the page about tests.
#[cfg(all(doctest, feature = "test-kit"))]
#[doc = include_str!("../../docs/testing.md")]
struct TestingPage;
