//! The event queue: a heap for the current tick, and a timing wheel for later ones. Events at the same moment are taken
//! in the order in which they were added.
//!
//! A later event lies on the level of the highest digit in which its tick differs from the current one. When the clock
//! reaches its slot, the event moves to a lower level, which preserves the order of simultaneous events. A test
//! compares the queue with a plain heap.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use swimring_membership::Instant;

/// Length of a tick as a power of two of nanoseconds: about a millisecond, which contains few events.
const TICK_BITS: u32 = 20;
/// Bits of a digit. With 10 bits, events within the next second move only once.
const DIGIT_BITS: u32 = 10;
/// Slots of a level: one for every value of a digit.
const SLOTS: usize = 1 << DIGIT_BITS;
/// Number of levels: one for every digit of a tick number.
const LEVELS: usize = (u64::BITS - TICK_BITS).div_ceil(DIGIT_BITS) as usize;
/// Words of a level's bit set.
const WORDS: usize = SLOTS / u64::BITS as usize;
/// Marks the end of a list.
const NONE: u32 = u32::MAX;

/// Events by time. Adding and taking cost a few steps, however many events there are.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    /// The current time. No event is earlier.
    now: u64,
    /// The events of the current tick.
    near: BinaryHeap<Reverse<NearEvent>>,
    /// Number of events that were added to `near` so far.
    near_count: u64,
    /// Times and links of the events. They are stored apart from the values, because moving an event between levels
    /// needs only them.
    links: Vec<Link>,
    values: Vec<Option<T>>,
    /// First entry of the list of unused indices.
    free: u32,
    /// Bit set of the levels that contain events.
    occupied_levels: u32,
    levels: Box<[Level; LEVELS]>,
}

#[derive(Copy, Clone, Debug)]
struct Link {
    at: u64,
    next: u32,
}

/// An event of the current tick. Events with the same time run in the order of their arrival.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct NearEvent {
    at: u64,
    arrival: u64,
    index: u32,
}

#[derive(Clone, Debug)]
struct Level {
    /// Bit set of the words in `occupied` that are not zero.
    words: u64,
    /// Bit set of the slots that contain events.
    occupied: [u64; WORDS],
    slots: [Slot; SLOTS],
}

/// A linked list of events.
#[derive(Copy, Clone, Debug)]
struct Slot {
    first: u32,
    last: u32,
}

const EMPTY: Slot = Slot { first: NONE, last: NONE };

impl Level {
    /// The first occupied slot. The level must not be empty.
    fn first_occupied(&self) -> usize {
        let word = self.words.trailing_zeros() as usize;
        word * u64::BITS as usize + self.occupied[word].trailing_zeros() as usize
    }

    fn append(&mut self, slot: usize, index: u32) -> Option<u32> {
        let list = &mut self.slots[slot];
        let before = (list.first != NONE).then_some(list.last);
        if before.is_none() {
            list.first = index;
            self.occupied[slot / u64::BITS as usize] |= 1 << (slot % u64::BITS as usize);
            self.words |= 1 << (slot / u64::BITS as usize);
        }
        list.last = index;
        before
    }

    fn empty(&mut self, slot: usize) -> Slot {
        let word = slot / u64::BITS as usize;
        self.occupied[word] &= !(1 << (slot % u64::BITS as usize));
        if self.occupied[word] == 0 {
            self.words &= !(1 << word);
        }
        std::mem::replace(&mut self.slots[slot], EMPTY)
    }
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        let level = Level { words: 0, occupied: [0; WORDS], slots: [EMPTY; SLOTS] };
        let levels = vec![level; LEVELS].into_boxed_slice().try_into().expect("the vector has LEVELS elements");
        Self {
            now: 0,
            near: BinaryHeap::new(),
            near_count: 0,
            links: Vec::new(),
            values: Vec::new(),
            free: NONE,
            occupied_levels: 0,
            levels,
        }
    }
}

impl<T> Queue<T> {
    /// Adds an event. An event in the past is due at once.
    pub(crate) fn push(&mut self, at: Instant, value: T) {
        let link = Link { at: at.as_nanos().max(self.now), next: NONE };
        let index = if self.free == NONE {
            self.links.push(link);
            self.values.push(Some(value));
            u32::try_from(self.links.len() - 1).expect("memory is exhausted before indices are")
        } else {
            let index = self.free;
            self.free = self.links[index as usize].next;
            self.links[index as usize] = link;
            self.values[index as usize] = Some(value);
            index
        };
        self.insert(index, link.at);
    }

    /// Takes the earliest event, unless it is later than `end`.
    pub(crate) fn pop(&mut self, end: Instant) -> Option<(Instant, T)> {
        while self.near.is_empty() {
            self.advance(end)?;
        }
        let Reverse(NearEvent { at, index, .. }) = *self.near.peek()?;
        if at > end.as_nanos() {
            return None;
        }
        self.near.pop();
        self.links[index as usize].next = self.free;
        self.free = index;
        self.now = at;
        Some((
            Instant::from_nanos(at),
            self.values[index as usize].take().expect("an event has its value until it is taken"),
        ))
    }

    /// Advances to the first occupied slot and moves its events to lower levels. Called when the current tick is empty.
    /// Returns `None` if there is no event, or if the slot starts after `end`.
    fn advance(&mut self, end: Instant) -> Option<()> {
        let level = (self.occupied_levels != 0).then(|| self.occupied_levels.trailing_zeros())?;
        let wheel = &mut self.levels[level as usize];
        let slot = wheel.first_occupied();
        // Ticks in one slot agree in all digits from this level upwards.
        let below = TICK_BITS + DIGIT_BITS * level;
        let begin = self.links[wheel.slots[slot].first as usize].at >> below << below;
        if begin > end.as_nanos() {
            return None;
        }
        self.now = begin;
        let mut index = wheel.empty(slot).first;
        self.occupied_levels &= !(u32::from(wheel.words == 0) << level);
        while index != NONE {
            let link = &mut self.links[index as usize];
            let at = link.at;
            let next = std::mem::replace(&mut link.next, NONE);
            self.insert(index, at);
            index = next;
        }
        Some(())
    }

    /// Number of queued events.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.values.iter().filter(|value| value.is_some()).count()
    }

    fn insert(&mut self, index: u32, at: u64) {
        let apart = (at ^ self.now) >> TICK_BITS;
        if apart == 0 {
            self.near.push(Reverse(NearEvent { at, arrival: self.near_count, index }));
            self.near_count += 1;
            return;
        }
        let level = apart.ilog2() / DIGIT_BITS;
        let slot = (at >> (TICK_BITS + level * DIGIT_BITS)) as usize % SLOTS;
        self.occupied_levels |= 1 << level;
        if let Some(last) = self.levels[level as usize].append(slot, index) {
            self.links[last as usize].next = index;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BinaryHeap;

    use proptest::prelude::*;

    use super::*;

    /// A reference implementation.
    #[derive(Default)]
    struct Heap {
        heap: BinaryHeap<Reverse<(u64, u64)>>,
        pushed: u64,
        now: u64,
    }

    impl Heap {
        fn push(&mut self, at: u64) -> u64 {
            self.heap.push(Reverse((at.max(self.now), self.pushed)));
            self.pushed += 1;
            self.pushed - 1
        }

        fn pop(&mut self, end: u64) -> Option<(u64, u64)> {
            let Reverse((at, _)) = *self.heap.peek()?;
            if at > end {
                return None;
            }
            self.now = at;
            self.heap.pop().map(|Reverse(entry)| entry)
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        /// Adds an event this long after the current time.
        Push(u64),
        Pop,
        /// Takes an event that is due within this time.
        PopBy(u64),
    }

    fn step() -> impl Strategy<Value = Step> {
        // Covers every magnitude, with many equal moments.
        let span = (0..50u32, any::<u64>()).prop_map(|(bits, span)| span & ((1 << bits) - 1));
        prop_oneof![4 => span.clone().prop_map(Step::Push), 1 => Just(Step::Push(1 << 20)), 4 => Just(Step::Pop),
            1 => span.prop_map(Step::PopBy)]
    }

    proptest! {
        #[test]
        fn the_wheel_behaves_like_a_heap(steps in proptest::collection::vec(step(), 0..400)) {
            let (mut wheel, mut heap) = (Queue::default(), Heap::default());
            for step in steps {
                let (pushed, end) = match step {
                    Step::Push(span) => (Some(heap.now + span), None),
                    Step::Pop => (None, Some(u64::MAX)),
                    Step::PopBy(span) => (None, Some(heap.now + span)),
                };
                if let Some(at) = pushed {
                    let number = heap.push(at);
                    wheel.push(Instant::from_nanos(at), number);
                }
                if let Some(end) = end {
                    let popped = wheel.pop(Instant::from_nanos(end)).map(|(at, number)| (at.as_nanos(), number));
                    prop_assert_eq!(popped, heap.pop(end));
                    if popped.is_none() {
                        // After an unsuccessful search the queue's time is the end of the search.
                        heap.now = heap.now.max(if end == u64::MAX { 0 } else { end });
                    }
                }
                prop_assert_eq!(wheel.len(), heap.heap.len());
            }
            while let Some((at, number)) = heap.pop(u64::MAX) {
                prop_assert_eq!(wheel.pop(Instant::from_nanos(u64::MAX)), Some((Instant::from_nanos(at), number)));
            }
        }
    }

    #[test]
    fn freed_indices_are_reused() {
        let mut queue = Queue::default();
        for round in 0..1_000u64 {
            queue.push(Instant::from_nanos(round * 1_000), round);
            assert_eq!(queue.pop(Instant::from_nanos(u64::MAX)).map(|(_, round)| round), Some(round));
        }
        assert_eq!(queue.links.len(), 1);
    }
}
