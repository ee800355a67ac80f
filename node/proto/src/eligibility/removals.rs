//! Finds out whether it was this node's own fault that the others have removed it, and whether that recurs.
//!
//! A node cannot tell the failure of its own link from that of the whole network. So when it returns, each neighbour that
//! has removed it without being cut off itself sends it a [`Testimony`]. A removal counts if most members testify.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::Malformed;
use swimring_membership::{Incarnation, Instant, NodeId};

use crate::envelope;

/// Its kind in the envelope.
const TESTIMONY: u8 = 71;
/// The testimonies about one removal arrive within this time.
const TESTIMONY_LASTS: Duration = Duration::from_secs(10);
/// A connection that ends so soon after a testimony may have lost it.
const IN_FLIGHT_FOR: Duration = Duration::from_secs(1);
/// After a silence of all members, a node does not testify to the removals of so many shortest suspicions.
const DOUBTS_FOR_SUSPICIONS: u32 = 5;
/// Removals that are more shortest suspicions apart cost clients too little to act on: a minute with `lan`.
const RECURS_WITHIN_SUSPICIONS: u32 = 30;
/// Only owners count the writes that lose in a merge, so a node that may have served alone keeps its keys for so long.
const MERGES_WITHIN: Duration = Duration::from_secs(1);

/// "I have removed you at this incarnation, and heard other members all the while."
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Testimony {
    removed: Incarnation,
}

impl Testimony {
    pub(crate) fn encode(&self) -> Vec<u8> {
        envelope::encode(TESTIMONY, self)
    }

    /// `None` if the message is of another kind.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Result<Self, Malformed>> {
        envelope::decode(TESTIMONY, bytes)
    }
}

/// A testimony, and when this node has sent it.
#[derive(Debug)]
struct Owed {
    testimony: Testimony,
    sent_at: Option<Instant>,
}

/// What this node can say of the members that it has removed.
#[derive(Debug, Default)]
pub(crate) struct Witness {
    /// `None`: it has heard no member yet.
    heard_at: Option<Instant>,
    /// Until then, this node's removals may follow from a silence of all members.
    doubts_until: Instant,
    /// For members that are still listed.
    owed: BTreeMap<NodeId, Owed>,
}

impl Witness {
    /// A message of any member has arrived. `suspicion`: the shortest one.
    pub(crate) fn note_heard(&mut self, now: Instant, suspicion: Duration) {
        if self.is_cut_off(now, suspicion) {
            self.doubts_until = now + suspicion * DOUBTS_FOR_SUSPICIONS;
        }
        self.heard_at = Some(now);
    }

    /// Whether all members have been silent for nearly as long as it takes to remove one.
    pub(crate) fn is_cut_off(&self, now: Instant, suspicion: Duration) -> bool {
        self.heard_at.is_some_and(|heard_at| now.since(heard_at) > suspicion * 9 / 10)
    }

    pub(crate) fn note_removal(&mut self, now: Instant, suspicion: Duration, member: NodeId, removed: Incarnation) {
        if now >= self.doubts_until && !self.is_cut_off(now, suspicion) {
            self.owed.insert(member, Owed { testimony: Testimony { removed }, sent_at: None });
        }
    }

    /// What a member has to be told, once.
    pub(crate) fn take_testimony(&mut self, now: Instant, member: NodeId) -> Option<Testimony> {
        let owed = self.owed.get_mut(&member).filter(|owed| owed.sent_at.is_none())?;
        owed.sent_at = Some(now);
        Some(owed.testimony)
    }

    /// The member's last connection has ended. A testimony that was still on its way is owed again.
    pub(crate) fn note_disconnection(&mut self, now: Instant, member: NodeId) {
        if let Some(owed) = self.owed.get_mut(&member) {
            owed.sent_at.take_if(|sent_at| now.since(*sent_at) < IN_FLIGHT_FOR);
        }
    }

    pub(crate) fn forget(&mut self, member: NodeId) {
        self.owed.remove(&member);
    }
}

/// What the rule has to know of the node.
pub(crate) struct Situation {
    pub(crate) incarnation: Incarnation,
    /// How many members can testify, plus one for the node itself.
    pub(crate) members: usize,
    /// The shortest one.
    pub(crate) suspicion: Duration,
    /// Whether it may have, because it lacks the majority rule.
    pub(crate) has_served_alone: bool,
}

/// A removal of this node to which most members have testified.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Removal {
    Isolated,
    /// To outlast the next one, a probation has to be so long.
    Recurring(Duration),
}

/// When a testimony has arrived.
#[derive(Copy, Clone, Debug)]
struct Arrival {
    at: Instant,
    /// The node's incarnation then, with which it had refuted that removal.
    incarnation: Incarnation,
}

/// The removals of this process.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// When each member has testified to a removal that has not been counted.
    testimonies: BTreeMap<NodeId, Arrival>,
    /// The most members since the first of them. Those of a minority must not count once the node loses sight of the others.
    members: usize,
    /// When the last one was counted, and the node's incarnation then.
    last: Option<(Instant, Incarnation)>,
    /// One that was counted, and when the node acts on it.
    pending: Option<(Instant, Removal)>,
}

impl Removals {
    /// `own`: the node's present incarnation.
    pub(crate) fn handle_testimony(&mut self, now: Instant, own: Incarnation, from: NodeId, testimony: Testimony) {
        let is_counted = self.last.is_some_and(|(_, incarnation)| testimony.removed < incarnation);
        if testimony.removed.boot == own.boot && !is_counted {
            // The witnesses of an earlier removal do not add to those of this one.
            self.testimonies.retain(|_, arrival| testimony.removed < arrival.incarnation);
            if self.testimonies.is_empty() {
                self.members = 0;
            }
            self.testimonies.insert(from, Arrival { at: now, incarnation: own });
        }
    }

    pub(crate) fn has_news(&self) -> bool {
        !self.testimonies.is_empty() || self.pending.is_some()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.pending.map(|(due, _)| due)
    }

    /// The next removal to act on.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        node: &Situation,
        is_present: impl Fn(NodeId) -> bool,
    ) -> Option<Removal> {
        if let Some(removal) = self.count(now, node, is_present) {
            let delay = if node.has_served_alone { MERGES_WITHIN } else { Duration::ZERO };
            self.pending = Some((now + delay, removal));
        }
        self.pending.take_if(|(due, _)| *due <= now).map(|(_, removal)| removal)
    }

    /// Only members that are present again count. Before that, the node cannot tell whether the cluster needs it.
    fn count(&mut self, now: Instant, node: &Situation, is_present: impl Fn(NodeId) -> bool) -> Option<Removal> {
        self.testimonies.retain(|_, arrival| now.since(arrival.at) < TESTIMONY_LASTS);
        self.members = self.members.max(node.members);
        if 2 * self.testimonies.keys().filter(|witness| is_present(**witness)).count() <= self.members {
            return None;
        }
        self.testimonies.clear();
        let window = node.suspicion * RECURS_WITHIN_SUSPICIONS;
        let interval = self.last.replace((now, node.incarnation)).map(|(at, _)| now.since(at));
        Some(match interval {
            Some(interval) if interval < window => {
                let with_margin = (2 * interval).min(window / 2);
                Removal::Recurring(with_margin.max(interval + node.suspicion))
            }
            _ => Removal::Isolated,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const SUSPICION: Duration = Duration::from_secs(2);
    const MEMBER: NodeId = NodeId::from_u128(1);

    fn at(second: u32) -> Instant {
        Instant::from_millis(1_000 * u64::from(second))
    }

    /// These of five members testify to a removal. The second of the test also numbers the incarnations.
    fn testify(removals: &mut Removals, second: u32, witnesses: Range<u128>) -> Vec<Removal> {
        let node = Situation {
            incarnation: Incarnation::new(1, second + 1),
            members: 5,
            suspicion: SUSPICION,
            has_served_alone: false,
        };
        let testimony = Testimony { removed: Incarnation::new(1, second) };
        let witnesses = witnesses.map(NodeId::from_u128);
        let mut counted = Vec::new();
        for from in witnesses {
            removals.handle_testimony(at(second), node.incarnation, from, testimony);
            assert_eq!(removals.poll(at(second), &node, |_| false), None);
            counted.extend(removals.poll(at(second), &node, |_| true));
        }
        counted
    }

    #[test]
    fn a_removal_counts_once_and_only_if_most_members_testify() {
        let mut removals = Removals::default();
        assert_eq!(testify(&mut removals, 0, 0..2), []);
        assert_eq!(testify(&mut removals, 20, 0..4), [Removal::Isolated]);
        assert_eq!(testify(&mut removals, 20, 0..4), []);
    }

    #[test]
    fn testimonies_of_a_minority_do_not_count_when_the_view_shrinks() {
        let mut removals = Removals::default();
        assert_eq!(testify(&mut removals, 0, 0..2), []);
        let incarnation = Incarnation::new(1, 1);
        let cut_off = Situation { incarnation, members: 3, suspicion: SUSPICION, has_served_alone: false };
        assert_eq!(removals.poll(at(5), &cut_off, |_| true), None);
    }

    #[test]
    fn the_minorities_of_two_partitions_do_not_add_up() {
        let mut removals = Removals::default();
        assert_eq!(testify(&mut removals, 0, 0..2), []);
        assert_eq!(testify(&mut removals, 5, 2..4), []);
        assert_eq!(testify(&mut removals, 5, 0..1), [Removal::Isolated]);
    }

    #[test]
    fn a_removal_that_recurs_within_a_minute_asks_for_more_than_the_interval() {
        let mut removals = Removals::default();
        let counted = [0, 8, 32, 82, 200].map(|second| testify(&mut removals, second, 0..3)[0]);
        let recurring = |seconds| Removal::Recurring(Duration::from_secs(seconds));
        assert_eq!(counted, [Removal::Isolated, recurring(16), recurring(30), recurring(52), Removal::Isolated]);
    }

    #[test]
    fn a_node_testifies_only_if_it_has_heard_others_all_the_while() {
        let testifies_after = |heard: &[u32]| {
            let mut witness = Witness::default();
            for second in heard {
                witness.note_heard(at(*second), SUSPICION);
            }
            witness.note_removal(at(6), SUSPICION, MEMBER, Incarnation::new(1, 0));
            witness.take_testimony(at(7), MEMBER).is_some()
        };
        assert!(testifies_after(&[1, 2, 3, 4, 5]));
        assert!(!testifies_after(&[1, 2]), "the network is still down");
        assert!(!testifies_after(&[1, 5, 6]), "the network has only just returned");
    }

    #[test]
    fn a_testimony_is_repeated_only_if_its_connection_ends_at_once() {
        let mut witness = Witness::default();
        witness.note_removal(at(0), SUSPICION, MEMBER, Incarnation::new(1, 0));
        assert!(witness.take_testimony(at(5), MEMBER).is_some());
        assert!(witness.take_testimony(at(5), MEMBER).is_none());
        witness.note_disconnection(at(5), MEMBER);
        assert!(witness.take_testimony(at(6), MEMBER).is_some());
        witness.note_disconnection(at(8), MEMBER);
        assert!(witness.take_testimony(at(9), MEMBER).is_none());
    }

    #[test]
    fn the_message_keeps_its_bytes() {
        let testimony = Testimony { removed: Incarnation::new(2, 7) };
        let bytes = [71, 1, 2, 0, 2, 7];
        assert_eq!(testimony.encode(), bytes);
        assert_eq!(Testimony::decode(&bytes), Some(Ok(testimony)));
    }
}
