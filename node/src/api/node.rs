//! The node as an application uses it: call keys, watch members, leave.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::{self, Debug, Formatter};
use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use swimring_membership::{Event, Instant, InvalidProfile, Member, Name, NodeId, Phase, Profile, State as MemberState};
use swimring_ring::KeyHash;
use tokio::sync::{broadcast, oneshot, watch};
use tokio::task::JoinSet;

use super::arcs::ArcEvents;
use super::builder::Builder;
use super::extension::Extensions;
use super::majority::VOTE_HANDED_OVER_WITHIN;
use super::renewal::Renewal;
use super::report::Reporters;
use crate::proto::shutdown::{LOOK_EVERY, Shutdown, ShutdownStep, Unfinished};
use crate::proto::view::View;
pub use crate::runtime::calls::CALL_TIMEOUT_MAX;
use crate::runtime::calls::{CallOptions, CallResponse, Calls, Gone};
pub use crate::runtime::gossip::NameLost;
use crate::runtime::gossip::{ControlRequest, Gossip, Input, address_list};
use crate::runtime::keeper::Keeper;
use crate::runtime::losses::LostMember;
use crate::runtime::publisher::{RingChange, listen};
use crate::runtime::streaming::{BodyReader, BodyWriter, DuplexCall};
use crate::telemetry::journal::Journal;
use crate::telemetry::metrics;
use crate::transport::families::{reachable, seeds_to_ask};
use crate::transport::system::Clock;

/// The default timeout of a call.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often [`Swimring::ready`] checks the state when the view has not changed.
const READY_CHECK_EVERY: Duration = Duration::from_millis(100);
/// How long a node without seeds looks for members that it remembers. One that is alive answers within a second.
const FOUND_WITHIN: Duration = Duration::from_secs(20);
/// How often seeds that were given as host names are resolved again.
const RESOLVE_EVERY: Duration = Duration::from_secs(10);

/// A running node of the cluster. Clones are handles to the same node.
///
/// The node runs until it [leaves](Self::leave), is [closed](Self::close), or its runtime ends. Dropping all handles
/// does not stop it.
#[derive(Clone)]
pub struct Swimring(pub(crate) Arc<Parts>);

/// The parts of a running node.
pub(crate) struct Parts {
    pub(crate) cluster: Name,
    pub(crate) name: Name,
    pub(crate) gossip: Gossip,
    pub(crate) calls: Arc<Calls>,
    pub(crate) renewal: Renewal,
    pub(crate) extensions: Extensions,
    /// What it has logged, for other members that ask.
    pub(crate) journal: Journal,
    pub(crate) reporters: Reporters,
    /// The secret of the cluster.
    pub(super) secret: [u8; 32],
    pub(crate) started: Instant,
    pub(crate) probe_period: Duration,
}

impl Debug for Swimring {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Swimring({}/{})", self.cluster(), self.name())
    }
}

/// Why a node will never own keys.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum NeverReady {
    /// Another process has taken the node's name.
    #[error(transparent)]
    NameLost(#[from] NameLost),
    /// The node has ended or is leaving.
    #[error("the node has ended")]
    Ended,
}

/// A keyed call: a service, a key, a body, and options. Make it with [`Swimring::call`].
///
/// ```no_run
/// use std::time::Duration;
/// use swimring::{CallRequest, Swimring};
///
/// # async fn example(node: Swimring) {
/// let request = CallRequest::new("greet", "user:42", "hello").timeout(Duration::from_secs(1)).idempotent();
/// let answer = node.call(request).await.into_result();
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct CallRequest {
    pub(crate) options: CallOptions,
}

impl CallRequest {
    /// A call of `service` for `key`. By default it is not [idempotent](Self::idempotent) and has a
    /// [timeout](Self::timeout) of [`CALL_TIMEOUT`] (5 s).
    ///
    /// The service name has at most 64 bytes, the key 1 to 1,024 bytes, and the body at most 16 MiB unless
    /// [`Builder::limits`] says otherwise. A call that breaks a limit ends as
    /// [`NotExecuted`](swimring_forwarder::NotExecuted).
    pub fn new(service: impl Into<Cow<'static, str>>, key: impl Into<Bytes>, body: impl Into<Bytes>) -> Self {
        Self { options: CallOptions::new(service, key, body, CALL_TIMEOUT) }
    }

    /// Sets the key's hash, so that it is not computed again. It must come from [`Swimring::hash`] for the same key:
    /// another hash sends the call to the wrong owner. Builds with debug assertions panic in that case.
    #[must_use]
    pub fn hashed(mut self, hash: KeyHash) -> Self {
        self.options.hash = Some(hash);
        self
    }

    /// How long to wait for the outcome, retries included. Default: [`CALL_TIMEOUT`] (5 s). Longer values are cut to
    /// [`CALL_TIMEOUT_MAX`] (5 min).
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout.min(CALL_TIMEOUT_MAX);
        self
    }

    /// Metadata for the handler, such as a trace context. Swimring does not read it. Default: empty. At most
    /// [`CONTEXT_BYTES_MAX`](swimring_forwarder::wire::CONTEXT_BYTES_MAX) (1,024) bytes.
    #[must_use]
    pub fn context(mut self, context: impl Into<Bytes>) -> Self {
        self.options.payload.context = context.into();
        self
    }

    /// Makes this a duplex call: both sides stream more bytes while the handler runs. Use the writer and the reader
    /// while [`Swimring::call`] is awaited, not after it. A writer waits while the reader at the other end is behind.
    /// The call's own body opens the call and has at most 64 KiB.
    ///
    /// [`Swimring::call`] returns the outcome only after everything that the handler wrote has been read, or the
    /// reader was dropped.
    ///
    /// Streamed bytes go to one handler only. Once that has started, a lost connection ends the call as `Unknown`,
    /// even if the call is [idempotent](Self::idempotent).
    ///
    /// A duplex call can be made once; a clone of it counts as the same call. At most
    /// [`DUPLEX_MAX`](crate::DUPLEX_MAX) (16) are in flight from one node to another; further ones wait.
    #[must_use]
    pub fn duplex(mut self) -> (Self, BodyWriter, BodyReader) {
        let (call, writer, reader) = DuplexCall::new();
        self.options.duplex = Some(call);
        self.options.payload.duplex = true;
        (self, writer, reader)
    }

    /// Allows the call to run more than once. It is then retried after a lost connection, when it may already have
    /// run. By default such a call ends as `Unknown`.
    #[must_use]
    pub fn idempotent(mut self) -> Self {
        self.options.idempotent = true;
        self
    }
}

impl Swimring {
    /// Configures a node with the identity in this directory. Same as [`Builder::new`].
    pub fn builder(identity: impl Into<PathBuf>) -> Builder {
        Builder::new(identity)
    }

    /// The cluster's name, from the node's certificate.
    pub fn cluster(&self) -> &Name {
        &self.0.cluster
    }

    /// This node's name, from its certificate.
    pub fn name(&self) -> &Name {
        &self.0.name
    }

    /// This node's id, as [`owner`](Self::owner) returns it.
    pub fn id(&self) -> NodeId {
        self.0.calls.me.node
    }

    /// The address at which other nodes reach this node for gossip. Other nodes can use it as a seed.
    pub fn gossip_address(&self) -> SocketAddr {
        self.own_profile(|profile| profile.gossip)
    }

    /// The address at which other nodes reach this node for calls.
    pub fn calls_address(&self) -> SocketAddr {
        self.own_profile(|profile| profile.calls)
    }

    fn own_profile<R>(&self, part: impl FnOnce(&Profile) -> R) -> R {
        let view = self.view();
        let own = view.member(view.me().node).expect("a node lists itself");
        part(own.record.profile())
    }

    /// The current view: a consistent snapshot of members and ring.
    pub fn view(&self) -> Arc<View> {
        self.0.calls.view()
    }

    /// Every member in the current view, this node included.
    pub fn members(&self) -> Vec<Member> {
        self.view().members().cloned().collect()
    }

    /// The key's position on the ring.
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        self.0.calls.hash(key)
    }

    /// A secret key for one purpose. All nodes of the cluster get the same one, and it reveals neither the cluster's secret nor any other key.
    pub fn derive_key(&self, purpose: &str) -> [u8; 32] {
        *blake3::keyed_hash(&blake3::derive_key("swimring keys of applications", &self.0.secret), purpose.as_bytes())
            .as_bytes()
    }

    /// The owner of `key` in this node's view.
    ///
    /// # Errors
    /// If no member owns keys.
    pub fn owner(&self, key: &[u8]) -> Result<NodeId, swimring_ring::EmptyRing> {
        self.view().ring().owner(self.hash(key))
    }

    /// Subscribes to membership events. When an event arrives, [`view`](Self::view) already contains the change. A
    /// receiver that falls behind gets an error with the number of missed events.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        listen(&self.0.gossip.published.events)
    }

    /// Watches the version of the view. Read the view itself with [`view`](Self::view).
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.gossip.published.changed.clone()
    }

    /// Waits until `is_true` holds for the view, and returns that view: for example, until all nodes of a test have
    /// met. Returns `None` if the node ends first.
    pub async fn wait_for(&self, is_true: impl FnMut(&View) -> bool) -> Option<Arc<View>> {
        self.0.gossip.published.wait_for(is_true).await
    }

    /// Subscribes to ring changes. Each is sent before the view that uses the new ring. A receiver that falls behind
    /// gets an error with the number of missed changes.
    pub fn ring_changes(&self) -> broadcast::Receiver<RingChange> {
        listen(&self.0.gossip.published.rings)
    }

    /// The arcs that this node loses, wins, and expects to lose or win: for applications that keep state by key.
    pub fn arc_events(&self) -> ArcEvents {
        ArcEvents::new(&self.0.gossip.published, self.0.calls.clock.system().has_threads())
    }

    /// Runs the call at the owner of its key, which may be this node. Returns exactly one outcome, by the deadline.
    ///
    /// The future can be polled on any tokio runtime, or on none. However, a handler that runs on this node starts
    /// within this future: if it needs tokio's timers or tasks at once, it fails without a runtime.
    pub fn call(&self, request: CallRequest) -> impl Future<Output = CallResponse> + Send + '_ {
        self.0.calls.call(request.options)
    }

    /// Whether this node has joined its cluster and owns keys.
    pub fn is_ready(&self) -> bool {
        let view = self.view();
        self.0.calls.is_confirmed_now(&view)
            && view
                .member(view.me().node)
                .is_some_and(|own| own.record.phase() == Phase::Ready && own.state.is_present())
    }

    /// The last 100 members that this node removed since it started, the latest last. Members that came back are
    /// included.
    pub fn lost_members(&self) -> Vec<LostMember> {
        let view = self.view();
        let is_here = |name: &str| {
            view.members().any(|member| member.state.is_present() && member.record.profile().name.as_str() == name)
        };
        let mut lost = self.0.gossip.losses.all();
        lost.iter_mut().for_each(|lost| lost.is_back |= is_here(&lost.name));
        lost
    }

    /// Waits until this node has joined its cluster and owns keys. If no seed answers, this waits forever: wrap it in a
    /// timeout. Calls that are made earlier wait as well, until their deadline. Then they end as
    /// [`NoOwner`](swimring_forwarder::Why::NoOwner).
    ///
    /// # Errors
    /// If the node will never be ready, because it has ended or lost its name.
    pub async fn ready(&self) -> Result<(), NeverReady> {
        while !self.is_ready() {
            tokio::select! {
                biased;
                lost = self.name_lost() => return Err(lost.into()),
                ready = self.wait_for(|_| self.is_ready()) => return ready.map(drop).ok_or(NeverReady::Ended),
                // A process that was paused can become ready again without a change of the view.
                () = tokio::time::sleep(READY_CHECK_EVERY) => {}
            }
        }
        Ok(())
    }

    /// Counts of what this node decided about calls from other nodes.
    pub fn admission_stats(&self) -> swimring_forwarder::AdmissionStats {
        self.0.calls.admission_stats()
    }

    /// Changes this node's tags, zone or weight while it runs. Returns once the change is in effect here.
    ///
    /// `change` runs on the gossip thread and must not block.
    ///
    /// # Errors
    /// If the new profile breaks a limit (see [`Profile`]). Nothing has changed then.
    ///
    /// # Panics
    /// If `change` panics. Nothing has changed then.
    pub async fn update_profile(
        &self,
        change: impl FnOnce(&mut Profile) + Send + 'static,
    ) -> Result<(), InvalidProfile> {
        let (done, result) = oneshot::channel();
        self.ask(ControlRequest::Profile(Box::new(change), done)).await;
        match result.await {
            Ok(Ok(changed)) => changed,
            Ok(Err(panic)) => resume_unwind(panic),
            // If the node has ended, nobody answers, and there is nothing to change.
            Err(_) => Ok(()),
        }
    }

    pub(crate) async fn ask(&self, ask: ControlRequest) {
        let _ = self.0.gossip.inbox.send(Input::ControlRequest(ask)).await;
    }

    /// Sends a request to the gossip thread, and waits for the answer until `last`.
    async fn ask_by(&self, clock: &Clock, last: Instant, ask: impl FnOnce(oneshot::Sender<()>) -> ControlRequest) {
        let (done, answered) = oneshot::channel();
        let request = async {
            self.ask(ask(done)).await;
            _ = answered.await;
        };
        tokio::select! {
            // Poll the request first, so that it is sent even if `last` has passed.
            biased;
            () = request => {}
            () = clock.wait_until(last) => {}
        }
    }

    /// Gives up this node's keys (`true`) or takes keys again (`false`). Use it when the application is unhealthy but
    /// still running.
    ///
    /// A cordoned node stays a member, finishes the calls it has, and can call other nodes.
    /// [`call_members`](Self::call_members) leaves it out. Returns once this node's own view has the change; the
    /// other members learn it within moments.
    pub async fn cordon(&self, cordoned: bool) {
        match cordoned {
            true => tracing::info!(event = "draining", "this node is cordoned: it gives up its keys"),
            false => tracing::info!(event = "ready", "this node takes keys again"),
        }
        let (done, applied) = oneshot::channel();
        self.ask(ControlRequest::Cordon(cordoned, done)).await;
        // If the node has ended, it owns no keys.
        _ = applied.await;
        let now = self.0.calls.clock.now();
        let mut since = self.cordoned_since();
        *since = cordoned.then(|| since.unwrap_or(now));
    }

    /// Takes keys again after [`cordon`](Self::cordon). The same as `cordon(false)`.
    pub async fn uncordon(&self) {
        self.cordon(false).await;
    }

    pub(super) fn keeper(&self) -> Option<&dyn Keeper> {
        self.0.gossip.published.keeper.get().map(|keeper| &**keeper)
    }

    fn cordoned_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.gossip.cordoned_since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Leaves the cluster without failing calls: gives up the keys, finishes the calls in flight, tells the other
    /// members, and closes.
    ///
    /// Calls in flight may run until the last 1.5 s of `grace` (or its last quarter, if that is shorter); the rest is
    /// for the goodbye. `grace` is at most one day. Closing may take up to 4 s longer if tasks or threads hang.
    /// Returns what was cut off.
    pub async fn leave(&self, grace: Duration) -> Unfinished {
        let (calls, clock) = (&self.0.calls, self.0.calls.clock());
        let mut shutdown = Shutdown::new(clock.now(), grace);
        shutdown.note_cordoned(*self.cordoned_since());
        calls.long_streams.leaving.cancel();
        let mut cut_off = Unfinished::default();
        let votes_until = clock.now() + VOTE_HANDED_OVER_WITHIN;
        loop {
            let unfinished = calls.unfinished();
            let is_voter = clock.now() < votes_until && self.is_needed_as_voter();
            shutdown.note_entries(is_voter || self.keeper().is_some_and(Keeper::has_leftovers));
            match shutdown.next(clock.now(), unfinished, calls.connections()) {
                ShutdownStep::GiveUpKeys => self.ask_by(&clock, shutdown.last(), ControlRequest::Drain).await,
                ShutdownStep::StopAccepting => calls.stop_accepting(),
                ShutdownStep::StopCalling => calls.leave(),
                ShutdownStep::SayGoodbye => {
                    cut_off = unfinished;
                    calls.say_goodbye();
                    self.ask_by(&clock, clock.now() + GOODBYE_MAX, ControlRequest::Leave).await;
                }
                ShutdownStep::Wait => clock.wait_until(clock.now() + LOOK_EVERY).await,
                ShutdownStep::Close => break,
            }
        }
        if !cut_off.is_over() {
            // Some calls may have ended during the goodbye.
            cut_off = self.0.calls.unfinished();
            let Unfinished { own, of_others, unsaid } = cut_off;
            tracing::warn!(own, of_others, unsaid, "the grace period is over: cutting off what is still in flight");
        }
        self.close().await;
        cut_off
    }

    /// Waits until another process has taken this node's name, and returns the reason. This node owns no keys from
    /// then on: close it. Returns at once if that has already happened.
    pub async fn name_lost(&self) -> NameLost {
        let mut lost = self.0.gossip.name_lost.clone();
        match lost.wait_for(Option::is_some).await.ok().and_then(|lost| *lost) {
            Some(lost) => lost,
            // The node has ended without losing its name.
            None => std::future::pending().await,
        }
    }

    /// Waits until the node has ended, because it was closed, or because its gossip thread or its store has panicked.
    pub async fn ended(&self) {
        self.0.gossip.inbox.closed().await;
    }

    /// Stops the node at once, without leaving the cluster. The other members lose their connections and remove this
    /// node as after a crash. A store that [saves](crate::Store::saved_in) writes its last changes.
    pub async fn close(&self) {
        self.0.calls.close().await;
        self.ask(ControlRequest::Close).await;
        let _ = tokio::time::timeout(Duration::from_secs(2), self.0.gossip.inbox.closed()).await;
        if let Some(keeper) = self.keeper() {
            keeper.close().await;
        }
    }
}

/// Makes calls through [`tower`], so that its layers also apply to outgoing calls.
impl tower::Service<CallRequest> for Swimring {
    type Response = CallResponse;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<CallResponse, Infallible>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: CallRequest) -> Self::Future {
        let node = self.clone();
        Box::pin(async move { Ok(Self::call(&node, request).await) })
    }
}

/// How long the gossip thread may take to say goodbye.
const GOODBYE_MAX: Duration = Duration::from_millis(200);

/// Follows the view, and forgets the processes of members that are down or have left.
pub(crate) async fn follow(node: Swimring) {
    let (mut leaving, mut before) = (BTreeSet::new(), node.view());
    while let Some(view) = node.wait_for(|view| !std::ptr::eq(view, &*before)).await {
        node.0.calls.give_back_from_the_gone(&before, &view);
        let gone = node.0.calls.gone(&before, &view);
        before = view;
        leaving.retain(|left| gone.iter().any(|gone| gone.instance == *left));
        for Gone { peer, instance, state } in gone {
            let calls = Arc::clone(&node.0.calls);
            if state != MemberState::Left {
                calls.forget(peer, instance.life);
            } else if leaving.insert(instance) {
                // A member that has left may still be sending its last answers. One that is down sends nothing.
                tokio::spawn(async move {
                    tokio::time::sleep(LAST_ANSWERS_TIMEOUT).await;
                    calls.forget(peer, instance.life);
                });
            }
        }
    }
}

/// How long the connection to a member that has left is kept for its last answers.
const LAST_ANSWERS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for the next lookup before the seeds found so far are used.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(1);

/// Lets a node without seeds look for the members of its last cluster first. If it began a cluster of its own at once, it would say that
/// values are missing that the others have.
async fn find_members(node: Swimring, remembered: Vec<SocketAddr>) {
    if !remembered.is_empty() {
        tracing::warn!(
            members = address_list(&remembered),
            "this node has no seed: it looks for the members that its state directory remembers, and begins a cluster of its own if none \
             of them answers within {} s; give all nodes the same seeds",
            FOUND_WITHIN.as_secs()
        );
        node.ask(ControlRequest::Seeds(remembered)).await;
        let has_joined =
            |view: &View| view.member(view.me().node).is_some_and(|own| own.record.phase() != Phase::Joining);
        _ = tokio::time::timeout(FOUND_WITHIN, node.wait_for(has_joined)).await;
    }
    node.ask(ControlRequest::Seeds(Vec::new())).await;
}

/// Resolves the seeds every 10 s for as long as the node runs, because DNS answers change.
pub(crate) async fn discover(node: Swimring, local: SocketAddr, seeds: Vec<String>, remembered: Vec<SocketAddr>) {
    if seeds.is_empty() {
        return find_members(node, remembered).await;
    }
    // The last successful lookup of each seed, and the last error that was logged for each, to log it only once.
    let mut known: BTreeMap<String, Vec<SocketAddr>> = BTreeMap::new();
    let mut logged: BTreeMap<String, String> = BTreeMap::new();
    let mut last = Vec::new();
    loop {
        // Look up all seeds at once, so that a slow name does not delay the others.
        let mut lookups = JoinSet::new();
        for seed in seeds.clone() {
            let found = node.0.calls.clock.system().resolve(&seed);
            lookups.spawn(async move { (seed, found.await) });
        }
        loop {
            let is_last = match tokio::time::timeout(LOOKUP_PATIENCE, lookups.join_next()).await {
                Ok(Some(Ok((seed, Ok(addresses))))) => {
                    if logged.remove(&seed).is_some() {
                        tracing::info!(event = "seed_known", seed, "the seed can be resolved again");
                    }
                    known.insert(seed, reachable(local, addresses));
                    continue;
                }
                Ok(Some(Ok((seed, Err(problem))))) => {
                    metrics::finding("seed_unknown");
                    let problem = problem.to_string();
                    if logged.get(&seed) != Some(&problem) {
                        tracing::warn!(event = "seed_unknown", seed, problem, "cannot resolve the seed; trying again");
                        logged.insert(seed, problem);
                    }
                    continue;
                }
                Ok(Some(Err(_))) => continue,
                Ok(None) => true,
                Err(_) => false,
            };
            let found = known.values().flatten().copied().collect();
            let mut found = seeds_to_ask(local, node.gossip_address(), found);
            found.sort();
            found.dedup();
            if found != last {
                node.ask(ControlRequest::Seeds(found.clone())).await;
                last = found;
            }
            if is_last {
                break;
            }
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(RESOLVE_EVERY) => {}
            () = node.0.gossip.inbox.closed() => return,
        }
    }
}
