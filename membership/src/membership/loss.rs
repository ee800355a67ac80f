//! The members that were removed as dead and the members that reported them, for the operator's log.

use alloc::vec::Vec;

use super::Membership;
use super::suspicion::Suspicion;
use crate::{Name, NodeId, State};

/// A member that was present and is now down.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Loss {
    /// The member's id.
    pub id: NodeId,
    /// The member's name.
    pub name: Name,
    /// The members that reported it silent, as far as this node knows.
    pub by: Vec<Name>,
}

impl Membership {
    /// Returns the next removed member.
    pub fn poll_loss(&mut self) -> Option<Loss> {
        self.losses.pop_front()
    }

    /// Records the loss if the member is down. `suspicion` names the members that reported it silent.
    pub(super) fn note_loss(&mut self, id: NodeId, suspicion: Option<&Suspicion>) {
        let Some(member) = self.roster.get(id).filter(|member| member.state == State::Down) else { return };
        let name_of = |by: &NodeId| Some(self.roster.get(*by)?.record.profile().name.clone());
        let by = suspicion.into_iter().flat_map(Suspicion::accusers).filter_map(name_of).collect();
        self.losses.push_back(Loss { id, name: member.record.profile().name.clone(), by });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, node, profile};
    use crate::{Incarnation, Instant, Phase, Record};

    #[test]
    fn a_loss_names_the_member_and_those_that_reported_it_silent() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        let mut add = |name, port| {
            let record = Record::mint(&cluster(), &profile(name, port), Incarnation::new(1, 0), Phase::Ready, 1);
            local.merge_record(now, record.id(), record.bytes()).unwrap();
            record
        };
        let dead = add("b", 2);
        let other = add("c", 3);
        local.suspect(now, dead.id(), dead.incarnation(), other.id());
        assert_eq!(local.poll_loss(), None, "it may still answer");
        local.declare_gone(now, dead.id(), State::Down, dead.incarnation());
        local.declare_gone(now, other.id(), State::Left, other.incarnation());
        let name = Name::new("b").unwrap();
        let by = Vec::from([Name::new("c").unwrap()]);
        assert_eq!(local.poll_loss(), Some(Loss { id: dead.id(), name, by }));
        assert_eq!(local.poll_loss(), None, "a member that leaves is not lost");
    }
}
