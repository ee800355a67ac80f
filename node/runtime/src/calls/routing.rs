//! What the data plane needs to find the owner of a key: the published view, and how far it can be trusted.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use swimring_forwarder::Ownership;
use swimring_forwarder::wire::Scope;
use swimring_membership::{Instant, OfferId};
use swimring_proto::peers::ConnId;
use swimring_proto::view::View;
use swimring_ring::{KeyHash, KeyHasher};

use super::Calls;
use super::peer_link::PeerLink;
use crate::gossip::Gossip;
use crate::liveness_lease::LivenessLease;
use crate::publisher::Behind;
use crate::voters_leases::{KeyLease, TaskLease};

/// How often a request that is held looks at the lease for keys.
const HELD_CHECK_EVERY: Duration = Duration::from_millis(10);

/// The data plane's read access to what the control plane publishes.
pub(crate) struct Routing {
    hasher: KeyHasher,
    view: Arc<ArcSwap<View>>,
    behind: Behind,
    lease: Arc<LivenessLease>,
    key_lease: Arc<KeyLease>,
    task_lease: Arc<TaskLease>,
}

impl Routing {
    pub(crate) fn new(hasher: KeyHasher, gossip: &Gossip) -> Self {
        Self {
            hasher,
            view: Arc::clone(&gossip.published.view),
            behind: Arc::clone(&gossip.published.behind),
            lease: Arc::clone(&gossip.lease),
            key_lease: Arc::clone(&gossip.key_lease),
            task_lease: Arc::clone(&gossip.task_lease),
        }
    }

    /// Where new views appear.
    pub(super) fn published(&self) -> &Arc<ArcSwap<View>> {
        &self.view
    }

    /// Borrows the current view. Cheaper than [`Calls::view`], but must not be held for long.
    pub(super) fn peek(&self) -> Guard<Arc<View>> {
        self.view.load()
    }

    /// Whether the gossip thread has a newer view that is not published yet.
    pub(super) fn is_behind(&self) -> bool {
        self.behind.load(Ordering::Acquire) > 0
    }
}

impl Calls {
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        self.routing.hasher.hash(key)
    }

    pub fn view(&self) -> Arc<View> {
        self.routing.view.load_full()
    }

    pub fn view_version(&self) -> u64 {
        self.routing.peek().version()
    }

    /// Whether this process is confirmed as the current holder of its name, and has not been paused since.
    pub(super) fn is_confirmed(&self, view: &View, now: Instant) -> bool {
        view.is_confirmed() && self.routing.lease.is_valid(now)
    }

    /// Whether this process is confirmed for a call that came `on` a connection. During a break of the lease, the caller may have
    /// closed that connection and gone on with another owner. Its old calls would then overwrite its newer writes.
    pub(super) fn is_confirmed_for(&self, link: &PeerLink, on: ConnId, view: &View, now: Instant) -> bool {
        let is_awaited = |regained| link.queue(|link| link.verify_open_at(now.max(regained), on, regained));
        self.is_confirmed(view, now) && self.routing.lease.regained_at().is_none_or(is_awaited)
    }

    /// Whether the lease has had a break since `time`, or has one now. Other members may have served this node's keys meanwhile.
    #[doc(hidden)]
    pub fn has_lapsed_since(&self, time: Instant) -> bool {
        let lease = &self.routing.lease;
        !lease.is_valid(self.clock.now()) || lease.regained_at().is_some_and(|regained| regained > time)
    }

    /// Whether the voters let this node serve and route the keys of services by this view.
    #[doc(hidden)]
    pub fn has_key_lease(&self, view: &View) -> bool {
        self.majority.is_none() || self.routing.key_lease.is_valid(view, self.clock.now())
    }

    /// Whether a call has to wait for the lease for keys. Built-in services have no id, and need none.
    #[inline]
    pub(super) fn holds(
        &self,
        view: &View,
        now: Instant,
        scope: Scope,
        service: impl FnOnce() -> Option<OfferId>,
    ) -> bool {
        self.majority.is_some()
            && !self.routing.key_lease.is_valid(view, now)
            && scope != Scope::Members
            && service().is_some()
    }

    /// Waits while this node [holds](Self::holds) a call that it would have to run.
    pub(super) async fn while_held(&self, service: Option<OfferId>, hash: KeyHash, scope: Scope) {
        let is_held = || {
            let view = self.routing.peek();
            self.holds(&view, self.clock.now(), scope, || service)
                && view.routes_by_id(service).ownership(hash, scope) == Ownership::Mine
        };
        while self.majority.is_some() && is_held() {
            Box::pin(self.clock.wait_until(self.clock.now() + HELD_CHECK_EVERY)).await;
        }
    }

    /// The term of the lease for tasks. See `LivenessLease::term`.
    pub fn lease_term(&self) -> Option<u64> {
        self.routing.task_lease.terms.term(self.clock.now())
    }

    /// The same, unless the published view is too old to start tasks by.
    pub fn term_for_new_tasks(&self, now: Instant) -> Option<u64> {
        let lease = &self.routing.task_lease;
        let term = lease.terms.term(now)?;
        let view = self.routing.peek();
        (view.is_confirmed() && lease.covers(&view)).then_some(term)
    }

    /// See `Routing::peek`.
    pub fn peek_view(&self) -> Guard<Arc<View>> {
        self.routing.peek()
    }

    /// Until when no other member takes over this node's tasks, even if this process is paused or cut off now.
    pub fn lease_until(&self) -> Instant {
        self.routing.task_lease.terms.until()
    }

    /// Makes all later fences of the cluster higher than this one.
    pub fn announce_fence(&self, fence: u64) {
        if fence > self.routing.peek().fence() {
            self.control.remember_fence(fence);
        }
    }

    /// Whether this process may serve its keys right now: it holds its name, and has not been paused.
    pub fn is_confirmed_now(&self, view: &View) -> bool {
        self.is_confirmed(view, self.clock.now())
    }
}
