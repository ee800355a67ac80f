//! Copies the node's eligibility to where other threads read it: its reason, and its liveness lease.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::eligibility::Reason;

use super::Driver;
use crate::liveness_lease::renew_after;
use crate::lock::Lock;
use crate::log_event;

/// The liveness lease of a node that outlasts pauses. It covers a laptop that sleeps during a holiday.
const BREAKPOINT_MAX: Duration = Duration::from_secs(30 * 86_400);

/// Why the node is not ready. It changes before the view and the lease do.
pub(crate) type PublishedReason = Arc<Lock<Option<Reason>>>;

impl Driver {
    pub(super) fn publish_reason(&mut self, now: Instant) {
        let awaits_nodes = self.keeper.get().is_some_and(|keeper| keeper.awaits_nodes());
        self.control.report(now, Reason::AwaitsSavedNodes, awaits_nodes);
        let reason = self.control.eligibility().reason();
        let before = std::mem::replace(&mut *self.reason.lock(), reason);
        if reason != before
            && let Some(refusal) = reason.filter(|reason| reason.protects_epochs())
        {
            log_event!(self.log, ERROR, event = "cannot_follow_epochs", "{}", refusal.text());
        }
    }

    pub(super) fn renew_lease(&mut self, now: Instant) {
        // Until the view after a pause is published, calls would use the old one.
        self.is_view_outdated &= self.behind.load(Ordering::Acquire) > 0;
        self.control.report(now, Reason::Unconfirmed, self.is_view_outdated);
        self.publish_reason(now);
        let pause_max = if self.outlasts_pauses() { BREAKPOINT_MAX } else { self.control.membership().stall_limit() };
        let length = self.control.liveness_lease(now, pause_max);
        self.lease.renew(now, length);
        self.renew_at = now + renew_after(length);
    }

    /// Whether this is the only node of a development cluster. No member can take over while it is paused, and a new
    /// node waits for it, so its tasks may continue afterwards.
    pub(super) fn outlasts_pauses(&self) -> bool {
        self.expects_breakpoints && self.control.membership().roster().present_count() == 1
    }
}
