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

#[cfg(feature = "test-kit")]
#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use crate::{Map, Store, test_kit};

    #[test]
    fn a_panic_under_the_lock_ends_the_node_and_its_copies_take_over() {
        test_kit::seeds([0]).run(async |sim| {
            let nodes = sim.start(3, |builder| builder.store(Store::default())).await;
            let map: Map<str, u64> = nodes[0].map("numbers");
            let key = (0..).map(|number| format!("k{number}")).find(|key| sim.owner(key) == 2).unwrap();
            map.put(&key, &7).await.unwrap();

            let store = nodes[2].store().unwrap();
            assert!(catch_unwind(AssertUnwindSafe(|| store.change::<()>(|_| panic!("a bug")))).is_err());
            nodes[2].ended().await;
            sim.eventually("the others take over", async || nodes[0].view().ring().members().len() == 2).await;
            assert!(!nodes[2].is_ready());
            assert_eq!(map.get(&key).await.unwrap(), Some(7));
        });
    }
}
