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

/// It covers a laptop that sleeps during a holiday. A new development node waits for a paused one.
const BREAKPOINT_MAX: Duration = Duration::from_secs(30 * 86_400);
/// Less than other nodes wait for a silent seed or a remembered member, before they begin without it.
const LONE_PAUSE_MAX: Duration = Duration::from_secs(15);

/// The longest pause that tasks outlast at the only member of a cluster, because no other one can take over.
pub(crate) fn lone_pause_max(is_for_development: bool, has_actors: bool) -> Duration {
    if is_for_development {
        BREAKPOINT_MAX
    } else if has_actors {
        LONE_PAUSE_MAX
    } else {
        Duration::ZERO
    }
}

/// Why the node is not ready. It changes before the view and the lease do.
pub(crate) type PublishedReason = Arc<Lock<Option<Reason>>>;

impl Driver {
    pub(super) fn publish_reason(&mut self, now: Instant) {
        let awaits_nodes = self.keeper.get().is_some_and(|keeper| keeper.awaits_nodes());
        self.control.report(now, Reason::AwaitsSavedNodes, awaits_nodes);
        let reason = self.control.eligibility().reason();
        let before = std::mem::replace(&mut *self.reason.lock(), reason);
        if reason != before && reason == Some(Reason::Flapping) {
            log_event!(self.log, WARN, event = "flapping", "{}", Reason::Flapping.text());
        }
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
        let length = self.control.liveness_lease(now, self.pause_max());
        self.lease.renew(now, length);
        self.task_lease.renew(now, length, self.control.permission_for_tasks());
        self.renew_at = now + renew_after(length);
    }

    /// The lease of the only member has to end before a joiner learns that it is a member too.
    pub(super) fn end_lone_lease(&mut self, now: Instant) {
        if !self.lone_pause_max.is_zero() && self.lease.until() > now + self.pause_max() {
            self.renew_lease(now);
        }
    }

    pub(super) fn outlasts(&self, pause: Duration) -> bool {
        pause < self.lone_pause_max && self.is_alone()
    }

    fn is_alone(&self) -> bool {
        self.control.membership().roster().present_count() == 1
    }

    /// The longest pause after which no other member can have taken over.
    fn pause_max(&self) -> Duration {
        let stall_limit = self.control.membership().stall_limit();
        if self.is_alone() { stall_limit.max(self.lone_pause_max) } else { stall_limit }
    }
}
