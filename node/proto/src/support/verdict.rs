//! Which members may have had a lease when a poll began. Each other member has to begin a new term.

use std::collections::BTreeMap;

use swimring_membership::{Instant, LeaseScope, Membership, NodeId, State};

use super::Unsupported;
use super::lengths::span;
use super::message::{Grant, Holder};
use super::promises::Promises;

/// It is complete only together with this node's own promises, which have the members that the poll has named.
#[derive(Debug)]
pub(super) struct Verdict {
    /// Not later than the poll began.
    pub(super) polled_at: Instant,
    holders: BTreeMap<NodeId, Holder>,
}

impl Verdict {
    pub(super) fn of(grant: &Grant) -> Self {
        Self {
            polled_at: grant.echo - span(grant.age_ms),
            holders: grant.holders.iter().map(|holder| (holder.node, *holder)).collect(),
        }
    }

    /// What a member may still do. `None`: it is cleared.
    pub(super) fn scope_of(&self, node: NodeId, own: &Promises) -> Option<LeaseScope> {
        let by_quorum = self.holders.get(&node).map(scope_of);
        let by_own_promise = own.get(node).and_then(|promise| promise.scope_at(self.polled_at));
        by_quorum.max(by_own_promise)
    }

    /// Whether the view leaves its part to each member that may have a lease of this scope.
    pub(super) fn is_accounted_for(&self, scope: LeaseScope, own: &Promises, membership: &Membership) -> bool {
        let by_quorum = self.holders.values().map(|holder| (holder.node, holder.boot));
        let by_own_promises = own.iter().map(|(node, promise)| (node, promise.boot));
        let mut holders = by_quorum.chain(by_own_promises).filter(|(node, _)| self.scope_of(*node, own) >= Some(scope));
        holders.all(|(node, boot)| {
            let Some((state, incarnation)) = membership.roster().belief(node) else { return false };
            let keeps_its_part = state != State::Down || membership.lease_scope(node) >= Some(scope);
            incarnation.boot >= boot && keeps_its_part
        })
    }

    /// The members whose quick leases for keys were open in the `last` verdict, and are not in this one.
    pub(super) fn ends_quick_leases(&self, last: &Self, own: &Promises) -> Vec<Unsupported> {
        let has_keys = |verdict: &Self, node| verdict.scope_of(node, own) == Some(LeaseScope::KeysAndTasks);
        let quick = own.iter().filter(|(_, promise)| promise.is_quick);
        let ended = quick.filter(|(node, _)| has_keys(last, *node) && !has_keys(self, *node));
        ended.map(|(node, promise)| Unsupported { node, boot: promise.boot }).collect()
    }
}

fn scope_of(holder: &Holder) -> LeaseScope {
    if holder.has_keys { LeaseScope::KeysAndTasks } else { LeaseScope::Tasks }
}
