//! The node as an application uses it. The packages below do the work; this is where their methods are documented.

use std::borrow::Cow;
use std::convert::Infallible;
use std::fmt::{self, Debug, Formatter};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_membership::{InvalidProfile, Profile};
use swimring_proto::report::{Question, Report};
#[cfg(feature = "runtime")]
use swimring_redis::node::Redis;
use swimring_ring::KeyHash;
use swimring_runtime::credentials::identity::IdentityError;
use swimring_runtime::host::Host;
use swimring_values::node::Values;
use tokio::sync::{broadcast, watch};

use crate::arcs::ArcEvents;
use crate::cluster::{Peer, Peers};
use crate::{
    Builder, CallRequest, CallResponse, DeclaredMap, Event, FailedEffect, Gathered, Key, LongStream, LostMember, Map,
    MapError, MapOf, Member, Name, NameLost, NeverReady, NodeId, RingChange, ServiceClient, ServiceOf, StartError,
    StreamRequest, Unfinished, View, Why,
};

/// A running node of the cluster. Clones are handles to the same node.
///
/// The node runs until it [leaves](Self::leave), is [closed](Self::close), or its runtime ends. Dropping all handles
/// does not stop it.
#[derive(Clone)]
pub struct Swimring {
    pub(crate) host: Host,
    pub(crate) work: Arc<swimring_work::Work>,
    pub(crate) values: Values,
    #[cfg(feature = "runtime")]
    pub(crate) redis: Redis,
}

/// # Starting and stopping
impl Swimring {
    /// Configures a node with the identity in this directory. Same as [`Builder::new`].
    #[doc(hidden)]
    pub fn builder(identity: impl Into<PathBuf>) -> Builder {
        Builder::new(identity)
    }

    /// Waits until this node has joined its cluster and owns keys. If no seed answers, this waits forever: wrap it in a
    /// timeout, and then ask [`why_not_ready`](Self::why_not_ready). Calls that are made earlier wait as well, until
    /// their deadline. Then they end as [`NoOwner`](swimring_forwarder::Why::NoOwner), and their message has that reason.
    ///
    /// # Errors
    /// If the node will never be ready, because it has ended or lost its name.
    pub async fn ready(&self) -> Result<(), NeverReady> {
        self.host.ready().await
    }

    /// Whether this node has joined its cluster and owns keys. In [majority mode](Builder::majority), it is false before other
    /// members take these keys over, so ask before each request on a transport of your own that must not run beside its next owner.
    pub fn is_ready(&self) -> bool {
        self.host.is_ready()
    }

    /// Why this node is not [ready](Self::is_ready), or why its cluster cannot serve saved values yet. The text is for
    /// people, and its wording may change. It has no names, addresses or secrets.
    pub fn why_not_ready(&self) -> Option<String> {
        self.host.calls().why_not_ready().map(|reason| reason.text().into())
    }

    /// Says whether the application can serve keys. A node starts as ready, unless it was built with [`Builder::not_ready`].
    ///
    /// A node that is not ready owns no keys and runs no work. It stays a member, makes calls, and keeps its published state.
    /// Returns once this node's own view has the change. The other members learn it within moments, so call
    /// [`hand_over`](Self::hand_over) before you stop a server.
    ///
    /// `set_ready(true)` ends neither a [cordon](Self::cordon) nor a hand-over, so a health check may call it at any time.
    pub async fn set_ready(&self, is_ready: bool) {
        self.host.set_ready(is_ready).await;
    }

    /// Gives up this node's keys (`true`) or takes keys again (`false`), as `swimring cordon` does for an operator. For the
    /// health of the application, use [`set_ready`](Self::set_ready).
    ///
    /// A cordoned node stays a member, finishes the calls it has, and can call other nodes.
    /// [`call_members`](Self::call_members) leaves it out. Returns once this node's own view has the change; the
    /// other members learn it within moments.
    pub async fn cordon(&self, cordoned: bool) {
        self.host.cordon(cordoned).await;
    }

    /// Takes keys again after [`cordon`](Self::cordon) or [`hand_over`](Self::hand_over). The same as `cordon(false)`.
    pub async fn uncordon(&self) {
        self.host.uncordon().await;
    }

    /// Stops this node's [work](Builder::shards) and [jobs](Builder::scheduled_job) permanently, and waits until their tasks have ended. Other
    /// members take them over. [`leave`](Self::leave) does this too; call it before that if a job may take longer than the grace period.
    pub async fn stop_work(&self) {
        self.work.finish().await;
    }

    /// Gives up this node's keys, and returns once the present members know that, so that none sends it further requests.
    /// It is the first step of a graceful shutdown: then stop your own server, and then [`leave`](Self::leave).
    ///
    /// The node can still make calls, and its peers see it [as leaving](crate::cluster::Peer::is_leaving). It waits for up to 5 s
    /// for a member that does not answer. If it has values, it also waits until other members have them, for as long as data
    /// moves. A node keeps its keys only if all other members have left, or it has never had one.
    ///
    /// Returns false if progress has stopped while values were left.
    pub async fn hand_over(&self) -> bool {
        self.values.hand_over_keys().await
    }

    /// Leaves the cluster without failing calls: stops its work, gives up the keys, finishes the calls in flight, tells the other
    /// members, and closes.
    ///
    /// Calls in flight may run until the last 1.5 s of `grace` (or its last quarter, if that is shorter); the rest is
    /// for the goodbye. `grace` is at most one day. Closing may take up to 4 s longer if tasks or threads hang.
    /// Returns what was cut off.
    pub async fn leave(&self, grace: Duration) -> Unfinished {
        self.host.leave(grace).await
    }

    /// Stops the node at once, without leaving the cluster. The other members lose their connections and remove this
    /// node as after a crash. A store that [saves](crate::Store::saved_in) writes its last changes.
    pub async fn close(&self) {
        self.host.close().await;
    }

    /// Waits until the node has ended, because it was closed, or because its gossip thread or its store has panicked.
    pub async fn ended(&self) {
        self.host.ended().await;
    }

    /// Waits until another process has taken this node's name, and returns the reason. This node owns no keys from
    /// then on: close it. Returns at once if that has already happened.
    pub async fn name_lost(&self) -> NameLost {
        self.host.name_lost().await
    }
}

/// # Services
impl Swimring {
    /// Calls a service of [`Builder::typed_service`]. This node need not have registered it.
    pub fn service<A, R>(&self, service: ServiceOf<A, R>) -> ServiceClient<A, R> {
        ServiceClient { node: self.clone(), service }
    }
}

/// # Calls with bytes, to several nodes, and long streams
impl Swimring {
    /// Runs the call at the owner of its key, which may be this node. Returns exactly one outcome, by the deadline.
    ///
    /// The future can be polled on any tokio runtime, or on none. However, a handler that runs on this node starts
    /// within this future: if it needs tokio's timers or tasks at once, it fails without a runtime.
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
    #[inline]
    pub fn call(&self, request: CallRequest) -> impl Future<Output = CallResponse> + Send + '_ {
        self.host.call(request)
    }

    /// Runs each call at the owner of its key, at most 1,024 (`CALLS_AT_ONCE_MAX`) at a time. Returns one response for
    /// each request, in the same order. The calls are independent: one that fails does not affect the others.
    ///
    /// Each timeout counts from now, so a call that waits for a free slot has less time left to run.
    pub async fn call_each(&self, requests: impl IntoIterator<Item = CallRequest>) -> Vec<CallResponse> {
        self.host.call_each(requests).await
    }

    /// Runs the call at the first `count` owners of its key at once: the owner and its successors, at most 16
    /// (`OWNERS_MAX`). Returns when `quorum` of them have answered, when that has become impossible, or at the deadline.
    ///
    /// **Two quorums need not overlap.** The owners are chosen among the members that are present, so after a partition or a
    /// change of members, a read can miss an acknowledged write. For state that must be read again, use [values](crate::values).
    ///
    /// A node that is still joining waits for that first. Its view then decides which nodes are called. Each of them runs the call only if its own ring also
    /// lists it among the first `count` owners. When this returns early, calls that are still in flight continue;
    /// when this future is dropped, they are cancelled. If fewer than `quorum` members own keys, nothing runs at all.
    ///
    /// The service must be registered with [`Builder::service_everywhere`].
    pub async fn call_owners(&self, request: CallRequest, count: u8, quorum: usize) -> Gathered {
        self.host.call_owners(request, count, quorum).await
    }

    /// Runs the call at one member, whatever the key: for example, to fetch the values of an arc from its previous
    /// owner.
    ///
    /// The service must be registered with [`Builder::service_everywhere`].
    pub fn call_member(&self, node: NodeId, request: CallRequest) -> impl Future<Output = CallResponse> + Send + '_ {
        self.host.call_member(node, request)
    }

    /// Runs the call at every present member, this node included, whatever the key. Waits for all of them, and returns one
    /// response for each. The timeout counts from now, and at most 1,024 calls (`CALLS_AT_ONCE_MAX`) are in flight at a time.
    ///
    /// **It leaves out** the members that are cordoned, [not ready](Self::set_ready), leaving or ejected, which
    /// [`call_all_members`](Self::call_all_members) includes. If only some members have registered the service, it also leaves
    /// out the others.
    ///
    /// A node that is still joining waits for that first. If it has not joined by the deadline, or no member is left to call,
    /// the only response is an error under this node's id. So the list is never empty.
    ///
    /// The service must be registered with [`Builder::service_everywhere`].
    pub async fn call_members(&self, request: CallRequest) -> Vec<(NodeId, CallResponse)> {
        self.host.call_members(request).await
    }

    /// Like [`call_members`](Self::call_members), and also calls the members that have given up their keys. Use it to add up
    /// what the members hold.
    pub async fn call_all_members(&self, request: CallRequest) -> Vec<(NodeId, CallResponse)> {
        self.host.call_all_members(request).await
    }

    /// Opens a stream of bytes in both directions, without a deadline. The other node accepts it only if it owns the key.
    ///
    /// # Errors
    /// Why no stream was opened in time. [`Why::Overloaded`] if this node has 32,768 streams (`LONG_STREAMS_MAX`) open
    /// to that node, or 65,536 in all.
    pub async fn open_stream(&self, request: StreamRequest) -> Result<LongStream, Why> {
        self.host.open_stream(request).await
    }
}

/// # Values
impl Swimring {
    /// The earlier form of [`open`](Self::open), for a map that is not declared. Each handle has its own policy.
    ///
    /// # Panics
    /// If the name is empty, longer than 64 bytes (`MAP_NAME_BYTES_MAX`), or `kv`.
    #[track_caller]
    #[doc(hidden)]
    pub fn map<K: AsRef<[u8]> + ?Sized, V: Serialize + DeserializeOwned>(
        &self,
        name: impl Into<Cow<'static, str>>,
    ) -> Map<K, V> {
        self.values.map(name.into())
    }

    /// The handle of a declared map. It is cheap to clone.
    ///
    /// ```no_run
    /// use std::time::Duration;
    /// use swimring::{MapError, MapOf, Swimring};
    ///
    /// const DRIVERS_IN_CELL: MapOf<(i32, i32), Vec<u64>> = MapOf::new("cells").expires_after(Duration::from_secs(60));
    ///
    /// async fn drivers_near(node: &Swimring, x: i32, y: i32) -> Result<Vec<u64>, MapError> {
    ///     Ok(node.open(DRIVERS_IN_CELL).get(&(x, y)).await?.unwrap_or_default())
    /// }
    /// ```
    pub fn open<K: Key + ?Sized, V: Serialize + DeserializeOwned>(&self, map: MapOf<K, V>) -> DeclaredMap<K, V> {
        self.values.open(map)
    }

    /// The effects and messages that have failed permanently and stay with their values: all, or those with one name. Each member lists at
    /// most 500.
    ///
    /// The name `swimring.alarm` selects the alarms of all kinds of actors that no member runs, and `swimring.alarm:KIND` those of one.
    ///
    /// # Errors
    /// If not all owners have answered in time.
    pub async fn failed_effects(&self, name: Option<&str>) -> Result<Vec<FailedEffect>, MapError> {
        self.values.failed_effects(name).await
    }

    /// Lets a failed effect begin again, under the same id. A message goes behind those that were sent after it. Returns false if it is
    /// no longer among the failed ones.
    ///
    /// # Errors
    /// If the owner of its value has not answered in time.
    pub async fn retry_effect(&self, effect: &FailedEffect) -> Result<bool, MapError> {
        self.values.retry_effect(effect).await
    }

    /// Removes a failed effect from its value. Returns false if it is no longer among the failed ones.
    ///
    /// # Errors
    /// If the owner of its value has not answered in time.
    pub async fn discard_effect(&self, effect: &FailedEffect) -> Result<bool, MapError> {
        self.values.discard_effect(effect).await
    }
}

/// # Members and ownership
impl Swimring {
    /// A stream of the present members, this node included, and then of each one that is added, updated or removed.
    ///
    /// It never lags and never fails. A slow reader gets the net difference to what it was last told.
    ///
    /// ```no_run
    /// use std::collections::HashMap;
    /// use swimring::Swimring;
    /// use swimring::cluster::PeerChange;
    ///
    /// async fn follow_ports(node: Swimring) {
    ///     let mut ports = HashMap::new();
    ///     let mut peers = node.peers();
    ///     while let Some(change) = peers.next().await {
    ///         match change {
    ///             PeerChange::Added(peer) | PeerChange::Updated(peer) => ports.insert(peer.id(), peer.tag("port").map(String::from)),
    ///             PeerChange::Removed(peer) => ports.remove(&peer.id()),
    ///         };
    ///     }
    /// }
    /// ```
    pub fn peers(&self) -> Peers {
        Peers::new(self.host.clone())
    }

    /// The member with this id, if it is present.
    pub fn peer(&self, id: NodeId) -> Option<Peer> {
        let view = self.view();
        let member = view.member(id).filter(|member| member.state.is_present())?;
        Some(Peer::new(member.clone(), self.id()))
    }

    /// The first `count` owners of `key` among the ready members that have [registered](Builder::role) `service`: the owner,
    /// and then its successors, in different zones as far as possible. If no member has registered it, all members count.
    ///
    /// The list is shorter if fewer members are ready, and empty until this node has joined: wait for a moment, and ask again.
    /// Views differ briefly after each change, so **never forward a request that was forwarded to you**.
    ///
    /// In [majority mode](Builder::majority), the list is also empty while this node has no majority, or would name itself without
    /// a lease. A member that is down stays in it until its lease has ended.
    pub fn owners_of(&self, service: &str, key: &[u8], count: usize) -> Vec<Peer> {
        let view = self.view();
        let owners = view.owners_of(service, self.hash(key), count);
        let lacks_lease = owners.contains(&self.id()) && !self.has_lease(&view);
        if !view.knows_members() || !self.has_majority() || lacks_lease {
            return Vec::new();
        }
        let members = owners.into_iter().filter_map(|owner| view.member(owner));
        members.map(|member| Peer::new(member.clone(), self.id())).collect()
    }

    /// The current view: a consistent snapshot of members and ring.
    pub fn view(&self) -> Arc<View> {
        self.host.view()
    }

    /// Every member in the current view, this node included.
    pub fn members(&self) -> Vec<Member> {
        self.host.members()
    }

    /// The key hash, which decides where on the ring the key lies.
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        self.host.hash(key)
    }

    /// The owner of `key` on the ring of this node's view. It has the key's values, and runs the calls of all services that all
    /// members have registered. Under the majority rule, a member that is down stays the owner until its lease has ended,
    /// although its values have moved.
    ///
    /// # Errors
    /// If no member owns keys.
    pub fn owner(&self, key: &[u8]) -> Result<NodeId, swimring_ring::EmptyRing> {
        self.view().ring().owner(self.hash(key))
    }

    /// The member that runs the calls and streams of `service` for `key`: the key's owner among the members that have
    /// registered the service. `None` while none of them is ready.
    pub fn owner_of(&self, service: &str, key: &[u8]) -> Option<NodeId> {
        self.view().owner_of(service, self.hash(key))
    }

    /// Subscribes to the events of the membership protocol. To follow the members, [`peers`](Self::peers) is simpler. When an event arrives, [`view`](Self::view) already contains the change. A
    /// receiver that falls behind gets an error with the number of missed events.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.host.events()
    }

    /// Watches the version of the view. Read the view itself with [`view`](Self::view).
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.host.changes()
    }

    /// Waits until `is_true` holds for the view, and returns that view: for example, until all nodes of a test have
    /// met. Returns `None` if the node ends first.
    pub async fn wait_for(&self, is_true: impl FnMut(&View) -> bool) -> Option<Arc<View>> {
        self.host.wait_for(is_true).await
    }

    /// Subscribes to ring changes. Each is sent before the view that uses the new ring. A receiver that falls behind
    /// gets an error with the number of missed changes.
    pub fn ring_changes(&self) -> broadcast::Receiver<RingChange> {
        self.host.ring_changes()
    }

    /// The arcs that this node loses, wins, and expects to lose or win: for applications that keep state by key.
    ///
    /// In majority mode, it wins the arcs of a crashed member only when that member's lease has ended.
    pub fn arc_events(&self) -> ArcEvents {
        self.host.arc_events()
    }

    /// The last 100 members that this node removed since it started, the latest last. Members that came back are
    /// included.
    pub fn lost_members(&self) -> Vec<LostMember> {
        self.host.lost_members()
    }

    /// Whether this node has reached a majority of its cluster within the last 4 s. Always true without [`Builder::majority`].
    pub fn has_majority(&self) -> bool {
        self.host.has_majority()
    }

    /// Whether the voters support this node right now, so that no other member serves the keys that `view` gives it. Always
    /// true without [`Builder::majority`].
    #[doc(hidden)]
    pub fn has_lease(&self, view: &View) -> bool {
        self.host.calls().has_key_lease(view)
    }

    /// Lets this node and the members that it reaches serve although they are a minority. Returns false, and changes nothing, if
    /// the node has a majority.
    ///
    /// Use it only if the other members are gone permanently. If they still run, both sides serve until they meet again.
    pub async fn reset_majority(&self) -> bool {
        self.host.reset_majority().await
    }
}

/// # This node
impl Swimring {
    /// The cluster's name, from the node's certificate.
    pub fn cluster(&self) -> &Name {
        self.host.cluster()
    }

    /// This node's name, from its certificate.
    pub fn name(&self) -> &Name {
        self.host.name()
    }

    /// This node's id, as [`owner`](Self::owner) returns it.
    pub fn id(&self) -> NodeId {
        self.host.id()
    }

    /// This node's [state directory](Builder::state).
    pub fn state_directory(&self) -> &Path {
        self.host.state_directory()
    }

    /// The address at which other nodes reach this node for gossip. Other nodes can use it as a seed.
    pub fn gossip_address(&self) -> SocketAddr {
        self.host.gossip_address()
    }

    /// The address at which other nodes reach this node for calls.
    pub fn calls_address(&self) -> SocketAddr {
        self.host.calls_address()
    }

    /// A secret key for one purpose. All nodes of the cluster get the same one, and it reveals neither the cluster's secret nor any other key.
    pub fn derive_key(&self, purpose: &str) -> [u8; 32] {
        self.host.derive_key(purpose)
    }

    /// Gives all calls and tasks that begin here from now on higher fences than `floor`. Other members follow by gossip. A task that the
    /// database has refused calls this with the database's fence, and ends.
    ///
    /// # Errors
    /// If `floor` is above 2^48.
    pub async fn raise_fences_above(&self, floor: u64) -> Result<(), crate::FenceTooHigh> {
        self.host.raise_fences_above(floor).await
    }

    /// How many calls from other nodes this node has admitted and refused.
    pub fn admission_stats(&self) -> swimring_forwarder::AdmissionStats {
        self.host.admission_stats()
    }

    /// Sets one of this node's [tags](Builder::tag), and returns once its own view has that. Each change is gossiped to all
    /// members, so use [published state](crate::published) for what changes often.
    ///
    /// # Errors
    /// If the node would have more than 16 tags, or the key or the value is too long. Nothing has changed then.
    pub async fn set_tag(&self, key: impl Into<String>, value: impl Into<String>) -> Result<(), InvalidProfile> {
        let key = key.into();
        let value = value.into();
        let set = move |profile: &mut Profile| {
            profile.tags.retain(|(other, _)| *other != key);
            profile.tags.push((key, value));
        };
        self.update_profile(set).await?;
        self.host.newest_view().await;
        Ok(())
    }

    /// Changes this node's tags, zone or weight while it runs. Returns once the change is in effect here. The tags may be in
    /// any order, and changes of the name and the addresses are ignored.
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
        self.host.update_profile(change).await
    }

    /// Advertises this node at another IP address, with the same ports. Replaces all of the node's connections; calls
    /// in flight on them end as on a lost connection. Returns once this node's own view has the address; the other
    /// members learn it within moments. From then on, the node no longer changes its address by itself.
    ///
    /// # Errors
    /// [`StartError::Unspecified`] if the address is `0.0.0.0` or `::`, which no other member can reach. Nothing has
    /// changed then.
    pub async fn advertise(&self, address: IpAddr) -> Result<(), StartError> {
        self.host.advertise(address).await
    }

    /// Reads the identity directory or the token file now. The node also does this every minute. New connections use a renewed
    /// certificate and the CAs that are now in `ca.pem`. Connections to members whose certificate is no
    /// longer accepted are closed. Returns whether anything has changed.
    ///
    /// # Errors
    /// If a file is missing or invalid, or the identity is for another node or cluster. The node keeps the identity
    /// that it has.
    pub async fn renew_identity(&self) -> Result<bool, IdentityError> {
        self.host.renew_identity().await
    }

    /// Registers a function that extends this node's report for `swimring status` and the dashboard, for example with a
    /// `swimring::proto::report::Finding`. It must not block.
    pub fn on_report(&self, reporter: impl Fn(&Question, &mut Report) + Send + Sync + 'static) {
        self.host.on_report(reporter);
    }

    /// Adds a request that `member` serves outside of a call to that member's load and hot keys. For proxies.
    #[doc(hidden)]
    pub fn count_request(&self, member: NodeId, service: &str, key: &[u8]) {
        self.host.calls().count_request(member, service, key);
    }
}

impl Debug for Swimring {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Swimring({}/{})", self.cluster(), self.name())
    }
}

/// Lets [`Store::follow`](crate::Store::follow) take a node.
#[doc(hidden)]
impl From<Swimring> for Values {
    fn from(node: Swimring) -> Self {
        node.values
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

#[cfg(feature = "library-test-kit")]
#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

    use crate::{Map, Store, test_kit};

    #[test]
    fn a_panic_under_the_lock_ends_the_node_and_its_copies_take_over() {
        test_kit::seeds([0]).run(async |sim| {
            let nodes = sim.start(3, |builder| builder.store(Store::default())).await;
            let map: Map<str, u64> = nodes[0].map("numbers");
            let key = (0..).map(|number| format!("k{number}")).find(|key| sim.owner(key) == 2).unwrap();
            map.put(&key, &7).await.unwrap();

            let store = nodes[2].values.store().unwrap();
            // `panic!` would fail the run, because this file is Swimring's own code.
            let change = || store.change::<()>(|_| resume_unwind(Box::new("a bug")));
            assert!(catch_unwind(AssertUnwindSafe(change)).is_err());
            nodes[2].ended().await;
            sim.eventually("the others take over", async || nodes[0].view().ring().members().len() == 2).await;
            assert!(!nodes[2].is_ready());
            assert_eq!(map.get(&key).await.unwrap(), Some(7));
        });
    }
}
