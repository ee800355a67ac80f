//! Carries the requests of a replica to the stores of other nodes, answers theirs, and runs its timers.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::Either;
use futures_util::stream::FuturesUnordered;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{Outcome, Why};
use swimring_membership::{Instance, Instant};
use swimring_runtime::calls::lanes::yield_once;
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::keeper::Keeper;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_runtime::telemetry::metrics;

use super::tombstones::TombstoneWarnings;
use super::{Held, Replica, Store, content};
use crate::replica::moving::Received;
use crate::replica::stored::encoding::encode;
use crate::replica::{Outgoing, Receipt, RequestOutcome, is_segment, is_transfer};

/// The service through which stores talk to each other.
pub(crate) const SERVICE: &str = "swimring.store";
/// How long a request to another store may take. A process that is gone is noticed earlier.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a receipt waits for the disk. The owner then asks again, and its other messages continue.
const DISK_AWAITED_FOR: Duration = Duration::from_millis(200);

/// So many changes leave without waiting for more.
const WORTH_A_REQUEST: usize = 16;
/// The shortest time between two runs of the timers.
const TURN: Duration = Duration::from_millis(1);
/// After a turn of checks, the store pauses this many times as long, up to a limit. Each check leads to copies and offers that cost several times
/// as much, and in a deploy all nodes make them at once while calls wait for claims. It does not pause while it restores copies after a death.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_millis(3);

/// The service that answers other stores. `store` has the node's store, if there is one.
pub(crate) fn service(store: Arc<OnceLock<Store>>) -> Entry {
    let answer = move |Request { received, caller, body, .. }| {
        let answered = |body: Vec<u8>| Either::Left(std::future::ready(Ok(body.into())));
        let Some(store) = store.get() else { return answered(Vec::new()) };
        if !is_segment(&body) {
            let request = Received::new(&body, content);
            return answered(store.change(|replica| replica.handle_received(received, caller, request)));
        }
        match store.change(|replica| replica.handle_segment(received, caller, &body)) {
            Some(receipt) if receipt.confirms => answered(encode(&receipt)),
            Some(receipt) => Either::Right(Box::pin(store.clone().confirm_once_saved(caller, receipt))),
            None => answered(Vec::new()),
        }
    };
    Entry::new(handler(answer)).quick().everywhere()
}

impl Store {
    async fn confirm_once_saved(self, from: Instance, mut receipt: Receipt) -> Result<Bytes, ServiceError> {
        let saved = async {
            loop {
                let next_write = self.0.saved.notified();
                if self.with(|replica| replica.stored.durability.may_confirm(receipt.step)) == Some(true) {
                    return;
                }
                next_write.await;
            }
        };
        receipt.confirms = tokio::time::timeout(DISK_AWAITED_FOR, saved).await.is_ok();
        if !receipt.confirms {
            receipt = self.with(|replica| replica.partial_receipt(from, receipt)).flatten().unwrap_or(receipt);
        }
        Ok(encode(&receipt).into())
    }

    /// Sends requests to other stores, and hands their answers to the replica.
    pub(super) async fn send_requests(self, calls: Arc<Calls>) {
        let mut in_flight = FuturesUnordered::new();
        let mut cork = None;
        let mut worked = Duration::ZERO;
        loop {
            // Without this, tokio would look at the sockets only after dozens of such steps.
            if worked >= TURN {
                drop(cork.take());
                tokio::task::yield_now().await;
            }
            let next_answer = poll_fn(|context| {
                // The first poll of a request queues its call.
                let answered = in_flight.poll_next_unpin(context);
                cork = None;
                answered
            });
            let answered = tokio::select! {
                biased;
                Some(answered) = next_answer => Some(answered),
                () = self.0.requests.notified() => {
                    // Other tasks that are ready may add their changes to the same request. A lone write leaves at once.
                    if self.with(Replica::awaited_changes).is_some_and(|awaited| awaited != 1 && awaited < WORTH_A_REQUEST) {
                        yield_once().await;
                    }
                    None
                }
            };
            let now = calls.clock.now();
            let mut held = self.lock();
            cork = held.cork.take();
            let Some(replica) = &mut held.replica else { continue };
            if let Some((id, outcome)) = &answered {
                replica.handle_answer(now, *id, Option::as_ref(outcome).map_or(RequestOutcome::Failed, answer_of));
            }
            in_flight
                .extend(std::iter::from_fn(|| replica.poll_request(now)).map(|request| send(&calls, now, request)));
            self.release(now, held);
            worked = calls.clock.now().since(now);
        }
    }

    /// Does what has to be done over time, until the node ends.
    pub(super) async fn run_timers(self) {
        let Some((clock, ending)) = self.calls().map(|calls| (calls.clock(), calls.ending())) else { return };
        let mut observe_at = Instant::ORIGIN;
        let mut pause = Duration::ZERO;
        let mut lost_writes = 0;
        let mut tombstone_warnings = TombstoneWarnings::default();
        while !ending.is_cancelled() {
            let now = clock.now();
            let Some(next) = self.handle_timeout(now) else {
                if self.with(Replica::is_restoring) == Some(false) {
                    pause += clock.now().since(now) * PAUSE_FACTOR;
                }
                if pause >= TURN {
                    tokio::time::sleep(std::mem::take(&mut pause).min(PAUSE_MAX)).await;
                } else {
                    tokio::task::yield_now().await;
                }
                continue;
            };
            if observe_at <= now {
                observe_at = now + metrics::OBSERVE_EVERY;
                self.observe_metrics();
                self.report_lost_values();
                self.report_lost_writes(&mut lost_writes);
                self.report_dropped_tombstones(now, &mut tombstone_warnings);
            }
            if self.repack_some() {
                tokio::task::yield_now().await;
                continue;
            }
            tokio::select! {
                biased;
                () = self.0.timers.notified() => {}
                () = clock.wait_until(next.min(observe_at)) => {}
                () = ending.cancelled() => {}
            }
        }
    }

    fn observe_metrics(&self) {
        let is_alone = self.lock().is_alone;
        if let Some(counts) = self.counts()
            && !is_alone
        {
            metrics::observe_store(&counts, self.awaited_members(None).len());
            metrics::observe_memory(&self.memory_use());
            self.observe_rebalancing(&counts);
            metrics::observe_effects(&self.effect_reports());
        }
        if let Some((saving, now)) = self.saving().zip(self.now()) {
            metrics::observe_write_time("values", saving.state().write_timer.write_time(now));
        }
    }

    /// Does a little of what has to be done by now. Returns when the next run is due, or `None` if there is more to do.
    fn handle_timeout(&self, now: Instant) -> Option<Instant> {
        let mut held = self.lock();
        let Held { replica, planned, .. } = &mut *held;
        let replica = replica.as_mut()?;
        if let Some(majority) = self.majority() {
            replica.note_majority(majority.confirmed_at());
        }
        let has_more = replica.handle_timeout(now);
        if let Some(calls) = self.calls()
            && replica.poll_needs_majority()
        {
            calls.confirm_majority();
        }
        let next = replica.poll_timeout(now).unwrap_or(now + Duration::from_secs(1));
        *planned = next;
        if !self.0.was_complete.load(Relaxed) && replica.is_complete() && replica.owns_keys() {
            self.0.was_complete.store(true, Relaxed);
        }
        self.tell_voters(&mut held);
        self.release(now, held);
        // Not in `planned`: `release` would find a timer that is due earlier, and wake this task again at once.
        (!has_more).then_some(next.max(now + TURN))
    }
}

/// The outcome is `None` if another process has replaced the receiver. That one would set its clock by the old request.
async fn send(calls: &Arc<Calls>, now: Instant, Outgoing { id, to, body }: Outgoing) -> (u64, Option<Outcome<Bytes>>) {
    let options = CallOptions::new(SERVICE, "store", body, REQUEST_TIMEOUT);
    let mut call = pin!(calls.call(options.at(to.node, Scope::Members).idempotent(true)));
    let is_replaced = || calls.view().member(to.node).is_some_and(|member| member.record.instance() != to);
    let response =
        poll_fn(|context| if is_replaced() { Poll::Ready(None) } else { call.as_mut().poll(context).map(Some) });
    let outcome = response.await.map(|response| response.outcome);
    // No client waits for the pieces of a prefill.
    if matches!(outcome, Some(Outcome::Ok(_))) && !is_transfer(id) {
        calls.note_store_answer(to, now);
    }
    (id, outcome)
}

fn answer_of(outcome: &Outcome<Bytes>) -> RequestOutcome<'_> {
    match outcome {
        Outcome::Ok(body) => RequestOutcome::Body(body),
        Outcome::NotExecuted(no) if no.why() == Why::Refused(Refusal::NoService) => RequestOutcome::Unable,
        _ => RequestOutcome::Failed,
    }
}
