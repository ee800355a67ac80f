//! Sends the operations of a map to the owners of their keys, and repeats calls of methods so that each takes effect once.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::{NotExecuted, Outcome, Unknown, Why};
use swimring_membership::codec::{self, Slice};
use swimring_membership::{Backoff, Instant};
use swimring_proto::view::View;
use swimring_runtime::calls::retries::{Retries, is_transient};
use swimring_runtime::calls::{CallOptions, CallResponse};
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_runtime::lock::Lock;
use swimring_runtime::telemetry::metrics;
use swimring_runtime::telemetry::trace::MethodSpan;
use swimring_runtime::typed::CallError;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::upgrade::EarlierMembers;
use super::wire::{Action, Failure, Policy, Reply, SERVICE};
use super::{Encoding, MapError};
use crate::node::Values;
use crate::replica::stored::entity::CallId;

/// How many sets of slots a node has. Keys that share one share its limit.
const SLOT_SETS: usize = 4_096;
/// The pauses before a call is sent again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(4), Duration::from_millis(250));

/// What the maps of one node share.
#[derive(Default)]
pub(crate) struct Sending {
    /// The version of the last view in which all members understood entities, plus 1.
    upgraded_view: AtomicU64,
    earlier: Lock<EarlierMembers>,
    calls_so_far: AtomicU64,
    slots: OnceLock<Box<[Slots]>>,
}

/// Notes the members of 0.1.1 or earlier in every view, because they may be gone from it at the next write.
pub(crate) async fn follow_releases(values: Values) {
    let observe = |view: &View| {
        values.sending().earlier.lock().observe(values.calls().clock.now(), view);
        false
    };
    values.host().wait_for(observe).await;
}

/// The 64 slots for the calls to a key. See [`CallId`].
struct Slots {
    free: Semaphore,
    /// A bit for each slot in use.
    used: AtomicU64,
}

struct Slot<'a> {
    of: &'a Slots,
    number: u8,
    _permit: SemaphorePermit<'a>,
}

impl Slots {
    fn new() -> Self {
        Self { free: Semaphore::new(u64::BITS as usize), used: AtomicU64::new(0) }
    }

    /// Takes the lowest free slot, so that entities remember few calls.
    fn take<'a>(&'a self, permit: SemaphorePermit<'a>) -> Slot<'a> {
        let (Ok(used) | Err(used)) =
            self.used.fetch_update(Ordering::AcqRel, Ordering::Acquire, |used| Some(used | (used + 1)));
        Slot { of: self, number: used.trailing_ones() as u8, _permit: permit }
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.of.used.fetch_and(!(1 << self.number), Ordering::AcqRel);
    }
}

/// A [`Map`](super::Map) without its types.
#[derive(Clone)]
pub(super) struct RawMap {
    pub(super) values: Values,
    shared: Arc<Sending>,
    pub(super) name: Cow<'static, str>,
    pub(super) policy: Policy,
    pub(super) timeout: Duration,
    pub(super) encoding: Encoding,
}

impl RawMap {
    pub(super) fn new(values: Values, name: Cow<'static, str>) -> Self {
        let shared = Arc::clone(values.sending());
        Self { values, shared, name, policy: Policy::DEFAULT, timeout: CALL_TIMEOUT, encoding: Encoding::Named }
    }

    /// Checks that all members understand entities.
    pub(super) async fn require_entities(&self) -> Result<(), MapError> {
        if self.shared.upgraded_view.load(Ordering::Relaxed) == self.values.calls().view_version() + 1 {
            return Ok(());
        }
        // A node that has not joined knows only itself.
        let joined = self.until(self.deadline(), Why::NoOwner, self.values.host().wait_for(View::has_joined));
        let view = Box::pin(joined).await?.ok_or_else(|| not_executed(Why::Leaving))?;
        if let Some(earlier) = self.shared.earlier.lock().observe(self.values.calls().clock.now(), &view) {
            return Err(MapError::EarlierRelease(earlier.to_string()));
        }
        self.shared.upgraded_view.store(view.version() + 1, Ordering::Relaxed);
        Ok(())
    }

    /// How to write a value now.
    pub(super) async fn encoding(&self) -> Result<Encoding, MapError> {
        match self.require_entities().await {
            Err(MapError::EarlierRelease(_)) => Ok(Encoding::Positional),
            checked => checked.map(|()| self.encoding),
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.values.calls().clock.now() + self.timeout
    }

    /// Waits for `future` on any runtime. At the deadline, fails for the reason `why`.
    async fn until<F: Future>(&self, deadline: Instant, why: Why, future: F) -> Result<F::Output, MapError> {
        let calls = self.values.calls();
        tokio::select! {
            biased;
            done = future => Ok(done),
            () = calls.ending().cancelled_owned() => Err(not_executed(Why::Leaving)),
            () = calls.within(calls.clock.wait_until(deadline)) => Err(self.explained(why)),
        }
    }

    /// The error for this reason. It also says why this node is not ready, if that is the cause.
    pub(super) fn explained(&self, why: Why) -> MapError {
        MapError::Call(self.values.calls().explain(NotExecuted::because(why)).into())
    }

    pub(super) fn retries(deadline: Instant) -> Retries {
        Retries::new(BACKOFF, deadline)
    }

    pub(super) fn options(&self, key: &[u8], action: Action<'_>) -> CallOptions {
        let idempotent = action.is_repeatable();
        let is_refusal = action.is_repeatable_write().then_some(is_refusal as fn(&[u8]) -> bool);
        let operation = self.policy.encode_operation(&self.name, action);
        CallOptions { idempotent, is_refusal, ..CallOptions::new(SERVICE, key.to_vec(), operation, self.timeout) }
    }

    pub(super) async fn send(&self, key: &[u8], action: Action<'_>) -> Result<Bytes, MapError> {
        let response =
            self.values.calls().call_across_failover(action.is_read(), || self.options(key, action.clone())).await;
        Ok(response.into_result()?)
    }

    /// Calls a method, and again under the same id until it has an answer or its deadline has passed.
    pub(super) async fn call_once(&self, key: &[u8], method: &'static str, argument: &[u8]) -> Result<Bytes, MapError> {
        let calls = self.values.calls();
        let begun = calls.clock.now();
        let deadline = begun + self.timeout;
        self.require_entities().await?;
        let hash = calls.hash(key);
        let slots = self.shared.slots.get_or_init(|| std::iter::repeat_with(Slots::new).take(SLOT_SETS).collect());
        let slots = &slots[hash.0 as usize % SLOT_SETS];
        let slot = slots.take(match slots.free.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                Box::pin(self.until(deadline, Why::Deadline, slots.free.acquire())).await?.expect("it is never closed")
            }
        });
        let number = self.shared.calls_so_far.fetch_add(1, Ordering::Relaxed);
        let id = CallId { process: calls.me.life, slot: slot.number, number };
        let span = MethodSpan::begin(&self.name, method);
        let attempt = || {
            let mut options = self.options(key, Action::Call(method, Slice(argument), id));
            options.payload.context = span.context();
            options.hash = Some(hash);
            options.timeout = deadline.since(calls.clock.now());
            options
        };
        let mut unknown = None;
        let is_retried = |response: &CallResponse| {
            if let Outcome::Unknown(why) = response.outcome {
                unknown = Some(why);
            }
            is_transient(response)
        };
        let response = calls.call_with_retries(Self::retries(deadline), attempt, is_retried).await;
        metrics::method_took(method, calls.clock.now().since(begun));
        Ok(result_of_write(response, unknown)?)
    }
}

/// The result of a write that may have been repeated. `unknown`: why an earlier response had no outcome.
///
/// A refusal of the last attempt says nothing about earlier ones, and an owner that lacks the value cannot recall them.
fn result_of_write(response: CallResponse, unknown: Option<Unknown>) -> Result<Bytes, CallError> {
    let body = response.into_result().map_err(|error| unknown.map_or(error, Into::into))?;
    match unknown {
        Some(why) if is_refusal(&body) => Err(why.into()),
        _ => Ok(body),
    }
}

/// Whether an owner says that it has not run a write, for a reason that need not have held at an earlier attempt.
fn is_refusal(answer: &[u8]) -> bool {
    matches!(
        codec::decode_long(answer),
        Ok(Reply::Full
            | Reply::TooFewCopies
            | Reply::Failed(Failure::MayBeMissing | Failure::Busy | Failure::NoValue | Failure::TooManyEffects))
    )
}

pub(super) fn not_executed(why: Why) -> MapError {
    MapError::Call(NotExecuted::because(why).into())
}
