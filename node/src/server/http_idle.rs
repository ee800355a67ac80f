//! Decides when an idle HTTP connection is closed: late by default, and sooner while many connections are open.
//!
//! Load balancers keep idle connections for up to ten minutes. If the server closes one first, the next request on it
//! fails. But idle clients must not use up the connections of a listener.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::{Service, service_fn};
use hyper::{Request, Response};
use hyper_util::service::TowerToHyperService;
use swimring_runtime::lock::Lock;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The limit for a client that has not sent a request yet, and for all idle clients while many connections are open.
const SHORT_TIMEOUT: Duration = Duration::from_secs(75);
/// How often an idle connection checks how many connections are open.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// Whether a request is being answered on a connection, and how long the connection has been idle.
#[derive(Clone, Debug)]
pub(crate) struct Usage(Arc<Lock<State>>);

#[derive(Debug)]
struct State {
    is_answering: bool,
    /// Whether at least one request was answered.
    has_answered: bool,
    idle_since: Instant,
}

impl State {
    /// Returns how long the connection may stay open if it stays idle.
    fn left(&self, now: Instant, timeout: Duration, is_crowded: bool) -> Duration {
        let timeout = if self.has_answered && !is_crowded { timeout } else { timeout.min(SHORT_TIMEOUT) };
        let idle = if self.is_answering { Duration::ZERO } else { now - self.idle_since };
        timeout.saturating_sub(idle)
    }
}

impl Usage {
    /// Makes the state of a new connection.
    pub(crate) fn new() -> Self {
        Self(Arc::new(Lock::new(State { is_answering: false, has_answered: false, idle_since: Instant::now() })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Wraps `router` to track when requests are answered.
    pub(crate) fn serve(
        &self,
        router: Router,
    ) -> impl Service<Request<Incoming>, Response = Response<Body>, Error = Infallible, Future: Send> + Send + use<>
    {
        let usage = self.clone();
        let router = TowerToHyperService::new(router);
        service_fn(move |request| {
            usage.lock().is_answering = true;
            let answering = Answering(usage.clone());
            let response = router.call(request);
            async move {
                let response = response.await?;
                Ok(response.map(|body| Body::new(TrackedBody { body, _answering: answering })))
            }
        })
    }

    /// Returns once the connection was idle for `timeout`. Returns sooner if fewer than half of the listener's
    /// `permits` are free.
    pub(crate) async fn expired(&self, timeout: Duration, permits: &Semaphore, permits_max: usize) {
        loop {
            let is_crowded = permits.available_permits() < permits_max / 2;
            let left = self.lock().left(Instant::now(), timeout, is_crowded);
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left.min(CHECK_EVERY)).await;
        }
    }
}

/// Marks a request as being answered until it is dropped.
struct Answering(Usage);

impl Drop for Answering {
    fn drop(&mut self) {
        *self.0.lock() = State { is_answering: false, has_answered: true, idle_since: Instant::now() };
    }
}

/// The body of a response. hyper drops it once it has read all of it.
struct TrackedBody {
    body: Body,
    _answering: Answering,
}

impl hyper::body::Body for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    #[test]
    fn an_idle_connection_stays_open_for_long_unless_many_connections_are_open() {
        let usage = Usage::new();
        let left = |idle: Duration, is_crowded| {
            let state = usage.lock();
            state.left(state.idle_since + idle, S * 620, is_crowded)
        };
        assert_eq!(left(S * 74, false), S, "a client without a request gets the short limit");
        assert_eq!(left(S * 75, false), Duration::ZERO);
        usage.lock().is_answering = true;
        assert_eq!(left(S * 10_000, true), SHORT_TIMEOUT, "a connection is not idle while a request is being answered");
        drop(Answering(usage.clone()));
        assert_eq!(left(S * 600, false), S * 20);
        assert_eq!(left(S * 620, false), Duration::ZERO);
        assert_eq!(left(S * 74, true), S);
        assert_eq!(left(S * 75, true), Duration::ZERO);
    }
}
