//! Mutexes with a rank, which prevent deadlocks: a thread that holds one may only lock others of higher rank. Builds
//! with debug assertions panic when a thread breaks that order, even if no other thread contends for the lock.

use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard};

/// A mutex with a rank. Never held across an await.
#[derive(Debug, Default)]
pub(crate) struct OrderedMutex<T, const RANK: u8>(Mutex<T>);

/// The guard of a locked [`OrderedMutex`].
pub(crate) struct Held<'a, T, const RANK: u8> {
    guard: MutexGuard<'a, T>,
    _order: order::HeldRank,
}

impl<T, const RANK: u8> OrderedMutex<T, RANK> {
    pub(crate) fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    /// Locks the mutex. Blocks until it is free.
    pub(crate) fn lock(&self) -> Held<'_, T, RANK> {
        let _order = order::HeldRank::take(RANK);
        Held { guard: self.0.lock().expect("nothing panics while it holds the lock"), _order }
    }
}

impl<T, const RANK: u8> Deref for Held<'_, T, RANK> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T, const RANK: u8> DerefMut for Held<'_, T, RANK> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

#[cfg(debug_assertions)]
mod order {
    use std::cell::RefCell;

    thread_local!(static HELD: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) });

    /// Records that this thread holds a mutex of this rank.
    pub(crate) struct HeldRank(u8);

    impl HeldRank {
        pub(crate) fn take(rank: u8) -> Self {
            // Fails while the thread ends, when the order no longer matters.
            _ = HELD.try_with(|held| {
                let mut held = held.borrow_mut();
                let inner = held.iter().max();
                assert!(inner.is_none_or(|inner| *inner < rank), "a mutex of rank {rank} is taken within {inner:?}");
                held.push(rank);
            });
            Self(rank)
        }
    }

    impl Drop for HeldRank {
        fn drop(&mut self) {
            _ = HELD.try_with(|held| {
                let mut held = held.borrow_mut();
                held.iter().rposition(|rank| *rank == self.0).map(|index| held.swap_remove(index))
            });
        }
    }
}

#[cfg(not(debug_assertions))]
mod order {
    /// Records nothing.
    pub(crate) struct HeldRank;

    impl HeldRank {
        pub(crate) fn take(_rank: u8) -> Self {
            Self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutexes_can_be_locked_in_the_order_of_their_ranks() {
        let outer = OrderedMutex::<_, 1>::new(1);
        let inner = OrderedMutex::<_, 2>::new(2);
        let first = outer.lock();
        assert_eq!(*first, 1);
        assert_eq!(*inner.lock(), 2);
        drop(first);
        let second = inner.lock();
        assert_eq!(*second, 2, "a mutex that was released does not count");
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "a mutex of rank 1 is taken within Some(2)")]
    fn the_wrong_order_panics_even_without_contention() {
        let outer = OrderedMutex::<_, 1>::new(1);
        let inner = OrderedMutex::<_, 2>::new(2);
        let _held = inner.lock();
        let _broken = outer.lock();
    }
}
