//! Proxies one request: finds its instance, retries where that is safe, and relays the response.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use smallvec::SmallVec;
use tokio::time::{Instant, sleep, timeout_at};

use super::Shared;
use super::application::Unavailable;
use super::connections::{ConnectionKind, Lease};
use super::guarded::ConnectionState;
use super::headers::{self, Client};
use super::instances::Instances;
use super::logins::{Logins, continues_login};
use super::response_body::ResponseBody;
use super::routing::{Affinity, Route};
use super::visit::Visit;
use crate::proxying::bodies::{Upload, UploadStatus};
use crate::proxying::endings::{Content, Ending};
use crate::proxying::headers::{Protocol, add_upgrade, asks_for_events, has_element};
use crate::proxying::pages::{ErrorFormat, Problem};
use crate::proxying::websocket;
use crate::{NodeId, trace};

/// How long a request waits while no instance takes it. One may be starting.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a request waits for the instance with its key or session. That is enough to detect that a node has died.
const BOUND_PATIENCE: Duration = Duration::from_secs(10);
/// The pause between two searches for an instance.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The same for WebSockets and event streams, thousands of which may wait for a full instance.
const LASTING_RETRY_AFTER: Duration = Duration::from_millis(500);

/// What all requests of one client connection share.
pub(super) struct ClientConnection {
    pub(super) client: Client,
    pub(super) state: Arc<ConnectionState>,
}

/// The facts about a request that decide where and how it is sent.
#[derive(Copy, Clone)]
struct Delivery<'a> {
    affinity: Affinity,
    protocol: Protocol,
    /// Whether the client speaks HTTP/2.
    is_http2: bool,
    /// Set if the request has to use connections that belong to its client.
    logins: Option<&'a Logins>,
}

/// The response of an instance, with the connection that carries its body.
struct Upstream {
    response: Response<Incoming>,
    lease: Lease,
}

/// The search for an instance that takes one request.
struct Search<'a> {
    affinity: Affinity,
    kind: ConnectionKind,
    /// Set if the request has to use connections that belong to its client.
    logins: Option<&'a Logins>,
    since: Instant,
    /// The instances that were unavailable in this round.
    tried: SmallVec<[NodeId; 2]>,
}

/// Answers a request of a client.
pub(super) async fn answer(
    shared: Arc<Shared>,
    connection: Arc<ClientConnection>,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    let ClientConnection { client, state } = &*connection;
    let (mut head, body) = request.into_parts();
    let (running, flaw) = state.begin_request();
    let version = head.version;
    let is_http1 = version < Version::HTTP_2;
    if !is_http1 {
        state.note_other_protocol();
    }
    let has_body = !body.is_end_stream();
    let protocol = Protocol::of(&head, has_body);
    let format = ErrorFormat::of(protocol, &head.headers);
    let is_get = head.method == Method::GET;
    let upgrade = head.extensions.remove::<OnUpgrade>();
    let websocket = if protocol == Protocol::WebSocket { upgrade } else { None };
    let mut span = begin_span(&mut head.headers);
    let mut visit = Visit::begin(&shared, client, &head);

    let proxied = async {
        if is_http1 && let Some(flaw) = flaw {
            return Err(flaw.into());
        }
        headers::prepare_request(&mut head, protocol, has_body, client)?;
        visit.admit(&shared)?;
        let (affinity, session) = shared.take_affinity(&mut head).await;
        shared.count_load(&head, affinity);
        let logins = state.logins.applies_to(&head.headers, is_http1).then_some(&state.logins);
        let delivery = Delivery { affinity, protocol, is_http2: !is_http1, logins };
        let mut upstream = forward(&shared, Request::from_parts(head, Upload::default()), body, delivery).await?;
        let instance = upstream.lease.instance.process.node;
        shared.pin(upstream.response.headers_mut(), session, instance);
        visit.note_instance(&shared, instance);
        if let Some(span) = &mut span {
            span.describe("swimring.instance", || instance.to_string());
        }
        relay(&shared, upstream, affinity, is_get, websocket)
    }
    .await;

    let problem = proxied.as_ref().err().copied();
    shared.counts.note_outcome(problem);
    let mut response = proxied.unwrap_or_else(|problem| problem.response(format));
    if let Some(span) = &mut span {
        span.describe("http.response.status_code", || response.status().as_str().into());
    }
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        state.note_other_protocol();
    } else if is_http1 && (problem.is_some_and(Problem::is_client_fault) || shared.leaving.is_cancelled()) {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if version == Version::HTTP_10 && response.body().size_hint().exact().is_none() {
        state.note_close_delimited_response();
    }
    visit.end_with(&mut response, problem, state);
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
    body: Incoming,
    delivery: Delivery<'_>,
) -> Result<Upstream, Problem> {
    let Delivery { affinity, protocol, is_http2, logins } = delivery;
    let is_grpc = protocol == Protocol::Grpc;
    let uploaded = (!body.is_end_stream()).then(|| Upload::attach(&mut request, body, is_grpc, is_http2));
    if !is_grpc {
        Upload::read_ahead(&mut request, &shared.ahead_bytes).await?;
    }
    let mut spare = Upload::spare(&request, protocol);
    let kind = connection_kind(&request, protocol);
    let lasting_permit = match kind {
        ConnectionKind::Lasting => Some(Arc::clone(&shared.lasting).try_acquire_owned().map_err(|_| Problem::Busy)?),
        _ => None,
    };
    let affinity = match (affinity, logins.and_then(Logins::latest)) {
        (Affinity::None, Some(logged_in_at)) => Affinity::Pin { at: logged_in_at, session: None },
        _ => affinity,
    };
    let mut search = Search { affinity, kind, logins, since: Instant::now(), tried: SmallVec::new() };
    let mut may_have_run = false;
    loop {
        let mut lease =
            search.next(shared).await.map_err(|problem| if may_have_run { Problem::NoAnswer } else { problem })?;
        let mut failed = match in_time(shared, uploaded.as_deref(), lease.send(request)).await? {
            Ok(response) => {
                lease.lasting_permit = lasting_permit;
                // The streams of an HTTP/2 connection may belong to several users, so a login there ends with its request.
                if is_http2 && logins.is_some() {
                    lease.is_reusable = continues_login(&response);
                }
                return Ok(Upstream { response, lease });
            }
            Err(failed) => failed,
        };
        request = match failed.take_message() {
            Some(_) if search.since.elapsed() > BOUND_PATIENCE => {
                return Err(if may_have_run { Problem::NoAnswer } else { Problem::Busy });
            }
            Some(unsent) => unsent,
            None => {
                let Some(again) = spare.take() else {
                    tracing::debug!(problem = %failed.error(), instance = %lease.instance.process.node, "an instance has not answered");
                    let body_problem = uploaded.and_then(|uploaded| uploaded.problem.get().copied());
                    return Err(body_problem.unwrap_or(Problem::NoAnswer));
                };
                may_have_run = true;
                search.since = Instant::now();
                again
            }
        };
        shared.counts.note_retry();
        // The other connections to that instance may be broken too.
        lease.instance.close_shared();
        if search.kind == ConnectionKind::Any {
            search.kind = ConnectionKind::New;
        }
    }
}

fn connection_kind(request: &Request<Upload>, protocol: Protocol) -> ConnectionKind {
    match protocol {
        Protocol::Grpc => ConnectionKind::Http2,
        Protocol::Http if !asks_for_events(request.method(), request.headers()) => ConnectionKind::Any,
        Protocol::Http | Protocol::WebSocket => ConnectionKind::Lasting,
    }
}

/// Waits for a response. The timeout restarts with each piece of the request's body.
async fn in_time<T>(
    shared: &Shared,
    uploaded: Option<&UploadStatus>,
    response: impl Future<Output = T>,
) -> Result<T, Problem> {
    let mut response = std::pin::pin!(response);
    let mut since = Instant::now();
    loop {
        if let Ok(response) = timeout_at(since + shared.settings.answer_timeout, &mut response).await {
            return Ok(response);
        }
        match uploaded.and_then(UploadStatus::last_piece) {
            Some(last) if last > since => since = last,
            _ => return Err(Problem::LateAnswer),
        }
    }
}

impl Search<'_> {
    /// A connection to the best instance that takes the request.
    async fn next(&mut self, shared: &Shared) -> Result<Lease, Problem> {
        let mut problem = Problem::NoInstance;
        loop {
            let instances = shared.instances();
            // A node that is still joining does not know where sessions are, and the members would not know its pins.
            let knows_members = instances.view.has_joined() || shared.sessions.is_none();
            let is_held = matches!(self.affinity, Affinity::Key(_)) && !shared.node.has_lease(&instances.view);
            let may_route = knows_members && shared.node.has_majority() && !instances.view.lacks_majority() && !is_held;
            let mut patience = if instances.view.awaits_rivals() || is_held { BOUND_PATIENCE } else { PATIENCE };
            if may_route && let Some((route, instance)) = instances.choose(self.affinity, &self.tried) {
                let may_reuse =
                    instances.is_healthy(route.to) || self.logins.is_some() && instances.keeps_logins(route.to);
                let kind = if self.kind == ConnectionKind::Any && !may_reuse { ConnectionKind::New } else { self.kind };
                let why = match instance.lease(&shared.node, kind, route.is_bound, self.logins).await {
                    Ok(_) if self.has_key_moved(shared, &instances, route) => continue,
                    Ok(lease) => return Ok(lease),
                    Err(why) => why,
                };
                if why == Unavailable::Busy {
                    problem = Problem::Busy;
                    patience = BOUND_PATIENCE;
                }
                if (why == Unavailable::Refuses || !route.is_bound) && self.since.elapsed() < BOUND_PATIENCE {
                    self.tried.push(route.to);
                    continue;
                }
            }
            if self.since.elapsed() >= patience {
                return Err(problem);
            }
            self.tried.clear();
            let _waiting = shared.waiting.try_acquire().map_err(|_| problem)?;
            let pause = if self.kind == ConnectionKind::Lasting { LASTING_RETRY_AFTER } else { RETRY_AFTER };
            Box::pin(sleep(pause)).await;
        }
    }

    /// Whether the key has left the instance that was chosen among `before`. Connecting can take long, and can even
    /// end at a later process of that member.
    fn has_key_moved(&self, shared: &Shared, before: &Arc<Instances>, chosen: Route) -> bool {
        if !matches!(self.affinity, Affinity::Key(_)) {
            return false;
        }
        let present = shared.instances();
        let is_outdated = !Arc::ptr_eq(&present, before);
        is_outdated && present.choose(self.affinity, &self.tried).is_none_or(|(route, _)| route != chosen)
    }
}

/// Turns the response of an instance into the response to the client. `websocket` is set if the client has asked for one.
fn relay(
    shared: &Shared,
    upstream: Upstream,
    affinity: Affinity,
    is_get: bool,
    websocket: Option<OnUpgrade>,
) -> Result<Response<ResponseBody>, Problem> {
    let Upstream { response, lease } = upstream;
    let (mut head, body) = response.into_parts();
    let at = lease.instance.process.node;
    let drain = shared.settings.drain;
    let is_websocket = has_element(&head.headers, &hyper::header::UPGRADE, "websocket");
    headers::prepare_response(&mut head.headers, &shared.via)?;
    shared.counts.note_route(lease.instance.is_near());
    let content = body.size_hint().exact().is_none().then(|| Content::of(&head, is_get));
    // The client's connection does not end because the application speaks HTTP/1.0.
    head.version = Version::HTTP_11;
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        if !is_websocket {
            return Err(Problem::NoAnswer);
        }
        let client = websocket.ok_or(Problem::NoAnswer)?;
        let application = head.extensions.remove::<OnUpgrade>().ok_or(Problem::NoAnswer)?;
        add_upgrade(&mut head.headers);
        let ending = shared.ending(affinity, at);
        shared.clients.spawn(async move {
            let _running = lease;
            if let (Ok(client), Ok(application)) = tokio::join!(client, application) {
                websocket::relay(TokioIo::new(client), TokioIo::new(application), ending, drain).await;
            }
        });
        return Ok(Response::from_parts(head, ResponseBody::default()));
    }
    let ending = content.map(|content| Ending::new(shared.ending(affinity, at), drain, content));
    Ok(Response::from_parts(head, ResponseBody::relayed(body, lease, ending)))
}
