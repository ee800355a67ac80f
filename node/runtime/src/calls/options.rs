//! The options of one outbound call: its payload, its target, its timeout, and whether it may be retried.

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
    /// Whether an answer says that the handler has changed nothing. After a lost attempt, the outcome is then unknown.
    pub is_refusal: Option<fn(&[u8]) -> bool>,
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
        let payload = Payload {
            service: service.into(),
            key: key.into(),
            body: body.into(),
            scope: Scope::Owner,
            context: Bytes::new(),
            duplex: false,
        };
        Self { payload, at: None, hash: None, timeout, idempotent: false, is_refusal: None, duplex: None }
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
