//! Swimring gives a cluster of servers membership, key ownership and request forwarding, with no leader and no central
//! store. Link it into your Rust servers, or run it as a standalone node.
//!
//! - **Membership:** nodes join through any seed address, and detect failures with SWIM gossip over QUIC.
//! - **Ownership:** a consistent-hash ring gives each key one owner.
//! - **Handle or forward:** any node accepts a request. It handles the request if it owns the key, and otherwise
//!   forwards it to the owner.
//!
//! Each of your servers starts a node and registers its services. With `SWIMRING_DEV=1`, the instances on your machine
//! [form a cluster](Builder::dev). [`Builder::from_env`] lists the variables for production.
//!
//! ```no_run
//! use swimring::{Builder, CallRequest, Request, handler};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Builder::from_env()?
//!     .service("greet", handler(|request: Request| async move { Ok(request.key) }))
//!     .start()
//!     .await?;
//! let response = node.call(CallRequest::new("greet", "user:42", "hello")).await; // runs at the owner of user:42
//! println!("{:?}", response.into_result());
//! # Ok(())
//! # }
//! ```
//!
//! A room, a cart or a device can be a **value with methods**. It lives at the owner of its key, and any node can call
//! and watch it. Values survive deploys and crashes, because they move with their keys and have copies.
//! [`Swimring::map`] has an example.
//!
//! # Where to start
//!
//! | to | use |
//! |---|---|
//! | configure, start and stop a node | [`Builder`], [`Swimring`] |
//! | operate it like a standalone node | [`Builder::from_env`], and `Builder::admin` |
//! | handle calls | [`handler`] and [`Request`], or [`typed`] for serde values |
//! | call the owner of a key | [`CallRequest`], [`CallResponse`] |
//! | run a virtual actor for each key | [`Live`], [`Builder::actors`] |
//! | run a task or a job at one member | [`Builder::work`], [`Builder::every`] |
//! | run HTTP requests at the owner of their key | the module `router` |
//! | keep values in the cluster | [`MapOf`], [`Map`], [`Method`], [`Store`] |
//! | let a value call a service or another value | [`Effect`], [`Turn::send`] |
//! | follow members and ownership | [`View`], [`Event`] |
//!
//! Most other items on this page are arguments, results and errors of these.
//!
//! # Features
//!
//! Most applications need only `default-features = false, features = ["library"]`, or `["router"]` with axum.
//! `docs/library.md` lists all features.
//!
//! The crates `swimring-membership`, `swimring-ring` and `swimring-forwarder` make the protocol decisions, without
//! sockets, clocks or threads. Their types need no further dependency: import them from `swimring::membership`,
//! `swimring::ring` and `swimring::forwarder`.
//!
//! `DESIGN.md` in this package has the rules of the router, the front door, the test kit and the command, and their reasons.

// On docs.rs, each item says which feature it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "library")]
mod builder;
#[doc(hidden)]
pub mod compat;
#[cfg(feature = "library")]
mod environment;
#[cfg(feature = "front")]
pub mod front;
#[cfg(feature = "library")]
mod live;
#[cfg(feature = "library")]
mod modules;
#[cfg(feature = "library")]
mod node;
#[doc(hidden)]
pub mod proto;
#[cfg(feature = "router")]
#[cfg_attr(not(feature = "front"), allow(dead_code, reason = "only the front door needs all of it"))]
mod proxying;
#[cfg(feature = "router")]
pub mod router;
#[cfg(feature = "admin")]
pub mod server;
#[cfg(feature = "library-test-kit")]
pub mod test_kit;
#[cfg(feature = "library")]
mod work;

#[cfg(feature = "library")]
#[doc(inline)]
pub use {
    self::builder::Builder,
    self::environment::InvalidEnvironment,
    self::live::{Activation, ActorResult, Live, LiveClient, LiveError, Reply, Subscription, Update, Watcher},
    self::modules::{arcs, certs, streaming, system, typed},
    self::node::Swimring,
    self::work::{InvalidSchedule, Schedule, Shard, Shards, TaskResult, Tick},
    swimring_proto::shutdown::Unfinished,
    swimring_runtime::bodies::LongStream,
    swimring_runtime::calls::CallResponse,
    swimring_runtime::host::{CallRequest, FenceTooHigh, Gathered, NameLost, NeverReady, StartError, StreamRequest},
    swimring_runtime::losses::LostMember,
    swimring_runtime::publisher::RingChange,
    swimring_runtime::service::{Handler, Request, ServiceError, handler},
    swimring_runtime::telemetry::journal::Journal,
    swimring_runtime::work::InvalidWork,
    swimring_values::map::{
        Attempt, DeclaredMap, Done, Effect, EffectError, EffectResult, Failed, FailedEffect, Key, MapOf, Queued,
    },
    swimring_values::map::{Copies, Encoding, KeyCursor, KeyPage, ListedKey, Map, MapError, Method, Turn, Watch},
    swimring_values::replica::DroppedTombstones,
    swimring_values::replica::stored::entries::{Eviction, StoreLimits},
    swimring_values::store::Store,
};
#[doc(inline)]
pub use {
    swimring_forwarder::{Limits, NotExecuted, Outcome, Unknown, Why},
    swimring_membership::{Event, Member, Name, NodeId, Preset, Settings},
    swimring_proto::view::View,
};

#[cfg(feature = "router")]
#[doc(inline)]
pub use self::router::serve;

// Public and stable, but left out of the documentation because few programs need them.
#[doc(hidden)]
pub use {
    self::compat::core, swimring_forwarder as forwarder, swimring_membership as membership, swimring_ring as ring,
};
#[cfg(feature = "library")]
#[doc(hidden)]
pub use {
    self::compat::runtime,
    self::modules::{metrics, trace},
    swimring_runtime::host::{CALL_TIMEOUT, CALL_TIMEOUT_MAX, CALLS_AT_ONCE_MAX, OWNERS_MAX, is_seed},
    swimring_runtime::transport::stream_limits::{DUPLEX_MAX, LANES, LONG_STREAMS_MAX},
    swimring_values::map::{Declared, KeyFor, MAP_NAME_BYTES_MAX, Undeclared},
};

#[doc(hidden)]
pub mod rdb {
    pub use swimring_redis::rdb::{
        Item, KEY_BYTES_MAX, KeyParts, OWN_VALUE_BYTES_MAX, ReadError, Reader, Reason, Record, Skipped,
        VALUE_BYTES_MAX, Writer,
    };
}

/// Compiles the examples in the README and the docs.
#[cfg(all(doctest, feature = "runtime", feature = "router"))]
#[doc = include_str!("../../README.md")]
#[doc = include_str!("../../docs/library.md")]
#[doc = include_str!("../../docs/services.md")]
#[doc = include_str!("../../docs/values.md")]
#[doc = include_str!("../../docs/effects.md")]
#[doc = include_str!("../../docs/work.md")]
#[doc = include_str!("../../docs/router.md")]
#[doc = include_str!("../../docs/live.md")]
struct Pages;

/// Compiles and runs the example in the page about tests.
#[cfg(all(doctest, feature = "library-test-kit"))]
#[doc = include_str!("../../docs/testing.md")]
struct TestingPage;
