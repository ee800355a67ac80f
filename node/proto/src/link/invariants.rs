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
        self.assert_pending();
    }

    fn assert_pending(&self) {
        let mut count = 0;
        let mut previous = None;
        for (seq, pending) in self.pending.iter() {
            self.assert_attempt(seq, pending.deadline);
            let is_open = self.conns.iter().any(|conn| conn.id == pending.on) || self.leaving.contains(&pending.on);
            assert!(is_open, "an attempt ends with its connection");
            assert!(previous < Some(seq), "pending attempts are sorted, so that the first is the floor");
            previous = Some(seq);
            count += 1;
        }
        assert_eq!(count, self.pending_count(), "each pending attempt counts");
    }

    fn assert_attempt(&self, seq: u64, deadline: Instant) {
        assert!(seq < self.next_seq, "no number is used twice");
        assert!(self.earliest.is_some_and(|earliest| earliest <= deadline), "each attempt ends by its deadline");
    }
}
