//! What to call and how.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::wire::Scope;
use swimring_membership::NodeId;
use swimring_ring::KeyHash;

use crate::proto::link::Payload;
use crate::runtime::streaming::DuplexCall;

/// What to call and how.
#[derive(Clone, Debug)]
pub(crate) struct CallOptions {
    pub(crate) payload: Payload<Bytes>,
    /// The node to call, instead of the key's owner.
    pub(crate) at: Option<NodeId>,
    /// The key's hash, if it is known already.
    pub(crate) hash: Option<KeyHash>,
    pub(crate) timeout: Duration,
    pub(crate) idempotent: bool,
    /// The two body streams of a duplex call.
    pub(crate) duplex: Option<Arc<DuplexCall>>,
}

impl CallOptions {
    /// A call for the owner of `key` that runs at most once.
    pub(crate) fn new(
        service: impl Into<Cow<'static, str>>,
        key: impl Into<Bytes>,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Self {
        let (service, key, body, context) = (service.into(), key.into(), body.into(), Bytes::new());
        let payload = Payload { service, key, body, scope: Scope::Owner, context, duplex: false };
        Self { payload, at: None, hash: None, timeout, idempotent: false, duplex: None }
    }

    /// Sends the call to one node, whichever owns the key.
    pub(crate) fn at(mut self, node: NodeId, scope: Scope) -> Self {
        (self.at, self.payload.scope) = (Some(node), scope);
        self
    }

    pub(crate) fn idempotent(self, idempotent: bool) -> Self {
        Self { idempotent, ..self }
    }
}
