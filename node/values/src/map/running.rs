//! Runs the effects and sends the messages of the entities that this node serves.
//!
//! Each step is an ordinary call to the owner of the key. So the outcome of an effect reaches its value even if that has moved meanwhile.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use swimring_membership::codec::{self, Slice};
use swimring_runtime::calls::retries::is_transient;
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_runtime::log_event;
use swimring_runtime::telemetry::metrics;
use tracing::Instrument;

use super::effect::{AttemptInfo, Done, EffectError, EffectLimits, EffectResult, effect_id};
use super::error::refusal;
use super::functions::Functions;
use super::sending::RawMap;
use super::wire::{Action, CopyPolicy, Delivery, EffectStep, InGap, Outcome, Policy, Reply, SERVICE};
use super::{MapError, reply};
use crate::replica::stored::agenda::{Job, JobKind, QueueName};
use crate::replica::stored::entity::split_key;
use crate::replica::stored::outbox::{Address, DELIVERY_VALID_FOR, EffectNumber, Inquiry, StoredEffect, Task};
use crate::store::{Store, caller};

/// Most messages for one method that a node sends at once.
const MESSAGES_AT_ONCE: usize = 256;
/// Most entities whose receipts a node closes at once, and most senders that it asks for each.
const RECEIPT_JOBS_AT_ONCE: usize = 64;
const INQUIRIES_MAX: usize = 64;
/// How long a job that has failed still counts towards its limit. So a service that is down gets few attempts, however many effects wait.
const HELD_AFTER_ERROR: Duration = Duration::from_secs(1);
/// How long a node tries to store an outcome. If it gives up, the effect runs again.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
/// What the step that stores an outcome has besides the argument, in bytes.
const STEP_BYTES_MAX: usize = 1_024;
/// The longest sleep while there are jobs, because the hybrid logical clock may step forward.
const SLEEP_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Runner {
    pub(crate) store: Store,
    pub(crate) calls: Arc<Calls>,
    pub(crate) functions: Functions,
}

/// An entity, and how its map is kept.
#[derive(Copy, Clone)]
pub(super) struct Target<'a> {
    pub(super) address: Address<'a>,
    pub(super) policy: Policy,
}

impl<'a> Target<'a> {
    /// For the steps that keep the expiry and the copies that the entity has.
    pub(super) fn at(address: Address<'a>, copies: u8) -> Self {
        Self { address, policy: Policy { copies: CopyPolicy::before(copies), ..Policy::DEFAULT } }
    }

    /// Sends a step until it has a reply, or the time is up.
    pub(super) async fn send(
        self,
        calls: &Arc<Calls>,
        step: EffectStep<'_>,
        timeout: Duration,
    ) -> Result<Bytes, MapError> {
        let deadline = calls.clock.now() + timeout;
        let body = self.policy.encode_operation(self.address.map, Action::Effect(step));
        let attempt = || {
            let timeout = deadline.since(calls.clock.now()).min(CALL_TIMEOUT);
            CallOptions::new(SERVICE, self.address.key.0.to_vec(), body.clone(), timeout).idempotent(true)
        };
        Ok(calls.call_with_retries(RawMap::retries(deadline), attempt, is_transient).await.into_result()?)
    }
}

/// A job has not had its intended result. If it was an attempt, its effect has the reason.
struct Unsuccessful;

impl Runner {
    /// Starts each job when it is due, until the node ends.
    pub(crate) async fn run(self: Arc<Self>) {
        let limit_of = |queue: &QueueName| self.limit_of(queue);
        loop {
            let now = self.calls.clock.now();
            let (runner, sooner) = caller();
            let mut jobs = Vec::new();
            let next = self.store.change(|replica| {
                jobs.extend(std::iter::from_fn(|| replica.stored.poll_job(now, &limit_of)));
                replica.stored.await_job(now, &limit_of, runner)
            });
            for job in jobs {
                self.calls.spawn(Box::pin(Arc::clone(&self).run_job(job)));
            }
            tokio::select! {
                biased;
                _ = sooner => {}
                () = self.calls.clock.wait_for(next.map(|left| now + left.min(SLEEP_MAX))) => {}
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    fn limit_of(&self, queue: &QueueName) -> usize {
        match queue.kind {
            // Without its handler, an effect waits for an owner that runs another build.
            JobKind::Handler => self.functions.effects.get(&*queue.effect).map_or(0, |handler| handler.limits.at_once),
            JobKind::Method => MESSAGES_AT_ONCE,
            JobKind::Receipts => RECEIPT_JOBS_AT_ONCE,
        }
    }

    async fn run_job(self: Arc<Self>, job: Job) {
        let clock = &self.calls.clock;
        let (map, key) = split_key(&job.stored_key).expect("only entities have an outbox");
        let entity = Target::at(Address { map, key: Slice(key) }, job.copies);
        let ended = match job.queue.kind {
            JobKind::Receipts => self.close_receipts(&job, entity).await,
            JobKind::Handler | JobKind::Method => self.attempt(&job, entity).await,
        };
        if ended.is_err() {
            clock.wait_until(clock.now() + HELD_AFTER_ERROR).await;
        }
        self.store.change(|replica| replica.stored.end_job(clock.now(), &job));
    }

    async fn attempt(&self, job: &Job, entity: Target<'_>) -> Result<(), Unsuccessful> {
        let handler = self.functions.effects.get(&*job.queue.effect).filter(|_| job.queue.kind == JobKind::Handler);
        // Only a handler must not run twice at once.
        let lease = handler.map_or(2 * CALL_TIMEOUT, |handler| handler.limits.timeout.saturating_add(FINISH_TIMEOUT));
        let lease_ns = u64::try_from(lease.as_nanos()).unwrap_or(u64::MAX);
        let begin =
            EffectStep::Begin { number: job.number(), attempts: job.attempts, process: self.calls.me, lease_ns };
        let begun = entity.send(&self.calls, begin, CALL_TIMEOUT).await.map_err(|_| Unsuccessful)?;
        let Ok(Reply::Begun(time, effect)) = reply(&begun) else { return Err(Unsuccessful) };
        let result = match effect.task {
            Task::Handler => self.run_handler(entity, &effect, time).await,
            Task::Message { to, policy } => self.deliver(entity, &effect, time, to, policy).await,
            Task::Then(method) => return self.finish(entity, &effect, Outcome::Then(method, effect.argument)).await,
        };
        let outcome = match &result {
            Ok(Done(None)) => Outcome::Done,
            Ok(Done(Some(call))) => Outcome::Then(call.method, Slice(&call.argument)),
            Err(EffectError { reason, is_final: false }) => Outcome::Error(reason),
            Err(EffectError { reason, is_final: true }) => Outcome::Failure(reason),
        };
        self.finish(entity, &effect, outcome).await?;
        result.map(drop).map_err(|_| Unsuccessful)
    }

    async fn run_handler(&self, entity: Target<'_>, effect: &StoredEffect<'_>, time: u64) -> EffectResult {
        let handler = self.functions.effects.get(effect.name).ok_or("this node has no such effect")?;
        let EffectLimits { timeout, give_up_after, .. } = handler.limits;
        let key = entity.address.key.0;
        let id = effect_id(self.calls.hash(key), effect.number);
        let span = tracing::info_span!("effect", otel.name = effect.name, id, attempt = effect.attempts);
        let info = AttemptInfo { id, key: Bytes::copy_from_slice(key), number: effect.attempts };
        let running = AssertUnwindSafe(async { (handler.run)(info, effect.argument.0).await }).catch_unwind();
        let result = match tokio::time::timeout(timeout, running.instrument(span)).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err("the handler has panicked".into()),
            Err(_) => Err(format_args!("the handler has taken longer than {timeout:?}").into()),
        };
        let is_old = Duration::from_nanos(time.saturating_sub(effect.since)) >= give_up_after;
        result.map_err(|error| EffectError { is_final: error.is_final || is_old, ..error })
    }

    /// Only the receiver can make a message fail permanently, because only it knows that the message has had no effect.
    async fn deliver(
        &self,
        sender: Target<'_>,
        effect: &StoredEffect<'_>,
        time: u64,
        to: Address<'_>,
        policy: Slice<'_>,
    ) -> EffectResult {
        let receiver = Target { address: to, policy: codec::decode_long(policy.0)? };
        let delivery = Delivery {
            from: sender.address,
            number: effect.number,
            valid_until: time + DELIVERY_VALID_FOR,
            method: effect.name,
            argument: effect.argument,
        };
        let body = receiver.send(&self.calls, EffectStep::Deliver(delivery), CALL_TIMEOUT).await?;
        match reply(&body)? {
            Reply::Done => Ok(Done(None)),
            Reply::Rejected(reason) => Err(EffectError { reason: reason.into(), is_final: true }),
            Reply::NotNow(reason) => Err(reason.into()),
            other => Err(refusal(other).into()),
        }
    }

    async fn finish(
        &self,
        entity: Target<'_>,
        effect: &StoredEffect<'_>,
        outcome: Outcome<'_>,
    ) -> Result<(), Unsuccessful> {
        let store = async |outcome| {
            let finish = EffectStep::Finish { number: effect.number, attempts: effect.attempts, outcome };
            entity.send(&self.calls, finish, FINISH_TIMEOUT).await
        };
        let outcome = match outcome {
            Outcome::Then(_, argument) if argument.0.len() + STEP_BYTES_MAX > self.calls.body_bytes_max => {
                Outcome::Unstored
            }
            _ => outcome,
        };
        let mut body = store(outcome).await;
        if matches!(outcome, Outcome::Then(..)) && body.as_ref().is_ok_and(|body| reply(body) == Ok(Reply::Full)) {
            // Otherwise the handler would run again and again.
            body = store(Outcome::Unstored).await;
        }
        let stored = body.as_deref().map_err(Clone::clone).and_then(reply);
        let has_failed = matches!(outcome, Outcome::Failure(_)) || stored == Ok(Reply::FailedForGood);
        let name = match outcome {
            _ if has_failed => "failed",
            Outcome::Error(_) => "error",
            _ => "done",
        };
        metrics::effect_attempt(effect.name, name);
        if has_failed {
            // The reason may quote a value, so only the admin endpoint shows it.
            let id = effect_id(self.calls.hash(entity.address.key.0), effect.number);
            let map = entity.address.map;
            log_event!(
                self.calls.log,
                WARN,
                event = "effect_failed",
                effect = effect.name,
                map,
                id,
                "an effect has failed permanently"
            );
            self.store.note_failed_effect(effect.name);
        }
        match stored {
            Ok(Reply::Full | Reply::Failed(_)) | Err(_) => Err(Unsuccessful),
            Ok(_) => Ok(()),
        }
    }

    /// Asks the senders of messages whether they may still repeat them.
    async fn close_receipts(&self, job: &Job, entity: Target<'_>) -> Result<(), Unsuccessful> {
        let now = self.calls.clock.now();
        let due = self.store.with(|replica| {
            let (outbox, time) = replica.stored.outbox_for(now, job);
            let due = outbox.due_receipts(time).take(INQUIRIES_MAX);
            crate::encode(&due.map(|receipt| (receipt.from, receipt.number)).collect::<Vec<_>>())
        });
        let due = due.ok_or(Unsuccessful)?;
        let due: Vec<(Address<'_>, EffectNumber)> = codec::decode_long(&due).map_err(|_| Unsuccessful)?;
        let inquiries = join_all(due.into_iter().map(|(from, number)| self.inquire(from, number))).await;
        let body = entity.send(&self.calls, EffectStep::NoteInquiries(inquiries), CALL_TIMEOUT).await;
        if body.is_ok_and(|body| reply(&body) == Ok(Reply::Done)) { Ok(()) } else { Err(Unsuccessful) }
    }

    async fn inquire<'a>(&self, from: Address<'a>, number: EffectNumber) -> Inquiry<'a> {
        // A sender that is missing may return with the message.
        let sender = Target { address: from, policy: Policy { in_gap: InGap::Refuse, ..Policy::DEFAULT } };
        let body = sender.send(&self.calls, EffectStep::Inquire(number), CALL_TIMEOUT).await.unwrap_or_default();
        let dropped_at = if let Ok(Reply::Dropped(time)) = reply(&body) { Some(time) } else { None };
        Inquiry { from, number, dropped_at }
    }
}
