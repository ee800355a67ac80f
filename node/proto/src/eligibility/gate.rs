//! Keeps a member from taking keys if that would end the epochs of its cluster.
//!
//! The member decides itself, by the records of the others. It has these before it joins, so it never owns a key by mistake.

use std::collections::BTreeSet;

use swimring_membership::{Member, Membership, NodeId};

use super::Reason;
use crate::epochs::fit_into_list;
use crate::majority::Majority;

#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// The operator accepts the end of epochs.
    is_open: bool,
    /// The other present members that follow epochs.
    followers: BTreeSet<NodeId>,
    /// It stays true while this node is cut off from all owners. After a restart, the state directory tells.
    are_epochs_on: bool,
    owns_keys: bool,
    refusal: Option<Reason>,
}

impl Gate {
    pub(crate) fn open(&mut self) {
        self.is_open = true;
    }

    pub(crate) fn on_other_changed(&mut self, member: &Member) {
        if member.state.is_present() && member.record.commitments().follows_epochs {
            self.followers.insert(member.record.id());
            self.are_epochs_on = true;
        } else {
            self.followers.remove(&member.record.id());
        }
    }

    pub(crate) fn note_ownership(&mut self, owns_keys: bool) {
        self.owns_keys = owns_keys;
    }

    pub(crate) fn follow(&mut self, majority: &Majority, membership: &Membership) {
        self.are_epochs_on |= majority.is_newcomer() && majority.knows_epochs();
        let mut members = membership.roster().iter();
        if self.are_epochs_on && self.followers.is_empty() && members.any(|(_, member)| member.owns()) {
            self.are_epochs_on = false;
        }
        let wants_keys = !self.owns_keys && membership.record().profile().weight > 0;
        let is_guarded = self.are_epochs_on && wants_keys && !self.is_open;
        self.refusal = if is_guarded { obstacle(majority, membership) } else { None };
    }

    pub(crate) fn are_epochs_on(&self) -> bool {
        self.are_epochs_on
    }

    /// Why this node takes no keys.
    pub(crate) fn refusal(&self) -> Option<Reason> {
        self.refusal
    }
}

/// A member that has owned keys may restart without the rule or its store: that is how a rolling restart turns epochs off.
fn obstacle(majority: &Majority, membership: &Membership) -> Option<Reason> {
    if majority.is_newcomer() && majority.lease_until().is_none() {
        return Some(Reason::LacksRule);
    }
    if majority.is_newcomer() && !majority.has_store() {
        return Some(Reason::LacksStore);
    }
    // Of several joiners, those with the lower ids get the last places.
    let ahead = membership.roster().iter().filter(|(id, member)| member.owns() || *id <= membership.id());
    (!fit_into_list(ahead.map(|(_, member)| member))).then_some(Reason::ListFull)
}

#[cfg(test)]
mod tests {
    use swimring_membership::{Commitments, Config, Instant, Name, Phase, Preset, Profile, Start};

    use super::*;
    use crate::control::Control;
    use crate::majority::Electorate;
    use crate::peers::PeersConfig;

    const NOW: Instant = Instant::ORIGIN;

    /// Each takes 64 bytes of a list.
    fn node(number: u16) -> Control {
        let address = |port| ([127, 0, 0, 1], port).into();
        let name = Name::new(&format!("node{number:04}")).unwrap();
        let profile = Profile::new(name, address(number), address(number + 1_000));
        let start = Start { cluster: Name::new("test").unwrap(), profile, boot: 1, process_id: 1, seed: 1 };
        Control::new(NOW, Config::preset(Preset::Lan), PeersConfig::default(), start, [0; 16]).unwrap()
    }

    #[test]
    fn a_member_beyond_the_longest_list_takes_no_keys_and_ends_no_epochs() {
        let mut joiner = node(999);
        joiner.command_majority(NOW, Majority::note_ownership);
        let mut commitments = Commitments::default();
        commitments.follows_epochs = true;
        for number in 1..=256 {
            assert_eq!(joiner.eligibility().reason(), Some(Reason::SeedsSilent));
            let mut owner = node(number);
            owner.command(NOW, |membership| membership.announce(NOW, Phase::Ready, None, commitments));
            let record = owner.membership().record();
            joiner.command(NOW, |membership| membership.merge_record(NOW, record.id(), record.bytes())).unwrap();
        }
        assert_eq!(joiner.eligibility().reason(), Some(Reason::ListFull));
        assert!(joiner.membership().can_keep_epochs());
    }
}
