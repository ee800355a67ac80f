//! Spreads out what many tasks would otherwise begin at the same moment.

use std::time::Duration;

use swimring_membership::Instant;
use swimring_runtime::lock::Lock;

#[derive(Default)]
pub struct Spacing {
    next_turn: Lock<Instant>,
}

impl Spacing {
    /// When the caller may begin. The next one follows after `gap`.
    pub fn take_turn(&self, now: Instant, gap: Duration) -> Instant {
        let mut next_turn = self.next_turn.lock();
        let turn = now.max(*next_turn);
        *next_turn = turn + gap;
        turn
    }
}
