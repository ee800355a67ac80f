//! Calls that this node refuses itself, before it looks for their owner.

use std::sync::Arc;
use std::time::Duration;

use swimring_forwarder::wire::{CONTEXT_BYTES_MAX, LANE_BODY_BYTES_MAX, SERVICE_BYTES_MAX, Scope};
use swimring_forwarder::{NotExecuted, Outcome, Why};
use swimring_proto::link::Payload;
use swimring_ring::KEY_BYTES_MAX;

use super::{CALLS_MAX, CallOptions, CallResponse, Calls};
use crate::majority::Admits;
use crate::service;
use crate::telemetry::metrics;

/// How often a waiting call checks whether the majority is back.
const CHECK_EVERY: Duration = Duration::from_millis(20);

pub(super) fn refused(why: Why) -> CallResponse {
    let outcome = Outcome::NotExecuted(NotExecuted::because(why));
    metrics::call_failed(&outcome);
    CallResponse { outcome, owner: None, hops: 0, repeats: 0, fence: 0 }
}

impl Calls {
    pub(super) fn invalid_reason(&self, options: &CallOptions) -> Option<Why> {
        let Payload { service, key, body, context, duplex, .. } = &options.payload;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            Some(Why::Invalid("a key has 1 to 1,024 bytes"))
        } else if body.len() > self.body_bytes_max {
            Some(Why::Invalid("the body is too long"))
        } else if *duplex && body.len() > LANE_BODY_BYTES_MAX {
            Some(Why::Invalid("the opening body of a duplex call has at most 64 KiB"))
        } else if context.len() > CONTEXT_BYTES_MAX {
            Some(Why::Invalid("a context has at most 1,024 bytes"))
        } else if service.len() > SERVICE_BYTES_MAX {
            Some(Why::Invalid("the name of a service has at most 64 bytes"))
        } else if self.is_leaving() {
            Some(Why::Leaving)
        } else if self.counts.has_at_least(CALLS_MAX) {
            Some(Why::Overloaded)
        } else if !service::is_deep() && options.duplex.as_ref().is_some_and(|duplex| !duplex.make()) {
            Some(Why::Invalid("a duplex call can be made only once"))
        } else {
            None
        }
    }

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
                () = self.tasks.ended() => return false,
                () = self.within(self.clock.wait_until(deadline.min(self.clock.now() + CHECK_EVERY))) => {}
            }
        }
        options.timeout = deadline.since(self.clock.now());
        self.admits() == Admits::Now
    }

    /// Asks the gossip thread to find out soon whether this node still reaches a majority.
    pub fn confirm_majority(&self) {
        self.control.confirm_majority();
    }

    /// Tells the gossip thread that the node's store has a value. Returns false if that thread is too busy.
    #[must_use]
    pub fn report_stored_value(&self) -> bool {
        self.control.report_stored_value()
    }
}
