//! The event queue. Events at the same moment are taken in the order in which they were added.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use swimring_membership::Instant;

/// Events by time.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    /// The current time. No event is earlier.
    now: Instant,
    /// Number of events that were added so far.
    added: u64,
    heap: BinaryHeap<Reverse<Event>>,
    /// Stored apart from the heap, so that it moves only small elements.
    values: Vec<Option<T>>,
    /// Unused indices of `values`.
    free: Vec<usize>,
}

/// Ordered by time, then by arrival.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Event {
    at: Instant,
    arrival: u64,
    index: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { now: Instant::ORIGIN, added: 0, heap: BinaryHeap::new(), values: Vec::new(), free: Vec::new() }
    }
}

impl<T> Queue<T> {
    /// Adds an event. An event in the past is due at once.
    pub(crate) fn push(&mut self, at: Instant, value: T) {
        let index = self.free.pop().unwrap_or(self.values.len());
        match self.values.get_mut(index) {
            Some(unused) => *unused = Some(value),
            None => self.values.push(Some(value)),
        }
        self.heap.push(Reverse(Event { at: at.max(self.now), arrival: self.added, index }));
        self.added += 1;
    }

    /// Takes the earliest event, unless it is later than `end`.
    pub(crate) fn pop(&mut self, end: Instant) -> Option<(Instant, T)> {
        let Reverse(Event { at, index, .. }) = *self.heap.peek()?;
        if at > end {
            return None;
        }
        self.heap.pop();
        self.free.push(index);
        self.now = at;
        Some((at, self.values[index].take().expect("an event has its value until it is taken")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_taken_by_time_and_then_by_arrival() {
        let at = Instant::from_nanos;
        let mut queue = Queue::default();
        queue.push(at(9), "late");
        queue.push(at(5), "first");
        queue.push(at(5), "second");
        assert_eq!(queue.pop(at(8)), Some((at(5), "first")));
        queue.push(at(1), "past");
        assert_eq!(queue.pop(at(8)), Some((at(5), "second")));
        assert_eq!(queue.pop(at(8)), Some((at(5), "past")));
        assert_eq!(queue.pop(at(8)), None);
        assert_eq!(queue.pop(at(9)), Some((at(9), "late")));
        assert_eq!(queue.pop(at(9)), None);
    }

    #[test]
    fn freed_indices_are_reused() {
        let mut queue = Queue::default();
        for round in 0..1_000u64 {
            queue.push(Instant::from_nanos(round * 1_000), round);
            assert_eq!(queue.pop(Instant::from_nanos(u64::MAX)).map(|(_, round)| round), Some(round));
        }
        assert_eq!(queue.values.len(), 1);
    }
}
