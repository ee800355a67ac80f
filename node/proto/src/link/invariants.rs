//! What must hold for a link after each step. Builds with debug assertions check it.

use swimring_membership::Instant;

use super::Link;

impl<T, B: AsRef<[u8]> + Clone> Link<T, B> {
    /// Checks the invariants once in as many steps as there are attempts, so that the cost per step is constant.
    pub(super) fn after_step(&mut self) {
        if !cfg!(debug_assertions) {
            return;
        }
        self.unchecked_steps += 1;
        if self.unchecked_steps >= self.in_flight_count() {
            self.unchecked_steps = 0;
            self.assert_invariants();
        }
    }

    fn assert_invariants(&self) {
        assert!(self.in_flight_count() <= self.limits.calls_max, "attempts have a limit");
        assert!(self.queued.bytes() <= self.limits.bytes_max, "queued bodies have a limit");
        self.queued.assert_invariants();
        for queued in self.queued.iter() {
            self.assert_attempt(queued.seq, queued.call.deadline);
            assert!(!self.is_pending(queued.seq), "an attempt that was handed over cannot be returned as unsent");
        }
        for (&seq, pending) in &self.pending {
            self.assert_attempt(seq, pending.deadline);
            let is_open = self.conns.iter().any(|conn| conn.id == pending.on) || self.leaving.contains(&pending.on);
            assert!(is_open, "an attempt ends with its connection");
        }
    }

    fn assert_attempt(&self, seq: u64, deadline: Instant) {
        assert!(seq < self.next_seq, "no number is used twice");
        assert!(self.earliest.is_some_and(|earliest| earliest <= deadline), "each attempt ends by its deadline");
    }
}
