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
#![cfg_attr(
    not(feature = "runtime"),
    allow(dead_code, reason = "parts of the lower layers serve only `server` and `redis`")
)]

#[doc(hidden)]
pub mod compat;
#[cfg(feature = "front")]
pub mod front;
pub mod proto;
mod redis;
mod values;

#[cfg(feature = "library")]
mod api;
#[cfg(feature = "library")]
#[doc(hidden)]
pub mod runtime;
#[cfg(feature = "runtime")]
pub mod server;
#[cfg(feature = "library")]
mod telemetry;
#[cfg(feature = "test-kit")]
pub mod test_kit;
#[cfg(feature = "library")]
mod transport;

pub use swimring_forwarder as forwarder;
pub use swimring_membership as membership;
pub use swimring_ring as ring;

#[doc(hidden)]
pub use self::compat::core;
pub use self::proto::view::View;
#[doc(hidden)]
pub use self::redis::rdb;
#[cfg(feature = "library")]
pub use self::{
    api::builder::{Builder, StartError, is_seed},
    api::fan_out::{CALLS_AT_ONCE_MAX, Gathered, OWNERS_MAX},
    api::long_streams::StreamRequest,
    api::node::{CALL_TIMEOUT, CALL_TIMEOUT_MAX, CallRequest, NameLost, NeverReady, Swimring},
    api::{arcs, typed},
    proto::shutdown::Unfinished,
    runtime::calls::CallResponse,
    runtime::losses::LostMember,
    runtime::publisher::RingChange,
    runtime::service::{Handler, Request, ServiceError, handler},
    runtime::streaming,
    runtime::streaming::LongStream,
    telemetry::journal::Journal,
    telemetry::{metrics, trace},
    transport::stream_limits::{DUPLEX_MAX, LANES, LONG_STREAMS_MAX},
    transport::{certs, system},
    values::map::{
        Copies, Encoding, KeyCursor, KeyPage, ListedKey, MAP_NAME_BYTES_MAX, Map, MapError, Method, Turn, Watch,
    },
    values::replica::entries::{Eviction, StoreLimits},
    values::store::Store,
};
pub use swimring_forwarder::{Limits, NotExecuted, Outcome, Unknown, Why};
pub use swimring_membership::{Event, Member, Name, NodeId, Preset, Settings};

/// The parts above calls that every node of this build has.
#[cfg(feature = "library")]
fn extensions() -> api::extension::Extensions {
    api::extension::Extensions::new(vec![
        Box::new(values::extension::Values::default()),
        #[cfg(feature = "runtime")]
        Box::new(redis::extension::Redis::default()),
    ])
}

/// Compiles the examples in the README and the docs.
#[cfg(all(doctest, feature = "runtime"))]
#[doc = include_str!("../../README.md")]
#[doc = include_str!("../../docs/library.md")]
struct Pages;

/// Compiles and runs the example in the page about tests.
#[cfg(all(doctest, feature = "test-kit"))]
#[doc = include_str!("../../docs/testing.md")]
struct TestingPage;
