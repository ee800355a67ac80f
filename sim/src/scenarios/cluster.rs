//! The nodes of a scenario, and what their stores tell an operator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swimring::test_kit::Sim;
use swimring::{Builder, Store};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use super::MILLISECOND;

/// Small rings are cheap to build, and still give each of seven nodes many arcs.
const ARCS_LOG2: u32 = 10;

/// Clones are the same cluster.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) sim: Sim,
    /// The store of each process that has ever started, with the number of its node.
    stores: Arc<Lock<Vec<(usize, Store)>>>,
}

impl Cluster {
    pub(super) fn new(sim: Sim) -> Self {
        Self { sim, stores: Arc::default() }
    }

    /// Gives a starting node its store.
    pub(super) fn equip(&self, node: usize, builder: Builder, store: Store) -> Builder {
        self.stores.lock().push((node, store.clone()));
        builder.arcs_log2(ARCS_LOG2).store(store)
    }

    /// The stores of the running processes.
    pub(super) fn stores(&self) -> Vec<Store> {
        let all = self.stores.lock();
        let latest = |node| all.iter().rfind(|(of, _)| *of == node).map(|(_, store)| store.clone());
        self.sim.numbers().into_iter().filter_map(latest).collect()
    }

    /// The members that any running node names for its gaps.
    pub(super) fn gap_members(&self) -> BTreeSet<String> {
        self.stores().iter().flat_map(Store::gap_members).collect()
    }

    /// The lost writes that all processes have counted, also those that have ended.
    pub(super) fn lost_writes(&self) -> u64 {
        self.stores.lock().iter().map(|(_, store)| store.lost_writes()).sum()
    }

    /// The nodes at which any process has dropped tombstones of deletions which a missing member needed.
    pub(super) fn nodes_that_dropped_tombstones(&self) -> Vec<usize> {
        let all = self.stores.lock();
        all.iter().filter(|(_, store)| store.dropped_tombstones().deletions > 0).map(|(node, _)| *node).collect()
    }

    /// The running nodes that are not ready.
    pub(super) fn unready(&self) -> Vec<usize> {
        self.sim.numbers().into_iter().filter(|node| !self.sim.node(*node).is_ready()).collect()
    }

    /// Waits until `is_true`, at most for `patience`. Returns whether it is true.
    pub(super) async fn wait_until(&self, patience: Duration, is_true: impl Fn() -> bool) -> bool {
        let end = self.sim.elapsed() + patience;
        while !is_true() && self.sim.elapsed() < end {
            sleep(100 * MILLISECOND).await;
        }
        is_true()
    }
}
