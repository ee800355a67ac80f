//! Which member owns the key of a request, and what its handler learns of that.

use std::fmt::{self, Debug, Formatter};
use std::sync::Arc;

use axum::extract::{FromRequestParts, OptionalFromRequestParts};
use bytes::Bytes;
use hyper::StatusCode;
use hyper::http::request::Parts;

use crate::{NodeId, Swimring, View};

/// The owners of one service's keys, as one node sees them.
pub(super) struct Ownership {
    pub(super) node: Swimring,
    pub(super) service: String,
}

impl Ownership {
    /// Whether `member` owns `key` in `view`.
    fn owns(&self, view: &View, member: NodeId, key: &[u8]) -> bool {
        view.owner_of(&self.service, self.node.hash(key)) == Some(member)
    }

    /// `Some` if this node may serve a request for the key now, which then counts as its load. A node that was paused may not, whatever its view says.
    pub(super) fn claim(self: &Arc<Self>, key: &Bytes) -> Option<Owned> {
        let view = self.node.view();
        let me = view.me().node;
        if !self.owns(&view, me, key) || !self.node.is_ready() {
            return None;
        }
        self.node.count_request(me, &self.service, key);
        Some(Owned { key: key.clone(), fence: view.fence(), ownership: Arc::clone(self) })
    }

    /// Waits until `owner` no longer owns `key`, or this node has ended.
    pub(super) async fn moved(&self, key: &[u8], owner: NodeId) {
        self.node.wait_for(|view| !self.owns(view, owner, key)).await;
    }
}

/// An extractor for the handler of a request with a key: this node owned that key when it accepted the request.
///
/// A request without a key is rejected with the status 500. Extract `Option<Owned>` to serve it too.
#[derive(Clone)]
pub struct Owned {
    key: Bytes,
    fence: u64,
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
        self.fence
    }

    /// Waits until this node no longer owns the key, or has ended. A task that keeps the key's state in memory can save and drop it then.
    pub async fn moved(&self) {
        self.ownership.moved(&self.key, self.ownership.node.id()).await;
    }
}

/// Leaves out the key, which may be a secret.
impl Debug for Owned {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Owned").field("fence", &self.fence).finish_non_exhaustive()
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
