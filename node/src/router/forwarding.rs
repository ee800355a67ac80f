//! Gets a request to the owner of its key, in an exchange. Tries again for as long as the request has not run.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use futures_util::FutureExt;
use hyper::body::Body as _;
use hyper::header::EXPECT;
use swimring_membership::Backoff;
use swimring_proto::eligibility::Reason;
use swimring_runtime::calls::long_streams::exchanges::{Exchange, NotOpened};
use swimring_runtime::calls::long_streams::messages::{Encoded, MessageWriter, NoMessage};
use swimring_runtime::spawning::spawn;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::application::resume_panic;
use super::bodies::{Incoming, Outgoing};
use super::entry::KeyedRequest;
use super::responses::Answered;
use super::wire::{Head, Part, RequestHead};
use super::{Owned, Wrapped};
use crate::Why;
use crate::forwarder::wire::Refusal;
use crate::proxying::bodies::{Carrier, Download};
use crate::proxying::headers::{Protocol, asks_for_events};
use crate::proxying::pages::Problem;

/// How long a request waits for an owner that takes it. That is enough to detect that a node has died.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// The pauses between attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));

/// Where a request has ended up.
enum Delivery {
    /// Another node has taken it.
    Taken(Exchange),
    /// It was sent, and its owner was lost. It may have run.
    Lost,
    /// Its key has moved to this node.
    Here(Owned),
    /// Its owner needs a tunnel.
    EarlierRelease,
}

impl Wrapped {
    /// If the owner is lost without a response, a request that may run twice goes to the next owner.
    pub(super) async fn forward(&self, request: Box<KeyedRequest>, body: Body) -> Result<Answered, Problem> {
        if let Some(owned) = self.ownership.claim(&request.key) {
            return Ok(self.run_here(*request, body, owned).await);
        }
        let head = &request.head;
        let mut may_run_twice =
            body.is_end_stream() && head.method.is_idempotent() && request.protocol != Protocol::Grpc;
        let permit = asks_for_events(&head.method, &head.headers).then(|| self.lasting_permit()).transpose()?;
        let mut body = Outgoing::new(body);
        // Reading the body would make the server send `100 Continue`, which is up to the handler.
        if !head.headers.contains_key(EXPECT) {
            body.gather_from_server().await;
        }
        let mut delivery = self.deliver(&request, &mut body, may_run_twice).await?;
        let is_repeated = may_run_twice && matches!(delivery, Delivery::Lost);
        if is_repeated {
            may_run_twice = false;
            delivery = self.deliver(&request, &mut body, may_run_twice).await.unwrap_or(Delivery::Lost);
        }
        let mut answered = match delivery {
            Delivery::Taken(exchange) => receive(exchange, body).await?,
            Delivery::Lost => return Err(Problem::NoAnswer),
            Delivery::Here(owned) => return Ok(self.run_here(*request, Body::new(body), owned).await),
            Delivery::EarlierRelease => {
                let tunnelled = Box::pin(self.tunnel(*request, Body::new(body), may_run_twice)).await;
                tunnelled.map_err(|problem| if is_repeated { Problem::NoAnswer } else { problem })?
            }
        };
        if let Some(permit) = permit {
            answered.response = answered.response.map(|body| Body::new(Download::new(body, permit, None)));
        }
        Ok(answered)
    }

    /// Runs a request at this node in the same way as one of another node.
    fn run_here(&self, request: KeyedRequest, body: Body, owned: Owned) -> impl Future<Output = Answered> + use<> {
        let owner = self.ownership.node.id();
        let running = self.application.run(Request::from_parts(request.head, body), &request.context, owned);
        running.map(move |response| Answered { owner, response })
    }

    pub(super) fn lasting_permit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.lasting).try_acquire_owned().map_err(|_| Problem::Busy)
    }

    /// Makes attempts while keys move or connections are made.
    async fn deliver(
        &self,
        request: &KeyedRequest,
        body: &mut Outgoing,
        may_run_twice: bool,
    ) -> Result<Delivery, Problem> {
        let calls = self.ownership.node.host.calls();
        let deadline = Instant::now() + PATIENCE;
        let mut pause = BACKOFF.pause(0);
        loop {
            let opened = timeout_at(deadline, async {
                let at = self.ownership.member_with_shard(&request.key).map_err(NotOpened::Failed)?;
                calls.open_exchange(&self.ownership.service, &request.key, at, may_run_twice).await
            });
            let why = match opened.await.unwrap_or(Err(NotOpened::Failed(Why::Deadline))) {
                Ok(opened) => match opened.begin(first_message(request, body), body.is_last()).await {
                    Ok(exchange) => return Ok(Delivery::Taken(exchange)),
                    Err(NoMessage::Refused(why)) => why.into(),
                    Err(NoMessage::Lost) => return Ok(Delivery::Lost),
                    Err(NoMessage::Malformed) => return Err(Problem::NoAnswer),
                },
                Err(NotOpened::Here) => match self.ownership.claim(&request.key) {
                    Some(owned) => return Ok(Delivery::Here(owned)),
                    None => Refusal::Unconfirmed.into(),
                },
                Err(NotOpened::EarlierRelease) => return Ok(Delivery::EarlierRelease),
                Err(NotOpened::Failed(why)) => why,
            };
            self.check_joined()?;
            let retry_at = Instant::now() + pause;
            if !is_transient(why) {
                return Err(self.on_refusal(why));
            }
            sleep_until(retry_at.min(deadline)).await;
            if retry_at >= deadline {
                return Err(self.on_refusal(why));
            }
            pause = BACKOFF.after(pause);
        }
    }

    /// Fails if this node has not joined its cluster, and requests should no longer wait for that.
    pub(super) fn check_joined(&self) -> Result<(), Problem> {
        let host = &self.ownership.node.host;
        if host.view().has_joined() {
            return Ok(());
        }
        let reason = host.calls().why_not_ready().filter(|reason| match reason {
            Reason::NameLost => true,
            Reason::SeedEmpty | Reason::SeedsUnresolved | Reason::SeedsSilent | Reason::OtherCluster => {
                host.uptime() >= PATIENCE
            }
            _ => false,
        });
        reason.map_or(Ok(()), |reason| Err(Problem::NotReady(reason.text())))
    }

    /// Logs why no owner has taken a request, and returns what the client is told.
    pub(super) fn on_refusal(&self, why: Why) -> Problem {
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
            Why::Refused(Refusal::Invalid) => Problem::LongHead,
            Why::NoOwner | Why::Leaving => Problem::NoInstance,
            _ => Problem::Busy,
        }
    }
}

fn first_message(request: &KeyedRequest, body: &Outgoing) -> Encoded {
    body.message(Part::Request(RequestHead::of(&request.head, body.length(), &request.context)))
}

fn is_transient(why: Why) -> bool {
    matches!(why, Why::NoOwner | Why::Unsent(_) | Why::Refused(Refusal::NotOwner | Refusal::Unconfirmed))
}

/// Waits for the response. Sends the rest of the request's `body` if the owner asks for it.
async fn receive(exchange: Exchange, body: Outgoing) -> Result<Answered, Problem> {
    let Exchange { peer, first: mut message, mut reader, writer, .. } = exchange;
    if !body.is_last() && matches!(Head::decode(&message.head), Some((Part::Continue, _))) {
        // The upload may outlast the response.
        spawn(upload(body, writer));
        message = reader.read().await.map_err(|_| Problem::NoAnswer)?;
    }
    match Head::decode(&message.head) {
        Some((Part::Response(head), end)) => {
            let body = Body::new(Incoming::new(message.data, end, head.length, reader));
            let response = head.to_response(&message.head, body).ok_or(Problem::NoAnswer)?;
            Ok(Answered { owner: peer, response })
        }
        Some((Part::Panicked(message), _)) => Err(resume_panic(message)),
        _ => Err(Problem::NoAnswer),
    }
}

/// Ends once the body has arrived, or its handler has dropped it.
async fn upload(mut body: Outgoing, mut writer: MessageWriter) {
    let mut over = pin!(writer.over());
    tokio::select! {
        biased;
        () = &mut over => {}
        _ = body.send_rest(&mut writer) => over.await,
    }
}

impl Carrier for OwnedSemaphorePermit {
    fn give_back(self) {}
}
