//! Serves an axum application beside its node, and shuts both down in the order that fails no request.

use std::convert::Infallible;
use std::fmt::{self, Debug, Display, Formatter};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use axum::{Router, ServiceExt};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use hyper::Method;
use swimring_runtime::log_event;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tower::{Service, service_fn};

use crate::proxying::bodies::Download;
use crate::proxying::endings::{Content, Ending};
use crate::stopping::{Stop, StopPolicy};
use crate::{NameLost, Swimring, Unfinished};

/// These two fit into the 30 s that Kubernetes allows by default.
const REQUESTS_WITHIN: Duration = Duration::from_secs(10);
const LEAVE_WITHIN: Duration = Duration::from_secs(15);
/// How long an event stream may take to finish its present event.
const EVENT_WITHIN: Duration = Duration::from_secs(1);

/// Serves `app` until SIGTERM or SIGINT, and then shuts it and the node down:
///
/// 1. It accepts no more connections, and ends event streams and the WebSockets of [wrapped routers](super::AtOwner).
/// 2. It waits for the requests in flight, which can still use the node.
/// 3. The node lets its shards and actors finish, hands its values over, and leaves the cluster. They can use maps to their end,
///    even if all nodes stop together.
///
/// A second signal closes the node at once. Handlers can extract `ConnectInfo<SocketAddr>`.
///
/// ```no_run
/// # async fn example(app: axum::Router) -> Result<(), Box<dyn std::error::Error>> {
/// let node = swimring::Builder::from_env()?.start().await?;
/// let listener = tokio::net::TcpListener::bind("0.0.0.0:8000").await?;
/// swimring::serve(listener, app, &node).await?;
/// # Ok(())
/// # }
/// ```
pub fn serve(listener: TcpListener, app: Router, node: &Swimring) -> Serve {
    let times = Times { linger: Duration::ZERO, requests: REQUESTS_WITHIN, leave: LEAVE_WITHIN };
    Serve { listener, app, node: node.clone(), times, stop: None }
}

/// The settings of [`serve`]. Await it to run the server.
#[must_use = "a server does nothing until it is awaited"]
pub struct Serve {
    listener: TcpListener,
    app: Router,
    node: Swimring,
    times: Times,
    /// `None`: a signal.
    stop: Option<BoxFuture<'static, ()>>,
}

#[derive(Copy, Clone, Debug)]
struct Times {
    linger: Duration,
    requests: Duration,
    leave: Duration,
}

/// Why [`serve`] has not ended cleanly. The node has ended in any case.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The process cannot listen for signals or connections.
    #[error("cannot serve: {0}")]
    Io(#[from] io::Error),
    /// Another process has the node's name.
    #[error(transparent)]
    NameLost(NameLost),
    /// The node has failed, or the application has closed it.
    #[error("the node has ended before its server")]
    Ended,
    /// A second signal has cut the shutdown short.
    #[error("a second signal has closed the node before it had left its cluster")]
    Interrupted,
    /// See [`Swimring::hand_over`].
    #[error("no other member has taken over all values of this node")]
    NotHandedOver,
    /// The result of [`Swimring::leave`].
    #[error("the node has left with unsaved actors or unfinished calls ({} in all); a `tracing` subscriber shows why", .0.own + .0.of_others)]
    Unfinished(Unfinished),
}

/// `main` prints its error this way.
impl Debug for ServeError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

impl Serve {
    /// How long the server continues after the signal, so that a load balancer can notice the shutdown. Default: no time.
    pub fn linger(mut self, time: Duration) -> Self {
        self.times.linger = time;
        self
    }

    /// How long the requests in flight may take, before the node leaves all the same. Default: 10 s.
    pub fn requests_within(mut self, time: Duration) -> Self {
        self.times.requests = time;
        self
    }

    /// The grace period of [`Swimring::leave`]. Values take as long as they need before that. Default: 15 s.
    pub fn leave_within(mut self, time: Duration) -> Self {
        self.times.leave = time;
        self
    }

    /// Shuts down when `stop` ends, and handles no signals.
    pub fn until(self, stop: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { stop: Some(stop.boxed()), ..self }
    }

    async fn run(self) -> Result<(), ServeError> {
        let Self { listener, app, node, times, stop } = self;
        let mut stops = match stop {
            Some(stop) => stop.into_stream().chain(stream::pending()).boxed(),
            None => signals()?,
        };
        let closing = node.host.calls().long_streams.server_closing.clone();
        let _closes_in_any_case = closing.clone().drop_guard();
        let app = ending_event_streams(app, closing.clone());
        let server = axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>());
        let server = tokio::spawn(server.with_graceful_shutdown(closing.cancelled_owned()).into_future());
        tokio::select! {
            biased;
            lost = node.name_lost() => return Err(ServeError::NameLost(lost)),
            () = node.ended() => return Err(ServeError::Ended),
            _ = stops.next() => {}
        }
        tokio::select! {
            biased;
            result = shut_down(&node, server, times) => result,
            _ = stops.next() => Err(ServeError::Interrupted),
        }
    }
}

impl IntoFuture for Serve {
    type Output = Result<(), ServeError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let node = self.node.clone();
        Box::pin(async move {
            let result = self.run().await;
            node.close().await;
            result
        })
    }
}

impl Debug for Serve {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serve").field("listener", &self.listener).field("times", &self.times).finish_non_exhaustive()
    }
}

fn signals() -> io::Result<BoxStream<'static, ()>> {
    let listen = |kind| signal(kind).map(|mut signal| stream::poll_fn(move |context| signal.poll_recv(context)));
    Ok(stream::select(listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?).boxed())
}

/// axum would wait forever for an event stream. Its client connects again, to another instance.
///
/// This wraps the whole router, because a layer on its routes would allocate several times for each request.
fn ending_event_streams(
    app: Router,
    closing: CancellationToken,
) -> impl Service<Request, Response = Response, Error = Infallible, Future: Send> + Clone {
    // Builds the handlers once, and not for each request.
    let mut app: Router = app.with_state(());
    // Cloning the token itself would take a lock that all connections share.
    let closing = Arc::new(closing);
    service_fn(move |request: Request| {
        let is_get = request.method() == Method::GET;
        let closing = Arc::clone(&closing);
        app.call(request).map_ok(move |response| end_event_stream(response, is_get, &closing))
    })
}

fn end_event_stream(response: Response, is_get: bool, closing: &CancellationToken) -> Response {
    let (head, mut body) = response.into_parts();
    if let events @ Content::Events(_) = Content::of(&head, is_get) {
        let ending = Ending::new(closing.clone().cancelled_owned(), EVENT_WITHIN, events);
        body = Body::new(Download::new(body, (), Some(ending)));
    }
    Response::from_parts(head, body)
}

async fn shut_down(node: &Swimring, server: impl Future + Send, times: Times) -> Result<(), ServeError> {
    let stop = Stop {
        finish_requests: Box::pin(finish_requests(node, server, times)),
        awaits_absent_owners: false,
        ..Stop::new(StopPolicy::after_values(times.leave))
    };
    let stopped = stop.run(node).await;
    match stopped.unfinished {
        _ if !stopped.is_handed_over => Err(ServeError::NotHandedOver),
        Unfinished { own: 0, of_others: 0, .. } => Ok(()),
        unfinished => Err(ServeError::Unfinished(unfinished)),
    }
}

async fn finish_requests(node: &Swimring, server: impl Future, times: Times) {
    sleep(times.linger).await;
    node.host.calls().long_streams.server_closing.cancel();
    if timeout(times.requests, server).await.is_err() {
        log_event!(node.host.log(), WARN, "the node leaves before all requests have ended (`Serve::requests_within`)");
    }
}
