//! Members may serve under leases, which are not renewed for a suspect. Their work must not move before those have ended.
//!
//! Either the removal waits for that, or the removed member remains a *leaseholder* for so long. Then only those wait
//! who need exclusion.

use core::time::Duration;

use super::{Membership, Timer};
use crate::ordered::OrderedSet;
use crate::{BaseLease, Formats, Instant, Member, Members, NodeId, State};

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// Zero: members have none.
    length: Duration,
    /// Whether everything that needs exclusion looks at the leaseholders.
    are_holders_respected: bool,
    /// See [`Membership::enforce_suspicion_floor`].
    enforces_floor: bool,
    holders: OrderedSet<NodeId>,
}

impl Membership {
    /// Gives each suspect the whole [`suspicion_floor`](crate::Settings::suspicion_floor), even if another member reports it down.
    /// Leases that are no longer than that have then ended before a member is removed.
    pub fn enforce_suspicion_floor(&mut self) {
        self.leases.enforces_floor = true;
    }

    /// A member may serve for this long after it was first suspected.
    #[doc(hidden)]
    pub fn expect_leases(&mut self, length: Duration) {
        self.leases.length = length;
    }

    /// What this node's settings make of its liveness lease.
    #[doc(hidden)]
    pub fn base_lease(&self) -> BaseLease {
        let longest_period = self.config.probe_period.max(self.config.probe_period_small);
        BaseLease::new(self.config.suspicion_floor.max(longest_period * self.config.suspicion_multiplier))
    }

    /// Sets whether a member may be removed before its lease has ended.
    #[doc(hidden)]
    pub fn allow_leaseholders(&mut self, is_allowed: bool) {
        self.leases.are_holders_respected = is_allowed;
    }

    /// The driver has found out more about who may have a lease. That is a new version of what this node knows.
    #[doc(hidden)]
    pub fn note_other_leases(&mut self) {
        self.roster.raise_version();
    }

    /// The members that are down, and may still serve. Sorted.
    #[doc(hidden)]
    pub fn leaseholders(&self) -> impl Iterator<Item = NodeId> {
        self.leases.holders.iter().copied()
    }

    /// The members, with each leaseholder still a suspect. `None` if there is no leaseholder.
    #[doc(hidden)]
    pub fn members_by_lease(&self) -> Option<Members> {
        self.leases.holders.first()?;
        let mut members = self.roster.members().clone();
        for holder in self.leaseholders_as_suspects() {
            members.insert(holder.record.id(), holder);
        }
        Some(members)
    }

    /// The digest that the roster's owners would have if each leaseholder were still a suspect.
    #[doc(hidden)]
    pub fn owners_digest_by_lease(&self) -> u128 {
        let hashes = self.leaseholders_as_suspects().map(|holder| holder.owner_hash());
        hashes.fold(self.roster.owners_digest(), u128::wrapping_add)
    }

    fn leaseholders_as_suspects(&self) -> impl Iterator<Item = Member> {
        let holders = self.leaseholders().filter_map(|id| self.roster.get(id));
        holders.map(|holder| Member { state: State::Suspect, ..holder.clone() })
    }

    /// Whether no present member relies on the times of 0.1.4.
    pub(super) fn all_expect_quick_removals(&self) -> bool {
        let mut present = self.roster.iter().filter(|(_, member)| member.state.is_present());
        present.all(|(_, member)| member.record.formats().contains(Formats::QUICK_REMOVAL))
    }

    pub(super) fn expects_leases(&self) -> bool {
        !self.leases.length.is_zero()
    }

    /// For how long a member stays a suspect, whatever the evidence.
    pub(super) fn removal_delay(&self) -> Duration {
        let floor = if self.leases.enforces_floor { self.config.suspicion_floor } else { Duration::ZERO };
        let may_leave_holder = self.leases.are_holders_respected && self.all_expect_quick_removals();
        if may_leave_holder { floor } else { floor.max(self.leases.length) }
    }

    /// Follows the removal of a member that was suspected at this time.
    pub(super) fn await_lease(&mut self, now: Instant, id: NodeId, suspected: Instant) {
        let ends = suspected + self.leases.length;
        if now < ends {
            self.leases.holders.insert(id);
            self.timers.set(Timer::Lease(id), ends);
        }
    }

    /// The lease has ended, or the member is no longer down.
    pub(super) fn forget_lease(&mut self, id: NodeId) {
        if self.leases.holders.remove(&id) {
            self.timers.cancel(Timer::Lease(id));
            self.roster.raise_version();
        }
    }

    /// A leaseholder stays listed.
    pub(super) fn reap_after(&self) -> Duration {
        self.config.reap_after.max(self.leases.length)
    }
}
