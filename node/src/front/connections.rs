//! This node's pool of HTTP connections to one instance of the application, which is beside this node or another one.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::TrySendError;
use hyper::{Request, Response};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

use super::application::{Admitted, Application, Unavailable};
use super::logins::{Login, Logins};
use super::tunnel;
use crate::proxying::bodies::{Carrier, Upload};
use crate::proxying::sender::Sender;
use crate::{Swimring, membership};

/// How long a connection may be idle. If the application closed it just as a `POST` is sent, the proxy could not say whether that has run. So this is
/// less than any usual server waits: Gunicorn 2 s, Node.js and Apache 5 s.
pub(super) const IDLE_MAX: Duration = Duration::from_millis(750);
/// How long a client's own connection may take to finish its previous request.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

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

impl ConnectionKind {
    /// Whether a connection is of this kind, and can send a request now.
    fn can_use(self, sender: &Sender) -> bool {
        match sender {
            Sender::Http1(sender) => self != Self::Http2 && sender.is_ready(),
            Sender::Http2(sender, _) => self == Self::Http2 && sender.is_ready(),
        }
    }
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
            .rposition(|connection| kind.can_use(&connection.sender) && !connection.has_expired(now))?;
        Some(idle.shared.remove(at).sender)
    }

    async fn open(&self, node: &Swimring, kind: ConnectionKind, has_session: bool) -> Result<Sender, Unavailable> {
        let is_lasting = kind == ConnectionKind::Lasting;
        let is_http2 = kind == ConnectionKind::Http2;
        let sender = match &self.near {
            Some(application) => Sender::handshake(Box::new(application.connect().await?), is_http2).await,
            None => {
                let tunnel = tunnel::open(node, self.process.node, has_session, is_lasting).await?;
                Sender::handshake(Box::new(tunnel), is_http2).await
            }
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
    kind.can_use(&sender).then_some(sender)
}

impl Lease {
    /// Sends the request. If none of it was written, the error returns the request.
    pub(super) async fn send(
        &mut self,
        request: Request<Upload>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Upload>>> {
        self.sender.as_mut().expect("a lease has its connection until it ends").send(request).await
    }
}

impl Carrier for Lease {
    /// Ends the lease after a complete response, so that the next request can have the connection.
    fn give_back(mut self) {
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
        if let Some(sender) = self.sender.take() {
            sender.abort();
        }
    }
}
