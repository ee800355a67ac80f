//! What the data plane needs to find the owner of a key: the published view, and how far it can be trusted.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::{ArcSwap, Guard};
use swimring_membership::Instant;
use swimring_proto::peers::ConnId;
use swimring_proto::view::View;
use swimring_ring::{KeyHash, KeyHasher};

use super::Calls;
use super::peer_link::PeerLink;
use crate::gossip::Gossip;
use crate::liveness_lease::LivenessLease;
use crate::publisher::Behind;

/// The data plane's read access to what the control plane publishes.
pub(crate) struct Routing {
    hasher: KeyHasher,
    view: Arc<ArcSwap<View>>,
    behind: Behind,
    lease: Arc<LivenessLease>,
}

impl Routing {
    pub(crate) fn new(hasher: KeyHasher, gossip: &Gossip) -> Self {
        Self {
            hasher,
            view: Arc::clone(&gossip.published.view),
            behind: Arc::clone(&gossip.published.behind),
            lease: Arc::clone(&gossip.lease),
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

    /// See [`LivenessLease::term`].
    pub(crate) fn lease_term(&self) -> Option<u64> {
        self.lease_term_at(self.clock.now())
    }

    pub(crate) fn lease_term_at(&self, now: Instant) -> Option<u64> {
        self.routing.lease.term(now)
    }

    /// See [`Routing::peek`].
    pub(crate) fn peek_view(&self) -> Guard<Arc<View>> {
        self.routing.peek()
    }

    /// Until when no other member takes over this node's keys and shards, even if this process is paused or cut off now.
    pub fn lease_until(&self) -> Instant {
        self.routing.lease.until()
    }

    /// Makes all later fences of the cluster higher than this one.
    pub(crate) fn announce_fence(&self, fence: u64) {
        if fence > self.routing.peek().fence() {
            self.control.remember_fence(fence);
        }
    }

    /// Whether this process may serve its keys right now: it holds its name, and has not been paused.
    pub fn is_confirmed_now(&self, view: &View) -> bool {
        self.is_confirmed(view, self.clock.now())
    }
}
