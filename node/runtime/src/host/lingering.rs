//! Hands a node's values over while it still serves its clients. [`Lingering`] decides the steps.

use std::pin::pin;
use std::time::Duration;

use swimring_membership::Phase;
use swimring_proto::lingering::{LingerStep, Lingering, Others};
use tokio::time::{sleep, timeout};

use super::Host;
use crate::gossip::ControlRequest;
use crate::keeper::Keeper;
use crate::log_event;

const POLL_EVERY: Duration = Duration::from_millis(50);

impl Host {
    /// Hands the values over until `serving` ends. If they would then be lost, waits up to `patience` for a member that takes them.
    pub async fn linger(&self, serving: impl Future<Output = ()>, patience: Duration) {
        // A node that the operator has cordoned must not take its keys back.
        if self.view().member(self.id()).is_some_and(|own| own.record.phase() == Phase::Draining) {
            return serving.await;
        }
        let mut lingering = Lingering::default();
        let mut serving = pin!(serving);
        tokio::select! {
            biased;
            () = self.prefill_successors() => {}
            () = &mut serving => return,
        }
        while timeout(POLL_EVERY, &mut serving).await.is_err() {
            self.take_linger_step(&mut lingering).await;
        }
        self.await_successor(lingering, patience).await;
    }

    async fn await_successor(&self, mut lingering: Lingering, patience: Duration) {
        let values = self.count_unsaved_values();
        if values == 0 || patience.is_zero() || !lingering.lacks_successor() {
            return;
        }
        let wait_s = patience.as_secs();
        log_event!(
            self.log(),
            WARN,
            values,
            wait_s,
            "no other member stays: waiting for a new one, without which these values are lost"
        );
        let until = self.clock().now() + patience;
        while lingering.lacks_successor() && self.clock().now() < until {
            sleep(POLL_EVERY).await;
            self.take_linger_step(&mut lingering).await;
        }
    }

    async fn take_linger_step(&self, lingering: &mut Lingering) {
        let now = self.clock().now();
        let others = Others::of(&self.view());
        match lingering.poll_step(now, &others, self.keeper().is_some_and(Keeper::has_leftovers)) {
            Some(LingerStep::GiveUpKeys) => self.cordon(true).await,
            Some(LingerStep::TakeKeysBack) => self.uncordon().await,
            Some(LingerStep::GiveUpVote) => self.ask_by(now + POLL_EVERY, ControlRequest::Drain).await,
            None => {}
        }
    }
}
