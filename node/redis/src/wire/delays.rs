//! How an owner tells the node of a client what a slow call has waited for: it appends the cause to the replies. Since 0.1.6.

use std::time::Duration;

use bytes::Bytes;
use swimring_membership::Instant;
use swimring_proto::requests::{Cause, SLOW_FROM};
use swimring_runtime::calls::Calls;
use swimring_values::store::Store;

use super::replies::{Appendix, Refusals};

/// A shorter step is not the main cause of a slow request.
pub(crate) const DELAY_FROM: Duration = Duration::from_millis(SLOW_FROM.as_millis() as u64 / 2);

/// When a call has arrived at the owner, and when its commands have run.
#[derive(Copy, Clone)]
pub(crate) struct Timing {
    pub(crate) received: Instant,
    pub(crate) ran: Instant,
}

impl Timing {
    /// Appends what the client's node has to know besides the replies. Call it once the changes have their copies.
    pub(crate) fn explain(self, store: &Store, calls: &Calls, replies: Bytes, refusals: Option<Refusals>) -> Bytes {
        // Earlier releases reject whatever follows the replies.
        if !store.has_patches() {
            return replies;
        }
        Appendix { delay: self.cause_of_delay(store, calls.clock.now()), refusals }.append_to(replies)
    }

    fn cause_of_delay(self, store: &Store, now: Instant) -> Option<Cause> {
        if now.since(self.received) < DELAY_FROM {
            return None;
        }
        Some(if now.since(self.ran) > self.ran.since(self.received) {
            store.cause_of_late_copies(self.ran, now)
        } else if store.has_moved_keys_since(self.received) {
            Cause::Move
        } else {
            Cause::Handler
        })
    }
}

/// Notes why a call that was made at `began` has taken long, if it has. `cause`: what its owner has said.
pub(crate) fn note_call(calls: &Calls, began: Instant, cause: Option<Cause>) {
    let now = calls.clock.now();
    if now.since(began) >= DELAY_FROM {
        calls.requests.note_delay(now, cause.unwrap_or(Cause::Peer));
    }
}

#[cfg(test)]
mod tests {
    use swimring_values::encode;

    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_causes_keep_their_bytes() {
        assert_eq!(
            *encode(&[Cause::Handler, Cause::Peer, Cause::Disk, Cause::Move].map(Some)),
            [1, 0, 1, 1, 1, 2, 1, 3]
        );
    }
}
