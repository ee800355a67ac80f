//! What a store tells operators about rebalancing: its progress, and whether it has room for the next one.

use swimring_proto::capacity::fill;
use swimring_proto::rebalancing::{Outstanding, Rebalancing};
use swimring_proto::report::DataCounts;
use swimring_runtime::telemetry::metrics;

use super::memory::growth_in;
use super::{Replica, Store};
use crate::replica::Progress;

impl Store {
    /// How far this store is with moving values. `None`: it is at rest. Each call is also a sample for the estimate.
    #[doc(hidden)]
    pub fn rebalancing(&self) -> Option<Rebalancing> {
        let now = self.now()?;
        let mut held = self.lock();
        let replica = held.replica.as_ref()?;
        let transfer = replica.transfer_progress();
        let Progress { claiming, repairing, offering, checking, .. } = replica.progress();
        let outstanding = match transfer.prefill {
            Some(share) => Outstanding::Prefill { done: share.done, total: share.total },
            None => Outstanding::Steps((claiming + repairing + offering + checking) as u64),
        };
        held.estimator.observe(now, transfer.moved_bytes, outstanding)
    }

    /// Called once a second, so that the estimate has its samples before an operator asks.
    pub(super) fn observe_rebalancing(&self, counts: &DataCounts) {
        self.rebalancing();
        let moved_bytes = self.with(Replica::transfer_progress).map_or(0, |transfer| transfer.moved_bytes);
        metrics::observe_rebalancing(moved_bytes, self.failover_fill(counts).unwrap_or(0.0));
    }

    /// The most copies that one of its values has.
    pub(super) fn most_copies(&self) -> Option<u8> {
        self.with(Replica::status).map(|status| status.wanted_copies.max(self.copies()))
    }

    fn failover_fill(&self, counts: &DataCounts) -> Option<f64> {
        // This runs once a second, also at an idle node.
        if counts.evicts || counts.entries == 0 {
            return None;
        }
        let calls = self.calls()?;
        let view = calls.view();
        let growth = growth_in(view.value_ring(), view.me().node, self.most_copies()?, |member| member.into())?;
        Some(growth * fill(counts))
    }
}
