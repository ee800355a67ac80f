//! Deduplicates log lines about repeated refusals. The metrics count all of them.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Duration;

use swimring_membership::Instant;

use crate::lock::Lock;

/// How long a repeated line is not logged again.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// Most lines remembered. At this limit, new ones are not logged.
const LINES_MAX: usize = 1_024;

/// The lines that were logged, and when.
#[derive(Debug, Default)]
pub struct Once(Lock<HashMap<String, Instant>>);

impl Once {
    /// Whether `line` should be logged now. If so, it is remembered.
    pub fn is_new(&self, now: Instant, line: impl Into<String>) -> bool {
        let mut logged = self.0.lock();
        logged.retain(|_, at| now.since(*at) < REPEAT_AFTER);
        if logged.len() >= LINES_MAX {
            return false;
        }
        let Entry::Vacant(entry) = logged.entry(line.into()) else {
            return false;
        };
        entry.insert(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_logged_again_only_after_a_while_and_memory_is_bounded() {
        let once = Once::default();
        let now = Instant::ORIGIN + REPEAT_AFTER;
        assert!(once.is_new(now, "a") && !once.is_new(now, "a") && once.is_new(now, "b"));
        assert!(once.is_new(now + REPEAT_AFTER, "a"));
        let logged_count = (0..2 * LINES_MAX).filter(|line| once.is_new(now + REPEAT_AFTER, line.to_string())).count();
        assert_eq!(logged_count, LINES_MAX - 1);
    }
}
