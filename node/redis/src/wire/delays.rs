//! How an owner tells the node of a client what a slow call has waited for: it appends the cause to the replies. Since 0.1.6.

use std::time::Duration;

use bytes::Bytes;
use swimring_membership::{Instant, codec};
use swimring_proto::requests::{Cause, SLOW_FROM};
use swimring_runtime::calls::Calls;
use swimring_values::store::Store;

/// A shorter step is not the main cause of a slow request.
pub(crate) const DELAY_FROM: Duration = Duration::from_millis(SLOW_FROM.as_millis() as u64 / 2);

/// When a call has arrived at the owner, and when its commands have run.
#[derive(Copy, Clone)]
pub(crate) struct Timing {
    pub(crate) received: Instant,
    pub(crate) ran: Instant,
}

impl Timing {
    /// Call it once the changes have their copies.
    pub(crate) fn explain(self, store: &Store, calls: &Calls, replies: Bytes) -> Bytes {
        let now = calls.clock.now();
        if now.since(self.received) < DELAY_FROM || !store.has_patches() {
            return replies;
        }
        let cause = if now.since(self.ran) > self.ran.since(self.received) {
            store.cause_of_late_copies(self.ran, now)
        } else if store.has_moved_keys_since(self.received) {
            Cause::Move
        } else {
            Cause::Handler
        };
        let mut explained = Vec::from(replies);
        codec::encode(&Some(cause), &mut explained);
        explained.into()
    }
}

/// Notes why a call that was made at `began` has taken long, if it has. `appended`: what follows its replies.
pub(crate) fn note_call(calls: &Calls, began: Instant, mut appended: &[u8]) {
    let now = calls.clock.now();
    if now.since(began) >= DELAY_FROM {
        let cause: Option<Cause> = codec::decode_appended(&mut appended);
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
