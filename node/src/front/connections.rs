//! The HTTP connections of this node to one instance of the application, near or behind another node.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use super::application::{Admitted, Application, Unavailable};
use super::bodies::Upload;
use super::tunnel;
use crate::{Swimring, membership};

/// How long a connection may be idle. If the application closed it just as a `POST` is sent, nobody could say whether that has run. So this is
/// less than any usual server waits: Gunicorn 2 s, Node.js and Apache 5 s.
pub(super) const IDLE_MAX: Duration = Duration::from_millis(750);
/// The largest head of an answer, and the most that is read from a connection at once.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// How many bytes of an answer may be in flight over HTTP/2, and of all answers of a connection.
const HTTP2_WINDOWS: (u32, u32) = (128 << 10, 64 << 20);

/// Most requests that share a connection with HTTP/2. Usual servers run at least 100, and further ones would wait.
const HTTP2_REQUESTS_MAX: usize = 64;

/// Sends the requests of one connection.
#[derive(Debug)]
enum Sender {
    Http1(http1::SendRequest<Upload>),
    /// Each request has a reference.
    Http2(Arc<http2::SendRequest<Upload>>),
}

/// What a request needs of its connection.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Wanted {
    Any,
    /// A new one, for which the instance has to say that it takes requests.
    New,
    Http2,
}

#[derive(Debug, Default)]
struct Idle {
    /// With the time since when. The last one is the latest.
    http1: Vec<(http1::SendRequest<Upload>, Instant)>,
    /// The next requests that need HTTP/2 share it. With the time of the last one.
    http2: Option<(Arc<http2::SendRequest<Upload>>, Instant)>,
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

    /// Takes an idle connection, or opens one.
    pub(super) async fn lease(
        self: &Arc<Self>,
        node: &Swimring,
        wanted: Wanted,
        has_session: bool,
    ) -> Result<Lease, Unavailable> {
        let admitted = self.near.as_ref().map(|near| near.admit(has_session)).transpose()?;
        self.running.fetch_add(1, Relaxed);
        let mut lease = Lease { instance: Arc::clone(self), sender: self.take_idle(wanted), _admitted: admitted };
        if lease.sender.is_none() {
            lease.sender = Some(Box::pin(self.open(node, wanted, has_session)).await?);
        }
        Ok(lease)
    }

    fn take_idle(&self, wanted: Wanted) -> Option<Sender> {
        let (mut idle, now) = (self.idle(), Instant::now());
        match wanted {
            Wanted::Any => {
                let at = idle.http1.iter().rposition(|(sender, since)| sender.is_ready() && now < *since + IDLE_MAX)?;
                Some(Sender::Http1(idle.http1.remove(at).0))
            }
            Wanted::New => None,
            Wanted::Http2 => {
                let (sender, used) = idle
                    .http2
                    .as_mut()
                    .filter(|(sender, _)| sender.is_ready() && Arc::strong_count(sender) <= HTTP2_REQUESTS_MAX)?;
                *used = now;
                Some(Sender::Http2(Arc::clone(sender)))
            }
        }
    }

    async fn open(&self, node: &Swimring, wanted: Wanted, has_session: bool) -> Result<Sender, Unavailable> {
        let sender = match &self.near {
            Some(application) => handshake(application.connect().await?, wanted).await,
            None => handshake(tunnel::open(node, self.process.node, has_session).await?, wanted).await,
        };
        let sender = sender.map_err(|_| Unavailable::Busy)?;
        if let Sender::Http2(shared) = &sender {
            self.idle().http2 = Some((Arc::clone(shared), Instant::now()));
        }
        Ok(sender)
    }

    /// Closes the connections that were idle for too long, or `all` idle ones. Requests that run over HTTP/2 go on.
    pub(super) fn close_idle(&self, all: bool) {
        let (mut idle, now) = (self.idle(), Instant::now());
        idle.http1.retain(|(sender, since)| !all && !sender.is_closed() && now < *since + IDLE_MAX);
        idle.http2.take_if(|(_, used)| all || *used + IDLE_MAX <= now && self.running() == 0);
    }
}

/// Starts the task of a connection. Its errors reach the request that it carries.
async fn handshake(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, wanted: Wanted) -> hyper::Result<Sender> {
    if wanted == Wanted::Http2 {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .initial_stream_window_size(HTTP2_WINDOWS.0)
            .initial_connection_window_size(HTTP2_WINDOWS.1)
            .max_send_buf_size(BUFFER_BYTES_MAX);
        let (sender, connection) = builder.handshake(TokioIo::new(io)).await?;
        tokio::spawn(connection);
        return Ok(Sender::Http2(Arc::new(sender)));
    }
    let (sender, connection) = http1::Builder::new().max_buf_size(BUFFER_BYTES_MAX).handshake(TokioIo::new(io)).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(Sender::Http1(sender))
}

impl Lease {
    /// Sends the request. The error has it if nothing of it was written.
    pub(super) async fn send(
        &mut self,
        request: Request<Upload>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Upload>>> {
        match self.sender.as_mut().expect("a lease has its connection until it ends") {
            Sender::Http1(sender) => sender.try_send_request(request).await,
            Sender::Http2(sender) => Box::pin(http2::SendRequest::clone(sender).try_send_request(request)).await,
        }
    }

    /// Ends the lease after a complete answer, so that the next request can have the connection.
    pub(super) fn give_back(mut self) {
        if let Some(Sender::Http1(sender)) = self.sender.take() {
            self.instance.idle().http1.push((sender, Instant::now()));
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.instance.running.fetch_sub(1, Relaxed);
    }
}
