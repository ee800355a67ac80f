//! The order in which members are probed: each once per pass, in a new random order each time (SWIM §4.3).

use alloc::vec::Vec;

use crate::{NodeId, Rng};

/// An endless sequence of passes over the members.
#[derive(Debug)]
pub(super) struct Turns {
    order: Vec<NodeId>,
    next: usize,
    rng: Rng,
}

impl Turns {
    pub(super) fn new(rng: Rng) -> Self {
        Self { order: Vec::new(), next: 0, rng }
    }

    /// Adds a new member at a random position in the current pass.
    pub(super) fn add(&mut self, id: NodeId) {
        if !self.order.contains(&id) {
            let index = self.rng.index(self.order.len() + 1);
            self.order.insert(index, id);
            if index < self.next {
                self.next += 1;
            }
        }
    }

    /// The next member for which `asked` holds. Each new pass drops the members for which `kept` does not hold, and
    /// shuffles the rest.
    pub(super) fn next(&mut self, kept: impl Fn(NodeId) -> bool, asked: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        // Enough for the rest of this pass and all of the next.
        for _ in 0..=2 * self.order.len() {
            if self.next >= self.order.len() {
                self.order.retain(|id| kept(*id));
                self.rng.shuffle(&mut self.order);
                self.next = 0;
            }
            let id = *self.order.get(self.next)?;
            self.next += 1;
            if asked(id) {
                return Some(id);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;

    fn turns(count: u128) -> Turns {
        let mut turns = Turns::new(Rng::new(7));
        for number in 0..count {
            turns.add(NodeId::from_u128(number));
        }
        turns
    }

    #[test]
    fn every_member_is_probed_once_per_pass() {
        let mut turns = turns(20);
        let first: Vec<NodeId> = (0..20).filter_map(|_| turns.next(|_| true, |_| true)).collect();
        let second: Vec<NodeId> = (0..20).filter_map(|_| turns.next(|_| true, |_| true)).collect();
        assert_eq!(first.iter().collect::<BTreeSet<_>>().len(), 20);
        assert_eq!(second.iter().collect::<BTreeSet<_>>().len(), 20);
        assert_ne!(first, second, "the order changes with each pass");
    }

    #[test]
    fn the_only_eligible_member_is_found_from_any_position() {
        let mut turns = turns(10);
        let only = NodeId::from_u128(6);
        for _ in 0..100 {
            assert_eq!(turns.next(|_| true, |id| id == only), Some(only));
        }
    }

    #[test]
    fn a_skipped_member_keeps_its_turn_and_a_removed_one_does_not() {
        let mut turns = turns(10);
        let silent = NodeId::from_u128(3);
        let gone = NodeId::from_u128(4);
        for _ in 0..40 {
            let asked = turns.next(|id| id != gone, |id| id != silent && id != gone);
            assert!(asked.is_some_and(|id| id != silent && id != gone));
        }
        let asked: BTreeSet<NodeId> = (0..18).filter_map(|_| turns.next(|_| true, |_| true)).collect();
        assert!(asked.contains(&silent) && !asked.contains(&gone));
        assert_eq!(turns.next(|_| true, |_| false), None, "no member is eligible");
    }
}
