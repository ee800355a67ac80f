//! This node's pool of HTTP connections to one instance of the application, which is beside this node or another one.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::rt::Executor;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::application::{Admitted, Application, Unavailable};
use super::bodies::Upload;
use super::logins::{Login, Logins};
use super::tunnel;
use crate::{Swimring, membership};

/// How long a connection may be idle. If the application closed it just as a `POST` is sent, the proxy could not say whether that has run. So this is
/// less than any usual server waits: Gunicorn 2 s, Node.js and Apache 5 s.
pub(super) const IDLE_MAX: Duration = Duration::from_millis(750);
/// The largest response head, and the most that is read from a connection at once.
const BUFFER_BYTES_MAX: usize = 128 << 10;
const HTTP2_STREAM_WINDOW: u32 = 128 << 10;
/// Large, because h2 derives from it how many small frames may wait.
const HTTP2_CONNECTION_WINDOW: u32 = 64 << 20;
/// How long a client's own connection may take to finish its previous request.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends the requests of one connection, one at a time. That holds for HTTP/2 too: calls that shared a connection would share the
/// application's window and its limits, so one could stall or end the others.
#[derive(Debug)]
pub(super) enum Sender {
    Http1(http1::SendRequest<Upload>),
    Http2(http2::SendRequest<Upload>, Tasks),
}

impl Sender {
    fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender, _) => sender.is_closed(),
        }
    }

    /// Whether the connection is of this kind, and can send a request now.
    fn is_ready_for(&self, kind: ConnectionKind) -> bool {
        match self {
            Self::Http1(sender) => kind != ConnectionKind::Http2 && sender.is_ready(),
            Self::Http2(sender, _) => kind == ConnectionKind::Http2 && sender.is_ready(),
        }
    }
}

/// Runs the tasks of an HTTP/2 connection until it is cancelled.
#[derive(Clone, Debug, Default)]
pub(super) struct Tasks(CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Tasks {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

/// What a request needs of its connection.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum ConnectionKind {
    Any,
    /// A new connection, so that the instance's node confirms that it takes requests.
    New,
    /// For a WebSocket or an event stream. The instance's node has to confirm that it has room for one.
    Lasting,
    Http2,
}

#[derive(Debug)]
struct IdleConnection {
    sender: Sender,
    since: Instant,
}

impl IdleConnection {
    fn has_expired(&self, now: Instant) -> bool {
        now >= self.since + IDLE_MAX
    }
}

#[derive(Debug, Default)]
struct Idle {
    /// The connections that any client may use, the most recently used last.
    shared: Vec<IdleConnection>,
    logins: Vec<Weak<Login>>,
}

/// One instance of the application.
#[derive(Debug)]
pub(super) struct Instance {
    /// The process of the node beside it.
    pub(super) process: membership::Instance,
    /// Set if that node is this one.
    near: Option<Arc<Application>>,
    idle: Mutex<Idle>,
    /// The requests of this node's clients.
    running: AtomicUsize,
}

/// The connection of one request, which counts as running until this is dropped.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) instance: Arc<Instance>,
    sender: Option<Sender>,
    /// Set if the connection belongs to one client.
    login: Option<Arc<Login>>,
    /// Whether the connection may serve another request.
    pub(super) is_reusable: bool,
    /// Held by a WebSocket or an event stream.
    pub(super) lasting_permit: Option<OwnedSemaphorePermit>,
    _admitted: Option<Admitted>,
}

impl Instance {
    pub(super) fn new(process: membership::Instance, near: Option<Arc<Application>>) -> Self {
        Self { process, near, idle: Mutex::default(), running: AtomicUsize::new(0) }
    }

    pub(super) fn running(&self) -> usize {
        self.running.load(Relaxed)
    }

    pub(super) fn is_near(&self) -> bool {
        self.near.is_some()
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes an idle connection, or opens one. With `logins`, the connection belongs to their client.
    pub(super) async fn lease(
        self: &Arc<Self>,
        node: &Swimring,
        kind: ConnectionKind,
        has_session: bool,
        logins: Option<&Logins>,
    ) -> Result<Lease, Unavailable> {
        let admitted = match &self.near {
            Some(application) => Some(application.admit(has_session, kind == ConnectionKind::Lasting)?),
            None => None,
        };
        self.running.fetch_add(1, Relaxed);
        let login = logins.map(|logins| logins.at(self));
        let mut lease = Lease {
            instance: Arc::clone(self),
            sender: None,
            login,
            is_reusable: true,
            lasting_permit: None,
            _admitted: admitted,
        };
        lease.sender = match (&lease.login, kind) {
            (_, ConnectionKind::New) | (None, ConnectionKind::Lasting) => None,
            (Some(login), _) => Box::pin(take_own(login, kind)).await,
            (None, _) => self.take_shared(kind),
        };
        if lease.sender.is_none() {
            lease.sender = Some(Box::pin(self.open(node, kind, has_session)).await?);
        }
        Ok(lease)
    }

    fn take_shared(&self, kind: ConnectionKind) -> Option<Sender> {
        let mut idle = self.idle();
        let now = Instant::now();
        let at = idle
            .shared
            .iter()
            .rposition(|connection| connection.sender.is_ready_for(kind) && !connection.has_expired(now))?;
        Some(idle.shared.remove(at).sender)
    }

    async fn open(&self, node: &Swimring, kind: ConnectionKind, has_session: bool) -> Result<Sender, Unavailable> {
        let is_lasting = kind == ConnectionKind::Lasting;
        let sender = match &self.near {
            Some(application) => handshake(application.connect().await?, kind).await,
            None => handshake(tunnel::open(node, self.process.node, has_session, is_lasting).await?, kind).await,
        };
        sender.map_err(|_| Unavailable::Busy)
    }

    pub(super) fn add_login(&self, login: &Arc<Login>) {
        self.idle().logins.push(Arc::downgrade(login));
    }

    /// Closes the shared connections that were idle for too long, or `all` idle connections. A client's own connection has no such limit,
    /// because its login would end.
    pub(super) fn close_idle(&self, all: bool) {
        let mut idle = self.idle();
        let now = Instant::now();
        idle.shared.retain(|connection| !connection.sender.is_closed() && !connection.has_expired(now));
        idle.logins.retain(|login| login.strong_count() > 0);
        if all {
            idle.shared.clear();
            for login in idle.logins.iter().filter_map(Weak::upgrade) {
                login.replace(None);
            }
        }
    }

    /// Closes the idle connections that any client may use.
    pub(super) fn close_shared(&self) {
        self.idle().shared.clear();
    }
}

/// Takes a client's own connection. No other one would do, so this waits until it is ready.
async fn take_own(login: &Login, kind: ConnectionKind) -> Option<Sender> {
    let mut sender = login.replace(None)?;
    if let Sender::Http1(sender) = &mut sender {
        timeout(READY_TIMEOUT, sender.ready()).await.ok()?.ok()?;
    }
    sender.is_ready_for(kind).then_some(sender)
}

/// Starts the task of a connection. Its errors reach the request that it carries.
async fn handshake(
    io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    kind: ConnectionKind,
) -> hyper::Result<Sender> {
    if kind == ConnectionKind::Http2 {
        let tasks = Tasks::default();
        let mut builder = http2::Builder::new(tasks.clone());
        builder
            .initial_stream_window_size(HTTP2_STREAM_WINDOW)
            .initial_connection_window_size(HTTP2_CONNECTION_WINDOW)
            .max_send_buf_size(BUFFER_BYTES_MAX);
        let (sender, connection) = builder.handshake(TokioIo::new(io)).await?;
        tasks.execute(connection);
        return Ok(Sender::Http2(sender, tasks));
    }
    let mut builder = http1::Builder::new();
    builder.max_buf_size(BUFFER_BYTES_MAX).preserve_header_case(true);
    let (sender, connection) = builder.handshake(TokioIo::new(io)).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(Sender::Http1(sender))
}

impl Lease {
    /// Sends the request. If none of it was written, the error returns the request.
    pub(super) async fn send(
        &mut self,
        request: Request<Upload>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Upload>>> {
        match self.sender.as_mut().expect("a lease has its connection until it ends") {
            Sender::Http1(sender) => sender.try_send_request(request).await,
            Sender::Http2(sender, _) => Box::pin(sender.try_send_request(request)).await,
        }
    }

    /// Ends the lease after a complete response, so that the next request can have the connection.
    pub(super) fn give_back(mut self) {
        let Some(sender) = self.sender.take() else { return };
        if !self.is_reusable {
            return;
        }
        match &self.login {
            Some(login) => _ = login.replace(Some(sender)),
            None => self.instance.idle().shared.push(IdleConnection { sender, since: Instant::now() }),
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.instance.running.fetch_sub(1, Relaxed);
        // The call has not finished. hyper would go on sending its body, which keeps it open at both ends.
        if let Some(Sender::Http2(_, tasks)) = &self.sender {
            tasks.0.cancel();
        }
    }
}
