//! Handle or forward for axum: any node accepts a request, and the router runs it at the owner of its key.
//!
//! ```no_run
//! use axum::Router;
//! use axum::extract::Path;
//! use axum::routing::get;
//! use swimring::Builder;
//! use swimring::router::{AtOwner, KeyFrom};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let router = Router::new().route("/rooms/{room}", get(async |Path(room): Path<String>| format!("I own {room}")));
//! let rooms = AtOwner::new("rooms", KeyFrom::path_segment(2));
//! let node = Builder::from_env()?.http_service(&rooms).start().await?;
//! let listener = tokio::net::TcpListener::bind("0.0.0.0:8000").await?;
//! swimring::serve(listener, rooms.wrap(&node, router), &node).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Bodies are streamed, and WebSockets and gRPC work. Requests travel on the node's own connections, so the application needs no second
//! port. `docs/router.md` is the manual.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::Duration;

use axum::Router;
use axum::routing::any_service;
use swimring_membership::OfferId;
use swimring_runtime::calls::long_streams::StreamService;
use swimring_runtime::telemetry::client_places;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::application::Application;
pub use self::key_from::KeyFrom;
pub use self::ownership::Owned;
use self::ownership::{OnShards, Ownership};
pub use self::server::{Serve, ServeError, serve};
use crate::proxying::lasting_share;
use crate::{Builder, LONG_STREAMS_MAX, Swimring};

mod application;
mod bodies;
mod context;
mod entry;
mod forwarding;
mod key_from;
mod ownership;
mod past_rings;
mod responses;
mod server;
mod serving;
#[cfg(feature = "library-test-kit")]
#[cfg(test)]
mod tests;
mod tunnel;
mod wire;

/// The default of [`AtOwner::drain`], which the front door has too.
const DRAIN: Duration = Duration::from_secs(30);
/// Longer times count as this one. Adding them to an instant could overflow.
const DRAIN_MAX: Duration = Duration::from_secs(365 * 86_400);
/// Most long streams that a node accepts from all others.
const ACCEPTED_MAX: usize = 2 * LONG_STREAMS_MAX;

/// Runs each request of an axum router at the owner of its key.
///
/// Register it with [`Builder::http_service`], and [`wrap`](Self::wrap) the router once the node has started.
#[derive(Debug)]
pub struct AtOwner {
    name: String,
    key_from: KeyFrom,
    drain: Duration,
    shards: Option<OnShards>,
    slot: Arc<Slot>,
    /// Cancelled by [`end_streams`](Self::end_streams).
    closing: CancellationToken,
}

/// Where the node's stream service finds the router, which is wrapped only after the node has started.
#[derive(Debug, Default)]
struct Slot {
    /// Weak, because the node holds its services, and the router holds the node.
    wrapped: OnceLock<Weak<Wrapped>>,
    /// Cancelled once `wrapped` is set.
    filled: CancellationToken,
    /// Not set at a gateway.
    is_registered: AtomicBool,
}

/// A router at one node, with the state that all its requests share.
struct Wrapped {
    application: Application,
    ownership: Arc<Ownership>,
    key_from: KeyFrom,
    drain: Duration,
    /// Cancelled when the streams of this node's clients have to end.
    closing: CancellationToken,
    /// A permit for each WebSocket or event stream that this node forwards. The limit reserves some long streams for other requests.
    lasting: Arc<Semaphore>,
    /// A permit for each stream that this node serves. Without one, it takes no further WebSockets or event streams.
    served: Arc<Semaphore>,
    /// Logs only once that a member lacks the service.
    missing_service: Once,
}

impl AtOwner {
    /// A service that finds the key of each request with `key_from`. `name` is the same on all nodes, and follows the rules of
    /// [`Builder::service`].
    pub fn new(name: &str, key_from: KeyFrom) -> Self {
        Self {
            name: name.into(),
            key_from,
            drain: DRAIN,
            shards: None,
            slot: Arc::default(),
            closing: CancellationToken::new(),
        }
    }

    /// How long a streaming gRPC call may continue after its key has moved, and any response without a length after
    /// [`end_streams`](Self::end_streams). Default: 30 s.
    #[must_use]
    pub fn drain(self, drain: Duration) -> Self {
        Self { drain: drain.min(DRAIN_MAX), ..self }
    }

    /// Runs each request at the member that runs its key's shard of the [work](Builder::shards) with this name. During a handover, requests
    /// wait until the next task has started. Each member with that work has to register this service.
    #[must_use]
    pub fn on_shards(self, work: &str) -> Self {
        Self { shards: Some(OnShards { work: OfferId::of(work), by_number: false }), ..self }
    }

    /// Like [`on_shards`](Self::on_shards), but the key of a request is the number of its shard.
    #[must_use]
    pub fn on_shard_numbers(self, work: &str) -> Self {
        Self { shards: Some(OnShards { work: OfferId::of(work), by_number: true }), ..self }
    }

    /// Returns a router that passes each request to `router` at the owner of its key. A request without a key runs at the node that
    /// accepts it. From now on, this node also serves the requests of other nodes, until it ends.
    ///
    /// The result has the routes of `router`, so it can be merged, nested and layered like that one. Layers of `router` run at the
    /// owner, and layers of the result at the node that accepts the request. In between, a request with a key and its response lose the
    /// application's own extensions, also if that is the same node. The request gains [`Owned`].
    ///
    /// A node that has not registered the service is a gateway. If its `router` has no routes, the result has the route `/{*path}`.
    ///
    /// # Panics
    /// If it is called twice. Merge the routers first, or make an `AtOwner` for each.
    #[track_caller]
    pub fn wrap(&self, node: &Swimring, router: Router) -> Router {
        // Builds the handlers and their layers once, so that local and forwarded requests share them.
        let mut router = router.with_state(());
        let wrapped = Arc::new(Wrapped {
            application: Application::new(router.clone()),
            ownership: Ownership::follow(node, &self.name, self.shards),
            key_from: self.key_from.clone(),
            drain: self.drain,
            closing: self.closing.clone(),
            lasting: client_places::open("WebSocket and event stream", lasting_share(LONG_STREAMS_MAX)),
            served: Arc::new(Semaphore::new(lasting_share(ACCEPTED_MAX))),
            missing_service: Once::new(),
        });
        let is_first = self.slot.wrapped.set(Arc::downgrade(&wrapped)).is_ok();
        assert!(is_first, "the service {:?} has wrapped a router already", self.name);
        self.slot.filled.cancel();

        let held = Arc::clone(&wrapped);
        let server_closing = node.host.calls().long_streams.server_closing.clone();
        node.host.calls().spawn(async move {
            server_closing.cancelled().await;
            held.closing.cancel();
            let _until_the_node_ends = held;
            pending().await
        });
        if !router.has_routes() && !self.slot.is_registered.load(Ordering::Relaxed) {
            // A fallback would not do, because `Router::route_layer` skips it.
            router = router.clone().route("/{*path}", any_service(router));
        }
        entry::intercept(router, wrapped)
    }

    /// Ends the WebSockets, event streams and other endless responses of this node's clients, as if their keys had moved. That includes
    /// later ones. [`serve`] does that. Call it when another server begins to shut down, or that would wait for them forever.
    pub fn end_streams(&self) {
        self.closing.cancel();
    }
}

/// # HTTP
impl Builder {
    /// Registers a service for the HTTP requests whose keys this node owns. They wait until the router is [wrapped](AtOwner::wrap).
    pub fn http_service(self, service: &AtOwner) -> Self {
        service.slot.is_registered.store(true, Ordering::Relaxed);
        let of_tunnels = Arc::clone(&service.slot);
        let of_exchanges = Arc::clone(&service.slot);
        let streams =
            StreamService::new(service.shards.is_some(), move |stream| tunnel::serve(Arc::clone(&of_tunnels), stream))
                .with_exchanges(move |key, exchange| serving::serve(of_exchanges.current(), key, exchange));
        self.add_stream_service(&service.name, streams)
    }
}

impl Slot {
    /// Waits for the router. `None` if its node has ended.
    async fn wrapped(&self) -> Option<Arc<Wrapped>> {
        self.filled.cancelled().await;
        self.current()
    }

    /// The router, if it is wrapped already.
    fn current(&self) -> Option<Arc<Wrapped>> {
        self.wrapped.get()?.upgrade()
    }
}
