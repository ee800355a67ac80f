//! Lets a join or a stop wait until the future replicas have their entries.

use std::time::Duration;

use swimring_runtime::keeper::Prefill;

use super::Store;

const POLL_EVERY: Duration = Duration::from_millis(5);

impl Store {
    pub(super) async fn run_prefill(&self, prefill: Prefill) {
        let Some(calls) = self.calls().filter(|_| !self.is_poisoned()) else { return };
        let now = calls.clock.now();
        self.change(|replica| match &prefill {
            Prefill::Own(me) => replica.prefill_own(now, me),
            Prefill::Successors => replica.prefill_successors(now),
        });
        let is_running = || self.with(|replica| replica.transfer_progress().prefill).flatten().is_some();
        while !calls.ending().is_cancelled() && is_running() {
            calls.clock.wait_until(calls.clock.now() + POLL_EVERY).await;
        }
    }
}
