//! The lengths of the leases, and the inequalities that make them safe. `DESIGN.md` has the table.

use std::time::Duration;

use swimring_membership::{BaseLease, Instant};

/// How long a node may serve after a poll that a majority has answered.
pub const MAJORITY: Duration = Duration::from_secs(4);
/// How long work waits for a member that may have a lease which this node does not know of.
pub(crate) const RIVALS_END_WITHIN: Duration = Duration::from_secs(4);

/// For how long after it has sent a segment that all holders have answered an owner may read without asking them: at
/// least, and at most. A dead owner's keys wait for its last lease. 0.1.4 always takes the longest.
pub const READ_MIN: Duration = Duration::from_millis(100);
pub const READ_MAX: Duration = Duration::from_secs(1);

/// The read lease on a link whose receipts take this long.
pub fn read(round_trip: Duration) -> Duration {
    (4 * round_trip).clamp(READ_MIN, READ_MAX)
}

/// For how long a holder stays bound to an owner after such an answer. The speeds of clocks may differ by a tenth.
pub fn bond(read: Duration) -> Duration {
    read * 11 / 10
}

/// The liveness lease of a node's last process, which may have had a slower preset. Its external work may still run under it.
#[derive(Copy, Clone, Debug)]
pub(crate) struct InheritedLease {
    base: BaseLease,
    ends: Instant,
}

impl InheritedLease {
    pub(crate) fn new(now: Instant, base: BaseLease) -> Self {
        // The size of that process's cluster is unknown.
        Self { base, ends: now + base.among(u16::MAX.into()) }
    }

    pub(crate) fn at(self, now: Instant) -> BaseLease {
        if now < self.ends { self.base } else { BaseLease::default() }
    }
}

const _: () = {
    assert!(MAJORITY.as_millis() <= RIVALS_END_WITHIN.as_millis(), "a rival stops before its work moves");
    assert!(MAJORITY.as_millis() <= u16::MAX as u128, "a grant carries the rest of a lease in 16 bits");
};
