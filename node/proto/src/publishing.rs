//! When a node publishes a new view, and under which fence it owns its keys by that view.

use std::sync::Arc;

use swimring_membership::{Event, Instant, LeaseScope, Membership, NodeId, State};
use swimring_ring::{Placement, RingMember};

use crate::control::Control;
use crate::epochs::Agreement;
use crate::transient_owners::TransientOwners;
use crate::view::{Owners, Rings, View};

/// What is published together.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Edition {
    /// The new view.
    pub view: View,
    /// Whether other nodes owned this node's keys for a time, even if its own views never said so.
    pub retaken: bool,
    /// Members that owned keys only between the last edition and this one.
    pub passing: Vec<RingMember>,
}

/// What the last edition said. A change of any of these needs a new one.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
struct Published {
    roster_version: u64,
    is_joined: bool,
    is_confirmed: bool,
    is_ejected: bool,
    fence: u64,
}

/// Watches the membership, and decides when to publish a new edition.
#[derive(Debug)]
pub struct Publishing {
    placement: Placement,
    rings: Arc<Rings>,
    published: Option<Published>,
    agreement: Option<Arc<Agreement>>,
    /// The owners of the last edition.
    owners: Option<Arc<Owners>>,
    /// A digest of the members that ran services and work in the last edition.
    servers: u128,
    /// Whether the public ring of the last edition was empty for lack of a lease, or because of rivals.
    hides_ring: bool,
    transient_owners: TransientOwners,
    retaken: bool,
}

impl Publishing {
    /// Nothing has been published yet for the node `me`.
    pub fn new(me: NodeId, placement: Placement, rings: Arc<Rings>) -> Self {
        Self {
            placement,
            rings,
            published: None,
            agreement: None,
            owners: None,
            servers: 0,
            hides_ring: false,
            transient_owners: TransientOwners::new(me),
            retaken: false,
        }
    }

    /// Notes an event that the membership has already applied.
    pub fn note(&mut self, membership: &Membership, event: &Event) {
        match event {
            Event::Changed { id, state, incarnation, phase, .. } => {
                if let Some(member) = membership.member(*id) {
                    self.transient_owners.note(member, *state, *incarnation, *phase);
                }
            }
            Event::Refuted { against: State::Down | State::Left, .. } | Event::Removed { .. } => self.retaken = true,
            // During a stall, the other members may have removed this node, even if the first thing that it hears is only
            // an old suspicion. A node that was alone has lost nothing.
            Event::Stalled { .. } => self.retaken |= membership.roster().present_count() > 1,
            _ => {}
        }
    }

    /// The edition to publish now, if anything has changed. A new ring gets a new fence before any call can run by it. So
    /// does the same ring if other nodes owned this node's keys in between, or if other members run a service.
    pub fn next(&mut self, now: Instant, control: &mut Control) -> Option<Edition> {
        let membership = control.membership();
        let state = Published {
            roster_version: membership.roster().version(),
            is_joined: membership.is_joined(),
            is_confirmed: membership.is_confirmed(),
            is_ejected: membership.record().is_ejected(),
            fence: membership.fence(),
        };
        let mut retaken = std::mem::take(&mut self.retaken);
        // Other members take the keys of an ejected node without asking it.
        retaken |= self.published.is_some_and(|published| published.is_ejected != state.is_ejected);
        let agreement = control.majority().agreement();
        if self.published == Some(state) && self.agreement.as_ref() == agreement && !retaken {
            return None;
        }
        self.agreement = agreement.cloned();
        let view = View::after(self.owners.as_ref(), membership, self.placement, &self.rings);
        let view = view.with_rivalry(control.rivalry()).with_suspension(control.is_suspended());
        let hides_ring = view.awaits_rivals() || view.is_suspended();
        let hides_as_before = std::mem::replace(&mut self.hides_ring, hides_ring) == hides_ring;
        let transient = self.transient_owners.next(Arc::clone(view.owners()));
        retaken |= transient.retaken;
        let same = self.owners.as_ref().is_some_and(|held| held.is_same(view.owners()));
        let leaseholders = membership.leaseholders_for(LeaseScope::KeysAndTasks).map(NodeId::to_u128);
        let servers = leaseholders.fold(membership.roster().servers_digest(), u128::wrapping_add);
        let has_same_servers = std::mem::replace(&mut self.servers, servers) == servers;
        let takes_new_fence = !same || !has_same_servers || !hides_as_before || retaken || !transient.owners.is_empty();
        self.owners = Some(Arc::clone(view.owners()));
        let fence = control.command(now, |membership| membership.hold(takes_new_fence));
        self.published = Some(Published { fence, ..state });
        Some(Edition {
            view: view.with_fence(fence).with_agreement(self.agreement.clone()),
            retaken,
            passing: transient.owners,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swimring_membership::{Config, Name, Phase, Preset, Profile, Start};

    use super::*;

    fn node(number: u16) -> Membership {
        let name = Name::new(&format!("n{number}")).unwrap();
        let cluster = Name::new("test").unwrap();
        let address = |port| ([127, 0, 0, 1], port).into();
        let gossip = address(number);
        let calls = address(number + 1_000);
        let profile = Profile::new(name, gossip, calls);
        let start = Start { cluster, profile, boot: 1, process_id: 1, seed: 1 };
        let mut membership = Membership::new(Instant::ORIGIN, Config::preset(Preset::Lan), start).unwrap();
        membership.set_phase(Instant::ORIGIN, Phase::Ready);
        membership
    }

    #[test]
    fn a_stall_counts_as_a_loss_of_keys_only_if_there_are_other_members() {
        let mut membership = node(1);
        let other = node(2);
        let mut publishing = Publishing::new(membership.id(), Placement { arcs_log2: 10 }, Arc::default());
        let stalled = Event::Stalled { stall: Duration::from_secs(60) };
        publishing.note(&membership, &stalled);
        assert!(!publishing.retaken, "there is no other member");
        membership.merge_record(Instant::ORIGIN, other.id(), other.record().bytes()).unwrap();
        publishing.note(&membership, &stalled);
        assert!(publishing.retaken);
    }
}
