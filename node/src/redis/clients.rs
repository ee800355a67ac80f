//! Serves clients that speak the Redis protocol. They can ask any node; the owner of each key runs the command.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::connection::Stage;
use self::list::Clients;
use self::session::Session;
use crate::api::node::Swimring;
use crate::telemetry;
use crate::telemetry::log_dedup::Once;
use crate::transport::client_tcp;

mod connection;
mod info;
mod keyed;
mod list;
mod messages;
mod nodes;
mod pacing;
mod renames;
mod scripts;
mod session;

/// Most clients that are connected at the same time.
const CLIENTS_MAX: usize = 10_000;
/// How long to wait before the next client is accepted after accepting one has failed: too many files may be open.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// How long a client may take to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the node waits after each failed login before it answers the next one: a hundred guesses a second.
const FAILED_LOGIN_PAUSE: Duration = Duration::from_millis(10);

/// How many seconds clients that are told to connect to another node may take for that. They begin after half of it.
const MOVE_SECONDS: u64 = 1;
/// How long an idle connection stays open after the others. The client may be about to send a command.
const IDLE_TIMEOUT: Duration = Duration::from_millis(400);

/// How clients are served.
#[derive(Clone, Default)]
pub struct RedisSettings {
    /// The password that clients need, if any.
    pub password: Option<String>,
}

impl std::fmt::Debug for RedisSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedisSettings").field("has_password", &self.password.is_some()).finish()
    }
}

/// Whether an address needs a password: every client that reaches it can read and change all keys.
pub fn needs_password(address: SocketAddr) -> bool {
    !address.ip().is_loopback()
}

/// What all connections share.
struct Shared {
    node: Swimring,
    settings: RedisSettings,
    clients: Clients,
    /// Counts the commands.
    commands: metrics::Counter,
    /// Held while a failed login waits for its answer.
    failed_logins: Mutex<()>,
    log_dedup: Once,
    /// How many clients are connected.
    places: Arc<Semaphore>,
    /// Whether clients have asked to be told when the node stops.
    has_listeners: AtomicBool,
}

/// Serves clients until `ending` is cancelled. Then each connection is closed right after an answer, and those that stay idle last. The
/// node needs a [store](crate::Builder::store).
pub async fn serve(listener: TcpListener, node: Swimring, settings: RedisSettings, ending: CancellationToken) {
    let (clients, commands) = (Clients::default(), telemetry::metrics::redis_commands());
    let places = telemetry::client_places::open("Redis", CLIENTS_MAX);
    let has_listeners = AtomicBool::new(false);
    let (failed_logins, log_dedup) = (Mutex::default(), Once::default());
    let shared =
        Arc::new(Shared { node, settings, clients, commands, failed_logins, log_dedup, places, has_listeners });
    let (connections, stages) = (TaskTracker::new(), watch::Sender::new(Stage::Serves));
    while let Some(accepted) = ending.run_until_cancelled(listener.accept()).await {
        let Ok((stream, _)) = accepted else {
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        };
        client_tcp::prepare(&stream);
        let (shared, stages) = (Arc::clone(&shared), stages.subscribe());
        connections.spawn(async move {
            let Ok(_place) = shared.places.try_acquire() else {
                telemetry::metrics::redis_client_refused();
                return connection::refuse(stream, "max number of clients reached").await;
            };
            let client = shared.clients.add(&stream);
            let id = client.id;
            let mut session = Session::new(Arc::clone(&shared), client);
            connection::serve(stream, &mut session, stages).await;
            session.end().await;
            shared.clients.remove(id);
        });
    }
    drop(listener);
    connections.close();
    let move_time = Duration::from_secs(if shared.has_listeners.load(Ordering::Relaxed) { MOVE_SECONDS } else { 0 });
    for (stage, time) in [
        (Stage::Announces, move_time.saturating_sub(IDLE_TIMEOUT)),
        (Stage::ClosesAfterAnswers, IDLE_TIMEOUT),
        (Stage::ClosesAll, Duration::MAX),
    ] {
        stages.send_replace(stage);
        if tokio::time::timeout(time, connections.wait()).await.is_ok() {
            return;
        }
    }
}
