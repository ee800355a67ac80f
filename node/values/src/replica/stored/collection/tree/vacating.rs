//! Moves the leaves and branches of a tree for a repacking. Those that it shares with a clone stay, because a copy would free nothing.

use std::sync::Arc;

use super::{Branch, Leaf, Node, Tree};
use crate::replica::stored::budget::PAGES_FROM;
use crate::replica::stored::stripe::Stripe;

/// One step moves about so much memory.
const STEP_BYTES: usize = 256 << 10;
/// Looking at a leaf costs about as much as moving so many bytes.
const VISIT_BYTES: usize = 16;

/// What one step has done.
#[derive(Copy, Clone, Debug)]
pub(in crate::replica::stored) struct Vacated {
    /// The position at which the next step begins. `None`: nothing is left.
    pub(in crate::replica::stored) next: Option<usize>,
    pub(in crate::replica::stored) work_bytes: usize,
}

impl Tree {
    /// Moves some leaves out of a stripe, beginning with the one at a position.
    pub(in crate::replica::stored::collection) fn vacate(&mut self, stripe: &mut Stripe, from: usize) -> Vacated {
        let mut work_bytes = 0;
        let next = self.root.vacate(stripe, from, &mut work_bytes);
        Vacated { next, work_bytes }
    }
}

impl Branch {
    /// Returns the position at which the step has ended. `None` if it has passed all records.
    fn vacate(&mut self, stripe: &mut Stripe, from: usize, work_bytes: &mut usize) -> Option<usize> {
        let children = Arc::get_mut(&mut self.children)?;
        if !children.is_empty() && stripe.covers(children) {
            let mut moved = stripe.allocate_elsewhere(|| Vec::with_capacity(children.capacity()));
            moved.append(children);
            *children = moved;
        }
        let mut end = 0;
        for child in children {
            let start = end;
            end += child.len();
            match child {
                _ if end <= from => {}
                Node::Leaf(_) if *work_bytes >= STEP_BYTES => return Some(start),
                Node::Leaf(leaf) => *work_bytes += VISIT_BYTES + leaf.vacate(stripe),
                Node::Branch(branch) => {
                    if let Some(next) = branch.vacate(stripe, from.saturating_sub(start), work_bytes) {
                        return Some(start + next);
                    }
                }
            }
        }
        None
    }
}

impl Leaf {
    /// Returns how many bytes have moved. A long leaf has pages of its own.
    fn vacate(&mut self, stripe: &mut Stripe) -> usize {
        if !stripe.covers(&self.bytes) || self.bytes.len() >= PAGES_FROM || Arc::strong_count(&self.bytes) > 1 {
            return 0;
        }
        self.bytes = stripe.allocate_elsewhere(|| Arc::<[u8]>::from(&*self.bytes));
        self.bytes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::records::{Shape, push_field};
    use super::*;

    #[test]
    fn all_leaves_leave_the_stripe_in_several_steps_unless_a_clone_shares_them() {
        let mut records = Vec::new();
        for number in 0..20_000_u32 {
            push_field(&number.to_be_bytes().repeat(200), &mut records);
        }
        let mut tree = Tree::of(Shape(1), &records).unwrap();
        let mut stripe = Stripe::around(tree.iter_from(10_000).next().unwrap());
        let count_covered = |tree: &Tree, stripe: &Stripe| {
            (0..tree.len()).filter(|position| stripe.covers(&tree.root.leaf_at(*position).0.bytes)).count()
        };
        let clone = tree.clone();
        assert_eq!(tree.vacate(&mut stripe, 0).next, None);
        assert!(count_covered(&tree, &stripe) > 0);

        drop(clone);
        let steps = std::iter::successors(Some(0), |from| tree.vacate(&mut stripe, *from).next).count();
        assert!(steps > 1);
        assert_eq!(count_covered(&tree, &stripe), 0);
        assert_eq!(Vec::from_iter(tree.iter_from(0)).concat(), records);
    }
}
