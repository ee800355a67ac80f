//! What long tests need.

use std::ops::Range;

/// The seeds of a long test. `.ci/long search` builds it with a new `FIRST_SEED` each time.
pub(crate) fn new_seeds(count: u64) -> Range<u64> {
    let first = option_env!("FIRST_SEED").map_or(0, |seed| seed.parse().expect("FIRST_SEED is a number"));
    first..first + count
}
