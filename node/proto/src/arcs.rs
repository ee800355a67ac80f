//! What ring changes mean for one node that holds state: the arcs that it has lost and won, and those that it will.

use std::sync::Arc;

use swimring_membership::NodeId;
use swimring_ring::{ArcMove, Ring};

use super::view::View;

/// A change of the arcs that a node owns. Events come in the order of the changes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum ArcEvent {
    /// Other nodes own these arcs now, or owned them for a time. What this node holds of them may be outdated.
    Lost {
        /// The arcs, each with its new owner.
        arcs: Vec<ArcMove>,
        /// The fence under which the node owns its remaining arcs.
        fence: u64,
    },
    /// The node owns these arcs now. What it held of them before may be outdated.
    Won {
        /// The arcs, each with its previous owner. For a node that has just joined, that is the node that would own the
        /// arc without it.
        arcs: Vec<ArcMove>,
        /// The fence under which the node owns them. It is higher than any fence that the node has heard of.
        fence: u64,
    },
    /// The arcs that the node will lose and win once every joining member is ready and every suspect is gone.
    ///
    /// Replaces the previous expectation. Both lists are empty if no change is expected any more.
    Expected {
        /// Arcs that the node owns and will lose.
        lose: Vec<ArcMove>,
        /// Arcs that the node will win.
        win: Vec<ArcMove>,
    },
}

/// Follows the arcs of one node from one ring to the next.
#[derive(Debug)]
pub struct Arcs {
    me: NodeId,
    ring: Arc<Ring>,
    /// The current and the expected ring that were compared last.
    compared: Option<(Arc<Ring>, Arc<Ring>)>,
    /// The expectation that was reported last.
    expected: Moves,
}

/// What one node loses and wins between two rings.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Moves {
    lost: Vec<ArcMove>,
    won: Vec<ArcMove>,
}

impl Arcs {
    /// The node `me` owns nothing yet.
    pub fn new(me: NodeId, first: &Ring) -> Self {
        let empty = Ring::build(first.placement(), []);
        Self { me, ring: Arc::new(empty), compared: None, expected: Moves::default() }
    }

    /// The node's ring changes. `retaken` says that other nodes owned all its keys for a time, even if its own rings
    /// never said so.
    pub fn next(&mut self, ring: &Arc<Ring>, retaken: bool, fence: u64) -> Vec<ArcEvent> {
        if !retaken && Arc::ptr_eq(&self.ring, ring) {
            return Vec::new();
        }
        let before = std::mem::replace(&mut self.ring, Arc::clone(ring));
        let Moves { mut lost, mut won } = self.own_moves(&before, ring);
        if retaken || before.members().is_empty() {
            let others = ring.members().iter().filter(|member| member.id != self.me).cloned();
            let without_me = ring.change(others);
            lost = self.own_moves(&before, &without_me).lost;
            won = self.own_moves(&without_me, ring).won;
        }
        let mut events = Vec::new();
        if !lost.is_empty() {
            events.push(ArcEvent::Lost { arcs: lost, fence });
        }
        if !won.is_empty() {
            events.push(ArcEvent::Won { arcs: won, fence });
        }
        events
    }

    /// Compares a view with the rings that were handled so far. Returns what it changes, and what it lets the node
    /// expect.
    pub fn look(&mut self, view: &View) -> Vec<ArcEvent> {
        let mut events = self.next(view.ring(), false, view.fence());
        events.extend(self.expect(&view.expected_ring()));
        events
    }

    /// Compares the current ring with the one that is expected next.
    pub fn expect(&mut self, ring: &Arc<Ring>) -> Option<ArcEvent> {
        let same = |(now, then): &(Arc<Ring>, Arc<Ring>)| Arc::ptr_eq(now, &self.ring) && Arc::ptr_eq(then, ring);
        if self.compared.as_ref().is_some_and(same) {
            return None;
        }
        self.compared = Some((Arc::clone(&self.ring), Arc::clone(ring)));
        let expected = self.own_moves(&self.ring, ring);
        if expected == self.expected {
            return None;
        }
        self.expected = expected.clone();
        Some(ArcEvent::Expected { lose: expected.lost, win: expected.won })
    }

    fn own_moves(&self, old: &Ring, new: &Ring) -> Moves {
        let moves =
            Ring::diff(old, new).into_iter().filter(|moved| moved.from == Some(self.me) || moved.to == Some(self.me));
        let (lost, won) = moves.partition(|moved| moved.from == Some(self.me));
        Moves { lost, won }
    }
}

#[cfg(test)]
mod tests {
    use swimring_ring::{Placement, RingMember};

    use super::*;

    const ME: NodeId = NodeId::from_u128(1);

    fn ring(numbers: &[u128]) -> Arc<Ring> {
        let member = |number: &u128| RingMember { id: NodeId::from_u128(*number), weight: 1, zone: None };
        Ring::build(Placement { arcs_log2: 10 }, numbers.iter().map(member)).into()
    }

    fn count(arcs: &[ArcMove]) -> u32 {
        arcs.iter().map(|moved| moved.count).sum()
    }

    #[test]
    fn arcs_won_and_lost_add_up_to_arcs_owned() {
        let mut arcs = Arcs::new(ME, &ring(&[]));
        let mut held = 0;
        for members in [&[1][..], &[1, 2], &[1, 2, 3], &[2, 3], &[1, 3], &[1, 3, 4, 5]] {
            let ring = ring(members);
            for event in arcs.next(&ring, false, 7) {
                match event {
                    ArcEvent::Won { arcs, fence: 7 } => held += count(&arcs),
                    ArcEvent::Lost { arcs, fence: 7 } => held -= count(&arcs),
                    other => panic!("nothing is expected: {other:?}"),
                }
            }
            assert_eq!(held, ring.owned_count(ME));
        }
    }

    #[test]
    fn a_node_that_joins_learns_the_previous_owners_of_its_arcs() {
        let mut arcs = Arcs::new(ME, &ring(&[]));
        let [ArcEvent::Won { arcs: won, .. }] = &arcs.next(&ring(&[1, 2, 3]), false, 1)[..] else { panic!("it wins") };
        let before = ring(&[2, 3]);
        assert!(won.iter().all(|moved| moved.from == before.owner_of_arc(moved.first) && moved.from.is_some()));
        let alone = Arcs::new(ME, &ring(&[])).next(&ring(&[1]), false, 1);
        assert!(matches!(&alone[..], [ArcEvent::Won { arcs, .. }] if arcs.iter().all(|moved| moved.from.is_none())));
    }

    #[test]
    fn a_node_that_was_removed_for_a_time_has_lost_and_won_all_its_arcs() {
        let mut arcs = Arcs::new(ME, &ring(&[]));
        let ring = ring(&[1, 2]);
        arcs.next(&ring, false, 1);
        let [ArcEvent::Lost { arcs: lost, .. }, ArcEvent::Won { arcs: won, fence: 2 }] = &arcs.next(&ring, true, 2)[..]
        else {
            panic!("both")
        };
        assert_eq!(count(lost), ring.owned_count(ME));
        assert_eq!(count(won), ring.owned_count(ME));
    }

    #[test]
    fn an_expected_change_either_happens_or_is_withdrawn() {
        let mut arcs = Arcs::new(ME, &ring(&[]));
        let two = ring(&[1, 2]);
        arcs.next(&two, false, 1);
        assert_eq!(arcs.expect(&two), None);
        let three = ring(&[1, 2, 3]);
        let Some(ArcEvent::Expected { lose, win }) = arcs.expect(&three) else { panic!("the third member will join") };
        assert!(win.is_empty());
        assert_eq!(arcs.expect(&three), None, "it is reported once");
        assert_eq!(arcs.next(&three, false, 2), [ArcEvent::Lost { arcs: lose, fence: 2 }]);
        let withdrawn = Some(ArcEvent::Expected { lose: Vec::new(), win: Vec::new() });
        assert_eq!(arcs.expect(&three), withdrawn, "the third member has joined");
        assert!(
            matches!(arcs.expect(&ring(&[1, 3])), Some(ArcEvent::Expected { lose, win }) if lose.is_empty() && !win.is_empty())
        );
    }
}
