//! Connects the majority rule to membership and to the gossip connections. A node without a majority takes no keys.

use swimring_membership::{Formats, Instant, Member, Membership, NodeId, Peer, Phase, Profile, State};

use super::Control;
use crate::epochs::{LIST_BYTES_MAX, OWNER_BYTES, Owner};
use crate::majority::{Electorate, Majority, Message};

fn can_vote(member: &Member) -> bool {
    member.record.formats().contains(Formats::MAJORITY)
}

impl Electorate for Membership {
    fn candidates(&self) -> impl Iterator<Item = NodeId> {
        self.roster().iter().map(|(node, _)| node).filter(|node| self.is_candidate(*node))
    }

    fn is_candidate(&self, node: NodeId) -> bool {
        node != self.id() && self.roster().present(node).is_some_and(can_vote)
    }

    fn has_weight(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.record.profile().weight > 0)
    }

    fn has_earlier_release(&self) -> bool {
        self.roster().iter().any(|(_, member)| member.state.is_present() && !can_vote(member))
    }

    fn allows_epochs(&self) -> bool {
        let present = || self.roster().iter().map(|(_, member)| member).filter(|member| member.state.is_present());
        let weighted = present().map(|member| member.record.profile()).filter(|profile| profile.weight > 0);
        let bytes = weighted
            .map(|profile| OWNER_BYTES + profile.name.as_str().len() + profile.zone.as_ref().map_or(0, String::len));
        present().all(|member| member.record.formats().contains(Formats::EPOCHS))
            && bytes.sum::<usize>() <= LIST_BYTES_MAX
    }

    fn owners(&self) -> impl Iterator<Item = Owner> {
        self.roster().iter().filter(|(_, member)| member.owns()).map(|(_, member)| {
            let Profile { name, weight, zone, .. } = member.record.profile();
            Owner {
                process: member.record.instance(),
                directory: 0,
                name: name.to_string(),
                weight: *weight,
                zone: zone.clone(),
            }
        })
    }

    fn owns(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(Member::owns)
    }

    fn is_draining(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.record.phase() == Phase::Draining)
    }

    fn count_absent_seeds(&self) -> usize {
        Self::count_absent_seeds(self)
    }

    fn count_joiners(&self) -> usize {
        let joins = |member: &Member| {
            member.is_healthy() && member.record.phase() == Phase::Joining && member.record.profile().weight > 0
        };
        self.roster().iter().filter(|(_, member)| joins(member)).count()
    }

    fn count_members(&self) -> usize {
        self.roster().present_count()
    }

    fn is_overloaded(&self) -> bool {
        Self::is_overloaded(self)
    }

    fn is_joined(&self) -> bool {
        Self::is_joined(self)
    }

    fn is_mesh(&self) -> bool {
        Self::is_mesh(self)
    }

    fn digest(&self) -> u32 {
        self.roster().digest() as u32
    }
}

impl Control {
    #[doc(hidden)]
    pub fn majority(&self) -> &Majority {
        &self.majority
    }

    /// Runs a command on the majority rule, then carries out what follows from it.
    #[doc(hidden)]
    pub fn command_majority<R>(&mut self, now: Instant, run: impl FnOnce(&mut Majority) -> R) -> R {
        let result = run(&mut self.majority);
        self.process_events(now);
        result
    }

    /// See [`Majority::obey`].
    #[doc(hidden)]
    pub fn obey_majority(&mut self, now: Instant, expected: usize) {
        self.membership.enforce_suspicion_floor();
        self.command_majority(now, |majority| majority.obey(expected));
    }

    /// The seeds may leave out members that are down. Under the rule, one silent seed then delays a founding: it may stand for a whole cluster.
    #[doc(hidden)]
    pub fn note_listed_seeds(&mut self, now: Instant) {
        if self.majority.lease_until().is_some() {
            self.command(now, Membership::await_each_silent_seed);
        }
    }

    /// See [`Majority::reset`].
    #[doc(hidden)]
    pub fn reset_majority(&mut self, now: Instant) -> bool {
        let is_reset = self.majority.reset(now, &self.membership);
        self.process_events(now);
        is_reset
    }

    /// See [`Majority::may_leave`].
    #[doc(hidden)]
    pub fn may_leave(&self, now: Instant) -> bool {
        self.majority.may_leave(now, &self.membership)
    }

    /// The voters that may be cut off. If the cut has just moved, they still have a lease from the majority before.
    /// If this node `was_cut_off` itself, a voter that has left may have returned meanwhile.
    #[doc(hidden)]
    pub fn voters_in_doubt(&self, was_cut_off: bool) -> Vec<NodeId> {
        let is_in_doubt = |member: &Member| match member.state {
            State::Alive => false,
            State::Suspect | State::Down => true,
            State::Left => was_cut_off,
        };
        self.majority.voters().filter(|voter| self.membership.member(*voter).is_none_or(is_in_doubt)).collect()
    }

    pub(super) fn on_majority_message(&mut self, now: Instant, from: Peer, message: Message) {
        // A suspect gets no new lease, so its last one is over before it is removed.
        if self.membership.member(from.id).is_some_and(|member| member.state == State::Alive) {
            self.majority.handle_message(now, &self.membership, from.id, message);
        }
    }

    /// Sends the messages of the rule, and takes or gives up keys as the lease comes and goes.
    pub(super) fn follow_majority(&mut self, now: Instant) {
        while let Some((node, message)) = self.majority.poll_transmit() {
            self.send_repeated(now, node, message.encode());
        }
        let lacks_majority =
            self.majority.lease_until().is_some_and(|until| until <= now) || self.majority.is_on_probation();
        if std::mem::replace(&mut self.lacks_majority, lacks_majority) != lacks_majority {
            self.update_phase(now);
        }
    }
}
