//! A limit on retries, as a share of the new calls, so that retries do not multiply an overload.

/// One retry. Budgets are counted in millionths of one.
const ONE_RETRY: u32 = 1_000_000;

/// Why a call is retried. Each reason has its own budget, so that none uses up the retries of another.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Repeat {
    /// The owner is overloaded or silent. A retry adds to its load.
    Trouble,
    /// There is no connection to the owner. Until there is one, or another owner, nothing is sent, so these retries are
    /// free.
    Unreached,
    /// The members do not agree yet on the owner of the key, or the owner waits to be confirmed. That ends by itself, and
    /// a retry costs one refusal.
    Moving,
}

impl Repeat {
    /// All reasons.
    pub const ALL: [Self; 3] = [Self::Trouble, Self::Unreached, Self::Moving];
}

/// A token bucket of retries, in millionths of one.
#[derive(Copy, Clone, Debug)]
struct TokenBucket {
    left: u32,
    /// What each new call adds.
    per_call: u32,
    /// The most that it holds. It starts full, so that a node with few calls can retry at all.
    capacity: u32,
}

impl TokenBucket {
    const fn full(per_call: u32, capacity: u32) -> Self {
        Self { left: capacity, per_call, capacity }
    }
}

/// The retries that a node may still make.
#[derive(Clone, Debug)]
pub struct Budget {
    trouble: TokenBucket,
    moving: TokenBucket,
    /// How many new calls were already counted.
    counted: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            trouble: TokenBucket::full(ONE_RETRY / 10, 10 * ONE_RETRY),
            moving: TokenBucket::full(ONE_RETRY, 1_000 * ONE_RETRY),
            counted: 0,
        }
    }
}

impl Budget {
    /// Sets how many calls have begun in all. The caller may do this right before a retry, instead of with each call.
    pub fn count(&mut self, begun: u64) {
        let fresh = begun.saturating_sub(self.counted);
        self.counted += fresh;
        for bucket in [&mut self.trouble, &mut self.moving] {
            let per_call = u32::try_from(fresh.saturating_mul(u64::from(bucket.per_call))).unwrap_or(u32::MAX);
            bucket.left = bucket.left.saturating_add(per_call).min(bucket.capacity);
        }
    }

    /// How many retries are left for this reason.
    pub fn left(&self, why: Repeat) -> u32 {
        match why {
            Repeat::Trouble => self.trouble.left / ONE_RETRY,
            Repeat::Unreached => u32::MAX,
            Repeat::Moving => self.moving.left / ONE_RETRY,
        }
    }

    /// Takes one retry. Returns `false` if none is left.
    pub fn spend(&mut self, why: Repeat) -> bool {
        let enough = self.left(why) > 0;
        match why {
            Repeat::Trouble if enough => self.trouble.left -= ONE_RETRY,
            Repeat::Moving if enough => self.moving.left -= ONE_RETRY,
            _ => {}
        }
        enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repeats(why: Repeat) -> u32 {
        let mut budget = Budget::default();
        while budget.spend(why) {}
        let mut repeats = 0;
        for begun in 1..=1_000 {
            budget.count(begun);
            repeats += u32::from(budget.spend(why));
        }
        repeats
    }

    #[test]
    fn retries_are_a_tenth_of_new_calls_and_as_many_as_new_calls_while_keys_move() {
        assert_eq!(repeats(Repeat::Trouble), 100);
        assert_eq!(repeats(Repeat::Moving), 1_000);
    }

    #[test]
    fn calls_may_be_counted_all_at_once() {
        let mut at_once = Budget::default();
        let mut later = Budget::default();
        for budget in [&mut at_once, &mut later] {
            while budget.spend(Repeat::Trouble) || budget.spend(Repeat::Moving) {}
        }
        for begun in 1..=35 {
            at_once.count(begun);
        }
        later.count(35);
        later.count(30);
        for why in Repeat::ALL {
            assert_eq!(at_once.left(why), later.left(why));
        }
        later.count(u64::MAX);
        assert_eq!(later.left(Repeat::Trouble), 10);
        assert_eq!(later.left(Repeat::Moving), 1_000, "the buckets hold no more");
    }

    #[test]
    fn retries_for_moving_keys_and_unreachable_owners_leave_the_others_alone() {
        let mut budget = Budget::default();
        while budget.spend(Repeat::Moving) {}
        assert!((0..10_000).all(|_| budget.spend(Repeat::Unreached)));
        assert_eq!(Repeat::ALL.map(|why| budget.left(why)), [10, u32::MAX, 0]);
    }
}
