//! The key-value service over HTTP. Clients can ask any node; the owner of the key handles the call.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use bytes::Bytes;
use http_body_util::BodyExt;
use percent_encoding::percent_decode_str;
use swimring_forwarder::wire::{CONTEXT_BYTES_MAX, Refusal};
use swimring_forwarder::{Outcome, Unsent, Why};
use swimring_membership::NodeId;
use swimring_runtime::calls::CallResponse;
use swimring_runtime::telemetry::metrics;
use swimring_values::kv::{FULL, MAY_BE_MISSING, get_within, needed_bytes};
use swimring_values::store::Store;
use swimring_values::store::pool::{Permit, Pool, SHORT_INPUT_BYTES, SHORT_REPLY_BYTES, Stage, WAIT_MAX};
use swimring_values::store::turns::{self, NoMemory};
use tokio::time::Instant;

use self::bodies::{NotReceived, is_far_too_long};
use super::kv::{ABSENT, Command, MISROUTED, MOVED, SERVICE};
use crate::{CallRequest, Swimring};

mod bodies;

/// Most bytes of a value.
pub const VALUE_BYTES_MAX: usize = 16 * 1_024 * 1_024 - 1_024;

/// Where the value begins in the response to a get: after the first byte and the number of writes.
const VALUE_AT: usize = 5;

/// The methods that `/kv/KEY` accepts.
const METHODS: &str = "GET, HEAD, PUT, DELETE";
/// Timeout for reading and discarding the body of a refused request.
const SKIP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct Http {
    node: Swimring,
    /// For a node without a store.
    own_pool: Pool,
}

impl Http {
    fn permit(&self, stage: Stage) -> Permit {
        match self.node.values.store() {
            Some(store) => store.client_memory().pool.permit(stage),
            None => self.own_pool.permit(stage),
        }
    }

    async fn write(&self, target: &Target, command: &Command, value: Vec<u8>) -> Result<CallResponse, NoMemory> {
        let running = self.permit(Stage::Running);
        let mut _turn = None;
        if value.len() > SHORT_INPUT_BYTES {
            _turn = turns::reserve_to_run(&running, self.node.values.store(), value.len()).await?;
        }
        let body = command.encode(&value);
        drop(value);
        Ok(self.node.call(target.call(body)).await)
    }

    /// The owner names the length of a long value, and sends it once `permit` has its memory. `None`: that did not come in time.
    async fn read(&self, target: &Target, permit: &Permit) -> Option<CallResponse> {
        let give_up = Instant::now() + WAIT_MAX;
        let mut allowance = SHORT_REPLY_BYTES;
        loop {
            let turn = turns::take_if_needed(self.node.values.store(), allowance).await.ok()?;
            let response = self.node.call(target.call(get_within(allowance)).idempotent()).await;
            drop(turn);
            let Outcome::Ok(body) = &response.outcome else { return Some(response) };
            let Some(needed) = needed_bytes(body) else { return Some(response) };
            allowance = allowance.max(needed);
            let wait_max = give_up.checked_duration_since(Instant::now())?;
            if !permit.reserve_within(allowance, wait_max).await {
                return None;
            }
        }
    }
}

/// What all calls for one request have in common.
struct Target {
    key: Bytes,
    trace: Option<Bytes>,
}

impl Target {
    fn new(key: Vec<u8>, headers: &HeaderMap) -> Self {
        let trace = headers.get("traceparent").filter(|trace| trace.len() <= CONTEXT_BYTES_MAX);
        Self { key: key.into(), trace: trace.map(|trace| Bytes::copy_from_slice(trace.as_bytes())) }
    }

    fn call(&self, body: Bytes) -> CallRequest {
        let call = CallRequest::new(SERVICE, self.key.clone(), body);
        match &self.trace {
            Some(trace) => call.context(trace.clone()),
            None => call,
        }
    }
}

/// Serves `PUT`, `GET`, `HEAD` and `DELETE` of `/kv/KEY`, with a percent-encoded key.
pub fn router(node: Swimring) -> Router {
    Router::new()
        .route("/kv/{*key}", any(serve))
        .route("/kv/", any(serve))
        .with_state(Http { node, own_pool: Pool::default() })
}

async fn serve(State(service): State<Http>, request: Request) -> Response {
    let (parts, mut body) = request.into_parts();
    if parts.uri.query().is_some() {
        return refuse(None, no_query(), &parts.headers, body).await;
    }
    let Some(key) = key_of(&parts.uri) else {
        return refuse(None, bad_key(), &parts.headers, body).await;
    };
    let owner = owner_of(&service.node, &key);
    let command = match command_of(&parts.method, &parts.headers) {
        Ok(command) => command,
        Err(refusal) => return refuse(owner, *refusal, &parts.headers, body).await,
    };
    let commands = service.permit(Stage::Commands);
    // The body of a get or a delete is not read.
    let received = match command {
        Command::Put { .. } => bodies::receive(&mut body, &commands).await,
        _ => Ok(Vec::new()),
    };
    let value = match received {
        Ok(value) => value,
        Err(problem @ NotReceived::TooSlow) => return refusal_response(owner, not_received(problem)),
        Err(problem) => {
            drop(commands);
            return refuse(owner, not_received(problem), &parts.headers, body).await;
        }
    };
    if service.node.values.store().is_some_and(Store::is_awaiting_nodes) {
        let text = "nothing was done: the cluster waits for nodes with saved values\n";
        return refusal_response(
            None,
            (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], text).into_response(),
        );
    }
    let target = Target::new(key, &parts.headers);
    let replies = service.permit(Stage::Replies);
    let result = match command {
        Command::Get => service.read(&target, &replies).await.ok_or(NoMemory::Busy),
        _ => service.write(&target, &command, value).await,
    };
    let result = match result {
        Ok(result) => result,
        Err(NoMemory::Busy) => return refusal_response(owner, busy()),
        Err(NoMemory::TooLong) => return refusal_response(owner, too_long_for_budget()),
    };
    let mut response = respond(&command, &result, replies);
    let owner = result.owner.and_then(|id| name_of(&service.node, id));
    set_headers(owner, &result, response.headers_mut());
    response
}

/// Headers that make a write conditional or partial. The store supports neither, so it must not report such a write as
/// done.
const CONDITIONS: [HeaderName; 4] =
    [header::IF_MATCH, header::IF_NONE_MATCH, header::IF_UNMODIFIED_SINCE, header::CONTENT_RANGE];

fn command_of(method: &Method, headers: &HeaderMap) -> Result<Command, Box<Response>> {
    if let Some(condition) = CONDITIONS.iter().find(|name| !method.is_safe() && headers.contains_key(*name)) {
        metrics::http_refused("condition");
        let text = format!("nothing was done: {condition} is not supported\n");
        return Err(Box::new((StatusCode::BAD_REQUEST, text).into_response()));
    }
    match *method {
        Method::PUT => ttl_of(headers).map(|ttl_s| Command::Put { ttl_s }).map_err(|problem| {
            metrics::http_refused("ttl");
            Box::new((StatusCode::BAD_REQUEST, problem).into_response())
        }),
        // HEAD is handled like GET; hyper omits the body.
        Method::GET | Method::HEAD => Ok(Command::Get),
        Method::DELETE => Ok(Command::Delete),
        _ => {
            metrics::http_refused("method");
            Err(Box::new((StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, METHODS)]).into_response()))
        }
    }
}

/// Responds to a request that is refused.
async fn refuse(owner: Option<String>, refusal: Response, headers: &HeaderMap, body: Body) -> Response {
    // Reading the body of a client that sent `Expect: 100-continue` would tell it to send the body.
    if !is_far_too_long(&body) && !headers.contains_key(header::EXPECT) {
        skip(body).await;
    }
    refusal_response(owner, refusal)
}

/// Adds the headers of a response for which no owner was called.
fn refusal_response(owner: Option<String>, mut response: Response) -> Response {
    set_owner_headers(response.headers_mut(), owner, 0, 0);
    response
}

fn name_of(node: &Swimring, id: NodeId) -> Option<String> {
    node.view().member(id).map(|member| member.record.profile().name.to_string())
}

fn owner_of(node: &Swimring, key: &[u8]) -> Option<String> {
    node.host.owner_of_value(key).ok().and_then(|id| name_of(node, id))
}

pub(crate) fn bad_key() -> Response {
    metrics::http_refused("key");
    (StatusCode::BAD_REQUEST, "a key has 1 to 1,024 bytes, percent-encoded (% itself is %25)\n").into_response()
}

/// Refuses a query. Keys that differ only after an unencoded `?` would otherwise be the same key.
fn no_query() -> Response {
    metrics::http_refused("query");
    let text = "nothing was done: /kv/KEY takes no query; write a ? in a key as %3F\n";
    (StatusCode::BAD_REQUEST, text).into_response()
}

fn not_received(problem: NotReceived) -> Response {
    let (reason, status, text) = match problem {
        NotReceived::NoMemory => return busy(),
        NotReceived::TooLong => {
            ("body_too_long", StatusCode::PAYLOAD_TOO_LARGE, format!("a value has at most {VALUE_BYTES_MAX} bytes\n"))
        }
        NotReceived::TooSlow => ("body_too_slow", StatusCode::REQUEST_TIMEOUT, "the body took too long\n".into()),
        NotReceived::CutOff(cause) => {
            ("body_cut_off", StatusCode::BAD_REQUEST, format!("the body ended early: {cause}\n"))
        }
    };
    metrics::http_refused(reason);
    (status, text).into_response()
}

/// Reads and discards the rest of a body, within limits: many clients read no response before they have sent
/// everything.
async fn skip(mut body: Body) {
    let skipping = async {
        let mut skipped = 0;
        while skipped < VALUE_BYTES_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            skipped += frame.data_ref().map_or(0, Bytes::len);
        }
    };
    _ = tokio::time::timeout(SKIP_TIMEOUT, skipping).await;
}

fn busy() -> Response {
    metrics::http_refused("busy");
    let text = "too many request bodies and values are in flight\n";
    (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1")], text).into_response()
}

fn too_long_for_budget() -> Response {
    (StatusCode::INSUFFICIENT_STORAGE, "the copies of this value need more than is left of --memory\n").into_response()
}

fn send(value: Bytes, permit: Permit) -> Response {
    if value.len() <= SHORT_REPLY_BYTES {
        return (StatusCode::OK, value).into_response();
    }
    let length = [(header::CONTENT_LENGTH, value.len())];
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    (StatusCode::OK, kind, length, bodies::send(value, permit)).into_response()
}

fn key_of(uri: &Uri) -> Option<Vec<u8>> {
    decoded(uri.path().strip_prefix("/kv/")?)
}

/// Decodes a percent-encoded key. Returns `None` if it is not a valid one.
pub(crate) fn decoded(encoded: &str) -> Option<Vec<u8>> {
    let hex = |digits: &str| digits.len() >= 2 && digits.as_bytes()[..2].iter().all(u8::is_ascii_hexdigit);
    if !encoded.split('%').skip(1).all(hex) {
        return None;
    }
    let key: Vec<u8> = percent_decode_str(encoded).collect();
    (!key.is_empty() && key.len() <= swimring_ring::KEY_BYTES_MAX).then_some(key)
}

fn ttl_of(headers: &HeaderMap) -> Result<Option<u64>, &'static str> {
    let Some(value) = headers.get("x-ttl-s") else {
        return Ok(None);
    };
    let seconds = value.to_str().ok().and_then(|text| text.parse().ok()).filter(|seconds| *seconds > 0);
    seconds.map(Some).ok_or("x-ttl-s is a number of seconds, at least 1\n")
}

fn respond(command: &Command, result: &CallResponse, permit: Permit) -> Response {
    match &result.outcome {
        Outcome::Ok(body) => {
            let found = body.first().is_some_and(|first| first & !(MISROUTED | MOVED) != ABSENT);
            if !found {
                StatusCode::NOT_FOUND.into_response()
            } else if *command == Command::Get {
                send(body.slice(VALUE_AT.min(body.len())..), permit)
            } else {
                StatusCode::NO_CONTENT.into_response()
            }
        }
        Outcome::Executed(error) => {
            let status = match error.as_ref() {
                FULL => StatusCode::INSUFFICIENT_STORAGE,
                MAY_BE_MISSING => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            (status, [error.as_ref(), b"\n"].concat()).into_response()
        }
        Outcome::NotExecuted(problem) => {
            let text = format!("{problem}\n");
            match problem.why() {
                Why::Invalid(_) | Why::Refused(Refusal::Invalid) => (StatusCode::BAD_REQUEST, text).into_response(),
                Why::Overloaded | Why::Unsent(Unsent::Full) | Why::Refused(Refusal::Overloaded { .. }) => {
                    // Rounded up, because the header takes whole seconds.
                    let wait = problem.retry_after().unwrap_or_default().as_millis().div_ceil(1_000).max(1);
                    (StatusCode::TOO_MANY_REQUESTS, [("retry-after", wait.to_string())], text).into_response()
                }
                _ => (StatusCode::SERVICE_UNAVAILABLE, text).into_response(),
            }
        }
        Outcome::Unknown(problem) => (StatusCode::GATEWAY_TIMEOUT, format!("{problem}\n")).into_response(),
    }
}

fn set(headers: &mut HeaderMap, name: &'static str, value: String) {
    if let Ok(value) = HeaderValue::from_str(&value) {
        headers.insert(name, value);
    }
}

/// Sets the headers that name the owner, its distance in hops, and the fence.
fn set_owner_headers(headers: &mut HeaderMap, owner: Option<String>, hops: u8, fence: u64) {
    set(headers, "x-swimring-owner", owner.unwrap_or_default());
    set(headers, "x-swimring-hops", hops.to_string());
    set(headers, "x-swimring-fence", fence.to_string());
}

fn set_headers(owner: Option<String>, result: &CallResponse, headers: &mut HeaderMap) {
    set_owner_headers(headers, owner, result.hops, result.fence);
    let Outcome::Ok(body) = &result.outcome else { return };
    if let Some(writes) = body.get(1..VALUE_AT).and_then(|bytes| bytes.first_chunk()) {
        set(headers, "x-swimring-writes", u32::from_le_bytes(*writes).to_string());
    }
    for (bit, name) in [(MISROUTED, "x-swimring-misrouted"), (MOVED, "x-swimring-moved")] {
        if body.first().is_some_and(|first| first & bit != 0) {
            set(headers, name, "1".into());
        }
    }
}
