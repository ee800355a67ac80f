//! Swimring gives a cluster of servers membership, key ownership and request forwarding, with no leader and no central
//! store. Link it into your Rust servers, or run it as a standalone node.
//!
//! - **Membership:** nodes join through any seed address, and detect failures with SWIM gossip over QUIC.
//! - **Ownership:** a consistent-hash ring gives each key one owner.
//! - **Handle or forward:** any node accepts a request. It handles the request if it owns the key, and otherwise
//!   forwards it to the owner.
//!
//! Each of your servers starts a node and registers its services. With `SWIMRING_DEV=1`, the instances on your machine
//! [form a cluster](Builder::dev). In production, [`Builder::from_env`] reads a token and seeds, as `docs/embedded.md` shows.
//!
//! ```no_run
//! use swimring::{Builder, Call, ServiceOf};
//!
//! const GREET: ServiceOf<String, String> = ServiceOf::new("greet");
//!
//! async fn greet(call: Call, name: String) -> Result<String, String> {
//!     Ok(format!("{} greets {name}", call.node().name()))
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Builder::from_env()?.typed_service(GREET, greet).start().await?;
//! let greeting = node.service(GREET).call("user:42", &"Ada".into()).await?; // runs at the owner of user:42
//! # Ok(())
//! # }
//! ```
//!
//! `docs/tutorial.md` in the repository builds a complete HTTP service with replicated state.
//!
//! # What to build on
//!
//! One program can combine any of these parts:
//!
//! - **[Peers](Swimring::peers)** and their **[published state](published)** serve a program with its own transport: who is
//!   there, what each member says about itself, and [who owns a key](Swimring::owners_of). `docs/peers.md` has an example with tonic.
//! - **[Services](services)** run your async function at the owner of a key, as in the example above.
//! - **[The router]** wraps an axum router, so that HTTP requests, WebSockets and gRPC calls run at that owner.
//! - **[Values](values)** keep state such as a cart or a session in the cluster. They are replicated and move
//!   with their keys, so they survive deploys and crashes. Any node can watch a value, or change it with a [`Method`].
//! - **[Virtual actors](actors)** are async tasks, one for each key in use, which start on demand. Use them to
//!   keep state in memory in front of your own database.
//! - **[Shards and jobs](work)** run a consumer, a singleton or a periodic task on one
//!   member, with failover.
//!
//! **[The test kit]** runs a cluster of your nodes in virtual time, so that you can test crashes and partitions.
//!
//! # Consistency modes
//!
//! - In **the default mode**, both sides of a network partition keep serving, and the last write wins. Use it for
//!   caches.
//! - In **[majority mode](Builder::majority)**, a node follows the majority rule: it serves only while it reaches a
//!   majority of the cluster. Each key of the store is linearizable, and the minority refuses requests.
//!
//! In both modes, values are only in memory unless you [persist them](Store::saved_in). For data that matters, use
//! majority mode with durable writes: set `SWIMRING_MAJORITY=true`, `SWIMRING_SAVE=DIR` and `SWIMRING_SAVE_SYNC=true`,
//! and set `SWIMRING_EXPECT` to the number of nodes. `docs/consistency.md` explains the choice.
//!
//! # One pattern
//!
//! You declare each part as a typed constant, register it with the [`Builder`], and use it through the node, which is a
//! [`Swimring`]. The module of each part has its further types, and [`cluster`] has members and ownership.
//!
//! | Declare | Register | Your function gets | Use | Error |
//! |---|---|---|---|---|
//! | [`ServiceOf`] | [`Builder::typed_service`] | [`Call`] | [`Swimring::service`] | [`CallError`] |
//! | [`Actor`] | [`Builder::actors`] | [`Activation`] | [`Swimring::actors`] | [`ActorError`] |
//! | [`Published`](published::Published) | | | [`Swimring::publish`], [`Swimring::watch_published`] | [`PublishError`](published::PublishError) |
//! | [`MapOf`] | [`Builder::map`] | | [`Swimring::open`] | [`MapError`] |
//! | [`Method`] | [`Builder::method`] | [`Turn`] | [`Map::call`] | [`MapError`] |
//! | [`Effect`] | [`Builder::effect`] | [`Attempt`] | [`Turn::effect`] | |
//! | [`Shards`] | [`Builder::shards`] | [`Shard`] | | |
//! | [`Schedule`] | [`Builder::scheduled_job`] | [`Tick`] | | |
//!
//! # If rustls panics in your program
//!
//! Swimring enables the feature `ring` of rustls. If your program also enables `aws-lc-rs`, as the default features do, its
//! own `ClientConfig::builder()` panics: "Could not automatically determine the process-level CryptoProvider". Begin `main`
//! with `rustls::crypto::aws_lc_rs::default_provider().install_default()`.
//!
//! # Features
//!
//! Most applications need only `default-features = false, features = ["library"]`. The router needs the feature
//! `router`, the admin endpoint needs `admin`, and the test kit needs `library-test-kit`. `docs/library.md` lists all
//! features.
//!
//! The crates `swimring-membership`, `swimring-ring` and `swimring-forwarder` implement the protocols without sockets,
//! clocks or threads. You do not have to depend on them, because this crate exports them as `swimring::membership`,
//! `swimring::ring` and `swimring::forwarder`.
//!
//! `DESIGN.md` in this package explains the design of the router, the front door, the test kit and the command.
//!
// A module whose feature is off has no page, so its link leads to the list of features.
#![cfg_attr(feature = "router", doc = "[The router]: crate::router")]
#![cfg_attr(not(feature = "router"), doc = "[The router]: #features")]
#![cfg_attr(feature = "library-test-kit", doc = "[The test kit]: crate::test_kit")]
#![cfg_attr(not(feature = "library-test-kit"), doc = "[The test kit]: #features")]
// On docs.rs, each item says which feature it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "library")]
mod builder;
#[cfg(any(feature = "admin", feature = "router"))]
mod byte_stream;
pub mod cluster;
#[doc(hidden)]
pub mod compat;
#[cfg(feature = "library")]
mod environment;
#[cfg(feature = "front")]
pub mod front;
#[cfg(feature = "library")]
mod modules;
#[cfg(feature = "library")]
mod node;
#[cfg(feature = "library")]
mod node_handle;
#[doc(hidden)]
pub mod proto;
#[cfg(feature = "router")]
#[cfg_attr(not(feature = "front"), allow(dead_code, reason = "only the front door needs all of it"))]
mod proxying;
#[cfg(feature = "library")]
pub mod published;
#[cfg(feature = "router")]
pub mod router;
#[cfg(feature = "admin")]
pub mod server;
#[cfg(feature = "library")]
pub mod services;
#[doc(hidden)]
pub mod status;
#[cfg(feature = "library")]
#[doc(hidden)]
pub mod stopping;
#[cfg(feature = "library-test-kit")]
pub mod test_kit;
#[cfg(feature = "library")]
pub mod values;
#[cfg(feature = "library")]
pub mod work;

// rustdoc lists the methods of `Builder` in the order of the modules, and its constructors come first.
#[cfg(feature = "library")]
pub mod actors;

#[cfg(feature = "library")]
#[doc(inline)]
pub use {
    self::actors::{Activation, Actor, ActorError},
    self::builder::Builder,
    self::modules::{arcs, certs, streaming, system},
    self::node::Swimring,
    self::services::{Call, CallError, ServiceOf},
    self::values::{DeclaredMap, Effect, MapError, MapOf, Method, Store, Turn},
    self::work::{Schedule, Shard, Shards, Tick},
    swimring_runtime::host::StartError,
};

// The documentation shows these in their modules, and under their present names.
#[cfg(feature = "library")]
#[doc(hidden)]
pub use self::{
    actors::{Actor as Live, ActorClient as LiveClient, ActorError as LiveError},
    actors::{ActorClient, ActorResult, Reply, Subscription, Update, Watcher},
    cluster::{
        FenceTooHigh, InvalidEnvironment, Journal, LostMember, NameLost, NeverReady, NodeHandle, RingChange, Unfinished,
    },
    modules::typed,
    services::{CallRequest, CallResponse, Gathered, Handler, Request, ServiceClient, ServiceError},
    streaming::{LongStream, StreamRequest},
    values::{Attempt, Done, EffectError, EffectResult, Failed, FailedEffect, Queued},
    values::{
        Copies, DroppedTombstones, Encoding, Eviction, Key, KeyCursor, KeyPage, ListedKey, Map, StoreLimits, Watch,
    },
    work::{InvalidSchedule, InvalidWork, TaskResult},
};
#[doc(hidden)]
pub use {
    self::cluster::{Event, Member, Name, NodeId, Preset, Settings, View},
    swimring_forwarder::{Limits, NotExecuted, Outcome, Unknown, Why},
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
    swimring_runtime::service::handler,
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
#[doc = include_str!("../../docs/tutorial.md")]
#[doc = include_str!("../../docs/consistency.md")]
#[doc = include_str!("../../docs/library.md")]
#[doc = include_str!("../../docs/peers.md")]
#[doc = include_str!("../../docs/services.md")]
#[doc = include_str!("../../docs/values.md")]
#[doc = include_str!("../../docs/effects.md")]
#[doc = include_str!("../../docs/work.md")]
#[doc = include_str!("../../docs/router.md")]
#[doc = include_str!("../../docs/actors.md")]
struct Pages;

/// Compiles and runs the example in the page about tests.
#[cfg(all(doctest, feature = "library-test-kit"))]
#[doc = include_str!("../../docs/testing.md")]
struct TestingPage;
