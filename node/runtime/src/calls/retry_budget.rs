//! The retries that the outbound calls of a node share: each call earns a part of one, and gets its own jitter.

use std::sync::atomic::{AtomicU64, Ordering};

use swimring_forwarder::Budget;
use swimring_membership::Rng;

use super::rank;
use crate::ordered_mutex::{Held, OrderedMutex};

/// A [`Budget`] that calls pay into without a lock.
pub(super) struct RetryBudget {
    budget: OrderedMutex<Budget, { rank::BUDGET }>,
    /// How many calls have taken the general path. Credited to `budget` when that is locked.
    calls: AtomicU64,
    rng: Rng,
}

impl RetryBudget {
    pub(super) fn new(rng: Rng) -> Self {
        Self { budget: OrderedMutex::default(), calls: AtomicU64::new(0), rng }
    }

    /// Counts a new call, and returns the random numbers for its pauses between retries.
    pub(super) fn begin_call(&self) -> Rng {
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        self.rng.fork(number)
    }

    /// Returns how many calls have begun.
    pub(super) fn calls(&self) -> u64 {
        self.calls.load(Ordering::Relaxed)
    }

    /// Locks the budget, after crediting all calls made so far.
    pub(super) fn lock(&self) -> Held<'_, Budget, { rank::BUDGET }> {
        let mut budget = self.budget.lock();
        budget.count(self.calls());
        budget
    }
}
