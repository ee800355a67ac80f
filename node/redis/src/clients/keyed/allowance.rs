//! Reserves the memory for a client's replies before its node asks for them.
//!
//! Short replies need no permit. An owner runs no step whose replies exceed the *allowance* of its batch, and says what they need.

use std::time::Duration;

use swimring_values::store::Store;
use swimring_values::store::pool::{Permit, SHORT_REPLY_BYTES};
use swimring_values::store::turns::{self, Turn};

use super::batches::OwnerBatch;
use crate::commands::refusal::OwnerRefusal;
use crate::wire::{ANSWER_BYTES_MAX, REPLY_COPIES};

/// Soft limit for the allowances of the batches that are sent together.
const TOGETHER_BYTES_MAX: usize = 4 << 20;

/// The memory for the replies to some commands.
pub(super) struct Allowances<'a> {
    /// `None` for the node's own commands.
    permit: Option<&'a Permit>,
    /// What the permit holds for earlier commands.
    earlier_bytes: usize,
    is_reserved: bool,
    turn: Option<Turn>,
}

impl<'a> Allowances<'a> {
    pub(super) fn new(permit: Option<&'a Permit>) -> Self {
        Self { permit, earlier_bytes: permit.map_or(0, Permit::bytes), is_reserved: false, turn: None }
    }

    pub(super) fn of(&self, batch: &OwnerBatch<'_>) -> Option<usize> {
        self.permit.map(|_| if self.is_reserved { long_allowance(batch) } else { SHORT_REPLY_BYTES })
    }

    /// Whether the next batches need a permit. `answer_bytes`: of the replies so far.
    pub(super) fn need_permit(&self, batches: &[OwnerBatch<'_>], answer_bytes: usize) -> bool {
        let is_long = answer_bytes > SHORT_REPLY_BYTES || batches.iter().any(|batch| batch.needed_bytes() > 0);
        self.permit.is_some() && (is_long || self.is_reserved)
    }

    /// Waits for the memory of the first batches. Returns how many that are, and why they cannot be sent.
    pub(super) async fn reserve(
        &mut self,
        store: Option<&Store>,
        batches: &[OwnerBatch<'_>],
        answer_bytes: usize,
        wait_max: Duration,
    ) -> (usize, Result<(), OwnerRefusal>) {
        let Some(permit) = self.permit else { return (batches.len(), Ok(())) };
        let mut allowed = long_allowance(&batches[0]);
        let mut count = 1;
        while let Some(more) =
            batches.get(count).map(long_allowance).filter(|more| allowed + more <= TOGETHER_BYTES_MAX)
        {
            allowed += more;
            count += 1;
        }
        let kept = self.earlier_bytes + answer_bytes;
        if kept + REPLY_COPIES * batches[0].needed_bytes() > permit.pool().request_bytes_max() {
            return (count, Err(OwnerRefusal::ReplyTooLong));
        }
        self.is_reserved = true;
        self.turn = None;
        let is_in_time = !wait_max.is_zero() && permit.reserve_within(kept + REPLY_COPIES * allowed, wait_max).await;
        let refusal = OwnerRefusal::NeedsMemory(allowed);
        if !is_in_time {
            return (count, Err(refusal));
        }
        let needed_bytes = batches[..count].iter().map(OwnerBatch::needed_bytes).sum();
        let turn = turns::take_if_needed(store, needed_bytes).await;
        (count, turn.map(|turn| self.turn = turn).map_err(|_| refusal))
    }

    /// Leaves in the permit what the replies take, until the connection has sent them.
    pub(super) fn end(self, answer_bytes: usize) {
        let bytes = self.earlier_bytes + answer_bytes;
        if let Some(permit) = self.permit {
            permit.set(if bytes > SHORT_REPLY_BYTES { bytes } else { 0 });
        }
    }
}

/// The values may grow until the batch arrives.
fn long_allowance(batch: &OwnerBatch<'_>) -> usize {
    let needed = batch.needed_bytes();
    (needed + needed / 16).max(ANSWER_BYTES_MAX)
}
