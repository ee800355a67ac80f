//! A table of deadlines for a state machine, at most one per key.

use alloc::collections::{BTreeMap, VecDeque};

use crate::Instant;

/// Deadlines by key. The driver waits for the earliest one.
#[derive(Clone, Debug)]
pub struct Timers<K> {
    deadlines: BTreeMap<K, Instant>,
    /// Sorted, the earliest first. A deque, because most changes are near either end and move few items.
    order: VecDeque<(Instant, K)>,
}

// The released bound. Because of the `BTreeMap`, the automatic one would require `K: RefUnwindSafe`.
impl<K: core::panic::UnwindSafe> core::panic::UnwindSafe for Timers<K> {}

impl<K: Ord + Copy> Default for Timers<K> {
    fn default() -> Self {
        Self { deadlines: BTreeMap::new(), order: VecDeque::new() }
    }
}

impl<K: Ord + Copy> Timers<K> {
    /// Sets the deadline of `key` and replaces its previous one.
    pub fn set(&mut self, key: K, at: Instant) {
        if let Some(old) = self.deadlines.insert(key, at) {
            self.forget(old, key);
        }
        let (Ok(index) | Err(index)) = self.order.binary_search(&(at, key));
        self.order.insert(index, (at, key));
    }

    /// Sets the deadline of `key`, unless the current one is as early or earlier.
    pub fn set_earlier(&mut self, key: K, at: Instant) {
        if self.deadlines.get(&key).is_none_or(|&stands| at < stands) {
            self.set(key, at);
        }
    }

    /// Removes the deadline of `key`, if there is one.
    pub fn cancel(&mut self, key: K) {
        if let Some(old) = self.deadlines.remove(&key) {
            self.forget(old, key);
        }
    }

    fn forget(&mut self, at: Instant, key: K) {
        if let Ok(index) = self.order.binary_search(&(at, key)) {
            self.order.remove(index);
        }
    }

    /// The deadline of `key`.
    pub fn deadline(&self, key: K) -> Option<Instant> {
        self.deadlines.get(&key).copied()
    }

    /// The earliest deadline.
    pub fn next(&self) -> Option<Instant> {
        self.order.front().map(|&(at, _)| at)
    }

    /// Removes and returns the earliest deadline if it has passed at `now`.
    pub fn pop_due(&mut self, now: Instant) -> Option<(Instant, K)> {
        let &(at, key) = self.order.front()?;
        if at > now {
            return None;
        }
        self.order.pop_front();
        self.deadlines.remove(&key);
        Some((at, key))
    }

    /// The number of deadlines.
    pub fn len(&self) -> usize {
        self.deadlines.len()
    }

    /// Whether there are no deadlines.
    pub fn is_empty(&self) -> bool {
        self.deadlines.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_one_deadline_and_the_earliest_comes_first() {
        let mut timers = Timers::default();
        timers.set("late", Instant::from_millis(30));
        timers.set("moved", Instant::from_millis(10));
        timers.set("moved", Instant::from_millis(20));
        timers.set_earlier("late", Instant::from_millis(40));
        assert_eq!(timers.next(), Some(Instant::from_millis(20)));
        assert_eq!(timers.pop_due(Instant::from_millis(19)), None);
        let now = Instant::from_millis(50);
        assert_eq!(timers.pop_due(now).map(|(_, key)| key), Some("moved"));
        assert_eq!(timers.pop_due(now).map(|(_, key)| key), Some("late"));
        assert!(timers.is_empty());
    }
}
