//! Calls that this node refuses itself, before it looks for their owner.

use std::sync::Arc;
use std::time::Duration;

use swimring_forwarder::wire::Scope;
use swimring_forwarder::{NotExecuted, Outcome, Why};

use super::{CallOptions, CallResponse, Calls};
use crate::runtime::gossip::{ControlRequest, Input};
use crate::runtime::majority::Admits;
use crate::telemetry::metrics;

/// How often a waiting call looks whether the majority is back.
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(super) fn refused(why: Why) -> CallResponse {
    let outcome = Outcome::NotExecuted(NotExecuted::because(why));
    metrics::call_failed(&outcome);
    CallResponse { outcome, owner: None, hops: 0, repeats: 0, fence: 0 }
}

impl Calls {
    fn admits(&self) -> Admits {
        self.majority.as_ref().map_or(Admits::Now, |majority| majority.admits_calls(self.clock.now()))
    }

    /// Whether the call is for a key, and this node has lost its majority. The owners in its view may be on the other side.
    pub(super) fn lacks_majority_for(&self, options: &CallOptions) -> bool {
        self.majority.as_ref().is_some_and(|majority| majority.is_lost()) && options.payload.scope != Scope::Members
    }

    /// Waits a moment for the majority, at the cost of the call's timeout. Returns whether it is back.
    pub(super) async fn regains_majority(self: &Arc<Self>, options: &mut CallOptions) -> bool {
        let deadline = self.clock.now() + options.timeout;
        while self.admits() == Admits::NotYet && self.clock.now() < deadline {
            tokio::select! {
                biased;
                // First, because the node's timers end with it.
                () = self.ending.cancelled() => return false,
                () = self.within(self.clock.wait_until(deadline.min(self.clock.now() + LOOK_EVERY))) => {}
            }
        }
        options.timeout = deadline.since(self.clock.now());
        self.admits() == Admits::Now
    }

    /// Has the gossip thread find out soon whether this node still reaches a majority.
    pub(crate) fn confirm_majority(&self) {
        // If its inbox is full, the lease is renewed at the usual time.
        _ = self.control.try_send(Input::ControlRequest(ControlRequest::ConfirmMajority));
    }
}
