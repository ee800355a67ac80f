//! The calls that a member has served in the last minute, and the keys that got many of them. The driver numbers the calls, and
//! passes on those that the [`Stride`] picks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;

pub use self::key::{SampledKey, printable};
use self::sketch::Sketch;
use crate::member_report::{HotKey, Load};

mod key;
mod sketch;

const PERIOD: Duration = Duration::from_secs(10);
/// The complete periods in the window, which also has the current one.
const COMPLETE_PERIODS: usize = 6;
/// The stride doubles after this many samples of a period. A key's share of 5 % is then right within about 0.6 points.
const SAMPLES_PER_STRIDE: u32 = 1_024;
/// A key is hot if it has at least one in this many calls. That is half of the 5 % from which a key must be listed.
const HOT_ONE_IN: u64 = 40;
/// A hot key also has at least this many calls. Otherwise every key of an idle member would be hot.
const HOT_CALLS_MIN: u64 = 10;

/// How sparse the sample is: one call in 2 to this power is picked.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Stride(pub u32);

impl Stride {
    /// Whether the call with this number is in the sample. A hash of the number decides, because every n-th call may always
    /// have the same key.
    #[inline]
    pub fn picks(self, number: u64) -> bool {
        const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
        // One multiplication alone would still follow cycles, such as those of 199 or 377 calls.
        let mixed = number.wrapping_mul(GOLDEN_RATIO);
        let hash = (mixed ^ (mixed >> 32)).wrapping_mul(GOLDEN_RATIO);
        hash <= u64::MAX >> self.0
    }

    /// How many calls one sample stands for.
    fn weight(self) -> u64 {
        1 << self.0
    }
}

/// The samples of a span of time. They begin with every call, and become sparser as calls add up.
#[derive(Debug, Default)]
struct Samples {
    count: u32,
    /// The calls that they stand for.
    calls: u64,
    keys: Sketch,
}

impl Samples {
    fn stride(&self) -> Stride {
        Stride((self.count / SAMPLES_PER_STRIDE).min(u32::BITS))
    }

    fn add(&mut self, stride: Stride, key: SampledKey) {
        self.count = self.count.saturating_add(1);
        self.calls = self.calls.saturating_add(stride.weight());
        self.keys.add(key, stride.weight());
    }
}

#[derive(Debug)]
struct Period {
    began: Instant,
    samples: Samples,
}

/// The last minute of one member.
#[derive(Debug)]
pub struct LoadWindow {
    /// The oldest first.
    complete: VecDeque<Period>,
    current: Period,
}

impl LoadWindow {
    /// An empty window.
    pub fn new(now: Instant) -> Self {
        Self { complete: VecDeque::new(), current: Period { began: now, samples: Samples::default() } }
    }

    /// The stride for the next calls. Samples and timeouts change it.
    pub fn stride(&self) -> Stride {
        self.current.samples.stride()
    }

    /// Adds a call that `stride` has picked.
    pub fn handle_sample(&mut self, stride: Stride, key: SampledKey) {
        self.current.samples.add(stride, key);
    }

    /// Adds the requests that a proxy has sent to this member.
    pub fn handle_proxied(&mut self, counts: ProxiedCounts) {
        let samples = &mut self.current.samples;
        samples.calls = samples.calls.saturating_add(counts.requests);
        for (key, calls) in counts.keys.into_iter().take(Sketch::CAPACITY) {
            samples.keys.add(key, calls);
        }
    }

    /// Begins a new period if one is due. Call it about once a second.
    pub fn handle_timeout(&mut self, now: Instant) {
        if now.since(self.current.began) < PERIOD {
            return;
        }
        if self.complete.len() == COMPLETE_PERIODS {
            self.complete.pop_front();
        }
        let next = Period { began: now, samples: Samples::default() };
        self.complete.push_back(std::mem::replace(&mut self.current, next));
    }

    /// The window's part of a report. `conceal` turns the hash of a key into the text that stands for the key in public.
    pub fn report(&self, now: Instant, conceal: impl Fn(u64) -> String) -> Load {
        let mut recent_calls: u64 = 0;
        let mut by_key: BTreeMap<&SampledKey, u64> = BTreeMap::new();
        for period in self.periods() {
            recent_calls = recent_calls.saturating_add(period.samples.calls);
            for (key, calls) in period.samples.keys.counts() {
                let sum = by_key.entry(key).or_default();
                *sum = sum.saturating_add(calls);
            }
        }
        let calls_min = recent_calls.div_ceil(HOT_ONE_IN).max(HOT_CALLS_MIN);
        let mut hot_keys = Vec::new();
        for (key, calls) in by_key.into_iter().filter(|(_, calls)| *calls >= calls_min) {
            // A proxy counts all its requests exactly, and estimates those of each key.
            let calls = calls.min(recent_calls);
            hot_keys.push(HotKey { service: key.service(), key: Some(key.text()), hash: conceal(key.hash()), calls });
        }
        hot_keys.sort_by_key(|hot| Reverse(hot.calls));
        let began = self.complete.front().unwrap_or(&self.current).began;
        let recent_s = now.since(began).as_secs().max(1);
        Load { recent_calls, recent_s, steady_per_s: self.steady_per_s(), hot_keys, ..Load::default() }
    }

    fn periods(&self) -> impl Iterator<Item = &Period> {
        self.complete.iter().chain([&self.current])
    }

    /// The lowest rate of a complete period, once the window is full.
    fn steady_per_s(&self) -> Option<u64> {
        if self.complete.len() < COMPLETE_PERIODS {
            return None;
        }
        let rate = |(period, next): (&Period, &Period)| {
            (period.samples.calls as f64 / next.began.since(period.began).as_secs_f64()) as u64
        };
        self.complete.iter().zip(self.periods().skip(1)).map(rate).min()
    }
}

/// The requests that a proxy has sent to one member. That member only relays their bytes, so the proxy has to tell it the keys.
#[derive(Debug, Default)]
pub struct Proxied {
    requests: u64,
    samples: Samples,
}

/// The message from a proxy to the member that has served its requests. Later releases may append fields.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProxiedCounts {
    requests: u64,
    keys: Vec<(SampledKey, u64)>,
}

impl Proxied {
    /// Counts a request. Calls `key` only if the request is in the sample.
    pub fn handle_request(&mut self, key: impl FnOnce() -> SampledKey) {
        self.requests += 1;
        let stride = self.samples.stride();
        if stride.picks(self.requests) {
            self.samples.add(stride, key());
        }
    }

    /// The message for the member.
    pub fn counts(&self) -> ProxiedCounts {
        let keys = self.samples.keys.counts().map(|(key, calls)| (key.clone(), calls));
        ProxiedCounts { requests: self.requests, keys: keys.collect() }
    }
}

impl ProxiedCounts {
    /// The number of requests, with any key.
    pub fn requests(&self) -> u64 {
        self.requests
    }
}

#[cfg(test)]
mod tests;
