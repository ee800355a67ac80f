//! Keeps a batch and its replies within the memory that its client's node and this one have reserved for them.

use swimring_values::store::Store;
use swimring_values::store::pool::{OWNER_WAIT_MAX, Permit, Pool, Stage};

use crate::commands::refusal::OwnerRefusal;
use crate::wire::{ANSWER_BYTES_MAX, REPLY_COPIES, Senders};

/// From this length on, the commands of a batch wait for the memory of their copies.
const LONG_BODY_BYTES: usize = 1 << 20;
/// The owner stores a value, and sends it to a holder.
const BODY_COPIES: usize = 2;

/// Waits for the memory that long commands or a long allowance need here. Lowers the allowance if that does not come. The commands
/// then run anyway, because their client's node has reserved as much.
pub(super) async fn reserve(pool: &Pool, body_bytes: usize, senders: &mut Senders) -> Option<Permit> {
    let allowance = senders.allowance.filter(|bytes| *bytes > ANSWER_BYTES_MAX);
    let reply_bytes = allowance.unwrap_or(0).saturating_mul(REPLY_COPIES).min(pool.request_bytes_max());
    let copy_bytes = if body_bytes > LONG_BODY_BYTES { BODY_COPIES * body_bytes } else { 0 };
    if reply_bytes + copy_bytes == 0 {
        return None;
    }
    let permit = pool.permit(Stage::Serving);
    let is_reserved = Box::pin(permit.reserve_within(reply_bytes + copy_bytes, OWNER_WAIT_MAX)).await;
    if allowance.is_some() {
        senders.allowance = Some(if is_reserved { reply_bytes / REPLY_COPIES } else { ANSWER_BYTES_MAX });
    }
    Some(permit)
}

/// For a step whose replies exceed the allowance of its batch.
pub(super) fn refusal(store: &Store, bytes: usize) -> OwnerRefusal {
    let may_fit = bytes * REPLY_COPIES <= store.client_memory().pool.request_bytes_max();
    if may_fit { OwnerRefusal::NeedsMemory(bytes) } else { OwnerRefusal::ReplyTooLong }
}
