//! Connects the node's probation to its causes, and to the evidence that ends it. `Ejection` connects itself.

use std::time::Duration;

use swimring_membership::{Delivery, Formats, Instant, Member, NodeId, Phase};

use super::Control;
use crate::eligibility::removals::{self, Removal, Testimony};
use crate::eligibility::{Cause, crash_loop};

/// With fewer other owners, values would lack a replica during a probation.
const OTHER_OWNERS_MIN: usize = 2;

impl Control {
    pub(super) fn follow_probation(&mut self, now: Instant) {
        // A node without a weight moves no keys.
        let has_weight = self.membership.record().service_weight() > 0;
        if has_weight
            && self.membership.is_joined()
            && let Some(length) = self.crash_loop.note_joined()
        {
            self.probation.begin(now, Cause::Crashes, length);
        }
        if self.removals.has_news() {
            self.count_removal(now);
        }
        if self.majority.poll_dropped() {
            self.probation.begin(now, Cause::SilentStore, Duration::ZERO);
        }
        // An ejection has its own limit, which also counts the other ejected members.
        if self.probation.cause().is_some_and(|cause| cause != Cause::Ejection) && self.is_needed() {
            self.probation.waive();
        }
        self.probation.end_if_served(now);
        let is_on_probation = self.probation.cause().is_some();
        self.majority.set_on_probation(self.probation.cause() == Some(Cause::SilentStore));
        if has_weight {
            let is_ready = self.membership.record().phase() == Phase::Ready;
            self.crash_loop.follow(now, &crash_loop::Situation { is_on_probation, is_ready });
        }
    }

    /// Whether the other owners are too few for the replicas of a value, or no majority of those that could own keys.
    fn is_needed(&self) -> bool {
        let members = || self.membership.roster().iter().map(|(_, member)| member);
        let other_owners = members().filter(|member| member.owns() && member.record.id() != self.me).count();
        let could_own = |member: &&Member| member.state.is_present() && member.record.profile().weight > 0;
        // A member that the voters have refused has a weight, but never owns keys.
        let voters = self.majority.count_voters();
        let all = if voters > 0 { voters } else { members().filter(could_own).count() };
        other_owners < OTHER_OWNERS_MIN || 2 * other_owners <= all
    }

    /// For how much longer this node has to be steady. `None`: it is not on probation.
    #[doc(hidden)]
    pub fn probation_left(&self, now: Instant) -> Option<Duration> {
        self.probation.poll_timeout().map(|until| until.since(now))
    }

    pub(super) fn note_heard(&mut self, now: Instant) {
        let suspicion = self.membership.stall_limit();
        if self.probation.cause().is_some() && self.witness.is_cut_off(now, suspicion) {
            self.probation.note_trouble(now);
        }
        self.witness.note_heard(now, suspicion);
    }

    pub(super) fn witness_removal(&mut self, now: Instant, removed: NodeId) {
        let Some(member) = self.membership.member(removed) else { return };
        // A driver without a data plane moves no keys by itself.
        if self.ejection.has_begun() && member.record.formats().contains(Formats::TESTIMONY) {
            self.witness.note_removal(now, self.membership.stall_limit(), removed, member.incarnation);
        }
    }

    /// Tells a member of its removal, if it is back and connected.
    pub(super) fn testify(&mut self, now: Instant, to: NodeId) {
        let Some(member) = self.membership.roster().present(to) else { return };
        if let Some(conn) = self.peers.connection(member.record.peer())
            && let Some(testimony) = self.witness.take_testimony(now, to)
        {
            self.ready.push_back((conn, Delivery::Stream, testimony.encode()));
        }
    }

    pub(super) fn on_testimony(&mut self, now: Instant, from: NodeId, testimony: Testimony) {
        let own = self.membership.record();
        if own.service_weight() > 0 {
            self.removals.handle_testimony(now, own.incarnation(), from, testimony);
        }
    }

    fn count_removal(&mut self, now: Instant) {
        let own = self.membership.record();
        let node = removals::Situation {
            incarnation: own.incarnation(),
            members: self.count_possible_witnesses() + 1,
            suspicion: self.membership.stall_limit(),
            has_served_alone: self.majority.lease_until().is_none(),
        };
        let is_present = |witness| self.membership.roster().present(witness).is_some();
        let at_least = match self.removals.poll(now, &node, is_present) {
            Some(Removal::Recurring(length)) => length,
            Some(Removal::Isolated) if self.probation.remembers(now, Cause::Removals) => Duration::ZERO,
            Some(Removal::Isolated) | None => return,
        };
        if self.probation.cause() != Some(Cause::Ejection) {
            self.probation.begin(now, Cause::Removals, at_least);
        }
    }

    /// Just after a partition, this node may still hold most members dead. The voters say how many there are.
    fn count_possible_witnesses(&self) -> usize {
        let neighbours = self.membership.neighbours().count();
        let other_voters = self.majority.count_voters().saturating_sub(1);
        if self.membership.is_mesh() { neighbours.max(other_voters) } else { neighbours }
    }
}
