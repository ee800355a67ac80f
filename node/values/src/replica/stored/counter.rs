//! Counters that count everything once, even if both sides of a partition add to the same one.
//!
//! Each process adds to a sum of its own, and begins another one whenever the ring has changed: it may have lost the counter
//! meanwhile, and have got it back without its latest additions. So of two versions of a sum, the later one is right, and it does
//! not matter who joins which values, when, or how often.

use serde::{Deserialize, Serialize};
use swimring_membership::codec;

/// Keys that begin with this byte have values that begin with their kind.
pub const KEYS_WITH_KINDS: u8 = 0;
/// The second byte of such a key is its database. From this one on, all keys of a database have one key hash.
#[doc(hidden)]
pub const FIRST_UNSHARDED_DATABASE: u8 = 16;
/// The kind of a counter.
pub const COUNTER: u8 = 3;
/// With more sums, a counter adds those to its start that all members know.
const SUMS_MAX: usize = 16;
/// With more sums, even new ones are added. If that happens during a partition, additions of the other side may be lost.
const NEW_SUMS_MAX: usize = 256;
/// An odd number whose multiples are far apart: 2^64 divided by the golden ratio.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Who adds to a counter, and when.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Writer {
    /// The number of the sum that it adds to. No other process uses it, and this one not after the ring has changed.
    pub id: u64,
    /// The reading of the hybrid logical clock. It rises with each change.
    pub time: u64,
    /// All members know what was changed up to this time.
    pub settled: u64,
}

/// A number to which several processes have added.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Counter {
    /// The version of the value from which it counts, or what [`Counter::begin`] makes of it. Only counters with the same origin can
    /// be joined.
    origin: u64,
    /// The sum of everything up to `until`.
    start: i64,
    until: u64,
    /// The later sums, sorted by writer.
    sums: Vec<Sum>,
}

/// What one writer has added. It is serialized as a tuple, as in earlier releases.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "SerializedSum", into = "SerializedSum")]
struct Sum {
    writer: u64,
    /// The time of its last addition.
    last: u64,
    total: i64,
}

type SerializedSum = (u64, u64, i64);

impl From<SerializedSum> for Sum {
    fn from(serialized: SerializedSum) -> Self {
        let (writer, last, total) = serialized;
        Self { writer, last, total }
    }
}

impl From<Sum> for SerializedSum {
    fn from(sum: Sum) -> Self {
        (sum.writer, sum.last, sum.total)
    }
}

impl Counter {
    /// A counter that continues from a value with this version. 0: the key has had none.
    pub fn new(origin: u64, start: i64) -> Self {
        Self { origin, start, until: 0, sums: Vec::new() }
    }

    /// A counter under a key without a value, whose last one was deleted with this version, or 0. If both sides of a partition begin
    /// with the same number, their counters can be joined. Otherwise, one replaces the other.
    pub fn begin(deleted: u64, start: i64) -> Self {
        Self::new(deleted ^ (start as u64).wrapping_mul(SPREAD), start)
    }

    /// The present number.
    pub fn value(&self) -> i64 {
        let sum: i128 = self.sums.iter().map(|sum| i128::from(sum.total)).sum();
        (sum + i128::from(self.start)).clamp(i64::MIN.into(), i64::MAX.into()) as i64
    }

    /// Adds a number. Returns the new one, or `None` if it would overflow.
    pub fn add(&mut self, writer: Writer, by: i64) -> Option<i64> {
        let new = self.value().checked_add(by)?;
        // What one writer has added can overflow although the counter does not.
        if self.sums.iter().any(|sum| sum.writer == writer.id && sum.total.checked_add(by).is_none()) {
            self.shorten(writer.time - 1);
        }
        let at = self.sums.binary_search_by_key(&writer.id, |sum| sum.writer).unwrap_or_else(|at| {
            self.sums.insert(at, Sum { writer: writer.id, last: 0, total: 0 });
            at
        });
        let sum = &mut self.sums[at];
        sum.total = sum.total.checked_add(by)?;
        sum.last = writer.time;
        if self.sums.len() > SUMS_MAX {
            let is_too_long = self.sums.len() > NEW_SUMS_MAX;
            self.shorten(if is_too_long { writer.time - 1 } else { writer.settled });
        }
        Some(new)
    }

    /// Adds the sums up to a time to the start.
    fn shorten(&mut self, until: u64) {
        let is_old = |sum: &Sum| sum.last <= until;
        let old = self.sums.iter().filter(|sum| is_old(sum));
        let sum = old.clone().map(|sum| i128::from(sum.total)).sum::<i128>() + i128::from(self.start);
        if let Some(last) = old.map(|sum| sum.last).max()
            && let Ok(start) = i64::try_from(sum)
        {
            // Not later than necessary: a process that has not heard the time of the others yet adds with an earlier one.
            self.start = start;
            self.until = last;
            self.sums.retain(|sum| !is_old(sum));
        }
    }

    /// A counter with everything that one of the two has counted. `None` if they count from different values.
    fn join(self, other: Self) -> Option<Self> {
        let (mut one, other) = if self.until >= other.until { (self, other) } else { (other, self) };
        if one.origin != other.origin {
            return None;
        }
        for theirs in other.sums.into_iter().filter(|sum| sum.last > one.until) {
            match one.sums.binary_search_by_key(&theirs.writer, |sum| sum.writer) {
                Ok(at) if one.sums[at].last < theirs.last => one.sums[at] = theirs,
                Ok(_) => {}
                Err(at) => one.sums.insert(at, theirs),
            }
        }
        Some(one)
    }

    /// The counter as a value, after its kind.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(self, &mut bytes);
        bytes
    }

    /// Decodes a value without its kind. `None` if it is not a counter.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        codec::decode_long(bytes).ok()
    }
}

/// Joins two values of one key that were written apart. `None`: one of them replaces the other.
pub fn join(key: &[u8], one: &[u8], other: &[u8]) -> Option<Vec<u8>> {
    let counter = |value: &[u8]| value.strip_prefix(&[COUNTER]).and_then(Counter::decode);
    if key.first() != Some(&KEYS_WITH_KINDS) {
        return None;
    }
    let joined = counter(one)?.join(counter(other)?)?;
    Some([&[COUNTER], &*joined.encode()].concat())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Three processes add, and learn of each other's values at random times.
        #[test]
        fn every_addition_counts_once(steps in prop::collection::vec((0..3usize, 0..3usize, -5..5i64), 0..60)) {
            let mut held = [const { Counter { origin: 7, start: 10, until: 0, sums: Vec::new() } }; 3];
            let mut sum = 10;
            for ((process, from, by), time) in steps.into_iter().zip(1..) {
                if process == from {
                    held[process].add(Writer { id: process as u64, time, settled: 0 }, by).unwrap();
                    sum += by;
                } else {
                    held[process] = held[process].clone().join(held[from].clone()).unwrap();
                }
            }
            let [a, b, c] = held;
            prop_assert_eq!(a.join(b).unwrap().join(c).unwrap().value(), sum);
        }
    }

    #[test]
    fn one_writer_takes_a_counter_from_one_end_of_the_range_to_the_other() {
        let mut counter = Counter::new(0, i64::MAX);
        let writer = |time| Writer { id: 1, time, settled: 0 };
        assert_eq!(counter.add(writer(1), -i64::MAX), Some(0));
        let copy = counter.clone();
        assert_eq!(counter.add(writer(2), -3), Some(-3));
        assert_eq!(counter.add(writer(3), i64::MIN + 3), Some(i64::MIN));
        assert_eq!(counter.add(writer(4), -1), None);
        assert_eq!(copy.join(counter).unwrap().value(), i64::MIN);
    }

    #[test]
    fn a_counter_stays_short_and_still_joins_a_copy_that_did_not() {
        let mut counter = Counter::new(0, 0);
        let mut copy = None;
        for id in 1..=1_000 {
            let writer = Writer { id, time: id, settled: id.saturating_sub(10) };
            assert_eq!(counter.add(writer, 1), Some(id as i64));
            assert!(counter.sums.len() <= SUMS_MAX + 1);
            if id == 995 {
                copy = Some(counter.clone());
            }
        }
        let mut copy = copy.unwrap();
        copy.add(Writer { id: 2_000, time: 1_000, settled: 0 }, 1).unwrap();
        assert_eq!(copy.join(counter).unwrap().value(), 1_001);
        assert_eq!(Counter::new(0, i64::MAX).add(Writer { id: 1, time: 1, settled: 0 }, 1), None);
    }

    #[test]
    fn a_sum_has_no_field_names_in_formats_that_would_show_them() {
        let sum = Sum { writer: 1, last: 2, total: -3 };
        assert_eq!(serde_json::to_string(&sum).unwrap(), "[1,2,-3]");
        assert_eq!(serde_json::from_str::<Sum>("[1,2,-3]").unwrap(), sum);
    }
}
