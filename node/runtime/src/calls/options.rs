//! What to call and how.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::wire::Scope;
use swimring_membership::NodeId;
use swimring_proto::link::Payload;
use swimring_ring::KeyHash;

use crate::bodies::DuplexCall;

/// What to call and how.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct CallOptions {
    pub payload: Payload<Bytes>,
    /// The node to call, instead of the key's owner.
    pub at: Option<NodeId>,
    /// The key's hash, if it is known already.
    pub hash: Option<KeyHash>,
    pub timeout: Duration,
    pub idempotent: bool,
    /// The two body streams of a duplex call.
    pub duplex: Option<Arc<DuplexCall>>,
}

impl CallOptions {
    /// A call for the owner of `key` that runs at most once.
    pub fn new(
        service: impl Into<Cow<'static, str>>,
        key: impl Into<Bytes>,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Self {
        let service = service.into();
        let key = key.into();
        let body = body.into();
        let context = Bytes::new();
        let payload = Payload { service, key, body, scope: Scope::Owner, context, duplex: false };
        Self { payload, at: None, hash: None, timeout, idempotent: false, duplex: None }
    }

    /// Sends the call to one node, whichever owns the key.
    pub fn at(mut self, node: NodeId, scope: Scope) -> Self {
        self.at = Some(node);
        self.payload.scope = scope;
        self
    }

    pub fn idempotent(self, idempotent: bool) -> Self {
        Self { idempotent, ..self }
    }
}
