//! Serves clients that speak the Redis protocol. They can ask any node; the owner of each key runs the command.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use swimring_runtime::client_sockets::client_tcp;
use swimring_runtime::client_sockets::client_tls::{Acceptor, HandshakeError, ServerCertificate};
use swimring_runtime::telemetry;
use swimring_runtime::telemetry::log_dedup::Once;
use swimring_values::store::pool;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::direct::DirectClient;
use self::list::{Clients, Stage};
pub use self::passwords::Passwords;
use self::session::Session;
use self::stream::Stream;
use crate::clients::context::Redis;
use crate::counts;

mod awaiting_keys;
mod backlog;
mod buffers;
mod calling;
mod connection;
pub(crate) mod context;
mod direct;
mod health;
#[doc(hidden)]
pub mod in_memory;
mod info;
mod keyed;
mod list;
pub(super) mod listing;
mod nodes;
mod output;
mod pacing;
mod passwords;
mod pipeline;
mod pubsub;
mod quota;
pub(super) mod renames;
mod repeating;
mod scripts;
mod session;
mod sets;
mod sharing;
mod slow_log;
mod statistics;
mod stream;

/// Most clients that are connected at the same time.
const CLIENTS_MAX: usize = 10_000;
/// How long to wait before the next client is accepted after accepting one has failed: too many files may be open.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// How long a client may take to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the node waits after each failed login before it answers the next one: a hundred guesses a second.
const FAILED_LOGIN_PAUSE: Duration = Duration::from_millis(10);

/// The seconds that a `MOVING` notice gives a client to connect to another node. Clients begin after half of that time.
const MOVE_SECONDS: u64 = 1;
/// How long an idle connection stays open after the others. The client may be about to send a command.
const IDLE_TIMEOUT: Duration = Duration::from_millis(400);

/// How clients are served.
#[derive(Clone, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct RedisSettings {
    /// The password that clients need, if any.
    pub password: Option<String>,
}

impl std::fmt::Debug for RedisSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedisSettings").field("has_password", &self.password.is_some()).finish()
    }
}

/// A socket at which clients connect, with or without TLS.
pub struct RedisListener {
    socket: TcpListener,
    tls: Option<Arc<Tls>>,
}

impl RedisListener {
    /// For clients without TLS (`redis://`).
    pub fn plain(socket: TcpListener) -> Self {
        Self { socket, tls: None }
    }

    /// For clients with TLS 1.2 or 1.3 (`rediss://`). They need no certificate of their own.
    pub fn tls(socket: TcpListener, certificate: &ServerCertificate) -> Self {
        let tls = Tls { acceptor: Acceptor::new(certificate, &[]), log_dedup: Once::default() };
        Self { socket, tls: Some(Arc::new(tls)) }
    }
}

impl std::fmt::Debug for RedisListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedisListener").field("socket", &self.socket).field("has_tls", &self.tls.is_some()).finish()
    }
}

/// What the connections of a TLS listener share.
struct Tls {
    acceptor: Acceptor,
    /// Separate from the one for failed logins, which port scans must not fill.
    log_dedup: Once,
}

/// Whether an address needs a password: every client that reaches it can read and change all keys.
pub fn needs_password(address: SocketAddr) -> bool {
    !address.ip().is_loopback()
}

/// What all connections share.
struct Shared {
    redis: Redis,
    /// `None`: clients need not log in.
    passwords: Option<Passwords>,
    clients: Arc<Clients>,
    commands: metrics::Counter,
    /// Held while a failed login waits for its answer.
    failed_logins: Mutex<()>,
    log_dedup: Once,
    /// One permit for each connected client.
    permits: Arc<Semaphore>,
    /// Whether clients have asked to be told when the node stops.
    has_move_listeners: AtomicBool,
    /// Cancelled when handshakes have to end, because all connections are closed.
    closing: CancellationToken,
}

impl Shared {
    fn new(redis: Redis, passwords: Option<Passwords>) -> Arc<Self> {
        Arc::new(Self {
            clients: redis.common.client_lists.add(),
            redis,
            passwords,
            commands: counts::commands(),
            failed_logins: Mutex::default(),
            log_dedup: Once::default(),
            permits: telemetry::client_places::open("Redis", CLIENTS_MAX),
            has_move_listeners: AtomicBool::new(false),
            closing: CancellationToken::new(),
        })
    }
}

/// Closes all connections when it is dropped, also if the caller of [`serve_all`] stops waiting.
struct CloseOnDrop<'a>(&'a Shared);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.clients.set_stage(Stage::ClosesAll);
        self.0.closing.cancel();
    }
}

/// Serves the clients of these listeners until `ending` is cancelled.
pub async fn serve_all(
    listeners: Vec<RedisListener>,
    redis: Redis,
    passwords: Option<Passwords>,
    ending: CancellationToken,
) {
    let shared = Shared::new(redis, passwords);
    let connections = TaskTracker::new();
    let accepting = listeners.into_iter().map(|listener| accept(listener, &shared, &connections));
    serve_until(ending, &shared, &connections, join_all(accepting)).await;
}

/// Lets `accepting` add connections until `ending` is cancelled, and then closes them in stages.
async fn serve_until(ending: CancellationToken, shared: &Shared, connections: &TaskTracker, accepting: impl Future) {
    let close_all = CloseOnDrop(shared);
    let serving = join(accepting, health::send_clients_away(&shared.redis, &shared.clients));
    ending.run_until_cancelled(serving).await;
    connections.close();
    let move_time =
        Duration::from_secs(if shared.has_move_listeners.load(Ordering::Relaxed) { MOVE_SECONDS } else { 0 });
    shared.clients.set_stage(Stage::Announces);
    _ = tokio::time::timeout(move_time.saturating_sub(IDLE_TIMEOUT), connections.wait()).await;
    shared.clients.set_stage(Stage::ClosesAfterAnswers);
    _ = tokio::time::timeout(IDLE_TIMEOUT, connections.wait()).await;
    drop(close_all);
    connections.wait().await;
}

/// Starts a task for each client of a listener. Never returns.
async fn accept(listener: RedisListener, shared: &Arc<Shared>, connections: &TaskTracker) {
    loop {
        let Ok((stream, address)) = listener.socket.accept().await else {
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        };
        client_tcp::prepare(&stream);
        let shared = Arc::clone(shared);
        match &listener.tls {
            Some(tls) => connections.spawn(admit_tls(stream, address, Arc::clone(tls), shared)),
            None => connections.spawn(admit_plain(stream, shared)),
        };
    }
}

async fn admit_plain(mut stream: impl Stream, shared: Arc<Shared>) {
    let Ok(_permit) = shared.permits.try_acquire() else {
        counts::client_refused();
        return connection::refuse(&mut stream, "max number of clients reached").await;
    };
    serve_client(stream, &shared).await;
}

async fn admit_tls(stream: TcpStream, address: SocketAddr, tls: Arc<Tls>, shared: Arc<Shared>) {
    let warn = |problem: &str| {
        let client = address.ip();
        if tls.log_dedup.is_new(shared.redis.calls().clock.now(), format!("{client} {problem}")) {
            tracing::warn!(%client, problem, "a Redis client could not connect with TLS");
        }
    };
    let Ok(_permit) = shared.permits.try_acquire() else {
        // An answer would need a handshake, and those count against the limit.
        counts::client_refused();
        return warn("max number of clients reached");
    };
    // On the heap, so that the task does not keep this memory after the handshake.
    let handshake = Box::pin(tls.acceptor.accept(stream));
    let Some(accepted) = shared.closing.run_until_cancelled(handshake).await else { return };
    match accepted {
        Ok(stream) => serve_client(stream, &shared).await,
        Err(HandshakeError::Unused) => {}
        Err(problem) => {
            warn(&problem.to_string());
            if let HandshakeError::Plain(mut stream) = problem {
                connection::refuse(&mut stream, "this port needs TLS: connect with rediss:// or redis-cli --tls").await;
                connection::end(&mut stream).await;
            }
        }
    }
}

async fn serve_client(stream: impl Stream, shared: &Arc<Shared>) {
    let replies = shared.redis.common.memory.pool.permit(pool::Stage::Replies);
    let client = shared.clients.add(stream.socket().tcp(), replies);
    let id = client.id;
    let mut session = Session::new(Arc::clone(shared), client);
    connection::serve(stream, &mut session).await;
    session.end().await;
    shared.clients.remove(id);
}
