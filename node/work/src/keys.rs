//! Runs the tasks of the keys that this node owns. [`KeyTasks`] decides which, and when.

use std::future::{poll_fn, ready};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use swimring_membership::{Instant, OfferId, codec};
use swimring_proto::member_report::LiveReport;
use swimring_runtime::host::Host;
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use tokio::sync::Notify;
use tokio::task::coop::cooperative;

use self::driver::Driver;
use super::invocations::{Invocation, Verdict};
use super::troubles::SHOWN_FOR;
use crate::Work;
use crate::handover::keys::{Delivery, KeyTasks, Question, TaskId, TaskKey, TaskLimits};
use crate::handover::mailbox::{ActorId, Mailbox, Next};

mod driver;

/// Makes the task of a key. The error says why it has failed.
pub type KeyRunner = Arc<dyn Fn(KeyInbox) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// One node's tasks of one name.
pub struct KeyOwner {
    name: &'static str,
    service: OfferId,
    limits: TaskLimits,
    /// `None` unless the node runs. The node holds its services, and these hold this.
    state: Lock<Option<State>>,
    /// Wakes the driver.
    changed: Notify,
}

struct State {
    host: Host,
    tasks: KeyTasks<Invocation>,
    failures: Option<Failures>,
}

struct Failures {
    count: u64,
    last_at: Instant,
    last: String,
}

/// The invocations of one key's task.
#[derive(Clone)]
pub struct KeyInbox {
    owner: Arc<KeyOwner>,
    pub task: TaskId,
    pub key: Bytes,
}

impl KeyOwner {
    /// The members that list `service` share the keys.
    pub fn new(name: &'static str, service: &str, limits: TaskLimits) -> Arc<Self> {
        Arc::new(Self { name, service: OfferId::of(service), limits, state: Lock::new(None), changed: Notify::new() })
    }

    pub fn start(self: &Arc<Self>, host: &Host, work: &Arc<Work>, runner: KeyRunner) {
        let tasks = KeyTasks::new(self.service, self.limits, host.view());
        *self.state.lock() = Some(State { host: host.clone(), tasks, failures: None });
        work.live.lock().push(Arc::clone(self));
        host.calls().spawn(Driver::new(Arc::clone(self), host.clone(), Arc::clone(work), runner).run());
    }

    /// Gives access to the state once it has followed the present view.
    fn with<T>(&self, change: impl FnOnce(Instant, &mut State) -> T) -> Option<T> {
        let mut state = self.state.lock();
        let state = state.as_mut()?;
        let now = state.host.clock().now();
        let liveness = crate::liveness(&state.host, now);
        if state.tasks.follow(now, &state.host.calls().peek_view(), liveness) {
            self.changed.notify_one();
        }
        state.failures.take_if(|failures| failures.last_at + SHOWN_FOR <= now);
        Some(change(now, state))
    }

    pub fn deliver(&self, invocation: Invocation) -> Result<(), Verdict> {
        let delivery = self.with(|now, state| state.tasks.deliver(now, &state.task_key(&invocation.key), invocation));
        match delivery.unwrap_or(Delivery::NotOwner) {
            Delivery::Delivered(Some(waker)) => waker.wake(),
            Delivery::Delivered(None) => {}
            Delivery::Queued => self.changed.notify_one(),
            Delivery::NotOwner => return Err(Verdict::Moved),
            Delivery::NoSuccessor => return Err(Verdict::NotStarted("the last member that runs it is leaving".into())),
            Delivery::Refused(overload) => return Err(overload.into()),
            Delivery::TooManyTasks => return Err(Verdict::TooManyTasks),
        }
        Ok(())
    }

    pub fn blockers(&self, key: &Bytes) -> Vec<ActorId> {
        self.with(|_, state| state.tasks.blockers(&state.task_key(key)).to_vec()).unwrap_or_default()
    }

    /// Keeps the task of a key from counting as idle, until this is dropped.
    pub async fn keep_in_use(&self, key: &Bytes) {
        loop {
            self.with(|now, state| state.tasks.note_use(now, &state.task_key(key)));
            tokio::time::sleep(self.limits.idle_after / 4).await;
        }
    }

    /// The name of [`handover_service`](Self::handover_service).
    pub fn handover_name(&self) -> String {
        format!("swimring.live.{:08x}", self.service.to_u32())
    }

    /// The service that answers members that want to start tasks.
    pub fn handover_service(self: &Arc<Self>) -> Entry {
        let owner = Arc::clone(self);
        Entry::new(handler(move |request: Request| ready(owner.answer(&request.body)))).everywhere().uncounted()
    }

    fn answer(&self, question: &[u8]) -> Result<Bytes, ServiceError> {
        let question: Question = codec::decode_long(question).map_err(ServiceError::new)?;
        let answer = self.with(|_, state| state.tasks.handle_question(&question)).flatten();
        let mut body = Vec::new();
        codec::encode(&answer, &mut body);
        Ok(body.into())
    }

    /// Whether members of an earlier release need this node's vote until their actors have saved.
    pub(super) fn await_unannounced_saves(&self) -> bool {
        let is_needed =
            self.with(|_, state| state.host.calls().majority.is_some() && state.tasks.await_unannounced_saves());
        self.changed.notify_one();
        is_needed == Some(true)
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        self.with(|_, state| state.tasks.is_withdrawn()).unwrap_or(true)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.with(|_, state| state.tasks.is_empty()).unwrap_or(true)
    }

    pub(super) fn has_successor(&self) -> bool {
        self.with(|_, state| state.tasks.has_successor()) == Some(true)
    }

    pub(super) fn withdraw(&self) {
        self.with(|now, state| state.tasks.withdraw(now));
        self.changed.notify_one();
    }

    pub(super) fn report(&self) -> Option<LiveReport> {
        self.with(|now, state| LiveReport {
            failed: state.failures.as_ref().map_or(0, |failures| failures.count),
            last_failure: state.failures.as_ref().map(|failures| failures.last.clone()),
            ..state.tasks.report(now, self.name)
        })
    }
}

impl State {
    fn task_key(&self, key: &Bytes) -> TaskKey {
        TaskKey::new(self.host.hash(key), key.clone())
    }
}

impl KeyInbox {
    /// The task asks for its first invocation.
    pub async fn note_loaded(&self) {
        self.owner.with(|now, state| state.tasks.handle_loaded(now, self.task));
        self.owner.changed.notify_one();
        // tokio runs a woken task on the same thread. The driver must not wait there behind a command that blocks.
        tokio::task::yield_now().await;
    }

    pub fn with_mailbox(&self, change: impl FnOnce(&mut Mailbox<Invocation>)) {
        let Some(state) = &mut *self.owner.state.lock() else { return };
        if let Some(mailbox) = state.tasks.mailbox(self.task) {
            change(mailbox);
        }
        if state.tasks.lacks_turns() {
            self.owner.changed.notify_one();
        }
    }

    /// `None`: the task has to save and end.
    pub async fn next(&self) -> Option<Next<Invocation>> {
        cooperative(poll_fn(|context| match &mut *self.owner.state.lock() {
            Some(state) => state.tasks.poll_invocation(state.host.clock().now(), self.task, context.waker()),
            // The node has ended, and is about to drop the task.
            None => std::task::Poll::Pending,
        }))
        .await
    }
}
