//! A rate limit with bursts.

use core::time::Duration;

use crate::Instant;

/// A token bucket: `burst` actions in a row, and then one per `interval`.
#[derive(Debug)]
pub(crate) struct TokenBucket {
    burst: u32,
    interval: Duration,
    tokens: u32,
    refilled_at: Instant,
}

impl TokenBucket {
    pub(crate) fn new(burst: u32, interval: Duration) -> Self {
        Self { burst, interval, tokens: burst, refilled_at: Instant::ORIGIN }
    }

    /// Takes a token. Returns whether there was one.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        let earned =
            u32::try_from(now.since(self.refilled_at).as_millis() / self.interval.as_millis()).unwrap_or(u32::MAX);
        if earned >= self.burst - self.tokens {
            self.tokens = self.burst;
            self.refilled_at = now;
        } else {
            // The rest of the time counts towards the next token.
            self.tokens += earned;
            self.refilled_at = self.refilled_at + self.interval * earned;
        }
        let may = self.tokens > 0;
        self.tokens -= u32::from(may);
        may
    }

    /// Returns tokens that were taken.
    pub(crate) fn refund(&mut self, tokens: u32) {
        self.tokens = self.tokens.saturating_add(tokens).min(self.burst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_come_at_the_same_rate_however_irregular_the_attempts_are() {
        let mut bucket = TokenBucket::new(3, Duration::from_secs(1));
        let mut taken = |now: u64| u32::from(bucket.take(Instant::from_millis(now)));
        assert_eq!((0..10).map(|_| taken(5_000)).sum::<u32>(), 3);
        // 99 s, with an attempt every 1.5 s: each takes a token, and half a second is left for the next one.
        assert_eq!((1..=66).map(|turn| taken(5_000 + turn * 1_500)).sum::<u32>(), 66);
        assert_eq!((0..10).map(|_| taken(104_000)).sum::<u32>(), 2, "the third is half earned");
    }
}
