//! Sends a request to the owner of its key, on a long stream of its own. No byte of it is sent before the owner has agreed.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use hyper::http::request::Parts;
use hyper::{Request, Response, Version};
use swimring_runtime::calls::NotReady;
use tokio::io::AsyncReadExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout_at};

use super::serving::{CROWDED, READY};
use super::{Wrapped, heads};
use crate::forwarder::wire::Refusal;
use crate::proxying::bodies::{Carrier, Upload};
use crate::proxying::early_answers::ReadToEnd;
use crate::proxying::headers::{Protocol, asks_for_events};
use crate::proxying::pages::Problem;
use crate::proxying::sender::Sender;
use crate::streaming::StreamIo;
use crate::{NodeId, StreamRequest, Why};

/// How long a request waits for an owner that takes it. That is enough to detect that a node has died.
const PATIENCE: Duration = Duration::from_secs(10);
/// The pause after an owner has accepted a stream, and then not taken its request.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The response of an owner, with the connection that carries its body.
pub(super) struct Forwarded {
    pub(super) response: Response<Incoming>,
    pub(super) connection: Connection,
}

/// The HTTP connection of one request. Dropping it cancels the request.
pub(super) struct Connection {
    pub(super) owner: NodeId,
    /// `None` once the response is complete.
    sender: Option<Sender<Body>>,
    _lasting_permit: Option<OwnedSemaphorePermit>,
}

impl Carrier for Connection {
    /// hyper closes the connection once it has sent the rest of the request.
    fn give_back(mut self) {
        self.sender = None;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(sender) = self.sender.take() {
            sender.abort();
        }
    }
}

/// A stream whose owner waits for the request.
struct Agreed {
    owner: NodeId,
    io: StreamIo,
}

impl Wrapped {
    /// Sends a request to the owner of `key`. If that fails without a response, a request that may run twice goes to the next owner.
    pub(super) async fn forward(
        &self,
        key: &Bytes,
        protocol: Protocol,
        mut head: Parts,
        body: Body,
    ) -> Result<Forwarded, Problem> {
        heads::pack_client(&mut head);
        let mut request = Request::from_parts(head, Upload::default());
        // As at this node, only the application's layers limit how long a body may pause. They may also have replaced the body, so it
        // is not checked like one of HTTP/2.
        let uploaded = (!body.is_end_stream()).then(|| Upload::attach(&mut request, body, true, false));
        let spare = Upload::spare(&request, protocol);
        let is_lasting = protocol == Protocol::WebSocket || asks_for_events(&request);
        let problem = match self.send(key, request, is_lasting).await {
            Ok(forwarded) => return Ok(forwarded),
            Err(problem) => problem,
        };
        if problem.may_have_run()
            && let Some(spare) = spare
        {
            return self.send(key, spare, is_lasting).await.map_err(|_| problem);
        }
        let body_problem = uploaded.and_then(|uploaded| uploaded.problem.get().copied());
        Err(body_problem.unwrap_or(problem))
    }

    async fn send(&self, key: &Bytes, request: Request<Upload<Body>>, is_lasting: bool) -> Result<Forwarded, Problem> {
        let lasting_permit = is_lasting.then(|| Arc::clone(&self.lasting).try_acquire_owned());
        let lasting_permit = lasting_permit.transpose().map_err(|_| Problem::Busy)?;
        let Agreed { owner, io } = self.open(key, is_lasting).await?;
        let is_http2 = request.version() == Version::HTTP_2;
        let sender = Sender::handshake(ReadToEnd::new(io), is_http2).await.map_err(|_| Problem::Busy)?;
        let mut connection = Connection { owner, sender: None, _lasting_permit: lasting_permit };
        let sent = connection.sender.insert(sender).send(request).await;
        match sent {
            Ok(response) => Ok(Forwarded { response, connection }),
            Err(failed) if failed.message().is_some() => Err(Problem::Busy),
            Err(failed) => {
                tracing::debug!(problem = %failed.error(), %owner, "the owner of a key has not answered a request");
                Err(Problem::NoAnswer)
            }
        }
    }

    /// Opens streams until an owner agrees. `is_lasting` is set for a WebSocket or an event stream.
    async fn open(&self, key: &Bytes, is_lasting: bool) -> Result<Agreed, Problem> {
        if let Some(reason) = self.failed_join() {
            return Err(Problem::NotReady(reason.text()));
        }
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            // This node decides when its requests end. A stream also ends when one of the two nodes does.
            let request = StreamRequest::new(self.ownership.service.clone(), key.clone())
                .timeout(deadline - Instant::now())
                .idle_timeout(Duration::MAX)
                .drain(Duration::MAX);
            let stream = self.ownership.node.open_stream(request).await.map_err(|why| self.on_refusal(why))?;
            let owner = stream.peer;
            let mut io = stream.into_io();
            match timeout_at(deadline, io.read_u8()).await {
                Ok(Ok(CROWDED)) if is_lasting => break,
                Ok(Ok(READY | CROWDED)) => return Ok(Agreed { owner, io }),
                _ => sleep(RETRY_AFTER).await,
            }
        }
        Err(Problem::Busy)
    }

    /// Why this node has not joined its cluster, if requests should no longer wait for that.
    fn failed_join(&self) -> Option<NotReady> {
        let host = &self.ownership.node.host;
        if host.view().has_joined() {
            return None;
        }
        host.calls().why_not_ready().filter(|reason| match reason {
            NotReady::NameLost => true,
            NotReady::SeedsUnresolved | NotReady::SeedsSilent | NotReady::OtherCluster => host.uptime() >= PATIENCE,
            _ => false,
        })
    }

    /// Logs why no stream was opened, and returns what the client is told.
    fn on_refusal(&self, why: Why) -> Problem {
        let service = &self.ownership.service;
        tracing::debug!(service, ?why, "no owner has taken a request");
        if let Some(reason) = self.ownership.node.host.calls().cause_of(why) {
            return Problem::NotReady(reason.text());
        }
        match why {
            Why::Refused(Refusal::NoService) => {
                self.missing_service.call_once(|| {
                    tracing::warn!(
                        service,
                        "requests fail for lack of their service: register it with `Builder::http_service`"
                    );
                });
                Problem::NoInstance
            }
            Why::NoOwner | Why::Leaving => Problem::NoInstance,
            _ => Problem::Busy,
        }
    }
}
