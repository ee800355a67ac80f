//! A running node without values: its members, its ring and its calls. Values, Redis and the public API build on this handle.

use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use swimring_membership::{Event, Instant, InvalidProfile, Member, Name, NodeId, Profile};
use swimring_proto::eligibility::Reason;
use swimring_proto::losses::Lost;
use swimring_proto::view::View;
use swimring_ring::KeyHash;
use tokio::sync::{broadcast, oneshot, watch};

pub use self::address::{Advertise, Place};
pub use self::call_request::{CALL_TIMEOUT, CallRequest};
pub use self::fan_out::{CALLS_AT_ONCE_MAX, Gathered, OWNERS_MAX};
pub use self::fences::FenceTooHigh;
pub use self::orders::{Order, OrderError, ProcessControls};
use self::renewal::Renewal;
use self::report::Reporters;
pub use self::report::timestamp;
pub use self::seeds::Discover;
pub use self::start::{HostSettings, Prepared, is_seed};
pub use self::start_error::StartError;
pub use self::stream_request::StreamRequest;
pub use self::survey::LoggedEntry;
pub use self::validation::check_syncing;
use crate::arcs::ArcEvents;
pub use crate::calls::CALL_TIMEOUT_MAX;
use crate::calls::{CallResponse, Calls};
use crate::development::Registry;
pub use crate::gossip::NameLost;
use crate::gossip::{ControlRequest, Gossip, Input};
use crate::keeper::Keeper;
use crate::lock::Lock;
use crate::losses::LostMember;
use crate::os::system::Clock;
use crate::publisher::{RingChange, listen};
use crate::tasks::Tasks;
use crate::telemetry::event_log::EventLog;
use crate::telemetry::journal::Journal;

mod address;
mod call_request;
mod cordoning;
mod departures;
mod development;
mod discovery;
mod fan_out;
mod fences;
mod informing;
mod leaving;
mod majority;
mod offers;
mod orders;
mod preparing;
mod renewal;
mod report;
pub mod report_json;
mod room;
mod seeds;
mod start;
mod start_error;
mod stream_request;
mod survey;
mod validation;
mod winding_down;

/// How often `Swimring::ready` checks the state when the view has not changed.
const READY_CHECK_EVERY: Duration = Duration::from_millis(100);

/// What the layers above need of a running node. Clones are handles to the same node.
///
/// `swimring::Swimring` passes its methods on to those of the same name here, and documents them.
#[derive(Clone)]
pub struct Host(Arc<Parts>);

/// The parts of a running node.
struct Parts {
    cluster: Name,
    name: Name,
    gossip: Gossip,
    calls: Arc<Calls>,
    tasks: Box<dyn Tasks>,
    renewal: Renewal,
    state_directory: PathBuf,
    /// `None` outside the development mode.
    registry: Option<Registry>,
    /// Recent warnings of this node, for the reports that other members ask for.
    journal: Journal,
    reporters: Reporters,
    process_controls: Lock<ProcessControls>,
    /// The secret of the cluster.
    secret: [u8; 32],
    started: Instant,
    probe_period: Duration,
    /// Whether the application has called `advertise`. The node then leaves its address alone.
    has_address_from_application: AtomicBool,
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

impl Host {
    pub fn cluster(&self) -> &Name {
        &self.0.cluster
    }

    pub fn name(&self) -> &Name {
        &self.0.name
    }

    pub fn id(&self) -> NodeId {
        self.0.calls.me.node
    }

    pub fn state_directory(&self) -> &Path {
        &self.0.state_directory
    }

    pub fn gossip_address(&self) -> SocketAddr {
        self.own_profile(|profile| profile.gossip)
    }

    pub fn calls_address(&self) -> SocketAddr {
        self.own_profile(|profile| profile.calls)
    }

    fn own_profile<R>(&self, part: impl FnOnce(&Profile) -> R) -> R {
        let view = self.view();
        let own = view.member(view.me().node).expect("a node lists itself");
        part(own.record.profile())
    }

    pub fn view(&self) -> Arc<View> {
        self.0.calls.view()
    }

    pub fn members(&self) -> Vec<Member> {
        self.view().members().cloned().collect()
    }

    pub fn hash(&self, key: &[u8]) -> KeyHash {
        self.0.calls.hash(key)
    }

    pub fn derive_key(&self, purpose: &str) -> [u8; 32] {
        *blake3::keyed_hash(&blake3::derive_key("swimring keys of applications", &self.0.secret), purpose.as_bytes())
            .as_bytes()
    }

    pub fn owner_of_value(&self, key: &[u8]) -> Result<NodeId, swimring_ring::EmptyRing> {
        self.view().value_ring().owner(self.hash(key))
    }

    pub fn events(&self) -> broadcast::Receiver<Event> {
        listen(&self.0.gossip.published.events)
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.gossip.published.changed.clone()
    }

    /// Waits for a view of another version than this. `None` if the node ends first.
    pub async fn view_after(&self, version: u64) -> Option<Arc<View>> {
        self.wait_for(|view| view.version() != version).await
    }

    pub async fn wait_for(&self, is_true: impl FnMut(&View) -> bool) -> Option<Arc<View>> {
        self.0.gossip.published.wait_for(is_true).await
    }

    pub fn ring_changes(&self) -> broadcast::Receiver<RingChange> {
        listen(&self.0.gossip.published.rings)
    }

    pub fn arc_events(&self) -> ArcEvents {
        ArcEvents::new(&self.0.gossip.published, self.0.calls.clock.system().has_threads())
    }

    pub fn call(&self, request: CallRequest) -> impl Future<Output = CallResponse> + Send + '_ {
        self.0.calls.call(request.options)
    }

    pub fn is_ready(&self) -> bool {
        self.0.calls.is_serving()
    }

    pub fn lost_members(&self) -> Vec<LostMember> {
        self.losses().into_iter().map(LostMember::of).collect()
    }

    fn losses(&self) -> Vec<Lost<Duration>> {
        let view = self.view();
        let mut lost = self.0.gossip.losses.all();
        for lost in &mut lost {
            lost.is_back |= view.member(lost.loss.id).is_some_and(|member| member.state.is_present());
        }
        lost
    }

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

    pub fn admission_stats(&self) -> swimring_forwarder::AdmissionStats {
        self.0.calls.admission_stats()
    }

    pub async fn update_profile(
        &self,
        change: impl FnOnce(&mut Profile) + Send + 'static,
    ) -> Result<(), InvalidProfile> {
        let (done, result) = oneshot::channel();
        let change_and_sort = |profile: &mut Profile| {
            change(profile);
            profile.tags.sort();
        };
        self.ask(ControlRequest::Profile(Box::new(change_and_sort), done)).await;
        match result.await {
            Ok(Ok(changed)) => changed,
            Ok(Err(panic)) => resume_unwind(panic),
            // If the node has ended, there is no answer and nothing to change.
            Err(_) => Ok(()),
        }
    }

    /// The data plane of the node.
    pub fn calls(&self) -> &Arc<Calls> {
        &self.0.calls
    }

    /// The node's clock, and through it the node's `System`.
    pub fn clock(&self) -> &Clock {
        &self.0.calls.clock
    }

    pub fn log(&self) -> &EventLog {
        &self.0.calls.log
    }

    pub fn uptime(&self) -> Duration {
        self.clock().now().since(self.0.started)
    }

    /// Whether the certificate has expired, so that no other node accepts it.
    pub fn is_certificate_expired(&self) -> bool {
        self.0.renewal.is_expired()
    }

    /// Lets the store of this node see each view before it is published. Only the first keeper counts.
    pub fn set_keeper(&self, keeper: Box<dyn Keeper>) {
        self.0.gossip.published.keeper.get_or_init(|| keeper);
    }

    /// Sets a reason not to serve that the gossip thread cannot detect.
    pub async fn set_reason(&self, reason: Reason, holds: bool) {
        self.ask(ControlRequest::Report(reason, holds)).await;
    }

    /// Begins a cluster without waiting any longer for a seed.
    pub async fn begin_alone(&self) {
        self.ask(ControlRequest::BeginAlone).await;
    }

    /// Whether the node has joined its cluster or begun one, even if it takes no keys. If so, its view has the members.
    pub async fn is_joined(&self) -> bool {
        let (answer, is_joined) = oneshot::channel();
        let (done, published) = oneshot::channel();
        self.ask(ControlRequest::IsJoined(answer)).await;
        self.ask(ControlRequest::Publish(done)).await;
        is_joined.await == Ok(true) && published.await.is_ok()
    }

    /// A view with everything that the node knows now.
    pub async fn newest_view(&self) -> Arc<View> {
        let (done, published) = oneshot::channel();
        self.ask(ControlRequest::Publish(done)).await;
        // This fails only if the node has ended.
        _ = published.await;
        self.view()
    }

    pub(crate) async fn ask(&self, request: ControlRequest) {
        _ = self.0.gossip.inbox.send(Input::ControlRequest(request)).await;
    }

    fn keeper(&self) -> Option<&dyn Keeper> {
        self.0.gossip.published.keeper.get().map(|keeper| &**keeper)
    }

    pub async fn name_lost(&self) -> NameLost {
        let mut lost = self.0.gossip.name_lost.clone();
        match lost.wait_for(Option::is_some).await.ok().and_then(|lost| *lost) {
            Some(lost) => lost,
            // The node has ended without losing its name.
            None => std::future::pending().await,
        }
    }

    pub async fn ended(&self) {
        self.0.gossip.inbox.closed().await;
    }
}
