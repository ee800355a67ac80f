//! The lock of a store. A panic under it ends the node, because the entries may be half changed. Their copies at other nodes take over.

use std::ops::{Deref, DerefMut};
use std::sync::MutexGuard;

use super::{Held, Store};

/// Access to the entries.
pub(super) struct Locked<'a> {
    held: MutexGuard<'a, Held>,
    /// After `held`, which poisons the lock when it is dropped in a panic.
    _watch: PoisonWatch<'a>,
}

struct PoisonWatch<'a>(&'a Store);

impl Store {
    pub(super) fn lock(&self) -> Locked<'_> {
        let held = self.0.held.lock().expect("the node has ended after a panic in its store");
        Locked { held, _watch: PoisonWatch(self) }
    }

    /// Whether a panic has made the store unusable.
    pub(crate) fn is_poisoned(&self) -> bool {
        self.0.held.is_poisoned()
    }
}

impl Drop for PoisonWatch<'_> {
    fn drop(&mut self) {
        if self.0.is_poisoned()
            && let Some(calls) = self.0.calls()
        {
            tracing::error!(
                "the store has panicked, so this node ends and its copies take over; please report this bug"
            );
            calls.ending().cancel();
        }
    }
}

impl Deref for Locked<'_> {
    type Target = Held;

    fn deref(&self) -> &Held {
        &self.held
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut Held {
        &mut self.held
    }
}
