//! Connects the majority rule to membership and to the gossip connections.

use swimring_membership::{Formats, Instant, Member, Membership, NodeId, Peer, Phase, Profile, State};

use super::Control;
use crate::affiliation::Past;
use crate::epochs::{Owner, StoreStatus, fit_into_list};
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

    fn is_leaseholder(&self, node: NodeId) -> bool {
        self.lease_scope(node).is_some()
    }

    fn has_weight(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.record.profile().weight > 0)
    }

    fn has_earlier_release(&self) -> bool {
        self.roster().iter().any(|(_, member)| member.state.is_present() && !can_vote(member))
    }

    fn allows_epochs(&self) -> bool {
        self.can_keep_epochs() && fit_into_list(self.roster().iter().map(|(_, member)| member))
    }

    fn can_keep_epochs(&self) -> bool {
        let present = || self.roster().iter().map(|(_, member)| member).filter(|member| member.state.is_present());
        present().all(|member| member.record.formats().contains(Formats::EPOCHS))
            && fit_into_list(present().filter(|member| member.owns()))
    }

    fn can_prefill_copies(&self) -> bool {
        let mut present = self.roster().iter().filter(|(_, member)| member.state.is_present());
        present.all(|(_, member)| member.record.formats().contains(Formats::PATCHES))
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
        // A node that joins now never learns of the leaseholders, so it gets no lease before theirs have ended.
        self.agreed_leaseholders().map(NodeId::to_u128).fold(self.roster().digest(), u128::wrapping_add) as u32
    }

    fn agrees_with(&self, digest: u32) -> bool {
        digest == Electorate::digest(self) || digest == self.roster().digest() as u32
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

    /// See [`Majority::set_store_status`]. A node that loses packets accuses no other store of silence, and no node does
    /// within the tolerance.
    #[doc(hidden)]
    pub fn set_store_status(&mut self, now: Instant, mut store: StoreStatus) {
        let before = self.silent_store.filter(|(node, _)| store.silent == Some(*node));
        self.silent_store = before.or(store.silent.map(|node| (node, now)));
        let is_tolerated = self.silent_store.is_some_and(|(_, since)| now < since + self.support.tolerance().silence());
        if is_tolerated || self.membership.loses_packets() {
            store.silent = None;
        }
        self.command_majority(now, |majority| majority.set_store_status(now, store));
    }

    /// See [`Majority::obey`].
    #[doc(hidden)]
    pub fn obey_majority(&mut self, now: Instant, expected: usize) {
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

    pub(super) fn on_majority_message(&mut self, now: Instant, from: Peer, message: Message) {
        // A suspect gets no new lease, so its last one is over before its work moves.
        let is_alive = self.membership.member(from.id).is_some_and(|member| member.state == State::Alive);
        if is_alive && self.may_share_votes() {
            self.vote_and_inherit(now, from.id, message);
        }
    }

    pub(super) fn send_for_majority(&mut self, now: Instant) {
        while let Some((node, mut message)) = self.majority.poll_transmit() {
            if self.may_share_votes() {
                self.add_bequest(now, &mut message);
                self.send_repeated(now, node, message.encode());
            }
        }
    }

    /// The voters that a node remembers may be those of another cluster.
    pub(super) fn may_share_votes(&self) -> bool {
        self.past() != Past::InDoubt
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swimring_membership::{Config, Name, Preset, Start};

    use super::*;

    fn node(port: u16) -> Membership {
        let name = |text: &str| Name::new(text).unwrap();
        let address = ([127, 0, 0, 1], port).into();
        let profile = Profile::new(name(&format!("n{port}")), address, address);
        let start = Start { cluster: name("test"), profile, boot: 1, process_id: 1, seed: 1 };
        let mut node = Membership::new(Instant::ORIGIN, Config::preset(Preset::Lan), start).unwrap();
        node.update_offers(Instant::ORIGIN, |offers| offers.services = Some(Vec::new()));
        node.join(Instant::ORIGIN, &[]);
        node
    }

    /// A joiner waits for absent voters anyway. Only this protects a leaseholder without a vote.
    #[test]
    fn a_view_that_lacks_a_leaseholder_agrees_with_none_that_has_it() {
        let [mut informed, uninformed, silent] = [1, 1, 2].map(node);
        informed.expect_leases(Duration::from_secs(60));
        informed.allow_leaseholders(true);
        informed.merge_record(Instant::ORIGIN, silent.id(), silent.record().bytes()).unwrap();
        for now in (0..90_000).step_by(10).map(Instant::from_millis) {
            informed.handle_timeout(now);
            while informed.poll_event().is_some() || informed.poll_transmit(&mut Vec::new()).is_some() {}
            if now == Instant::from_millis(45_000) {
                assert!(informed.is_leaseholder(silent.id()));
                assert_ne!(Electorate::digest(&informed), Electorate::digest(&uninformed));
                assert!(!uninformed.agrees_with(Electorate::digest(&informed)));
                assert!(informed.agrees_with(Electorate::digest(&uninformed)), "it only waits for longer");
            }
        }
        assert_eq!(Electorate::digest(&informed), Electorate::digest(&uninformed));
    }
}
