//! Which member owns the key of a request, and what its handler learns of that.

use std::fmt::{self, Debug, Formatter};
use std::sync::Arc;

use axum::extract::{FromRequestParts, OptionalFromRequestParts};
use bytes::Bytes;
use hyper::StatusCode;
use hyper::http::request::Parts;
use swimring_membership::OfferId;
use swimring_work::shards::{RunningShard, ShardId, Wanted};

use super::past_rings::PastRings;
use crate::{NodeId, Swimring, View, Why};

/// The owners of one service's keys, as one node sees them.
pub(super) struct Ownership {
    pub(super) node: Swimring,
    pub(super) service: String,
    shards: Option<OnShards>,
    past: PastRings,
}

/// Requests go to the shards of a work, not by the ring.
#[derive(Copy, Clone, Debug)]
pub(super) struct OnShards {
    pub(super) work: OfferId,
    pub(super) by_number: bool,
}

/// A point in this node's history.
#[derive(Copy, Clone)]
pub(super) struct Moment {
    fence: u64,
    removals: u64,
}

impl Ownership {
    pub(super) fn follow(node: &Swimring, service: &str, shards: Option<OnShards>) -> Arc<Self> {
        let past = PastRings::new(node.host.ring_changes());
        let ownership = Arc::new(Self { node: node.clone(), service: service.into(), shards, past });
        let followed = Arc::clone(&ownership);
        node.host.calls().spawn(async move {
            let forever = |_: &View| {
                followed.past.catch_up();
                false
            };
            followed.node.wait_for(forever).await;
        });
        ownership
    }

    fn locate(&self, view: &View, shards: OnShards, key: &[u8]) -> Option<(NodeId, ShardId)> {
        let wanted =
            if shards.by_number { Wanted::Number(str::from_utf8(key).ok()?.parse().ok()?) } else { Wanted::OfKey(key) };
        self.node.work.shards.locate(view, shards.work, wanted)
    }

    /// The member that runs the key's shard. `None` if requests go by the ring.
    pub(super) fn member_with_shard(&self, key: &[u8]) -> Result<Option<NodeId>, Why> {
        self.shards.map(|_| self.owner(&self.node.view(), key).ok_or(Why::NoOwner)).transpose()
    }

    /// Whether shards run, and none has this key as its number.
    pub(super) fn is_unknown_shard(&self, key: &[u8]) -> bool {
        self.member_with_shard(key).is_err() && self.member_with_shard(b"0").is_ok()
    }

    fn owner(&self, view: &View, key: &[u8]) -> Option<NodeId> {
        match self.shards {
            Some(shards) => self.locate(view, shards, key).map(|(member, _)| member),
            None => view.owner_of(&self.service, self.node.hash(key)),
        }
    }

    pub(super) fn present(&self, view: &View) -> Moment {
        Moment { fence: view.fence(), removals: self.node.host.removals() }
    }

    /// `Some` if this node may serve a request for the key now, which then counts as its load. A node that was paused may not, whatever its view says.
    pub(super) fn claim(self: &Arc<Self>, key: &Bytes) -> Option<Owned> {
        let view = self.node.view();
        let me = view.me().node;
        if self.owner(&view, key) != Some(me) || !self.node.is_ready() {
            return None;
        }
        let shard = match self.shards {
            Some(shards) => Some(self.node.work.shards.running(shards.work, self.locate(&view, shards, key)?.1)?),
            None => None,
        };
        self.node.count_request(me, &self.service, key);
        Some(Owned { key: key.clone(), since: self.present(&view), shard, ownership: Arc::clone(self) })
    }

    /// Waits until another member than `owner` may have owned `key`, or this node has ended.
    pub(super) async fn moved(&self, key: &[u8], owner: NodeId, mut since: Moment) {
        let hash = self.node.hash(key);
        let has_moved = |view: &View| {
            let checked = std::mem::replace(&mut since.fence, view.fence());
            let follows_ring = self.shards.is_none() && view.routes(&self.service).is_the_ring();
            self.owner(view, key) != Some(owner)
                || self.node.host.removals() != since.removals
                || follows_ring && self.past.has_moved_since(checked, hash, owner)
        };
        self.node.wait_for(has_moved).await;
    }
}

/// An extractor for the handler of a request with a key: this node owned that key when it accepted the request.
///
/// A request without a key is rejected with the status 500. Extract `Option<Owned>` to serve it too.
#[derive(Clone)]
pub struct Owned {
    key: Bytes,
    since: Moment,
    shard: Option<RunningShard>,
    ownership: Arc<Ownership>,
}

impl Owned {
    /// The key of the request.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Orders this ownership against earlier and later ones, like [`Request::fence`](crate::Request::fence). A database can refuse writes
    /// under a lower fence than it has seen.
    pub fn fence(&self) -> u64 {
        self.shard.as_ref().map_or(self.since.fence, |shard| shard.fence)
    }

    /// The number of the request's shard, with [`AtOwner::on_shards`](super::AtOwner::on_shards). Its fence is then that of the shard's task.
    pub fn shard(&self) -> Option<u32> {
        self.shard.as_ref().map(|shard| shard.number)
    }

    /// Waits until another node may have owned the key since this request began, or this node has ended. Drop the key's state then.
    ///
    /// The next owner does not wait, so it is too late to save. [`Builder::actors`](crate::Builder::actors) has a handover.
    pub async fn moved(&self) {
        match &self.shard {
            Some(shard) => shard.stopping.cancelled().await,
            None => self.ownership.moved(&self.key, self.ownership.node.id(), self.since).await,
        }
    }
}

/// Leaves out the key, which may be a secret.
impl Debug for Owned {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Owned").field("fence", &self.fence()).finish_non_exhaustive()
    }
}

impl<S: Sync> FromRequestParts<S> for Owned {
    type Rejection = (StatusCode, &'static str);

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, Self::Rejection> {
        let problem =
            "This handler needs `Owned`, but the request has no key, or the router is not wrapped by `AtOwner`.";
        head.extensions.get().cloned().ok_or((StatusCode::INTERNAL_SERVER_ERROR, problem))
    }
}

impl<S: Sync> OptionalFromRequestParts<S> for Owned {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Option<Self>, Self::Rejection> {
        Ok(head.extensions.get().cloned())
    }
}
