//! Finds the most frequent keys in bounded memory, with the Space-Saving algorithm (Metwally, Agrawal and El Abbadi, 2005).

use super::SampledKey;

#[derive(Debug)]
struct Counter {
    key: SampledKey,
    /// An upper bound of the key's calls.
    calls: u64,
    /// The part of `calls` that was taken over from the evicted key.
    inherited: u64,
}

/// Keeps every key that has more than one in [`CAPACITY`](Self::CAPACITY) calls, and misses at most that share of its calls.
#[derive(Debug, Default)]
pub(super) struct Sketch(Vec<Counter>);

impl Sketch {
    pub(super) const CAPACITY: usize = 128;

    pub(super) fn add(&mut self, key: SampledKey, calls: u64) {
        if let Some(counter) = self.0.iter_mut().find(|counter| counter.key == key) {
            counter.calls = counter.calls.saturating_add(calls);
        } else if self.0.len() < Self::CAPACITY {
            self.0.push(Counter { key, calls, inherited: 0 });
        } else if let Some(coldest) = self.0.iter_mut().min_by_key(|counter| counter.calls) {
            let inherited = coldest.calls;
            *coldest = Counter { key, calls: inherited.saturating_add(calls), inherited };
        }
    }

    /// The keys, each with a lower bound of its calls. So a cold key never looks hot.
    pub(super) fn counts(&self) -> impl Iterator<Item = (&SampledKey, u64)> {
        self.0.iter().map(|counter| (&counter.key, counter.calls - counter.inherited))
    }
}
