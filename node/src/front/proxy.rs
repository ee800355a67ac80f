//! The way of one request: finds its instance, tries another where that is safe, and passes the answer on.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Incoming};
use hyper::header::{ACCEPT, CONNECTION, CONTENT_ENCODING, HeaderValue};
use hyper::http::response;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use smallvec::SmallVec;
use tokio::time::{Instant, sleep, timeout_at};

use super::application::Unavailable;
use super::bodies::{Answer, Upload, Uploaded};
use super::connections::{Lease, Wanted};
use super::endings::{Content, Ending, Events, Messages};
use super::fields::{self, Client, Protocol};
use super::guarded::Progress;
use super::logins::{Logins, continues_login};
use super::pages::{Form, Problem};
use super::routing::Affinity;
use super::visit::Visit;
use super::{Shared, websocket};
use crate::{NodeId, trace};

/// How long a request waits while no instance takes it. One may be starting.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long it waits for the instance with its key or session. That is enough to find out that a node has died.
const BOUND_PATIENCE: Duration = Duration::from_secs(10);
/// The pause before it tries again.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The same for WebSockets and event streams, thousands of which may wait for a full instance.
const LASTING_RETRY_AFTER: Duration = Duration::from_millis(500);

/// Where a request has been, and for how long it has looked for an instance.
struct Search<'a> {
    affinity: Affinity,
    wanted: Wanted,
    /// Set if the request has to use connections that belong to its client.
    logins: Option<&'a Logins>,
    since: Instant,
    passed: SmallVec<[NodeId; 2]>,
}

/// Answers a request of a client.
pub(super) async fn answer(
    shared: Arc<Shared>,
    connection: Arc<(Client, Arc<Progress>)>,
    request: Request<Incoming>,
) -> Response<Answer> {
    let (client, progress) = &*connection;
    let (mut head, body) = request.into_parts();
    let (running, flaw) = progress.begin();
    let version = head.version;
    let is_http1 = version < Version::HTTP_2;
    if !is_http1 {
        progress.note_other_protocol();
    }
    let protocol = Protocol::of(&head, !body.is_end_stream());
    let form = Form::of(protocol, &head.headers);
    let is_get = head.method == Method::GET;
    let upgrade = head.extensions.remove::<OnUpgrade>().filter(|_| protocol == Protocol::WebSocket);
    let mut span = begin_span(&mut head.headers);
    let mut visit = Visit::begin(&shared, client, &head);
    let answered = async {
        flaw.filter(|_| is_http1).map_or(Ok(()), |flaw| Err(Problem::Flawed(flaw)))?;
        fields::prepare_request(&mut head, (protocol, !body.is_end_stream()), client)?;
        visit.admit(&shared)?;
        let (affinity, session) = shared.take_affinity(&mut head).await;
        let logins = progress.logins.applies_to(&head.headers, is_http1).then_some(&progress.logins);
        let request = Request::from_parts(head, Upload::default());
        let (mut response, lease) = forward(&shared, request, (body, !is_http1), (affinity, protocol), logins).await?;
        shared.pin(response.headers_mut(), session, lease.instance.process.node);
        visit.note_instance(&shared, lease.instance.process.node);
        if let Some(span) = &mut span {
            span.describe("swimring.instance", || lease.instance.process.node.to_string());
        }
        pass_on(&shared, (response, lease), (affinity, is_get), upgrade)
    };
    let answered = answered.await;
    let problem = answered.as_ref().err().copied();
    shared.counts.note_outcome(problem);
    let mut response = answered.unwrap_or_else(|problem| problem.answer(form));
    if let Some(span) = &mut span {
        span.describe("http.response.status_code", || response.status().as_str().into());
    }
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        progress.note_other_protocol();
    } else if is_http1 && (problem.is_some_and(Problem::is_of_client) || shared.leaving.is_cancelled()) {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if version == Version::HTTP_10 && response.body().size_hint().exact().is_none() {
        progress.note_close_delimited_answer();
    }
    visit.end_with(&mut response, problem, progress);
    response.body_mut().running = Some(running);
    response
}

/// The span of a request that belongs to a trace. It becomes the parent of the application's.
fn begin_span(headers: &mut hyper::HeaderMap) -> Option<trace::CallSpan> {
    let parent = headers.get_mut("traceparent")?;
    let mut context = Bytes::copy_from_slice(parent.as_bytes());
    let span = trace::of_caller("swimring.front", &mut context);
    if let Ok(own) = HeaderValue::from_maybe_shared(context) {
        *parent = own;
    }
    Some(span)
}

/// Sends a request until an instance answers, or it may have run and must not run again.
async fn forward(
    shared: &Shared,
    mut request: Request<Upload>,
    (body, is_http2): (Incoming, bool),
    (affinity, protocol): (Affinity, Protocol),
    logins: Option<&Logins>,
) -> Result<(Response<Incoming>, Lease), Problem> {
    let is_grpc = protocol == Protocol::Grpc;
    let uploaded = (!body.is_end_stream()).then(|| Upload::attach(&mut request, body, is_grpc, is_http2));
    if !is_grpc {
        Upload::read_ahead(&mut request, &shared.ahead_bytes).await?;
    }
    // A request that may run twice is sent once more if its instance fails, but only if it has no body: that is not kept.
    let mut spare = (uploaded.is_none() && request.method().is_idempotent()).then(|| copy_head(&request));
    let wanted = wanted_for(&request, protocol);
    let place = (wanted == Wanted::Lasting).then(|| Arc::clone(&shared.lasting).try_acquire_owned());
    let place = place.transpose().map_err(|_| Problem::Busy)?;
    let affinity = match (affinity, logins.and_then(Logins::latest)) {
        (Affinity::None, Some(logged_in_at)) => Affinity::Pin { at: logged_in_at, session: None },
        _ => affinity,
    };
    let mut search = Search { affinity, wanted, logins, since: Instant::now(), passed: SmallVec::new() };
    let mut may_have_run = false;
    loop {
        let mut lease =
            search.next(shared).await.map_err(|problem| if may_have_run { Problem::NoAnswer } else { problem })?;
        let mut failed = match in_time(shared, uploaded.as_deref(), lease.send(request)).await? {
            Ok(response) => {
                lease.place = place;
                // The streams of an HTTP/2 connection may belong to several users, so a login there ends with its request.
                if is_http2 && logins.is_some() {
                    lease.is_reusable = continues_login(&response);
                }
                return Ok((response, lease));
            }
            Err(failed) => failed,
        };
        request = match failed.take_message() {
            Some(_) if search.since.elapsed() > BOUND_PATIENCE => {
                return Err(if may_have_run { Problem::NoAnswer } else { Problem::Busy });
            }
            Some(unsent) => unsent,
            None => {
                let Some(again) = spare.take().filter(|_| !is_grpc) else {
                    tracing::debug!(problem = %failed.error(), instance = %lease.instance.process.node, "an instance has not answered");
                    return Err(uploaded
                        .and_then(|uploaded| uploaded.problem.get().copied())
                        .unwrap_or(Problem::NoAnswer));
                };
                may_have_run = true;
                search.since = Instant::now();
                again
            }
        };
        shared.counts.note_retry();
        // The other connections to that instance may be as broken.
        lease.instance.close_shared();
        if search.wanted == Wanted::Any {
            search.wanted = Wanted::New;
        }
    }
}

fn wanted_for(request: &Request<Upload>, protocol: Protocol) -> Wanted {
    let is_event_stream =
        || request.method() == Method::GET && fields::has_element(request.headers(), &ACCEPT, "text/event-stream");
    match protocol {
        Protocol::Grpc => Wanted::Http2,
        Protocol::Http if !is_event_stream() => Wanted::Any,
        Protocol::Http | Protocol::WebSocket => Wanted::Lasting,
    }
}

/// The same request without a body.
fn copy_head(request: &Request<Upload>) -> Request<Upload> {
    let mut copy = Request::new(Upload::default());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    // They have the letter case of the header names.
    *copy.extensions_mut() = request.extensions().clone();
    copy
}

/// Waits for an answer. The time counts from the last piece of the request.
async fn in_time<T>(
    shared: &Shared,
    uploaded: Option<&Uploaded>,
    answer: impl Future<Output = T>,
) -> Result<T, Problem> {
    let mut answer = std::pin::pin!(answer);
    let mut since = Instant::now();
    loop {
        match timeout_at(since + shared.settings.answer_timeout, &mut answer).await {
            Ok(answer) => return Ok(answer),
            Err(_) => {
                since =
                    uploaded.and_then(Uploaded::last_piece).filter(|last| *last > since).ok_or(Problem::LateAnswer)?
            }
        }
    }
}

impl Search<'_> {
    /// A connection to the best instance that takes the request.
    async fn next(&mut self, shared: &Shared) -> Result<Lease, Problem> {
        let mut problem = Problem::NoInstance;
        loop {
            let instances = shared.instances();
            // A node that is still joining does not know where sessions are, and others would not know its pins.
            let knows_members = instances.view.has_joined() || shared.sessions.is_none();
            let may_route = knows_members && shared.node.has_majority();
            let mut patience = PATIENCE;
            if let Some((route, instance)) = instances.choose(self.affinity, &self.passed).filter(|_| may_route) {
                let may_reuse =
                    instances.is_well(route.to) || self.logins.is_some() && instances.keeps_logins(route.to);
                let wanted = if self.wanted == Wanted::Any && !may_reuse { Wanted::New } else { self.wanted };
                let why = match instance.lease(&shared.node, wanted, route.is_bound, self.logins).await {
                    Ok(lease) => return Ok(lease),
                    Err(why) => why,
                };
                if why == Unavailable::Busy {
                    problem = Problem::Busy;
                    patience = BOUND_PATIENCE;
                }
                if (why == Unavailable::Refuses || !route.is_bound) && self.since.elapsed() < BOUND_PATIENCE {
                    self.passed.push(route.to);
                    continue;
                }
            }
            if self.since.elapsed() >= patience {
                return Err(problem);
            }
            self.passed.clear();
            let _waiting = shared.waiting.try_acquire().map_err(|_| problem)?;
            let pause = if self.wanted == Wanted::Lasting { LASTING_RETRY_AFTER } else { RETRY_AFTER };
            Box::pin(sleep(pause)).await;
        }
    }
}

/// Makes the answer of an instance the answer to the client. `upgrade`: the connection of a client that has asked for a WebSocket.
fn pass_on(
    shared: &Shared,
    (response, lease): (Response<Incoming>, Lease),
    (affinity, is_get): (Affinity, bool),
    upgrade: Option<OnUpgrade>,
) -> Result<Response<Answer>, Problem> {
    let (mut head, body) = response.into_parts();
    let at = lease.instance.process.node;
    let drain = shared.settings.drain;
    let is_websocket = fields::has_element(&head.headers, &hyper::header::UPGRADE, "websocket");
    fields::prepare_answer(&mut head.headers, &shared.via)?;
    shared.counts.note_route(lease.instance.is_near());
    let content = body.size_hint().exact().is_none().then(|| content_of(&head, is_get));
    // The client's connection does not end because the application speaks HTTP/1.0.
    head.version = Version::HTTP_11;
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        let (client, application) =
            upgrade.filter(|_| is_websocket).zip(head.extensions.remove::<OnUpgrade>()).ok_or(Problem::NoAnswer)?;
        fields::add_upgrade(&mut head.headers);
        let ending = shared.ending(affinity, at);
        shared.clients.spawn(async move {
            let _running = lease;
            if let (Ok(client), Ok(application)) = tokio::join!(client, application) {
                websocket::pass_on(TokioIo::new(client), TokioIo::new(application), ending, drain).await;
            }
        });
        return Ok(Response::from_parts(head, Answer::default()));
    }
    let ending = content.map(|content| Ending::new(shared.ending(affinity, at), drain, content));
    Ok(Response::from_parts(head, Answer::passed(body, lease, ending)))
}

fn content_of(head: &response::Parts, is_get: bool) -> Content {
    if head.version == Version::HTTP_2 && fields::has_type(&head.headers, "application/grpc") {
        return Content::Grpc(Messages::default());
    }
    // In a compressed stream, the door cannot see where events end. It must not end in the middle, either. Nor must the answer to a
    // `POST`: its client does not connect again, and would take a part for the whole.
    if is_get && fields::has_type(&head.headers, "text/event-stream") && !head.headers.contains_key(CONTENT_ENCODING) {
        return Content::Events(Events::default());
    }
    Content::Other
}
