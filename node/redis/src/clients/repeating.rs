//! Which commands a node repeats for its clients through a failover, and the ids that let each take effect once.

use std::collections::BTreeMap;

use swimring_ring::KeyHash;
use swimring_runtime::lock::Lock;
use swimring_values::replica::stored::receipts::WriteId;

use crate::commands::table::{Definition, Family};
use crate::wire::Ticket;

/// What becomes of the commands at one key hash if their call fails.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Repetition {
    Never,
    OfReads,
    With(Ticket),
}

impl Repetition {
    pub(super) fn ticket(self) -> Option<Ticket> {
        if let Self::With(ticket) = self { Some(ticket) } else { None }
    }

    pub(super) fn may_have_run(self) -> bool {
        self.ticket().is_some_and(|ticket| ticket.is_repeated)
    }
}

/// Whether a command is worth a receipt. Caches and sessions, whose writes an application can repeat by itself, do not pay for one.
pub(super) fn is_worthwhile(definition: &Definition, has_tag: bool, obeys_majority: bool) -> bool {
    let is_pop =
        || matches!(definition.spec.name, "LPOP" | "RPOP" | "LMOVE" | "RPOPLPUSH" | "SPOP" | "ZPOPMIN" | "ZPOPMAX");
    match definition.family {
        Family::Blocking => true,
        Family::Lists | Family::Sets | Family::SortedSets | Family::Streams | Family::Scripts => {
            has_tag || obeys_majority || is_pop()
        }
        _ => has_tag,
    }
}

/// Without the majority rule, both sides of a partition may run a repeated command, and counters would then add up both.
pub(super) fn is_safe(definition: &Definition, obeys_majority: bool) -> bool {
    obeys_majority || !matches!(definition.spec.name, "INCR" | "INCRBY" | "DECR" | "DECRBY" | "EVAL" | "EVALSHA")
}

/// The slots that this node's writes use just now.
#[derive(Default)]
pub(crate) struct WriteIds(Lock<InUse>);

#[derive(Default)]
struct InUse {
    slots: BTreeMap<KeyHash, Slots>,
    last_number: u64,
}

#[derive(Default)]
struct Slots {
    count: u32,
    free: Vec<u32>,
}

/// Frees its slot when it is dropped.
pub(super) struct TakenId<'a> {
    ids: &'a WriteIds,
    key_hash: KeyHash,
    pub(super) id: WriteId,
}

impl WriteIds {
    pub(super) fn take(&self, process: u64, key_hash: KeyHash) -> TakenId<'_> {
        let mut in_use = self.0.lock();
        in_use.last_number += WriteId::NUMBER_STEP;
        let number = in_use.last_number;
        let slots = in_use.slots.entry(key_hash).or_default();
        let slot = slots.free.pop().unwrap_or(slots.count);
        slots.count = slots.count.max(slot + 1);
        TakenId { ids: self, key_hash, id: WriteId { process, slot, number } }
    }
}

impl Drop for TakenId<'_> {
    fn drop(&mut self) {
        let mut in_use = self.ids.0.lock();
        let Some(slots) = in_use.slots.get_mut(&self.key_hash) else { return };
        if slots.free.len() + 1 == slots.count as usize {
            in_use.slots.remove(&self.key_hash);
        } else {
            slots.free.push(self.id.slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_concurrent_writes_of_one_key_hash_need_several_slots() {
        let ids = WriteIds::default();
        let take = |key_hash| ids.take(9, KeyHash(key_hash));
        let [first, second, elsewhere] = [1, 1, 2].map(take);
        assert_eq!([&first, &second, &elsewhere].map(|taken| taken.id.slot), [0, 1, 0]);
        drop(first);
        assert_eq!(take(1).id, WriteId { process: 9, slot: 0, number: 8 });
        drop((second, elsewhere));
        assert!(ids.0.lock().slots.is_empty());
    }
}
