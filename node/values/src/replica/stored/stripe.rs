//! A part of all addresses, which one pass of a repacking vacates so that the allocator can return its pages.

use std::fmt::Debug;

/// A stripe consists of runs of this length. Each has several of the allocator's pages.
const RUN_BYTES: usize = 4 << 20;
const STRIPES: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Stripe {
    number: usize,
    /// They keep the allocator from offering the holes of the stripe again.
    plugs: Vec<Box<dyn Debug + Send + Sync>>,
}

impl Stripe {
    #[cfg(test)]
    pub(super) fn around<T>(items: &[T]) -> Self {
        Self { number: items.as_ptr().addr() / RUN_BYTES % STRIPES, plugs: Vec::new() }
    }

    pub(super) fn is_first(&self) -> bool {
        self.number == 0
    }

    pub(super) fn next(&self) -> Option<Self> {
        (self.number + 1 < STRIPES).then(|| Self { number: self.number + 1, plugs: Vec::new() })
    }

    pub(super) fn covers<T>(&self, items: &[T]) -> bool {
        items.as_ptr().addr() / RUN_BYTES % STRIPES == self.number
    }

    /// Repeats an allocation, which must not be empty, until it lies outside the stripe.
    pub(super) fn allocate_elsewhere<T, A>(&mut self, allocate: impl Fn() -> A) -> A
    where
        A: AsRef<[T]> + Debug + Send + Sync + 'static,
    {
        loop {
            let allocation = allocate();
            if !self.covers(allocation.as_ref()) {
                return allocation;
            }
            self.plugs.push(Box::new(allocation));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_lies_outside_the_stripe_although_that_has_holes() {
        let mut values: Vec<Box<[u8]>> = (0..100).map(|byte| vec![byte; 1_000].into()).collect();
        let value = values.swap_remove(50);
        drop(values);
        let mut stripe = Stripe::around(&value);
        let copy = stripe.allocate_elsewhere(|| value.clone());
        assert_eq!(copy, value);
        assert!(!stripe.covers(&copy));
    }
}
