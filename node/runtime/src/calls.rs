//! The data plane: outbound calls of this node and inbound calls of its peers. Retries and routing are decided in
//! `proto`.
//!
//! The caller's own task drives a call with an [`OutboundCall`](outbound_call::OutboundCall). One
//! [`Link`](swimring_proto::link::Link) carries everything between two processes, over five kinds of QUIC streams:
//!
//! | module | one QUIC stream carries |
//! |---|---|
//! | `lanes` | the frames of many small calls and responses |
//! | `large_bodies` | one request or response above 64 KiB |
//! | `duplex` | one call whose bodies are written and read in chunks |
//! | `long_streams` | bytes in both directions, without a call or a deadline |
//! | `long_streams::exchanges` | one request and its response, as messages, without a deadline |
//!
//! Mutexes are locked in the order of `rank` and never held across an await. No application code runs under a lock,
//! except under a caller thread's own cache (`local.rs`).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use swimring_forwarder::wire::{Frame, InDoubt, Refusal};
use swimring_forwarder::{Admission, AdmissionStats, NotExecuted, Outcome, Unknown, Why};
use swimring_membership::{Instance, NodeId, Rng};
use swimring_proto::{inbound_call, outbound_call};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::connections::{Connections, Gone};
use self::connections::{accept, dial_on_request};
use self::control_plane::ControlPlane;
pub use self::cork::Cork;
use self::cork::Corks;
use self::deadlines::{Deadlines, run_deadlines};
use self::drive::Driver;
use self::heartbeat::run_heartbeat;
use self::in_flight::Counts;
use self::inbound_limits::InboundLimits;
use self::links::Links;
pub(crate) use self::load::LOAD_SERVICE;
use self::load::LoadMeter;
pub use self::load::ServedCounter;
use self::local::{CallerThreads, LocalStart};
use self::long_streams::LongStreams;
pub use self::options::CallOptions;
use self::refusing::refused;
use self::retry_budget::RetryBudget;
pub(crate) use self::routing::Routing;
use self::tally::{TIMED_ONE_IN, Tally};
use self::tasks::Tasks;
use self::upkeep::run_upkeep;
use crate::bodies::EndOnDrop;
use crate::gossip::{Input, PublishedReason, ToDial};
use crate::majority::MajorityState;
use crate::member_state::MemberState;
use crate::os::system::Clock;
use crate::service::{self, HandlerError, HandlerResult, Services};
use crate::telemetry::event_log::EventLog;
use crate::telemetry::requests::Requests;
use crate::telemetry::{metrics, trace};

mod body_buffer;
mod connections;
mod control_plane;
mod cork;
mod deadlines;
mod drive;
mod duplex;
mod heartbeat;
mod in_flight;
mod inbound_limits;
pub mod lanes;
mod large_bodies;
mod links;
mod load;
mod local;
pub mod long_streams;
mod options;
mod peer_link;
mod reader;
mod readiness;
mod refusing;
pub mod retries;
mod retry_budget;
mod routing;
mod serving;
mod shutdown;
mod tally;
mod tasks;
mod upkeep;
mod waiting;
mod waits;

/// The order in which mutexes are locked while another one is held. A link is looked up in the table before it is
/// locked.
mod rank {
    pub(crate) const DIALS: u8 = 0;
    pub(crate) const PEERS: u8 = 1;
    pub(crate) const LINK: u8 = 2;
    /// The other mutexes of one link. None of them is locked while another one of them is held.
    pub(crate) const LINK_PARTS: u8 = 3;
    pub(crate) const ADMISSION: u8 = 4;
    pub(crate) const BUDGET: u8 = 5;
    pub(crate) const WATCHED: u8 = 6;
}

/// The longest deadline of a call.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// Most outbound calls in flight.
const CALLS_MAX: u64 = 65_536;

/// Replaces a response that exceeds the size limit of either end. The handler has run, so the call must not be retried.
const ANSWER_TOO_LONG: &[u8] = b"the answer is too long";

type Report = outbound_call::Report<Bytes>;

type Token = oneshot::Sender<Report>;

/// The response to a call.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "it says whether the call has run"]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct CallResponse {
    /// The outcome, with the response body on success.
    pub outcome: Outcome<Bytes>,
    /// The node that was asked last.
    pub owner: Option<NodeId>,
    /// How many other processes the longest attempt passed through, at most 2. 0 if the handler ran on this node.
    pub hops: u8,
    /// How often the call was retried: after a refusal, after a lost connection, or because no connection could be
    /// made.
    pub repeats: u32,
    /// The fence of the owner's hold on the key, if the handler ran.
    pub fence: u64,
}

fn outcome_of(result: HandlerResult) -> Outcome<Bytes> {
    match result {
        Ok(body) => Outcome::Ok(body),
        Err(HandlerError::Failed(error)) => Outcome::Executed(error),
        Err(HandlerError::NotOwner) => Outcome::NotExecuted(NotExecuted::because(Refusal::NotOwner.into())),
        Err(HandlerError::Unknown) => Outcome::Unknown(Unknown::Lost),
    }
}

/// The frame and the body that tell a caller what the handler has returned.
fn reply_of(seq: u64, fence: u64, result: HandlerResult) -> Result<(Frame<'static>, Bytes), InDoubt> {
    match result {
        Ok(body) => Ok(inbound_call::reply(seq, fence, Ok(body))),
        Err(HandlerError::Failed(error)) => Ok(inbound_call::reply(seq, fence, Err(error))),
        Err(HandlerError::NotOwner) => Ok((inbound_call::refusal(seq, (Refusal::NotOwner, None)), Bytes::new())),
        Err(HandlerError::Unknown) => Err(InDoubt::new(seq)),
    }
}

/// The length of the response or of the error.
fn body_bytes(result: &HandlerResult) -> usize {
    match result {
        Ok(body) | Err(HandlerError::Failed(body)) => body.len(),
        Err(_) => 0,
    }
}

/// Applies the response size limit to a handler's result, for local calls as for remote ones.
fn within_limit(result: HandlerResult, bytes_max: usize) -> HandlerResult {
    if body_bytes(&result) > bytes_max {
        Err(HandlerError::Failed(Bytes::from_static(ANSWER_TOO_LONG)))
    } else {
        result
    }
}

/// The data plane of one node. Each part keeps its fields private to the module that has its rules.
pub struct Calls {
    pub me: Instance,
    pub clock: Clock,
    pub log: EventLog,
    /// The size limit of request and response bodies.
    pub body_bytes_max: usize,
    /// `None` without the majority rule.
    pub majority: Option<Arc<MajorityState>>,
    pub long_streams: LongStreams,
    member_state: Arc<MemberState>,
    pub requests: Arc<Requests>,
    tasks: Tasks,
    routing: Routing,
    reason: PublishedReason,
    control: ControlPlane,

    // The way to other processes.
    connections: Connections,
    links: Links,
    corks: Arc<Corks>,

    // Inbound calls.
    services: Services,
    inbound: InboundLimits,
    load: LoadMeter,

    // Outbound calls.
    threads: CallerThreads,
    deadlines: Deadlines,
    retry_budget: RetryBudget,
    counts: Counts,
    tally: Tally,
}

/// Everything that the data plane needs to start.
pub(crate) struct CallsStart {
    pub(crate) me: Instance,
    pub(crate) clock: Clock,
    pub(crate) log: EventLog,
    pub(crate) routing: Routing,
    pub(crate) reason: PublishedReason,
    pub(crate) majority: Option<Arc<MajorityState>>,
    pub(crate) control: mpsc::Sender<Input>,
    pub(crate) to_dial: ToDial,
    pub(crate) services: Services,
    pub(crate) requests: Arc<Requests>,
    pub(crate) long_streams: LongStreams,
    pub(crate) member_state: Arc<MemberState>,
    pub(crate) connections: Connections,
    pub(crate) admission: Admission,
    pub(crate) rng: Rng,
}

impl Calls {
    /// Starts to accept connections, on the current runtime.
    pub(crate) fn start(start: CallsStart) -> Arc<Self> {
        let calls = Arc::new(Self {
            me: start.me,
            clock: start.clock.clone(),
            log: start.log,
            body_bytes_max: start.admission.limits().body_bytes_max,
            majority: start.majority,
            long_streams: start.long_streams,
            member_state: start.member_state,
            tasks: Tasks::on_current_runtime(),
            threads: CallerThreads::new(start.routing.published()),
            routing: start.routing,
            reason: start.reason,
            control: ControlPlane::new(start.control),
            connections: start.connections,
            load: LoadMeter::new(start.clock.now()),
            links: Links::new(start.clock),
            corks: Arc::default(),
            services: start.services,
            requests: start.requests,
            inbound: InboundLimits::new(start.admission),
            deadlines: Deadlines::new(),
            retry_budget: RetryBudget::new(start.rng),
            counts: Counts::default(),
            tally: Tally::default(),
        });
        calls.spawn(accept(Arc::clone(&calls)));
        calls.spawn(run_upkeep(Arc::clone(&calls)));
        calls.spawn(run_heartbeat(Arc::clone(&calls)));
        calls.spawn(dial_on_request(Arc::clone(&calls), start.to_dial));
        calls.spawn(run_deadlines(Arc::clone(&calls)));
        calls
    }

    /// Returns a handle to the node's clock.
    pub fn clock(&self) -> Clock {
        self.clock.clone()
    }

    /// Lets responses wait for calls that are about to be queued.
    pub fn cork(&self) -> Cork {
        self.corks.insert()
    }

    pub(crate) fn connections(&self) -> &Connections {
        &self.connections
    }

    pub(crate) fn admission_stats(&self) -> AdmissionStats {
        self.inbound.admission().stats()
    }

    /// Whether this node makes no more calls, because it leaves or has ended.
    pub(crate) fn is_leaving(&self) -> bool {
        self.tasks.is_leaving()
    }

    pub fn member_state(&self) -> &MemberState {
        &self.member_state
    }

    /// Makes one call. It has exactly one outcome, by the deadline.
    #[expect(clippy::manual_async_fn, reason = "an async function copies its arguments once more")]
    pub fn call(self: &Arc<Self>, mut options: CallOptions) -> impl Future<Output = CallResponse> + Send + '_ {
        async move {
            if let Some(problem) = self.invalid_reason(&options) {
                return refused(problem);
            }
            if self.lacks_majority_for(&options) && !Box::pin(self.regains_majority(&mut options)).await {
                let _ends_duplex = options.duplex.map(EndOnDrop);
                return self.explained(refused(Why::NoOwner));
            }
            trace::capture(&mut options.payload.context);
            if service::is_deep() {
                return self.call_in_task(options).await;
            }
            let _end_on_drop = options.duplex.clone().map(EndOnDrop);
            let mut span = trace::of_caller(&options.payload.service, &mut options.payload.context);
            let now = self.clock.now();
            let hash = options.hash.unwrap_or_else(|| self.hash(&options.payload.key));
            debug_assert_eq!(hash, self.hash(&options.payload.key), "the hash belongs to another key");
            let (response, in_flight) = match self.begin_locally(now, hash, &mut options) {
                LocalStart::Finished(fence, result) => {
                    // A caller that makes many local calls in a loop must not starve other tasks.
                    tokio::task::coop::consume_budget().await;
                    (self.local_response(fence, outcome_of(result)), None)
                }
                LocalStart::Waiting(fence, remaining, deadline, in_flight) => {
                    let outcome = self.within(self.end_locally(deadline, remaining)).await;
                    (self.local_response(fence, outcome), Some(in_flight))
                }
                LocalStart::NotStarted(found, in_flight) => {
                    let is_timed = self.retry_budget.calls().is_multiple_of(TIMED_ONE_IN);
                    let service = is_timed.then(|| options.payload.service.clone());
                    let response = Driver::new(self, now, options, hash).drive(now, found).await;
                    self.tally.count_hops(response.hops);
                    if response.hops > 0
                        && let Some(service) = service
                    {
                        self.note_latency(now, &service);
                    }
                    (response, Some(in_flight))
                }
            };
            span.describe("swimring.hops", || response.hops.to_string());
            match &response.outcome {
                Outcome::Ok(_) => {
                    if let Some(in_flight) = in_flight {
                        in_flight.succeeds();
                    }
                }
                failure => {
                    self.tally.count_failure(failure);
                    span.describe("error.type", || metrics::outcome_names(failure).0.into());
                    metrics::call_failed(failure);
                }
            }
            response
        }
    }

    /// Like [`call`](Self::call), for callers outside hot paths. Their futures then contain neither its state nor its code.
    pub fn call_boxed(self: &Arc<Self>, options: CallOptions) -> BoxFuture<'_, CallResponse> {
        Box::pin(self.call(options))
    }

    /// Makes the call in its own task, with its own stack. Handlers that call each other endlessly then reach the limit
    /// on calls in flight instead of overflowing the stack.
    fn call_in_task(self: &Arc<Self>, options: CallOptions) -> Pin<Box<dyn Future<Output = CallResponse> + Send>> {
        let calls = Arc::clone(self);
        let task = self.tasks.spawn_to_end(async move { calls.call_boxed(options).await });
        let task = AbortOnDropHandle::new(task);
        Box::pin(async move {
            let lost = Outcome::Unknown(Unknown::Lost);
            task.await.unwrap_or(CallResponse { outcome: lost, owner: None, hops: 0, repeats: 0, fence: 0 })
        })
    }
}
