//! The leases that the voters give this node, where other threads can read them. Without the majority rule, they only
//! follow the liveness lease.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::support::Permission;
use swimring_proto::view::View;

use crate::liveness_lease::LivenessLease;

/// While it is invalid, the node holds the requests for its keys.
#[derive(Debug, Default)]
pub(crate) struct KeyLease {
    /// In nanoseconds of the clock.
    until: AtomicU64,
    /// See [`Permission::from_view`].
    from_view: AtomicU64,
}

impl KeyLease {
    pub(crate) fn follow(&self, permission: Permission) {
        self.from_view.store(permission.from_view, Ordering::Release);
        self.until.store(permission.until.as_nanos(), Ordering::Release);
    }

    #[inline]
    pub(crate) fn is_valid(&self, view: &View, now: Instant) -> bool {
        let is_current = now.as_nanos() < self.until.load(Ordering::Acquire);
        is_current && view.version() >= self.from_view.load(Ordering::Acquire) && !view.is_suspended()
    }
}

/// A task takes steps only within the term of this lease in which it has started.
#[derive(Debug, Default)]
pub(crate) struct TaskLease {
    pub(crate) terms: LivenessLease,
    /// See [`Permission::from_view`].
    from_view: AtomicU64,
}

impl TaskLease {
    /// `confirmed_for` is the length of the liveness lease, which this one never outlasts.
    pub(crate) fn renew(&self, now: Instant, confirmed_for: Option<Duration>, permission: Permission) {
        let length = confirmed_for.map(|length| length.min(permission.until.since(now)));
        self.from_view.store(permission.from_view, Ordering::Release);
        self.terms.renew(now, length.filter(|length| !length.is_zero()));
    }

    /// Whether a view has all members that may have run tasks when the present term began.
    pub(crate) fn covers(&self, view: &View) -> bool {
        view.version() >= self.from_view.load(Ordering::Acquire)
    }
}
