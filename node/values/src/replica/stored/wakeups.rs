//! What waits for the entities that a node serves: timers for their time, and watchers for a change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::entries::Entry;
use super::outbox::NEVER;
use super::{Access, Stored};

/// When [`Stored::poll_due`] returns an entity again if its timer has not run, for example because the store is full. In nanoseconds.
const DUE_AGAIN_AFTER: u64 = 1_000_000_000;

/// Later timers are looked at earlier, so that those of entities that have expired or moved are forgotten. In nanoseconds.
const LOOKED_AT_WITHIN: u64 = 120_000_000_000;

/// Names a watcher: its key hash, and a number.
pub type WatcherId = (KeyHash, u64);

#[derive(Debug)]
pub(crate) struct Wakeups<W> {
    /// The first timer of each entity: its time, the group, and the number of the key.
    due: BTreeSet<(u64, u16, u64)>,
    due_of: BTreeMap<u64, u64>,
    /// Waits for a timer that is earlier than all others.
    runner: Option<W>,
    watchers: BTreeMap<WatcherId, W>,
    watchers_so_far: u64,
    /// Watchers of single keys, by key hash and the number of the key.
    key_watchers: BTreeMap<(KeyHash, u64), W>,
}

impl<W> Default for Wakeups<W> {
    fn default() -> Self {
        Self {
            due: BTreeSet::new(),
            due_of: BTreeMap::new(),
            runner: None,
            watchers: BTreeMap::new(),
            watchers_so_far: 0,
            key_watchers: BTreeMap::new(),
        }
    }
}

impl<W> Stored<W> {
    /// Plans the timers and effects of the entities of a group that this node serves.
    pub(crate) fn plan_served(&mut self, now: Instant, group: u16) {
        let timer_of = |entry: &Entry| {
            let due = entry.due().filter(|_| self.access(entry.key_hash()) == Access::Served)?;
            Some((self.entries.key_number(entry.content().key()), due))
        };
        let timers: Vec<(u64, u64)> = self.entries.group(group.into()).iter().filter_map(timer_of).collect();
        self.plan_group(now, group, timers.iter().map(|(key, _)| *key));
        for (key, due) in timers {
            self.schedule(now, group, key, Some(due));
        }
    }

    /// Notes when the first timer of an entity is due.
    pub(crate) fn schedule(&mut self, now: Instant, group: u16, key: u64, due: Option<u64>) {
        let due = due.filter(|due| *due != NEVER).map(|due| due.min(self.time(now) + LOOKED_AT_WITHIN));
        let wakeups = &mut self.wakeups;
        let first = wakeups.due.first().map(|(at, ..)| *at);
        if let Some(before) = wakeups.due_of.remove(&key) {
            wakeups.due.remove(&(before, group, key));
        }
        let Some(due) = due else { return };
        wakeups.due_of.insert(key, due);
        wakeups.due.insert((due, group, key));
        if first.is_none_or(|first| due < first) {
            self.released.extend(wakeups.runner.take());
        }
    }

    /// The stored key of the next entity that this node serves, and that has a timer to run.
    pub(crate) fn poll_due(&mut self, now: Instant) -> Option<Vec<u8>> {
        let time = self.time(now);
        loop {
            let (_, group, key) = self.wakeups.due.first().copied().filter(|(at, ..)| *at <= time)?;
            let entry = self.entries.get_by_number(group.into(), key);
            let entry = entry.filter(|entry| entry.is_live(now) && self.access(entry.key_hash()) == Access::Served);
            match entry.and_then(|entry| Some((entry.due()?, entry.content().key().to_vec()))) {
                Some((at, stored_key)) if at <= time => {
                    self.schedule(now, group, key, Some(time + DUE_AGAIN_AFTER));
                    return Some(stored_key);
                }
                later => self.schedule(now, group, key, later.map(|(at, _)| at)),
            }
        }
    }

    /// How long it is until [`poll_due`](Self::poll_due) has something. `runner` is released if that becomes sooner.
    pub(crate) fn await_due(&mut self, now: Instant, runner: W) -> Option<Duration> {
        self.wakeups.runner = Some(runner);
        self.wakeups.due.first().map(|(at, ..)| Duration::from_nanos(at.saturating_sub(self.time(now))))
    }

    /// Lets a watcher wait until an entry at `key_hash` changes, or this node no longer serves it.
    pub(crate) fn await_change(&mut self, key_hash: KeyHash, watcher: W) -> WatcherId {
        self.wakeups.watchers_so_far += 1;
        let id = (key_hash, self.wakeups.watchers_so_far);
        self.wakeups.watchers.insert(id, watcher);
        id
    }

    /// Drops a watcher that no longer waits.
    pub(crate) fn forget_watcher(&mut self, id: WatcherId) {
        self.wakeups.watchers.remove(&id);
    }

    /// Sets the one watcher that waits until this very key changes, or this node no longer serves it.
    pub(crate) fn set_key_watcher(&mut self, key_hash: KeyHash, key: &[u8], watcher: Option<W>) {
        let id = (key_hash, self.entries.key_number(key));
        match watcher {
            Some(watcher) => self.wakeups.key_watchers.insert(id, watcher),
            None => self.wakeups.key_watchers.remove(&id),
        };
    }

    pub(crate) fn release_watchers_of_key(&mut self, key_hash: KeyHash, key: u64) {
        release_at(key_hash, &mut self.wakeups.watchers, &mut self.released);
        self.released.extend(self.wakeups.key_watchers.remove(&(key_hash, key)));
    }

    pub(crate) fn release_watchers(&mut self, key_hash: KeyHash) {
        release_at(key_hash, &mut self.wakeups.watchers, &mut self.released);
        release_at(key_hash, &mut self.wakeups.key_watchers, &mut self.released);
    }

    /// Releases the watchers of keys that this node no longer serves.
    pub(crate) fn release_watchers_of_moved_keys(&mut self) {
        let key_hashes =
            self.wakeups.watchers.keys().chain(self.wakeups.key_watchers.keys()).map(|(key_hash, _)| *key_hash);
        let moved: Vec<KeyHash> = key_hashes.filter(|key_hash| self.access(*key_hash) != Access::Served).collect();
        for key_hash in moved {
            self.release_watchers(key_hash);
        }
    }
}

fn release_at<W>(key_hash: KeyHash, watchers: &mut BTreeMap<(KeyHash, u64), W>, released: &mut Vec<W>) {
    while !watchers.is_empty()
        && let Some((&id, _)) = watchers.range((key_hash, 0)..=(key_hash, u64::MAX)).next()
    {
        released.extend(watchers.remove(&id));
    }
}
