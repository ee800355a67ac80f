//! The keys that have tasks or invocations: found by key, by slot, and by their stage.

use std::collections::{BTreeMap, BTreeSet};

use slab::Slab;
use swimring_membership::Instant;

use super::TaskKey;
use crate::handover::mailbox::Mailbox;

/// The stages of a key, in their usual order.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// Another member may still run it.
    Claimed,
    /// It waits for a turn to load.
    Free,
    /// Like `Free`, but another task waits for it.
    Called,
    /// The task has not asked for an invocation yet.
    Loading,
    Running,
    /// The task gets no more invocations, and waits for a turn to save.
    Closing,
    Saving,
    /// Only a task that blocks its thread stays in this stage.
    Aborted,
    /// The task has ended. The next one needs a later fence.
    Resting,
}

impl Stage {
    pub(super) fn has_task(self) -> bool {
        !matches!(self, Self::Claimed | Self::Free | Self::Called | Self::Resting)
    }
}

#[derive(Debug)]
pub(super) struct Entry<L> {
    pub(super) key: TaskKey,
    stage: Stage,
    /// Orders the entries of one stage. Usually the time at which that began.
    since: Instant,
    pub(super) used_at: Instant,
    pub(super) fence: u64,
    /// Whether a task that is loading has to end.
    pub(super) is_unwanted: bool,
    /// While a task ends, these are for the next one.
    pub(super) mailbox: Mailbox<L>,
}

impl<L> Entry<L> {
    pub(super) fn stage(&self) -> Stage {
        self.stage
    }
}

#[derive(Debug)]
pub(super) struct Table<L> {
    pub(super) entries: Slab<Entry<L>>,
    slots: BTreeMap<TaskKey, usize>,
    queues: [BTreeSet<(Instant, usize)>; Stage::Resting as usize + 1],
}

impl<L> Table<L> {
    pub(super) fn new() -> Self {
        Self { entries: Slab::new(), slots: BTreeMap::new(), queues: Default::default() }
    }

    pub(super) fn find(&self, key: &TaskKey) -> Option<usize> {
        self.slots.get(key).copied()
    }

    pub(super) fn slots(&self) -> Vec<usize> {
        self.entries.iter().map(|(slot, _)| slot).collect()
    }

    pub(super) fn insert(&mut self, now: Instant, key: &TaskKey) -> usize {
        // The key of a call shares its memory with the whole frame.
        let key = TaskKey::new(key.hash, key.bytes.to_vec().into());
        let stage = Stage::Claimed;
        let slot = self.entries.insert(Entry {
            key: key.clone(),
            stage,
            since: now,
            used_at: now,
            fence: 0,
            is_unwanted: false,
            mailbox: Mailbox::default(),
        });
        self.slots.insert(key, slot);
        self.queues[stage as usize].insert((now, slot));
        slot
    }

    pub(super) fn remove(&mut self, slot: usize) {
        let entry = self.entries.remove(slot);
        debug_assert!(!entry.stage.has_task(), "a key is forgotten only after its task has ended");
        self.slots.remove(&entry.key);
        self.queues[entry.stage as usize].remove(&(entry.since, slot));
    }

    pub(super) fn set_stage(&mut self, slot: usize, stage: Stage, since: Instant) {
        let entry = &mut self.entries[slot];
        self.queues[entry.stage as usize].remove(&(entry.since, slot));
        self.queues[stage as usize].insert((since, slot));
        entry.stage = stage;
        entry.since = since;
    }

    /// The slot that has been in this stage for the longest time, and since when.
    pub(super) fn first(&self, stage: Stage) -> Option<(Instant, usize)> {
        self.queues[stage as usize].first().copied()
    }

    pub(super) fn in_stage(&self, stage: Stage) -> impl Iterator<Item = &Entry<L>> {
        self.queues[stage as usize].iter().map(|(_, slot)| &self.entries[*slot])
    }

    pub(super) fn count(&self, stage: Stage) -> usize {
        self.queues[stage as usize].len()
    }
}
