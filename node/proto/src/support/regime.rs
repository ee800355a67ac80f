//! Whether verdicts or timers end leases. An earlier release passes its lease on and keeps no promises, so a cluster
//! with such a member needs the timers.

use std::time::Duration;

use swimring_membership::{Formats, Instant, Member, Membership, NodeId};

use super::Context;
use crate::leases::{MAJORITY, SPREADS_WITHIN, outlasting};
use crate::majority::Electorate;

/// By then, each member that served by timers needs support too, or has lost its majority lease.
pub(super) const TRUSTED_AFTER: Duration = outlasting(MAJORITY).saturating_add(SPREADS_WITHIN);

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
enum Stage {
    /// The node has no majority lease, and so no keys.
    #[default]
    Idle,
    Timers,
    Verdicts {
        since: Instant,
    },
    /// The other members may still trust verdicts.
    ReturningToTimers {
        since: Instant,
    },
}

#[derive(Debug, Default)]
pub(super) struct Regime {
    stage: Stage,
    /// Whether verdicts are possible, and by which version of the roster.
    checked: Option<(u64, bool)>,
}

impl Regime {
    /// Whether the node obeys the majority rule, and has a majority.
    pub(super) fn has_lease(&self) -> bool {
        self.stage != Stage::Idle
    }

    pub(super) fn needs_support(&self) -> bool {
        matches!(self.stage, Stage::Verdicts { .. } | Stage::ReturningToTimers { .. })
    }

    /// Whether no present member relies on timers alone.
    pub(super) fn is_pure(&self) -> bool {
        matches!(self.stage, Stage::Verdicts { .. })
    }

    pub(super) fn trusts_verdicts(&self, now: Instant) -> bool {
        matches!(self.stage, Stage::Verdicts { since } if since + TRUSTED_AFTER <= now)
    }

    /// Returns the end of the majority lease if the node has served by timers until now.
    pub(super) fn follow(&mut self, now: Instant, context: Context<'_>) -> Option<Instant> {
        let Some(lease_until) = context.majority.lease_until().filter(|until| now < *until) else {
            self.stage = Stage::Idle;
            return None;
        };
        let has_voters = context.majority.count_voters() > 0;
        let allows_verdicts = has_voters && self.allows_verdicts(context.membership);
        let before = self.stage;
        self.stage = match before {
            Stage::Verdicts { .. } if allows_verdicts => before,
            _ if allows_verdicts => Stage::Verdicts { since: now },
            Stage::Verdicts { .. } => Stage::ReturningToTimers { since: now },
            Stage::ReturningToTimers { since } if context.majority.confirmed_at() < since + SPREADS_WITHIN => before,
            _ => Stage::Timers,
        };
        (before == Stage::Timers).then_some(lease_until)
    }

    /// The other owners that may serve without support. Without a mesh, this node could not ask them all.
    pub(super) fn unsupported_owners(&self, membership: &Membership) -> impl Iterator<Item = NodeId> {
        let applies = self.has_lease() && !self.is_pure() && membership.is_mesh();
        membership.candidates().filter(move |node| applies && membership.owns(*node))
    }

    /// Without a mesh, each new poller would have to connect to all members within a lease.
    fn allows_verdicts(&mut self, membership: &Membership) -> bool {
        let roster = membership.roster();
        if self.checked.is_none_or(|(version, _)| version != roster.version()) {
            let all_support = roster.iter().all(|(_, member)| !member.state.is_present() || gives_support(member));
            self.checked = Some((roster.version(), all_support));
        }
        membership.is_mesh() && self.checked.is_some_and(|(_, all_support)| all_support)
    }
}

fn gives_support(member: &Member) -> bool {
    member.record.formats().contains(Formats::SUPPORT)
}

/// The other members that answer polls.
pub(super) fn supporters(membership: &Membership) -> impl Iterator<Item = NodeId> {
    let present = membership.roster().iter().filter(|(_, member)| member.state.is_present());
    present.filter(|(node, member)| *node != membership.id() && gives_support(member)).map(|(node, _)| node)
}
