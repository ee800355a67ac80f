//! The data plane: outbound calls of this node and inbound calls of its peers. Retries and routing are decided in
//! `proto`.
//!
//! The caller's own task drives a call with an [`OutboundCall`](outbound_call::OutboundCall). One [`Link`] carries
//! everything between two processes. Each of its lanes has a writing task and a reading task; large bodies get streams
//! of their own.
//!
//! Mutexes are locked in the order of [`rank`] and never held across an await. No application code runs under a lock,
//! except under a caller thread's own cache (`local.rs`).

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use dashmap::DashMap;
use quinn::Connection;
use swimring_forwarder::wire::{Frame, Refusal};
use swimring_forwarder::{Admission, Budget, NeverSent, NotExecuted, Outcome, Unknown, Unsent, Why};
use swimring_membership::{Instance, Instant, NodeId, Peer, Rng, State};
use swimring_proto::breaker::ASKED_AFTER;
use swimring_proto::link::{Link, LinkLimits, Outbound};
use swimring_proto::peers::{ConnId, DialId, Goodbye, Peers};
use swimring_proto::shutdown::Unfinished;
use swimring_proto::view::View;
use swimring_proto::{inbound_call, outbound_call};
use swimring_ring::{KeyHash, KeyHasher};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio_util::context::TokioContext;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use self::connections::{accept, dial_on_request, run_deadlines, run_timers};
pub use self::cork::Cork;
use self::cork::Corks;
use self::drive::Driver;
use self::in_flight::{Counts, InFlight};
use self::local::{CallerThreads, LocalStart};
use self::long_streams::LongStreams;
pub use self::options::CallOptions;
use self::peer_link::PeerLink;
use self::refusing::refused;
use self::serving::{MERGES_MAX, UNREAD_BYTES_MAX};
use self::tally::{TIMED_ONE_IN, Tally};
use super::gossip::{ControlRequest, Input, ToDial};
use super::publisher::Behind;
use super::service::{self, Services, Unfulfilled};
use crate::bodies::{DuplexCall, EndOnDrop};
use crate::liveness_lease::LivenessLease;
use crate::majority::MajorityState;
use crate::ordered_mutex::{Held, OrderedMutex};
use crate::telemetry::{metrics, trace};
use crate::transport::endpoint::{Port, close, close_code};
use crate::transport::system::Clock;

mod connections;
mod cork;
mod drive;
pub(crate) mod duplex;
mod in_flight;
pub mod lanes;
mod local;
pub mod long_streams;
mod options;
mod peer_link;
mod reader;
mod refusing;
pub mod retries;
mod serving;
mod tally;
mod waiting;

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
}

/// The longest deadline of a call.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// Most outbound calls in flight.
const CALLS_MAX: u64 = 65_536;

/// Replaces a response that exceeds the size limit of either end. The handler has run, so the call must not be retried.
const ANSWER_TOO_LONG: &[u8] = b"the answer is too long";

type Report = outbound_call::Report<Bytes>;

type Token = oneshot::Sender<Report>;

impl Calls {
    /// Closes connections on which the peer expects nothing more. The close tells the peer that everything has arrived.
    fn close_over(&self, link: &PeerLink) {
        let over: Vec<ConnId> = link.lock().over().collect();
        for conn in over {
            if let Some((_, (connection, _))) = self.conns.remove(&conn) {
                connection.close(close_code(Goodbye::Gone), b"");
            }
        }
    }
}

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

fn outcome_of(result: Result<Bytes, Bytes>) -> Outcome<Bytes> {
    match result {
        Ok(body) => Outcome::Ok(body),
        Err(error) if Unfulfilled::NotOwner.is(&error) => {
            Outcome::NotExecuted(NotExecuted::because(Refusal::NotOwner.into()))
        }
        Err(error) => Outcome::Executed(error),
    }
}

/// The frame and the body that tell a caller what the handler has returned.
fn reply_of(seq: u64, fence: u64, result: Result<Bytes, Bytes>) -> (Frame<'static>, Bytes) {
    match result {
        Err(error) if Unfulfilled::NotOwner.is(&error) => {
            (inbound_call::refusal(seq, (Refusal::NotOwner, None)), Bytes::new())
        }
        result => inbound_call::reply(seq, fence, result),
    }
}

/// Applies the response size limit to a handler's result, for local calls as for remote ones.
fn within_limit(result: Result<Bytes, Bytes>, bytes_max: usize) -> Result<Bytes, Bytes> {
    match result {
        Ok(body) | Err(body) if body.len() > bytes_max => Err(Bytes::from_static(ANSWER_TOO_LONG)),
        fits => fits,
    }
}

/// A connected process that the view lists as down or left.
pub(crate) struct Gone {
    pub(crate) peer: Peer,
    pub(crate) instance: Instance,
    pub(crate) state: State,
}

/// The data plane of one node.
pub struct Calls {
    pub me: Instance,
    fingerprint: [u8; 16],
    pub clock: Clock,
    hasher: KeyHasher,
    view: Arc<ArcSwap<View>>,
    behind: Behind,
    lease: Arc<LivenessLease>,
    /// `None` without the majority rule.
    pub majority: Option<Arc<MajorityState>>,
    control: mpsc::Sender<Input>,
    services: Services,
    pub long_streams: LongStreams,
    port: Port,
    peers: OrderedMutex<Peers, { rank::PEERS }>,
    links: DashMap<Instance, Arc<PeerLink>, foldhash::fast::RandomState>,
    conns: DashMap<ConnId, (Connection, Instance)>,
    dials: OrderedMutex<HashMap<DialId, AbortHandle>, { rank::DIALS }>,
    admission: OrderedMutex<Admission, { rank::ADMISSION }>,
    /// Limits the inbound calls that wait for a member record to be merged.
    merging: Arc<Semaphore>,
    /// Limits the bytes of responses that wait for peers that do not read.
    unread: Semaphore,
    budget: OrderedMutex<Budget, { rank::BUDGET }>,
    corks: Arc<Corks>,
    rng: Rng,
    next_call: AtomicU64,
    counts: Counts,
    tally: Tally,
    threads: CallerThreads,
    leaving: AtomicBool,
    /// Large frames that were handed to the transport and that the peer has not acknowledged yet.
    unacknowledged: AtomicU64,
    timers: Notify,
    /// No link has to be checked before this time, in nanoseconds of the clock.
    next_check: AtomicU64,
    /// Notified when `next_check` becomes earlier.
    next_check_changed: Notify,
    /// Runs the node's tasks. A caller's own runtime may end sooner, and a caller may have none.
    runtime: Handle,
    tracker: TaskTracker,
    ending: CancellationToken,
    pub body_bytes_max: usize,
}

/// Everything that the data plane needs to start.
pub(crate) struct CallsStart {
    pub(crate) me: Instance,
    pub(crate) fingerprint: [u8; 16],
    pub(crate) clock: Clock,
    pub(crate) hasher: KeyHasher,
    pub(crate) view: Arc<ArcSwap<View>>,
    pub(crate) behind: Behind,
    pub(crate) lease: Arc<LivenessLease>,
    pub(crate) majority: Option<Arc<MajorityState>>,
    pub(crate) control: mpsc::Sender<Input>,
    pub(crate) to_dial: ToDial,
    pub(crate) services: Services,
    pub(crate) long_streams: LongStreams,
    pub(crate) port: Port,
    pub(crate) peers: Peers,
    pub(crate) admission: Admission,
    pub(crate) rng: Rng,
}

impl Calls {
    /// Starts to accept connections, on the current runtime.
    pub(crate) fn start(start: CallsStart) -> Arc<Self> {
        let body_bytes_max = start.admission.limits().body_bytes_max;
        let threads = CallerThreads::new(&start.view);
        let calls = Arc::new(Self {
            me: start.me,
            fingerprint: start.fingerprint,
            clock: start.clock,
            hasher: start.hasher,
            view: start.view,
            behind: start.behind,
            lease: start.lease,
            majority: start.majority,
            control: start.control,
            services: start.services,
            long_streams: start.long_streams,
            port: start.port,
            peers: OrderedMutex::new(start.peers),
            links: DashMap::default(),
            conns: DashMap::new(),
            dials: OrderedMutex::default(),
            admission: OrderedMutex::new(start.admission),
            merging: Arc::new(Semaphore::new(MERGES_MAX)),
            unread: Semaphore::new(UNREAD_BYTES_MAX),
            budget: OrderedMutex::default(),
            rng: start.rng,
            corks: Arc::default(),
            next_call: AtomicU64::new(0),
            counts: Counts::default(),
            tally: Tally::default(),
            threads,
            leaving: AtomicBool::new(false),
            unacknowledged: AtomicU64::new(0),
            timers: Notify::new(),
            next_check: AtomicU64::new(u64::MAX),
            next_check_changed: Notify::new(),
            runtime: Handle::current(),
            tracker: TaskTracker::new(),
            ending: CancellationToken::new(),
            body_bytes_max,
        });
        calls.spawn(accept(Arc::clone(&calls)));
        calls.spawn(run_timers(Arc::clone(&calls)));
        calls.spawn(dial_on_request(Arc::clone(&calls), start.to_dial));
        calls.spawn(run_deadlines(Arc::clone(&calls)));
        calls
    }

    /// Spawns a task that ends with the node.
    pub fn spawn(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        let ending = self.ending.clone();
        self.spawn_to_end(async move {
            tokio::select! {
                biased;
                () = task => {}
                () = ending.cancelled() => {}
            }
        });
    }

    /// Polls `task` with the timers of this node's runtime, whatever runtime the caller uses.
    pub fn within<F: Future>(&self, task: F) -> Pin<Box<TokioContext<F>>> {
        Box::pin(TokioContext::new(task, self.runtime.clone()))
    }

    /// The runtime of this node's tasks.
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Lets responses wait for calls that are about to be queued.
    pub fn cork(&self) -> Cork {
        self.corks.insert()
    }

    /// Cancelled when the node ends.
    pub fn ending(&self) -> CancellationToken {
        self.ending.clone()
    }

    /// Spawns a task that [`close`](Self::close) waits for.
    fn spawn_to_end(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.tracker.spawn_on(task, &self.runtime).abort_handle()
    }

    pub fn hash(&self, key: &[u8]) -> KeyHash {
        self.hasher.hash(key)
    }

    pub fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    pub fn view_version(&self) -> u64 {
        self.view.load().version()
    }

    pub(crate) fn admission_stats(&self) -> swimring_forwarder::AdmissionStats {
        self.lock_admission().stats()
    }

    /// Returns how many outbound calls have succeeded.
    fn succeeded(&self) -> u64 {
        self.counts.succeeded() + self.threads.succeeded()
    }

    /// Returns the calls in flight, both ways, and what has not reached the peers yet.
    pub(crate) fn unfinished(&self) -> Unfinished {
        // Counted in the order in which a call moves from one place to the next, so that none is missed in between.
        let own = self.threads.in_use() + self.counts.in_flight() as usize;
        let of_others = self.running();
        let unwritten = self.links.iter().filter(|link| link.lock().has_unsent()).count();
        let unsaid = unwritten + self.unacknowledged.load(Ordering::Relaxed) as usize;
        let [opened, accepted] = self.long_streams.places.in_use();
        Unfinished { own: own + opened, of_others: of_others + accepted, unsaid }
    }

    fn lock_admission(&self) -> Held<'_, Admission, { rank::ADMISSION }> {
        self.admission.lock()
    }

    /// Locks the retry budget, after crediting all calls made so far.
    fn lock_budget(&self) -> Held<'_, Budget, { rank::BUDGET }> {
        let mut budget = self.budget.lock();
        budget.count(self.next_call.load(Ordering::Relaxed));
        budget
    }

    /// Returns the next process that cannot be connected to while calls wait for it.
    fn next_unreached(&self) -> Option<(Instance, Unsent)> {
        self.lock_peers().poll_unreached()
    }

    fn lock_peers(&self) -> Held<'_, Peers, { rank::PEERS }> {
        self.peers.lock()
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
                return refused(Why::NoOwner);
            }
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
                    let is_timed = self.next_call.load(Ordering::Relaxed).is_multiple_of(TIMED_ONE_IN);
                    let service = is_timed.then(|| options.payload.service.clone());
                    let response = Driver::new(self, now, options, hash).drive(now, found).await;
                    self.tally.count_hops(response.hops);
                    if let Some(service) = service.filter(|_| response.hops > 0) {
                        self.note_latency(now, &service);
                    }
                    (response, Some(in_flight))
                }
            };
            span.describe("swimring.hops", || response.hops.to_string());
            match &response.outcome {
                Outcome::Ok(_) => in_flight.into_iter().for_each(InFlight::succeeds),
                failure => {
                    self.tally.count_failure(failure);
                    span.describe("error.type", || metrics::outcome_names(failure).0.into());
                    metrics::call_failed(failure);
                }
            }
            response
        }
    }

    /// Makes the call in its own task, with its own stack. Handlers that call each other endlessly then reach the limit
    /// on calls in flight instead of overflowing the stack.
    fn call_in_task(self: &Arc<Self>, options: CallOptions) -> Pin<Box<dyn Future<Output = CallResponse> + Send>> {
        let calls = Arc::clone(self);
        let task = self.tracker.spawn_on(async move { calls.call(options).await }, &self.runtime);
        let task = AbortOnDropHandle::new(task);
        Box::pin(async move {
            let lost = Outcome::Unknown(Unknown::Lost);
            task.await.unwrap_or(CallResponse { outcome: lost, owner: None, hops: 0, repeats: 0, fence: 0 })
        })
    }

    /// Whether this process is confirmed as the current holder of its name, and has not been paused since.
    fn is_confirmed(&self, view: &View, now: Instant) -> bool {
        view.is_confirmed() && self.lease.is_valid(now)
    }

    /// Like [`is_confirmed`](Self::is_confirmed), at the current time.
    pub fn is_confirmed_now(&self, view: &View) -> bool {
        self.is_confirmed(view, self.clock.now())
    }

    fn link(&self, to: Instance) -> Arc<PeerLink> {
        self.at_link(to, Arc::clone)
    }

    /// Runs something short on a link. The table is locked for that time, so no link can be added or removed.
    fn at_link<R>(&self, to: Instance, look: impl FnOnce(&Arc<PeerLink>) -> R) -> R {
        match self.links.get(&to) {
            Some(link) => look(&link),
            None => look(&self.new_link(to)),
        }
    }

    /// Returns the link, if one is in the table.
    fn known_link(&self, to: Instance) -> Option<Arc<PeerLink>> {
        self.links.get(&to).map(|link| Arc::clone(&link))
    }

    #[cold]
    fn new_link(&self, to: Instance) -> Arc<PeerLink> {
        let made = || Arc::new(PeerLink::new(Link::new(self.clock.now(), to, LinkLimits::default())));
        Arc::clone(&self.links.entry(to).or_insert_with(made))
    }

    /// Queues an attempt, and starts a dial if the link has no connection.
    fn enqueue(
        self: &Arc<Self>,
        now: Instant,
        to: Instance,
        outbound: Outbound<Bytes>,
        duplex: Option<Arc<DuplexCall>>,
    ) -> Result<(u64, oneshot::Receiver<Report>), NeverSent> {
        let (report, receiver) = oneshot::channel();
        let deadline = outbound.deadline.as_nanos();
        let (queued, connected) = self.at_link(to, |link| {
            link.queue(|held| {
                let queued = held.enqueue(outbound, report);
                if let (Ok(seq), Some(duplex)) = (&queued, duplex) {
                    link.duplex.lock().insert(*seq, duplex);
                }
                (queued, held.is_connected())
            })
        });
        let seq = queued.map_err(|(_, proof)| proof)?;
        self.check_links_by(deadline.min((now + ASKED_AFTER).as_nanos()));
        if !connected {
            self.connect(to);
        }
        Ok((seq, receiver))
    }

    /// Makes sure that the links are checked by `at`, in nanoseconds of the clock.
    fn check_links_by(&self, at: u64) {
        if at < self.next_check.load(Ordering::Acquire) {
            self.next_check.fetch_min(at, Ordering::AcqRel);
            self.next_check_changed.notify_one();
        }
    }

    /// Ends overdue attempts on all links, asks silent peers for their clock, and closes connections that stay silent.
    fn expire(self: &Arc<Self>) {
        let now = self.clock.now();
        // An attempt that is queued from here on is either seen below or lowers the value again.
        self.next_check.store(u64::MAX, Ordering::Release);
        for (_, link) in self.links_in_order() {
            let ((over, silent), next, unheard) = link.queue(|link| {
                (link.expire(now), link.next_check(now), link.lacks_contact(now).then(|| link.to().node))
            });
            if let Some(node) = unheard {
                // Dropped if the gossip thread is busy; the next check asks again.
                _ = self.control.try_send(Input::CallsUnanswered(node));
            }
            let some = !over.lost.is_empty();
            PeerLink::report(over, || Report::Late);
            if let Some(silent) = silent {
                self.give_up(&link, silent);
            }
            if some {
                self.close_over(&link);
            }
            if let Some(next) = next {
                self.next_check.fetch_min(next.as_nanos(), Ordering::AcqRel);
            }
        }
    }

    /// Refuses all inbound calls from now on.
    pub(crate) fn stop_accepting(&self) {
        self.lock_admission().leave();
    }

    /// Returns how many inbound calls are running.
    pub(crate) fn running(&self) -> usize {
        self.lock_admission().running().calls
    }

    /// Refuses all calls from now on, outbound and inbound.
    pub(crate) fn leave(&self) {
        self.leaving.store(true, Ordering::Release);
        self.long_streams.leaving.cancel();
        self.stop_accepting();
    }

    /// Whether this node makes no more calls, because it leaves or has ended.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Acquire)
    }

    /// Returns the number of connections. After a goodbye, peers close them once they have every response.
    pub(crate) fn connections(&self) -> usize {
        self.conns.len()
    }

    /// Tells all peers that this node accepts no new calls.
    pub(crate) fn say_goodbye(&self) {
        for (_, link) in self.links_in_order() {
            link.queue(|link| link.send(&Frame::Goodbye));
        }
    }

    /// Reports the end to callers that still wait, perhaps on another runtime. Called when the node's tasks cannot do
    /// it, because the node was closed or its runtime has ended.
    fn end_without_tasks(&self) {
        self.leave();
        self.ending.cancel();
        self.lock_peers().close();
        let now = self.clock.now();
        for (_, link) in self.links_in_order() {
            let conns: Vec<ConnId> = link.writers.lock().iter().map(|(conn, _)| *conn).collect();
            for conn in conns {
                let cut = link.lock().closed(now, conn, Unsent::Leaving);
                PeerLink::report(cut, || Report::Lost);
            }
            let to = link.lock().to();
            self.give_back(to, Unsent::Leaving);
        }
        // The ports must be free even if the application still holds the node.
        for conn in &self.transports() {
            conn.close(close_code(Goodbye::Leaving), b"leaving");
        }
        self.conns.clear();
        drop(self.port.take());
        // Sent from elsewhere, because the inbox of the gossip driver may be full and a drop must not block.
        let control = self.control.clone();
        let close = Input::ControlRequest(ControlRequest::Close);
        match self.clock.system().has_threads() {
            true => _ = std::thread::spawn(move || control.blocking_send(close)),
            false => _ = self.runtime.spawn(async move { control.send(close).await }),
        }
    }

    /// Closes all connections and waits for the tasks.
    pub(crate) async fn close(&self) {
        // Taken before the tasks end, because `end_without_tasks` takes it as well and does not wait for its close.
        let endpoint = self.port.take();
        self.leave();
        self.ending.cancel();
        self.lock_peers().close();
        // No task is left that would report failed dials to waiting callers.
        while let Some((to, why)) = self.next_unreached() {
            self.give_back(to, why);
        }
        self.tracker.close();
        let _ = tokio::time::timeout(crate::transport::system::CLOSE_GRACE, self.tracker.wait()).await;
        close(endpoint).await;
    }
}
