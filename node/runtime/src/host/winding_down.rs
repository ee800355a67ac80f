//! The first half of each graceful shutdown: ends the node's tasks, and hands its keys over. [`WindDown`] decides the steps.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse, FusedFuture};
use swimring_membership::{Instant, StopStage};
use swimring_proto::shutdown::POLL_EVERY;
use swimring_proto::winding_down::{Others, Situation, Step, StopPolicy, WindDown};
use tokio::time::timeout;

use super::Host;
use crate::gossip::ControlRequest;
use crate::keeper::Keeper;
use crate::log_event;

/// How long a step waits for the view that shows it. A gossip thread that hangs must not keep the node from ending.
const PUBLISHED_WITHIN: Duration = Duration::from_millis(200);

impl Host {
    /// `clients` ends when the node's own users have finished. Pass the result to [`depart`](Self::depart).
    pub fn wind_down<'a>(&'a self, policy: StopPolicy, clients: BoxFuture<'a, ()>) -> BoxFuture<'a, WindDown> {
        self.calls().within(self.take_wind_down_steps(policy, clients))
    }

    async fn take_wind_down_steps(&self, policy: StopPolicy, clients: BoxFuture<'_, ()>) -> WindDown {
        let mut wind_down = WindDown::new(self.clock().now(), policy);
        let mut clients = clients.fuse();
        // A node without clients saves the record that would say that it has some.
        (&mut clients).now_or_never();
        let mut prefill = pin!(Fuse::terminated());
        let mut has_ended_effects = false;
        let mut found = Situation::default();
        loop {
            if has_ended_effects {
                self.tasks().withdraw_last_actors();
            }
            found.stage = if !clients.is_terminated() {
                StopStage::ServesClients
            } else if has_ended_effects {
                self.stage_of_tasks()
            } else {
                StopStage::EndsTasks
            };
            self.publish_stage(found.stage).await;
            self.update_situation(&mut found);
            if let Some(cut_off_at) = wind_down.cut_off_at() {
                self.give_last_call_before(cut_off_at, policy.grace);
            }
            let now = self.clock().now();
            match wind_down.next(now, &found) {
                Step::EndWork => self.tasks().withdraw_offers(),
                Step::Prefill => prefill.set(self.prefill_successors().fuse()),
                Step::EndEffects => {
                    self.end_effects();
                    has_ended_effects = true;
                    found.has_unsaved_values = self.count_unsaved_values() > 0;
                }
                Step::GiveUpKeys => _ = timeout(PUBLISHED_WITHIN, self.cordon_for_hand_over()).await,
                Step::TakeKeysBack => _ = timeout(PUBLISHED_WITHIN, self.take_keys_back()).await,
                Step::EndActors => self.tasks().withdraw_actors(),
                Step::GiveUpVote => self.ask_by(now + PUBLISHED_WITHIN, ControlRequest::Drain).await,
                Step::WarnOfLoss => self.warn_of_loss(policy.awaits_successor_for),
                Step::Wait => tokio::select! {
                    biased;
                    () = &mut clients => {}
                    () = &mut prefill => found.is_prefilled = true,
                    () = self.ended(), if found.stage != StopStage::ServesClients => return wind_down,
                    () = self.clock().wait_until(now + POLL_EVERY) => {}
                },
                Step::Depart => return wind_down,
            }
        }
    }

    fn update_situation(&self, found: &mut Situation) {
        found.others = Others::of(&self.view());
        found.has_ending_tasks = self.tasks().has_ending_tasks() || self.has_running_effects();
        found.has_leftovers = self.keeper().is_some_and(Keeper::has_leftovers);
        found.cordon = self.present_cordon();
    }

    fn end_effects(&self) {
        if let Some(keeper) = self.keeper() {
            keeper.end_effects();
        }
    }

    fn has_running_effects(&self) -> bool {
        self.keeper().is_some_and(Keeper::has_running_effects)
    }

    /// The stage of a node that starts no more effects.
    pub(super) fn stage_of_tasks(&self) -> StopStage {
        if self.tasks().is_finished() && !self.has_running_effects() {
            StopStage::Finished
        } else {
            StopStage::EndsTasks
        }
    }

    /// The stage that this node has published.
    pub fn stop_stage(&self) -> StopStage {
        self.view().member(self.id()).map_or(StopStage::Stays, |own| own.record.commitments().stop_stage)
    }

    pub(super) async fn publish_stage(&self, stage: StopStage) {
        if self.stop_stage() < stage {
            self.ask_by(self.clock().now() + PUBLISHED_WITHIN, |done| ControlRequest::Stop(stage, done)).await;
        }
    }

    /// The commands of jobs get SIGTERM shortly before the tasks are aborted.
    pub(super) fn give_last_call_before(&self, cut_off_at: Instant, grace: Duration) {
        self.tasks().note_time_left(cut_off_at.since(self.clock().now()), grace);
    }

    fn warn_of_loss(&self, wait: Duration) {
        let values = self.count_unsaved_values();
        let wait_s = wait.as_secs();
        log_event!(
            self.log(),
            WARN,
            values,
            wait_s,
            "no other member stays: waiting for a new one, without which these values are lost"
        );
    }
}
