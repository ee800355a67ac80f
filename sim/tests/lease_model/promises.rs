//! Until when each member may have a lease. A voter's record, a quorum's verdict and an inheritance all have this form.

use std::array;

use crate::members::{Member, NODES, PerMember};
use crate::rules::{EARLIER_LEASE, NEVER, Rules, Seconds};

/// By the clock of the node that keeps them.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Promises {
    until: PerMember<Seconds>,
    /// Until when an earlier release may pass a lease on to any member.
    pub(crate) earlier_release_until: Seconds,
}

/// Promises in a message, as the time that is left of each. That is negative for one that has ended.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Report(Promises);

impl Promises {
    pub(crate) const NONE: Self = Self::to_anyone(NEVER);

    pub(crate) const fn to_anyone(until: Seconds) -> Self {
        Self { until: [until; NODES + 1], earlier_release_until: NEVER }
    }

    /// All that is known of what an earlier release has promised up to now.
    pub(crate) fn of_earlier_release(now: Seconds, rules: Rules) -> Self {
        let until = now + rules.margin() * EARLIER_LEASE;
        Self { earlier_release_until: until, ..Self::to_anyone(until) }
    }

    pub(crate) fn until(&self, member: Member) -> Seconds {
        self.until[member]
    }

    pub(crate) fn extend(&mut self, member: Member, until: Seconds) {
        self.until[member] = self.until[member].max(until);
    }

    pub(crate) fn joined_with(self, other: Self) -> Self {
        Self::by_quorum(&[self, other], 2)
    }

    /// For each member, the time by which the promises of some quorum of these voters have ended.
    pub(crate) fn by_quorum(voters: &[Self], quorum: usize) -> Self {
        let end_by_quorum = |end_of: &dyn Fn(&Self) -> Seconds| {
            let mut ends: Vec<Seconds> = voters.iter().map(end_of).collect();
            ends.sort_by(Seconds::total_cmp);
            ends[quorum - 1]
        };
        Self {
            until: array::from_fn(|member| end_by_quorum(&|voter| voter.until[member])),
            earlier_release_until: end_by_quorum(&|voter| voter.earlier_release_until),
        }
    }

    pub(crate) fn report(self, now: Seconds) -> Report {
        Report(self.map(|until| until - now))
    }

    fn map(self, convert: impl Fn(Seconds) -> Seconds) -> Self {
        Self { until: self.until.map(&convert), earlier_release_until: convert(self.earlier_release_until) }
    }
}

impl Report {
    /// Errs on the late side. An open promise has its margin already, but the sender's clock may overstate how long ago
    /// one has ended.
    pub(crate) fn receive(self, now: Seconds, rules: Rules) -> Promises {
        self.0.map(|left| if left < 0.0 { now + left / rules.margin() } else { now + left })
    }
}
