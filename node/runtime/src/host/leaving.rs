//! How a node gives up its keys and ends: cordoning, leaving gracefully, and closing at once. [`Shutdown`] decides the steps.

use std::sync::MutexGuard;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture, join4};
use swimring_membership::{Instant, Phase};
use swimring_proto::lingering::Others;
use swimring_proto::shutdown::{POLL_EVERY, Shutdown, ShutdownStep, Unfinished};
use tokio::sync::oneshot;

use super::Host;
use crate::gossip::ControlRequest;
use crate::keeper::{Keeper, Prefill};
use crate::log_event;
use crate::work::LAST_CALL;

/// How long a node that leaves waits until the other voters can do without its vote.
const VOTE_HANDED_OVER_WITHIN: Duration = Duration::from_secs(5);
/// How long the gossip thread may take to say goodbye.
const GOODBYE_MAX: Duration = Duration::from_millis(200);
/// How long the gossip thread may take to end.
const CLOSE_MAX: Duration = Duration::from_secs(2);

impl Host {
    pub async fn cordon(&self, cordoned: bool) {
        if cordoned {
            log_event!(self.log(), INFO, event = "draining", "this node is cordoned: it gives up its keys");
        } else {
            log_event!(self.log(), INFO, event = "ready", "this node takes keys again");
            self.work().unsaved.store(0, Ordering::Relaxed);
        }
        let (done, applied) = oneshot::channel();
        self.ask(ControlRequest::Cordon(cordoned, done)).await;
        // If the node has ended, it owns no keys.
        _ = applied.await;
        let now = self.clock().now();
        let mut since = self.cordoned_since();
        *since = cordoned.then(|| since.unwrap_or(now));
    }

    pub async fn uncordon(&self) {
        self.cordon(false).await;
    }

    /// Lets the other owners copy what they will keep without this node, which serves its keys meanwhile.
    pub async fn prefill_successors(&self) {
        OptionFuture::from(self.keeper().map(|keeper| keeper.prefill(Prefill::Successors))).await;
    }

    fn cordoned_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.gossip.cordoned_since.lock()
    }

    pub fn leave(&self, grace: Duration) -> BoxFuture<'_, Unfinished> {
        Box::pin(self.leave_within(grace))
    }

    async fn leave_within(&self, grace: Duration) -> Unfinished {
        let calls = &self.0.calls;
        let clock = self.clock();
        let mut shutdown = Shutdown::new(clock.now(), grace);
        shutdown.note_cordoned(*self.cordoned_since());
        let work = self.work();
        let effects = OptionFuture::from(self.keeper().map(Keeper::wind_down));
        // Tasks and effects end first, so that they can store their results even at the last node. Values need the rest of the time.
        _ = calls
            .within(async {
                let preparations = join4(work.finish(), work.finish_last_keys(), effects, self.prefill_successors());
                tokio::time::timeout(grace / 3, preparations).await
            })
            .await;
        calls.long_streams.leaving.cancel();
        let mut cut_off = Unfinished::default();
        let mut unsaved_tasks = 0;
        let votes_until = clock.now() + VOTE_HANDED_OVER_WITHIN;
        loop {
            if clock.now() + LAST_CALL.min(grace / 4) >= shutdown.last() {
                work.last_call.cancel();
            }
            let unfinished = calls.unfinished();
            let is_voter = clock.now() < votes_until && self.is_needed_as_voter();
            let has_leftovers = self.keeper().is_some_and(Keeper::has_leftovers);
            shutdown.note_entries(is_voter || has_leftovers || !work.is_finished());
            match shutdown.next(clock.now(), unfinished, calls.connections().open_count()) {
                ShutdownStep::GiveUpKeys => self.ask_by(shutdown.last(), ControlRequest::Drain).await,
                ShutdownStep::StopAccepting => {
                    unsaved_tasks = work.count_unsaved_tasks();
                    work.cut_off();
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
        unsaved_tasks += work.unsaved.load(Ordering::Relaxed);
        Unfinished { own: cut_off.own + unsaved_tasks, ..cut_off }
    }

    /// An actor has failed or was dropped. If that belongs to the node's departure, [`leave`](Self::leave) reports it.
    pub(crate) fn note_unsaved_task(&self) {
        let is_draining = self.view().member(self.id()).is_some_and(|own| own.record.phase() == Phase::Draining);
        if is_draining || self.work().is_leaving() {
            self.work().unsaved.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How many values this node has in memory only.
    pub(super) fn count_unsaved_values(&self) -> usize {
        self.keeper().and_then(Keeper::counts).filter(|data| data.saving.is_none()).map_or(0, |data| data.entries)
    }

    /// Each development cluster ends that way, and gets no warning.
    fn warn_of_dropped_values(&self) {
        let values = self.count_unsaved_values();
        if values > 0 && !Others::of(&self.view()).own_keys() && self.0.registry.is_none() {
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
        self.work().cut_off();
        self.0.calls.close().await;
        self.ask(ControlRequest::Close).await;
        _ = tokio::time::timeout(CLOSE_MAX, self.0.gossip.inbox.closed()).await;
        if let Some(keeper) = self.keeper() {
            keeper.close().await;
        }
    }
}
