//! Drives one outbound call in the caller's task: carries out what [`OutboundCall`] decides, and reports back what
//! happened.

use std::ops::DerefMut;
use std::sync::Arc;

use bytes::Bytes;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{Budget, CallSpec, Outcome, Ownership, Resolution, Unknown, Why};
use swimring_membership::{Instance, Instant, NodeId, OfferId};
use swimring_proto::outbound_call::{Caller, Next, OutboundCall};
use swimring_proto::view::listed_id;
use swimring_ring::KeyHash;
use tokio::sync::oneshot;

use super::load::ServedCall;
use super::{CallOptions, CallResponse, Calls, Report};
use crate::bodies::DuplexCall;
use crate::sabotage;
use crate::service::{self, CallParts, HandlerError, HandlerResult};

/// One outbound call, from its options to its outcome.
pub(super) struct Driver<'a> {
    calls: &'a Arc<Calls>,
    call: OutboundCall<Bytes>,
    service: Option<OfferId>,
    duplex: Option<Arc<DuplexCall>>,
    /// See [`CallOptions::is_refusal`].
    is_refusal: Option<fn(&[u8]) -> bool>,
    /// The attempt that is in flight.
    pending: Option<PendingAttempt>,
    /// Whether the handler has begun on this node.
    has_begun: bool,
}

struct PendingAttempt {
    attempt: u32,
    report: oneshot::Receiver<Report>,
    to: Instance,
    seq: u64,
}

/// The state of this node, as [`OutboundCall`] sees it. Made again after every wait.
struct LocalState<'a> {
    calls: &'a Arc<Calls>,
    service: Option<OfferId>,
    /// The current time, read once.
    now: Option<Instant>,
    /// The owner, if it has been looked up already.
    found: Option<Resolution>,
}

impl LocalState<'_> {
    fn has_owners(&self) -> bool {
        let view = self.calls.routing.peek();
        let routes = view.routes_by_id(self.service);
        view.members().any(|member| routes.takes_keys(member))
    }
}

impl Caller for LocalState<'_> {
    fn now(&mut self) -> Instant {
        *self.now.get_or_insert_with(|| self.calls.clock.now())
    }

    fn is_ending(&self) -> bool {
        // `is_leaving` comes first, because it takes no lock. The last node of a cluster waits for no other owner.
        let is_over = || self.calls.tasks.has_ended() || !self.has_owners();
        self.calls.is_leaving() && is_over()
    }

    fn resolve(&mut self, hash: KeyHash, scope: Scope, at: Option<NodeId>) -> Resolution {
        if let Some(found) = self.found.take() {
            return found;
        }
        let misrouted_by = if sabotage::calls_are_misrouted() { 32 } else { 0 };
        let view = self.calls.routing.peek();
        let routes = view.routes_by_id(self.service);
        match at {
            None => routes.resolve(KeyHash(hash.0.rotate_left(misrouted_by))),
            Some(node) => routes.resolve_at(node, hash, scope),
        }
    }

    fn named(&mut self, node: NodeId, hash: KeyHash) -> Resolution {
        self.calls.routing.peek().routes_by_id(self.service).named(node, hash)
    }

    fn budget(&mut self) -> impl DerefMut<Target = Budget> {
        self.calls.retry_budget.lock()
    }
}

impl<'a> Driver<'a> {
    pub(super) fn new(calls: &'a Arc<Calls>, now: Instant, options: CallOptions, hash: KeyHash) -> Self {
        let CallOptions { payload, at, timeout, idempotent, is_refusal, duplex, hash: _ } = options;
        let spec = CallSpec { deadline: now + timeout, idempotent };
        let service = listed_id(&payload.service);
        let call = OutboundCall::new(calls.me.node, spec, Arc::new(payload), hash, at, calls.retry_budget.begin_call());
        Self { calls, call, service, duplex, is_refusal, pending: None, has_begun: false }
    }

    fn state(&self) -> LocalState<'a> {
        LocalState { calls: self.calls, service: self.service, now: None, found: None }
    }

    /// Drives the call to its outcome. It begins `now`; `found` is the owner, if it has been looked up already. Rare
    /// steps are boxed, which keeps this future small.
    pub(super) async fn drive(&mut self, now: Instant, found: Option<Resolution>) -> CallResponse {
        let calls = self.calls;
        let mut state = LocalState { now: Some(now), found, ..self.state() };
        loop {
            match self.call.next(&mut state) {
                Next::Run => {
                    tokio::select! {
                        biased;
                        () = calls.tasks.ended() => {
                            if self.has_begun {
                                self.call.cut_off();
                            } else {
                                self.call.give_up(Why::Leaving);
                            }
                        }
                        () = calls.within(self.run_here()) => {}
                    }
                }
                Next::Send { attempt, to, mut outbound } => {
                    // Such a node cannot tell that it is cut off. So it asks a silent owner first, and its calls fail as
                    // not executed, like those of any minority.
                    if calls.majority.as_ref().is_some_and(|majority| majority.has_never_had_lease()) {
                        outbound.idempotent = false;
                    }
                    match calls.enqueue(state.now(), to, outbound, self.duplex.clone()) {
                        Ok((seq, report)) => self.pending = Some(PendingAttempt { attempt, report, to, seq }),
                        Err(proof) => self.call.report(&mut state, attempt, Report::Unsent(proof)),
                    }
                    continue;
                }
                Next::Await => self.await_report().await,
                Next::Wait(until) => {
                    tokio::select! {
                        biased;
                        // First, because the node's timers end with it.
                        () = calls.tasks.ended() => self.call.give_up(Why::Leaving),
                        () = calls.within(calls.clock.wait_until(until)) => {
                            self.call.timeout(calls.clock.now().max(until));
                        }
                    }
                }
                Next::Done(outcome) => return calls.explained(self.response(outcome)),
            }
            state = self.state();
        }
    }

    fn response(&self, outcome: Outcome<Bytes>) -> CallResponse {
        let call = &self.call;
        let is_refused = |body: &Bytes| self.is_refusal.is_some_and(|is_refusal| is_refusal(body));
        let outcome = match outcome {
            Outcome::Ok(body) if call.has_lost_attempt() && is_refused(&body) => Outcome::Unknown(Unknown::Lost),
            other => other,
        };
        CallResponse { outcome, owner: call.owner(), hops: call.hops(), repeats: call.repeats(), fence: call.fence() }
    }

    /// Runs the handler in place, because this node owns the key.
    async fn run_here(&mut self) {
        let calls = self.calls;
        let deadline = self.call.deadline();
        let payload = Arc::clone(self.call.payload());
        let hash = self.call.hash();
        let scope = payload.scope;
        let Some(entry) = calls.services.find(&payload.service, scope) else {
            return self.call.not_run(&mut self.state(), Refusal::NoService);
        };
        let ready = async {
            calls.while_held(self.service, hash, scope).await;
            service::ready(entry).await
        };
        let service = tokio::select! {
            biased;
            service = ready => Some(service),
            () = calls.clock.wait_until(deadline) => None,
        };
        // Checked right before the handler begins, because a layer of the service may have made the call wait.
        let now = calls.clock.now();
        let view = calls.view();
        let routes = view.routes_by_id(self.service);
        let owned = if sabotage::calls_are_misrouted() { Ownership::Mine } else { routes.ownership(hash, scope) };
        let is_held = owned == Ownership::Mine && calls.holds(&view, now, scope, || self.service);
        let refusal = self.call.refusal_here(now, calls.is_confirmed(&view, now) && !is_held, &owned);
        let service = match (refusal, service) {
            (None, Some(Ok(service))) => service,
            (None, Some(Err(error))) => return self.note_result(Err(error)),
            (refusal, _) => return self.call.not_run(&mut self.state(), refusal.unwrap_or(Refusal::Expired)),
        };
        self.call.runs_here(view.fence());
        calls.count_served(entry, ServedCall { scope, key: &payload.key, body: &payload.body });
        let parts = CallParts { key: payload.key.clone(), hash, scope, context: payload.context.clone() };
        let mut request = parts.request(payload.body.clone(), calls.me, now, deadline, view);
        request.duplex = self.duplex.as_ref().map(|duplex| duplex.ends.clone()).unwrap_or_default();
        self.has_begun = true;
        tokio::select! {
            biased;
            result = service::run(entry, service, request) => self.note_result(result),
            () = calls.clock.wait_until(deadline) => self.call.timeout(calls.clock.now().max(deadline)),
        }
    }

    fn note_result(&mut self, result: HandlerResult) {
        match result {
            Ok(body) => self.call.ran(Ok(body)),
            Err(HandlerError::Failed(error)) => self.call.ran(Err(error)),
            Err(HandlerError::NotOwner) => self.call.not_run(&mut self.state(), Refusal::NotOwner),
            Err(HandlerError::Unknown) => self.call.cut_off(),
        }
    }

    /// Waits for the report of the attempt. Its link sends one by the deadline.
    async fn await_report(&mut self) {
        let pending = self.pending.as_mut().expect("a report is awaited only while an attempt is pending");
        let attempt = pending.attempt;
        let report = (&mut pending.report).await.unwrap_or(Report::Lost);
        self.take_pending();
        let calls = self.calls;
        if self.duplex.as_ref().is_some_and(|duplex| duplex.has_begun()) {
            self.call.begun(attempt);
        }
        if let Some((from, record)) = self.call.to_merge(&report) {
            let timeout = self.call.deadline().since(calls.clock.now());
            tokio::select! {
                biased;
                () = calls.tasks.ended() => {}
                () = calls.within(calls.control.catch_up(from, Some(record.0.clone()), timeout)) => {}
            }
        }
        self.call.report(&mut self.state(), attempt, report);
    }

    fn take_pending(&mut self) -> Option<PendingAttempt> {
        let pending = self.pending.take()?;
        if self.duplex.is_some()
            && let Some(link) = self.calls.links.find(pending.to)
        {
            _ = link.duplex.lock().remove(&pending.seq);
        }
        Some(pending)
    }
}

/// Cancels the attempt in flight if the caller drops the call.
impl Drop for Driver<'_> {
    fn drop(&mut self) {
        let Some(PendingAttempt { to, seq, report, .. }) = self.take_pending() else { return };
        // Dropped before the link is locked, because that can wake a task.
        drop(report);
        if let Some(link) = self.calls.links.find(to) {
            link.queue(|link| link.abandon(seq));
            self.calls.connections.close_finished(&link);
        }
    }
}
