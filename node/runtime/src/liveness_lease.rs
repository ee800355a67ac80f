//! The gossip thread renews a lease while this process is running and confirmed. Calls of other nodes run only under a
//! valid lease.
//!
//! All threads of a paused process resume at once. By then the lease has expired, so no call runs before the gossip
//! thread has noticed the pause.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use swimring_membership::Instant;

const RENEW_AFTER_MIN: Duration = Duration::from_millis(200);

/// When to renew a lease of this length. Larger clusters have longer leases, so their idle nodes wake up less often.
pub(crate) fn renew_after(confirmed_for: Option<Duration>) -> Duration {
    RENEW_AFTER_MIN.max(confirmed_for.unwrap_or_default() / 10)
}

/// The lease that the gossip thread renews.
#[derive(Debug, Default)]
pub(crate) struct LivenessLease {
    /// When the lease expires, in nanoseconds of the clock. 0 if this process must not run the calls of other nodes.
    until: AtomicU64,
    /// Rises whenever the lease is granted after a break.
    term: AtomicU64,
    /// When the lease was last granted after it had expired or was revoked, in nanoseconds. 0 during the first term.
    regained: AtomicU64,
}

impl LivenessLease {
    /// Renews the lease for `confirmed_for`, after which other members may have taken this node's keys. `None` revokes
    /// the lease.
    pub(crate) fn renew(&self, now: Instant, confirmed_for: Option<Duration>) {
        let until = confirmed_for.map_or(0, |duration| (now + duration).as_nanos());
        if until > 0 && !self.is_valid(now) {
            let earlier_terms = self.term.fetch_add(1, Ordering::AcqRel);
            if earlier_terms > 0 {
                self.regained.store(now.as_nanos(), Ordering::Release);
            }
        }
        self.until.store(until, Ordering::Release);
    }

    /// The number of the period for which the lease has been valid without a break. `None` if it is not valid.
    pub(crate) fn term(&self, now: Instant) -> Option<u64> {
        self.is_valid(now).then(|| self.term.load(Ordering::Acquire))
    }

    /// When the last break of the lease ended, if there was one.
    pub(crate) fn regained_at(&self) -> Option<Instant> {
        let nanos = self.regained.load(Ordering::Acquire);
        (nanos > 0).then(|| Instant::from_nanos(nanos))
    }

    /// When the lease expires, unless it is renewed.
    pub(crate) fn until(&self) -> Instant {
        Instant::from_nanos(self.until.load(Ordering::Acquire))
    }

    /// Whether the lease is valid.
    pub(crate) fn is_valid(&self, now: Instant) -> bool {
        now.as_nanos() < self.until.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_expires_and_can_be_revoked() {
        let lease = LivenessLease::default();
        let now = Instant::from_millis(1_000);
        assert!(!lease.is_valid(now), "a new lease is not valid");
        lease.renew(now, Some(Duration::from_secs(2)));
        assert!(lease.is_valid(now + Duration::from_secs(1)) && !lease.is_valid(now + Duration::from_secs(2)));
        lease.renew(now, None);
        assert!(!lease.is_valid(now));
    }

    #[test]
    fn a_term_ends_with_any_break_of_the_lease() {
        let lease = LivenessLease::default();
        let renew = |millis| {
            lease.renew(Instant::from_millis(millis), Some(Duration::from_secs(2)));
            lease.term(Instant::from_millis(millis))
        };
        let first = renew(1_000);
        assert_eq!(renew(2_000), first);
        assert_eq!(lease.regained_at(), None);
        assert_eq!(lease.term(Instant::from_millis(5_000)), None);
        assert!(renew(5_000) > first);
        assert_eq!(lease.regained_at(), Some(Instant::from_millis(5_000)));
    }
}
