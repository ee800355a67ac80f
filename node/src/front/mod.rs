//! The front door: any node takes HTTP requests and WebSockets, and proxies them to the right instance of an application.
//!
//! ```no_run
//! use swimring::Builder;
//! use swimring::front::{Front, FrontListener, FrontSettings};
//! use tokio_util::sync::CancellationToken;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let mut settings = FrontSettings::default();
//! settings.app = Some("127.0.0.1:3000".parse()?);
//! settings.keys = vec!["path:2".parse()?];
//! let (builder, front) = Front::attach(Builder::new("a"), settings);
//! let node = builder.start().await?;
//! let door = front.start(&node);
//! let closing = CancellationToken::new();
//! let listener = FrontListener::plain(tokio::net::TcpListener::bind("0.0.0.0:80").await?);
//! let serving = tokio::spawn(door.clone().serve(vec![listener], closing.clone()));
//! // To stop:
//! door.drain().await;
//! closing.cancel();
//! serving.await?;
//! node.leave(std::time::Duration::from_secs(5)).await;
//! # Ok(())
//! # }
//! ```
//!
//! The node that a client reaches speaks HTTP with the instance. The node beside that instance only relays bytes. This module uses
//! only the public API of the library.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::affinity::Sessions;
use self::application::Application;
use self::client_limits::ClientLimit;
use self::counts::Counts;
use self::instances::Instances;
pub use self::listener::FrontListener;
use self::pins::Pins;
use self::recent_sessions::RecentSessions;
pub use self::settings::{
    AppAddress, CookieName, FrontSettings, HealthPath, InvalidSetting, KeyRule, Network, SessionHeader,
};
use crate::proxying::{bodies, lasting_share};
use crate::server::client_places;
use crate::server::refusals::Refusals;
use crate::{Builder, LONG_STREAMS_MAX, Swimring};

mod affinity;
mod application;
mod client_limits;
mod connections;
mod counts;
#[doc(hidden)]
pub mod framing;
mod guarded;
mod headers;
mod http2;
#[cfg(feature = "test-kit")]
mod in_memory;
mod instances;
mod listener;
mod logins;
mod pins;
mod proxy;
mod proxy_protocol;
mod recent_sessions;
mod response_body;
mod routing;
mod settings;
mod tunnel;
mod visit;

/// The `tracing` target of the [access log](FrontSettings::access_log).
pub const ACCESS_LOG_TARGET: &str = "swimring::access";

/// Most requests that wait for an instance. Further ones get 503 at once.
const WAITING_MAX: usize = 2_048;

/// The front door of a node that has not started yet.
#[derive(Debug)]
pub struct Front {
    settings: FrontSettings,
    application: Option<Arc<Application>>,
    /// Set if the application has sessions.
    recent_sessions: Option<Arc<RecentSessions>>,
    started: Started,
}

/// The front door, for the handlers that are registered before it starts.
type Started = Arc<Mutex<Weak<Shared>>>;

impl Front {
    /// Registers the front door's services with the node. If `settings` name an application, the node announces it to the other members
    /// in the tag `swimring.app`.
    pub fn attach(mut builder: Builder, settings: FrontSettings) -> (Builder, Self) {
        let settings = settings.bounded();
        let application = settings.app.clone().map(|address| Arc::new(Application::new(address, &settings)));
        let started = Started::default();
        if let Some(application) = &application {
            builder = builder.tag(application::TAG, application.health().name());
            builder = tunnel::offer(builder, application, &started);
        }
        let recent_sessions = settings.has_sessions().then(RecentSessions::new);
        if let Some(recent) = &recent_sessions {
            builder = recent.offer(builder);
        }
        (builder, Self { settings, application, recent_sessions, started })
    }

    /// Starts to check the application's health and to follow the members, until the node ends.
    pub fn start(self, node: &Swimring) -> Door {
        let Self { settings, application, recent_sessions, started } = self;
        let pins = Pins::new(&settings, node.derive_key("swimring front door pins"));
        let shared = Arc::new(Shared {
            instances: watch::Sender::new(Arc::new(Instances::of(node, application.as_ref(), None))),
            sessions: recent_sessions.map(|recent| Sessions { pins, recent }),
            client_connections: ClientLimit::new(settings.client_connections_max, &settings),
            client_requests: ClientLimit::new(settings.client_requests_max, &settings),
            via: headers::Via::new(node.hash(&node.id().to_bytes()).0),
            node: node.clone(),
            counts: Counts::new(),
            waiting: Semaphore::new(WAITING_MAX),
            ahead_bytes: Semaphore::new(bodies::ALL_AHEAD_BYTES_MAX),
            lasting: client_places::open("WebSocket and event stream", lasting_share(LONG_STREAMS_MAX)),
            leaving: CancellationToken::new(),
            closing: CancellationToken::new(),
            refusals: Refusals::new(),
            clients: TaskTracker::new(),
            settings,
            application,
        });
        *started.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(&shared);
        if let Some(application) = &shared.application {
            tokio::spawn(Arc::clone(application).watch(node.clone()));
        }
        tokio::spawn(instances::follow(Arc::clone(&shared)));
        let reporting = Arc::downgrade(&shared);
        node.on_report(move |question, report| {
            if let Some(shared) = &reporting.upgrade() {
                shared.report(question, report);
            }
        });
        Door(shared)
    }
}

/// The front door of a running node. Clones are handles to the same proxy.
#[derive(Clone)]
pub struct Door(Arc<Shared>);

impl std::fmt::Debug for Door {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Door").field(&self.0.settings).finish()
    }
}

/// The state of one node's proxy, which all its connections and requests share.
struct Shared {
    node: Swimring,
    settings: FrontSettings,
    /// The application beside this node.
    application: Option<Arc<Application>>,
    instances: watch::Sender<Arc<Instances>>,
    sessions: Option<Sessions>,
    client_connections: Arc<ClientLimit>,
    client_requests: Arc<ClientLimit>,
    via: headers::Via,
    counts: Counts,
    /// A permit for each request that may wait for an instance.
    waiting: Semaphore,
    /// A permit for each byte of request bodies that may still be read before an instance is chosen.
    ahead_bytes: Semaphore,
    /// A permit for each WebSocket or event stream. The limit reserves some client connections and long streams for other requests.
    lasting: Arc<Semaphore>,
    /// Cancelled when clients should open their next connection elsewhere.
    leaving: CancellationToken,
    /// Cancelled when this node accepts no more connections.
    closing: CancellationToken,
    refusals: Refusals,
    /// The connections of clients, WebSockets included.
    clients: TaskTracker,
}

impl Door {
    /// Serves clients until `closing` is cancelled. Then ends their WebSockets and event streams, and waits for their other requests, at most
    /// for [`FrontSettings::drain`].
    pub async fn serve(self, listeners: Vec<FrontListener>, closing: CancellationToken) {
        listener::serve(self.0, listeners, closing).await;
    }

    /// Asks clients not to keep their connections to this node. [`drain`](Self::drain) does that as well.
    pub fn dismiss_clients(&self) {
        self.0.leaving.cancel();
    }

    /// Sends new requests to other instances, and waits for the running requests of the application beside this node, at most for
    /// [`FrontSettings::drain`]. The application may stop afterwards. Returns how many requests were still running.
    pub async fn drain(&self) -> usize {
        self.dismiss_clients();
        match &self.0.application {
            Some(application) => application.drain(self.0.settings.drain).await,
            None => 0,
        }
    }
}
