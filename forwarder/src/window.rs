//! The attempt numbers that were seen of one caller, so that each is admitted only once.
//!
//! A caller numbers its attempts at one owner without gaps, and tells the lowest number that it still waits for. The
//! numbers that were seen are kept as ranges (runs), and each run takes one entry.

use alloc::collections::BTreeMap;

/// Most runs that are kept. If a caller leaves more gaps, the lowest gap is closed: its numbers count as seen.
const RUNS_MAX: usize = 4_096;

/// The attempt numbers that were seen of one caller.
#[derive(Clone, Debug, Default)]
pub struct Window {
    floor: u64,
    /// From the first to the last number of each run, both inclusive. Adjacent runs are merged.
    runs: BTreeMap<u64, u64>,
}

impl Window {
    /// Notes `number`. Returns `false` if it was seen before, or counts as seen.
    pub fn admit(&mut self, number: u64, floor: u64) -> bool {
        self.raise_floor(floor);
        // The fast path: nearly always, the number is the next one.
        if let Some(mut last) = self.runs.last_entry()
            && last.get().checked_add(1) == Some(number)
            && number >= self.floor
        {
            *last.get_mut() = number;
            return true;
        }
        if number < self.floor || self.contains(number) {
            return false;
        }
        let before = self.runs.range(..number).next_back().map(|(first, last)| (*first, *last));
        let joins_before = before.filter(|(_, last)| last + 1 == number);
        let joins_after = number.checked_add(1).and_then(|next| self.runs.get(&next).map(|last| (next, *last)));
        let last = joins_after.map_or(number, |(next, last)| {
            self.runs.remove(&next);
            last
        });
        self.runs.insert(joins_before.map_or(number, |(first, _)| first), last);
        if self.runs.len() > RUNS_MAX {
            self.close_lowest_gap();
        }
        true
    }

    fn close_lowest_gap(&mut self) {
        if let Some((first, _)) = self.runs.pop_first()
            && let Some((_, last)) = self.runs.pop_first()
        {
            self.runs.insert(first, last);
        }
    }

    /// The number of runs.
    pub fn runs(&self) -> usize {
        self.runs.len()
    }

    fn contains(&self, number: u64) -> bool {
        self.runs.range(..=number).next_back().is_some_and(|(_, last)| number <= *last)
    }

    /// No number below `floor` is admitted from now on.
    fn raise_floor(&mut self, floor: u64) {
        if floor <= self.floor {
            return;
        }
        self.floor = floor;
        // A run that begins below the floor stays as it is, because numbers below the floor are refused before the runs
        // are searched.
        while let Some(run) = self.runs.first_entry().filter(|run| *run.get() < floor) {
            run.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_is_admitted_once_in_any_order() {
        let mut window = Window::default();
        let mut rng = swimring_membership::Rng::new(1);
        let mut numbers: alloc::vec::Vec<u64> = (0..1_000).chain(0..1_000).collect();
        rng.shuffle(&mut numbers);
        let admitted = numbers.iter().filter(|number| window.admit(**number, 0)).count();
        assert_eq!(admitted, 1_000);
        assert_eq!(window.runs.len(), 1, "adjacent numbers are one run");
    }

    #[test]
    fn nothing_below_the_floor_is_admitted() {
        let mut window = Window::default();
        assert!(window.admit(10, 5));
        assert!(!window.admit(4, 0));
        assert!(window.admit(12, 11));
        assert!(!window.admit(10, 0), "below the floor now");
        assert!(window.admit(11, 11));
        assert!(!window.admit(12, 11));
    }

    #[test]
    fn gaps_are_bounded() {
        let mut window = Window::default();
        let admitted = (0..10_000u64).filter(|number| window.admit(number * 2, 0)).count();
        assert_eq!(admitted, 10_000);
        assert_eq!(window.runs(), RUNS_MAX, "a caller that leaves gaps is still served");
        assert!(!window.admit(1, 0), "the lowest gaps are closed");
        assert!(window.admit(19_997, 0), "later ones are not");
    }
}
