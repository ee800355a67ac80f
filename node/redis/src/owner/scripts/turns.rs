//! Lets the scripts of one key hash take turns. Those of a busy queue would otherwise conflict, and run twice.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use swimring_ring::KeyHash;
use swimring_runtime::lock::Lock;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// The first time that unused queues are removed.
const QUEUES_KEPT_MIN: usize = 64;

#[derive(Default)]
pub(super) struct Turns(Lock<Queues>);

#[derive(Default)]
struct Queues {
    all: BTreeMap<KeyHash, Weak<Mutex<()>>>,
    /// How many were in use when the others were last removed.
    kept: usize,
}

impl Turns {
    /// The turn ends when the guard is dropped.
    pub(super) fn take(&self, key_hash: KeyHash) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        self.queue_of(key_hash).lock_owned()
    }

    pub(super) fn take_if_free(&self, key_hash: KeyHash) -> Option<OwnedMutexGuard<()>> {
        self.queue_of(key_hash).try_lock_owned().ok()
    }

    fn queue_of(&self, key_hash: KeyHash) -> Arc<Mutex<()>> {
        let mut queues = self.0.lock();
        if queues.all.len() > QUEUES_KEPT_MIN + 2 * queues.kept {
            queues.all.retain(|_, queue| queue.strong_count() > 0);
            queues.kept = queues.all.len();
        }
        let held = queues.all.entry(key_hash).or_default();
        let queue = held.upgrade().unwrap_or_default();
        *held = Arc::downgrade(&queue);
        queue
    }
}
