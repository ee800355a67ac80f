//! Messages for the subscribers of another member. They are sent in order, and all that wait are sent together.

use std::collections::VecDeque;
use std::time::Duration;

use swimring_membership::Instant;

/// How long a publisher waits for a member to answer. A round trip around the world takes less.
pub const LATE_AFTER: Duration = Duration::from_millis(250);
/// Most bytes that wait for a member. Further messages are dropped: subscribers get each message at most once.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// What a waiting message costs besides its text.
const MESSAGE_BYTES: usize = 128;
/// Soft limit for one batch.
const TOGETHER_BYTES_MAX: usize = 256 << 10;

/// What waits for one member.
#[derive(Debug)]
pub struct Outbox<M> {
    waiting: VecDeque<(M, usize)>,
    bytes: usize,
    /// When the messages in flight were sent.
    sent: Instant,
}

impl<M> Outbox<M> {
    /// An empty outbox.
    pub fn new(now: Instant) -> Self {
        Self { waiting: VecDeque::new(), bytes: 0, sent: now }
    }

    /// Adds a message of this size. Returns false if it has to be dropped.
    pub fn push(&mut self, message: M, bytes: usize) -> bool {
        let bytes = bytes + MESSAGE_BYTES;
        let has_room = self.bytes + bytes <= WAITING_BYTES_MAX || self.waiting.is_empty();
        if has_room {
            self.bytes += bytes;
            self.waiting.push_back((message, bytes));
        }
        has_room
    }

    /// Takes the messages to send next, once the member has answered the last ones. Returns none if the outbox is empty.
    pub fn take(&mut self, now: Instant) -> Vec<M> {
        self.sent = now;
        let mut taken = Vec::new();
        let mut bytes = 0;
        while bytes < TOGETHER_BYTES_MAX
            && let Some((message, cost)) = self.waiting.pop_front()
        {
            bytes += cost;
            taken.push(message);
        }
        self.bytes -= bytes;
        taken
    }

    /// Whether the member has not answered for so long that publishers no longer wait for it.
    pub fn is_late(&self, now: Instant) -> bool {
        now.since(self.sent) >= LATE_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_wait_in_order_for_a_late_member_up_to_a_limit() {
        let at = |ms: u64| Instant::from_millis(1_000 + ms);
        let mut outbox = Outbox::new(at(0));
        assert!(outbox.push(0, 10));
        assert_eq!(outbox.take(at(0)), [0]);
        assert!((1..=3).all(|message| outbox.push(message, TOGETHER_BYTES_MAX / 2)));
        assert!(!outbox.is_late(at(249)) && outbox.is_late(at(250)));
        assert!(!outbox.push(4, WAITING_BYTES_MAX), "too many bytes wait");
        assert!(outbox.push(5, 10));
        assert_eq!(outbox.take(at(300)), [1, 2]);
        assert!(!outbox.is_late(at(301)));
        assert_eq!(outbox.take(at(301)), [3, 5]);
        assert!(outbox.take(at(302)).is_empty() && outbox.bytes == 0);
        assert!(outbox.push(6, WAITING_BYTES_MAX), "any message fits into an empty outbox");
    }
}
