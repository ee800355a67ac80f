//! The lengths of the leases, and the inequalities that make them safe. `DESIGN.md` has the table.

use std::ops::RangeInclusive;
use std::time::Duration;

use swimring_membership::{BaseLease, Instant, Settings};

/// How long a node may serve after a poll that a majority has answered.
pub const MAJORITY: Duration = Duration::from_secs(4);
/// How long work waits for a member that may have a lease which this node does not know of.
pub(crate) const RIVALS_END_WITHIN: Duration = outlasting(MAJORITY);

/// For how long after a poll that has named it a member may serve keys, and run tasks. A longer pause removes it, and
/// ends its tasks.
pub const KEYS: Duration = Duration::from_millis(700);
pub const TASKS: Duration = Duration::from_secs(2);

/// How long news may take to reach the members that answer a node's polls.
pub const SPREADS_WITHIN: Duration = Duration::from_millis(300);

/// A span on one clock in which this one has passed on any other. The speeds of clocks may differ by a tenth.
pub const fn outlasting(span: Duration) -> Duration {
    Duration::from_nanos(span.as_nanos() as u64 / 10 * 11)
}

/// A span that has passed on any clock once this one has on another.
pub(crate) const fn at_least(span: Duration) -> Duration {
    Duration::from_nanos(span.as_nanos() as u64 / 11 * 10)
}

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

/// The silence that an operator wants a cluster to outlast without a failover. The default asks for nothing.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub struct Tolerance(Duration);

impl Tolerance {
    /// With a shorter one, failover would stay quick. A longer silence ends the connections for calls.
    pub const SECONDS: RangeInclusive<u64> = 2..=60;

    /// Takes the nearest one that is in range.
    pub fn of(silence: Duration) -> Self {
        let [shortest, longest] =
            [Self::SECONDS.start(), Self::SECONDS.end()].map(|seconds| Duration::from_secs(*seconds));
        Self(silence.clamp(shortest, longest))
    }

    pub(crate) fn silence(self) -> Duration {
        self.0
    }

    /// Lengthens the suspicion timeout, and with it the liveness lease. That is renewed after a tenth of its length.
    pub fn apply_to(self, settings: Settings) -> Settings {
        Settings { suspicion_floor: settings.suspicion_floor.max(self.0 * 9 / 8), ..settings }
    }

    /// The lease of a member whose failover is not quick. It is renewed after a sixth of its length, and a renewal after
    /// a silence takes up to half a second.
    pub(crate) fn lease(self) -> Duration {
        MAJORITY.max((self.0 + Duration::from_millis(500)) * 6 / 5)
    }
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
