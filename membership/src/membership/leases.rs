//! Members may serve under leases, which are not renewed for a suspect. Their work must not move before those have ended.
//!
//! Either the removal waits for that, or the removed member remains a *leaseholder* for so long. Then only those wait
//! who need exclusion. A timer ends such a lease, or the verdict of the voters that the driver reports.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::{Membership, Timer};
use crate::{BaseLease, Formats, Instant, Member, Members, NodeId, State};

/// What a member may still do under its lease.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[doc(hidden)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum LeaseScope {
    /// It may run its tasks.
    Tasks,
    /// It may also serve its keys.
    KeysAndTasks,
}

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// Zero: members have none.
    length: Duration,
    /// Whether everything that needs exclusion looks at the leaseholders.
    are_holders_respected: bool,
    /// See [`Membership::enforce_suspicion_floor`].
    enforces_floor: bool,
    /// The removed members whose timers run.
    timed: BTreeSet<NodeId>,
    /// The removed members that the voters have not cleared.
    uncleared: BTreeMap<NodeId, LeaseScope>,
    /// Whether the timers are ignored.
    trusts_voters: bool,
}

impl Leases {
    pub(super) fn timed(&self) -> impl Iterator<Item = NodeId> {
        self.timed.iter().copied()
    }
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

    /// Takes the removed members that the voters have not cleared. If the voters are trusted, no timer has to end too.
    /// Returns whether anything has changed.
    #[doc(hidden)]
    pub fn follow_voters(&mut self, uncleared: BTreeMap<NodeId, LeaseScope>, are_trusted: bool) -> bool {
        let has_changed = self.leases.trusts_voters != are_trusted || self.leases.uncleared != uncleared;
        if has_changed {
            self.leases.uncleared = uncleared;
            self.leases.trusts_voters = are_trusted;
            self.roster.raise_version();
        }
        has_changed
    }

    /// Whether the voters alone end leases.
    #[doc(hidden)]
    pub fn trusts_voters(&self) -> bool {
        self.leases.trusts_voters
    }

    /// Removes a process that a quorum of the voters no longer supports. It gets no final probe.
    #[doc(hidden)]
    pub fn remove_unsupported(&mut self, now: Instant, id: NodeId, boot: u32) {
        let incarnation = self.roster.present(id).map(|member| member.incarnation);
        if let Some(incarnation) = incarnation.filter(|incarnation| incarnation.boot == boot && id != self.me.id) {
            self.suspect(now, id, incarnation, self.me.id);
            self.declare_gone(now, id, State::Down, incarnation);
        }
    }

    /// What a member that is down may still do. `None`: it is no leaseholder.
    #[doc(hidden)]
    pub fn lease_scope(&self, id: NodeId) -> Option<LeaseScope> {
        let is_timed = !self.leases.trusts_voters && self.leases.timed.contains(&id);
        if is_timed { Some(LeaseScope::KeysAndTasks) } else { self.leases.uncleared.get(&id).copied() }
    }

    /// The members that are down, and may still serve or run tasks. Each is listed once.
    #[doc(hidden)]
    pub fn leaseholders(&self) -> impl Iterator<Item = NodeId> {
        self.leaseholders_for(LeaseScope::Tasks)
    }

    /// The leaseholders on which equal views agree. An earlier release knows only those whose timers run.
    #[doc(hidden)]
    pub fn agreed_leaseholders(&self) -> impl Iterator<Item = NodeId> {
        self.leaseholders().filter(|id| self.leases.trusts_voters || self.leases.timed.contains(id))
    }

    /// The members that are down, and whose leases have at least this scope.
    #[doc(hidden)]
    pub fn leaseholders_for(&self, scope: LeaseScope) -> impl Iterator<Item = NodeId> {
        let untimed = self.leases.uncleared.keys().filter(|id| !self.leases.timed.contains(*id));
        let removed = self.leases.timed.iter().chain(untimed).copied();
        removed.filter(move |id| self.lease_scope(*id) >= Some(scope))
    }

    /// The members, with each leaseholder that may serve keys still a suspect. `None` if there is no such leaseholder.
    #[doc(hidden)]
    pub fn members_by_lease(&self) -> Option<Members> {
        self.members_for(LeaseScope::KeysAndTasks)
    }

    /// Like [`members_by_lease`](Self::members_by_lease), for leases of at least this scope.
    #[doc(hidden)]
    pub fn members_for(&self, scope: LeaseScope) -> Option<Members> {
        self.leaseholders_for(scope).next()?;
        let mut members = self.roster.members().clone();
        for holder in self.leaseholders_as_suspects(scope) {
            members.insert(holder.record.id(), holder);
        }
        Some(members)
    }

    /// The digest that the roster's owners would have if each leaseholder were still a suspect.
    #[doc(hidden)]
    pub fn owners_digest_by_lease(&self) -> u128 {
        let hashes = self.leaseholders_as_suspects(LeaseScope::KeysAndTasks).map(|holder| holder.owner_hash());
        hashes.fold(self.roster.owners_digest(), u128::wrapping_add)
    }

    fn leaseholders_as_suspects(&self, scope: LeaseScope) -> impl Iterator<Item = Member> {
        let holders = self.leaseholders_for(scope).filter_map(|id| self.roster.get(id));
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
            self.leases.timed.insert(id);
            self.timers.set(Timer::Lease(id), ends);
        }
    }

    /// The member is no longer down.
    pub(super) fn forget_lease(&mut self, id: NodeId) {
        self.leases.uncleared.remove(&id);
        self.end_lease_timer(id);
    }

    pub(super) fn end_lease_timer(&mut self, id: NodeId) {
        if self.leases.timed.remove(&id) {
            self.timers.cancel(Timer::Lease(id));
            self.roster.raise_version();
        }
    }

    /// A leaseholder stays listed.
    pub(super) fn reap_after(&self) -> Duration {
        self.config.reap_after.max(self.leases.length)
    }
}
