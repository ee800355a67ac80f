//! Keeps the replies of a batch within the memory that its client's node and this one have reserved for them.

use bytes::Bytes;
use swimring_values::store::pool::{OWNER_WAIT_MAX, Permit, Pool, Stage};
use swimring_values::store::{Caller, Store};

use super::prepared::Prepared;
use crate::commands::refusal::OwnerRefusal;
use crate::commands::reply_size::{self, Expected};
use crate::commands::run::Database;
use crate::wire::{ANSWER_BYTES_MAX, REPLY_COPIES, Senders};

/// Waits for the memory that a long allowance needs here. Lowers the allowance if that does not come.
pub(super) async fn reserve(pool: &Pool, senders: &mut Senders) -> Option<Permit> {
    let allowance = senders.allowance.filter(|bytes| *bytes > ANSWER_BYTES_MAX)?;
    let permit = pool.permit(Stage::Serving);
    let bytes = allowance.saturating_mul(REPLY_COPIES).min(pool.request_bytes_max());
    let is_reserved = Box::pin(permit.reserve_within(bytes, OWNER_WAIT_MAX)).await;
    senders.allowance = Some(if is_reserved { bytes / REPLY_COPIES } else { ANSWER_BYTES_MAX });
    Some(permit)
}

/// Lets encoded replies keep their permit until they are dropped.
pub(super) fn with_permit(encoded: Bytes, permit: Option<Permit>) -> Bytes {
    match permit {
        Some(permit) => permit.attach_to(encoded),
        None => encoded,
    }
}

/// All replies of one step, and its longest value.
pub(super) fn expect(database: &mut Database<'_, Caller>, step: &[Prepared<'_>]) -> Expected {
    let mut all = Expected::default();
    for command in step {
        let Expected { reply_bytes, value_bytes } = reply_size::expect(database, &command.arguments);
        all.reply_bytes += reply_bytes;
        all.value_bytes = all.value_bytes.max(value_bytes);
    }
    all
}

/// For a step whose replies exceed the allowance of its batch.
pub(super) fn refusal(store: &Store, bytes: usize) -> OwnerRefusal {
    let may_fit = bytes * REPLY_COPIES <= store.client_memory().pool.request_bytes_max();
    if may_fit { OwnerRefusal::NeedsMemory(bytes) } else { OwnerRefusal::ReplyTooLong }
}
