//! How a node ends: leaving gracefully, and closing at once. `Shutdown` decides the steps.

use std::time::Duration;

use futures_util::future::BoxFuture;
use swimring_membership::{Instant, Member, Phase, StopStage};
use swimring_proto::shutdown::{POLL_EVERY, ShutdownStep, Unfinished};
use swimring_proto::winding_down::{Others, StopPolicy, WindDown};
use tokio::sync::oneshot;

use super::Host;
use crate::gossip::ControlRequest;
use crate::keeper::Keeper;
use crate::log_event;

/// How long a node that leaves waits until the other voters can do without its vote.
const VOTE_HANDED_OVER_WITHIN: Duration = Duration::from_secs(5);
/// How long a node that saves its values waits for members that are down, if no other one could take them.
const ABSENT_AWAITED_FOR: Duration = Duration::from_secs(5);
/// How long the gossip thread may take to say goodbye.
const GOODBYE_MAX: Duration = Duration::from_millis(200);
/// How long the gossip thread may take to end.
const CLOSE_MAX: Duration = Duration::from_secs(2);

impl Host {
    pub fn leave(&self, grace: Duration) -> BoxFuture<'_, Unfinished> {
        Box::pin(async move {
            let wound_down = self.wind_down(StopPolicy::within(grace), Box::pin(async {})).await;
            self.depart(wound_down).await
        })
    }

    /// The second half of each graceful shutdown: gives up the keys and the vote permanently, finishes the calls, and closes.
    pub fn depart(&self, wound_down: WindDown) -> BoxFuture<'_, Unfinished> {
        self.calls().within(self.take_departure_steps(wound_down))
    }

    async fn take_departure_steps(&self, wound_down: WindDown) -> Unfinished {
        let calls = &self.0.calls;
        let clock = self.clock();
        let mut shutdown = wound_down.departure(clock.now());
        shutdown.note_cordoned(self.present_cordon().map(|cordon| cordon.since));
        let tasks = self.tasks();
        calls.long_streams.leaving.cancel();
        let mut cut_off = Unfinished::default();
        let mut unsaved_tasks = 0;
        let absent_until = wound_down.began() + ABSENT_AWAITED_FOR;
        let votes_until = clock.now() + VOTE_HANDED_OVER_WITHIN;
        loop {
            self.give_last_call_before(shutdown.last(), wound_down.grace());
            self.publish_stage(self.stage_of_tasks()).await;
            let unfinished = calls.unfinished();
            let is_voter = clock.now() < votes_until && self.is_needed_as_voter();
            let has_leftovers = self.keeper().is_some_and(Keeper::has_leftovers)
                && (clock.now() < absent_until || !self.may_keep_its_files());
            shutdown.note_entries(is_voter || has_leftovers || !tasks.is_finished() || tasks.await_unannounced_saves());
            match shutdown.next(clock.now(), unfinished, calls.connections().open_count()) {
                ShutdownStep::GiveUpKeys => self.ask_by(shutdown.last(), ControlRequest::Drain).await,
                ShutdownStep::StopAccepting => {
                    unsaved_tasks = tasks.count_running_actors();
                    tasks.cut_off();
                    calls.stop_accepting();
                    self.warn_of_dropped_values();
                }
                ShutdownStep::StopCalling => calls.leave(),
                ShutdownStep::SayGoodbye => {
                    cut_off = unfinished;
                    calls.say_goodbye();
                    self.ask_by(clock.now() + GOODBYE_MAX, ControlRequest::Leave).await;
                }
                ShutdownStep::Wait => clock.wait_until(clock.now() + POLL_EVERY).await,
                ShutdownStep::Close => break,
            }
        }
        if !cut_off.is_over() {
            // Some calls may have ended during the goodbye.
            cut_off = calls.unfinished();
            let Unfinished { own, of_others, unsaid } = cut_off;
            log_event!(
                self.log(),
                WARN,
                own,
                of_others,
                unsaid,
                "the grace period is over: cutting off what is still in flight"
            );
        }
        self.close().await;
        unsaved_tasks += tasks.count_unsaved_actors();
        Unfinished { own: cut_off.own + unsaved_tasks, ..cut_off }
    }

    /// Whether no running member would take this node's values, and they outlast its process.
    fn may_keep_its_files(&self) -> bool {
        let would_take = |member: &Member| {
            member.state.is_present() && member.record.phase() != Phase::Draining && member.record.profile().weight > 0
        };
        !self.view().members().any(would_take)
            && self.stage_of_tasks() == StopStage::Finished
            && self.keeper().and_then(Keeper::counts).is_some_and(|data| data.saving.is_some())
    }

    /// How many values this node has in memory only.
    pub(super) fn count_unsaved_values(&self) -> usize {
        self.keeper().and_then(Keeper::counts).filter(|data| data.saving.is_none()).map_or(0, |data| data.entries)
    }

    /// Each development cluster ends that way, and gets no warning.
    fn warn_of_dropped_values(&self) {
        let values = self.count_unsaved_values();
        if values > 0 && !Others::of(&self.view()).own_keys && self.0.registry.is_none() {
            log_event!(
                self.log(),
                WARN,
                event = "values_dropped",
                values,
                "no member is left to take this node's values, and they are lost; with --save, values outlast a stop of all nodes"
            );
        }
    }

    /// Sends a request to the gossip thread, and waits for the answer until `deadline`.
    pub(super) async fn ask_by(&self, deadline: Instant, ask: impl FnOnce(oneshot::Sender<()>) -> ControlRequest) {
        let (done, answered) = oneshot::channel();
        let request = async {
            self.ask(ask(done)).await;
            _ = answered.await;
        };
        tokio::select! {
            // Poll the request first, so that it is sent even if the deadline has passed.
            biased;
            () = request => {}
            () = self.clock().wait_until(deadline) => {}
        }
    }

    pub async fn close(&self) {
        self.tasks().cut_off();
        self.0.calls.close().await;
        self.ask(ControlRequest::Close).await;
        _ = tokio::time::timeout(CLOSE_MAX, self.0.gossip.inbox.closed()).await;
        if let Some(keeper) = self.keeper() {
            keeper.close().await;
        }
    }
}
