//! A tunnel at the node that has accepted its request. No byte of the request is sent before the owner has agreed.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use swimring_membership::Formats;
use swimring_runtime::spawning::spawn;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, timeout_at};

use super::heads::{self, ClientSocket};
use super::serving::{CROWDED, READY};
use crate::proxying::bodies::{Carrier, Download, Upload};
use crate::proxying::early_answers::ReadToEnd;
use crate::proxying::headers::{Protocol, asks_for_events, clean_response};
use crate::proxying::pages::Problem;
use crate::proxying::sender::Sender;
use crate::proxying::websocket;
use crate::router::Wrapped;
use crate::router::application::resume_panic;
use crate::router::bodies::Withheld;
use crate::router::context::RequestContext;
use crate::router::entry::KeyedRequest;
use crate::router::forwarding::PATIENCE;
use crate::router::responses::Answered;
use crate::streaming::StreamIo;
use crate::{NodeId, StreamRequest, Why};

/// The pause after an owner has accepted a stream, and then not taken its request.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The response of an owner, with the connection that carries its body.
struct Forwarded {
    response: Response<Incoming>,
    connection: Connection,
}

impl Forwarded {
    fn into_answer(self) -> Answered {
        let Self { response, connection } = self;
        Answered {
            owner: connection.owner,
            response: response.map(|body| Body::new(Download::new(body, connection, None))),
        }
    }
}

/// The HTTP connection of one request. Dropping it cancels the request.
struct Connection {
    owner: NodeId,
    /// `None` once the response is complete.
    sender: Option<Sender<Body>>,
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
    /// Sends a request to an owner of 0.1.3.
    pub(in crate::router) async fn tunnel(
        &self,
        request: KeyedRequest,
        body: Body,
        may_run_twice: bool,
    ) -> Result<Answered, Problem> {
        let is_head = request.head.method == Method::HEAD;
        let mut answered = self.send_or_repeat(request, body, may_run_twice).await?.into_answer();
        if is_head {
            // axum would take an empty body for the length of a response that has none.
            *answered.response.body_mut() = Body::new(Withheld::UNKNOWN);
        }
        Ok(answered)
    }

    /// Asks the owner for a WebSocket, and relays it until its key moves.
    pub(in crate::router) async fn tunnel_websocket(
        &self,
        request: KeyedRequest,
        client: ClientSocket,
    ) -> Result<Answered, Problem> {
        let permit = self.lasting_permit()?;
        let key = request.key.clone();
        let Forwarded { response, connection } = self.send_or_repeat(request, Body::empty(), true).await?;
        let (mut head, body) = response.into_parts();
        if head.status != StatusCode::SWITCHING_PROTOCOLS {
            client.check_refusal(&head)?;
            return Ok(Forwarded { response: Response::from_parts(head, body), connection }.into_answer());
        }
        let handler = head.extensions.remove::<OnUpgrade>().ok_or(Problem::NoAnswer)?;
        client.accept(&mut head);
        let owner = connection.owner;
        let ending = self.ending(key, owner);
        let drain = self.drain;
        spawn(async move {
            let _open = (connection, permit);
            if let (Ok(client), Ok(handler)) = tokio::join!(client.upgrade, handler) {
                websocket::relay(TokioIo::new(client), TokioIo::new(handler), ending, drain).await;
            }
        });
        Ok(Answered { owner, response: Response::from_parts(head, Body::empty()) })
    }

    /// If the owner is lost without a response, a request that may run twice goes to the next owner.
    async fn send_or_repeat(
        &self,
        request: KeyedRequest,
        body: Body,
        may_run_twice: bool,
    ) -> Result<Forwarded, Problem> {
        let KeyedRequest { key, protocol, mut head, context } = request;
        heads::prepare(&mut head, protocol, !body.is_end_stream());
        let mut request = Request::from_parts(head, Upload::default());
        // As at this node, only the application's layers limit how long a body may pause. They may also have replaced the body, so it
        // is not checked like one of HTTP/2.
        let uploaded = (!body.is_end_stream()).then(|| Upload::attach(&mut request, body, true, false));
        let spare = Upload::spare(&request, protocol).filter(|_| may_run_twice);
        let is_lasting = protocol == Protocol::WebSocket || asks_for_events(request.method(), request.headers());
        let problem = match self.send(&key, &context, request, is_lasting).await {
            Ok(forwarded) => return Ok(forwarded),
            Err(problem) => problem,
        };
        if problem.may_have_run()
            && let Some(spare) = spare
        {
            return self.send(&key, &context, spare, is_lasting).await.map_err(|_| problem);
        }
        let body_problem = uploaded.and_then(|uploaded| uploaded.problem.get().copied());
        Err(body_problem.unwrap_or(problem))
    }

    async fn send(
        &self,
        key: &Bytes,
        context: &RequestContext,
        mut request: Request<Upload<Body>>,
        is_lasting: bool,
    ) -> Result<Forwarded, Problem> {
        let Agreed { owner, io } = self.open(key, is_lasting).await?;
        let formats = self.ownership.node.view().member(owner).map(|member| member.record.formats());
        if formats.is_none_or(|formats| formats.contains(Formats::EXCHANGES)) {
            heads::pack_context(context, request.headers_mut());
        } else {
            heads::pack_client(context, request.headers_mut());
        }
        let is_http2 = request.version() == Version::HTTP_2;
        let sender = Sender::handshake(Box::new(ReadToEnd::new(io)), is_http2).await.map_err(|_| Problem::Busy)?;
        let mut connection = Connection { owner, sender: None };
        let sent = connection.sender.insert(sender).send(request).await;
        match sent {
            Ok(mut response) => {
                if let Some(message) = response.headers().get(heads::PANIC) {
                    return Err(resume_panic(&String::from_utf8_lossy(&heads::unescape(message))));
                }
                clean_response(response.headers_mut())?;
                *response.version_mut() = Version::HTTP_11;
                Ok(Forwarded { response, connection })
            }
            Err(failed) if failed.message().is_some() => Err(Problem::Busy),
            Err(failed) => {
                tracing::debug!(problem = %failed.error(), %owner, "the owner of a key has not answered a request");
                Err(Problem::NoAnswer)
            }
        }
    }

    /// Opens streams until an owner agrees. `is_lasting` is set for a WebSocket or an event stream.
    async fn open(&self, key: &Bytes, is_lasting: bool) -> Result<Agreed, Problem> {
        self.check_joined()?;
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            // This node decides when its requests end. A stream also ends when one of the two nodes does.
            let request = StreamRequest::new(self.ownership.service.clone(), key.clone())
                .timeout(deadline - Instant::now())
                .idle_timeout(Duration::MAX)
                .drain(Duration::MAX);
            let opened = match self.ownership.member_with_shard(key) {
                Ok(at) => self.ownership.node.open_stream(at.into_iter().fold(request, StreamRequest::at)).await,
                Err(_) => Err(Why::Gone),
            };
            if matches!(opened, Err(Why::Gone)) {
                sleep(RETRY_AFTER).await;
                continue;
            }
            let stream = opened.map_err(|why| self.on_refusal(why))?;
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
}
