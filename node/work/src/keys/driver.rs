//! The task that starts and aborts the tasks of keys, carries questions to other members, and reports failures.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use swimring_forwarder::wire::Scope;
use swimring_membership::{Instant, NodeId, codec};
use swimring_proto::member_report::TroubleKind;
use swimring_ring::KeyHash;
use swimring_runtime::calls::CallOptions;
use swimring_runtime::host::Host;
use swimring_runtime::telemetry::metrics::{LIVE_FAILURES, LIVE_TASKS};
use swimring_runtime::{failures, log_event};
use tokio::task::{self, AbortHandle, JoinError, JoinSet};

use super::{Failures, KeyInbox, KeyOwner, KeyRunner};
use crate::Work;
use crate::driver::QUESTION_TIMEOUT;
use crate::handover::keys::{Abort, Action, Ended, Question, TaskId, TaskKey};
use crate::invocations::{Invocation, Verdict};

/// How often the driver sets its gauges, and logs a failure at most.
const REPORTED_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Driver {
    owner: Arc<KeyOwner>,
    host: Host,
    work: Arc<Work>,
    runner: KeyRunner,
    /// Dropping it aborts all tasks.
    spawned: JoinSet<Result<(), String>>,
    ids: BTreeMap<task::Id, TaskId>,
    tasks: BTreeMap<TaskId, Spawned>,
    announced_fence: u64,
    report_at: Instant,
    log_at: Instant,
}

struct Spawned {
    handle: AbortHandle,
    key_hash: KeyHash,
    aborted: Option<Abort>,
}

impl Driver {
    pub(super) fn new(owner: Arc<KeyOwner>, host: Host, work: Arc<Work>, runner: KeyRunner) -> Self {
        Self {
            owner,
            host,
            work,
            runner,
            spawned: JoinSet::new(),
            ids: BTreeMap::new(),
            tasks: BTreeMap::new(),
            announced_fence: 0,
            report_at: Instant::ORIGIN,
            log_at: Instant::ORIGIN,
        }
    }

    /// Runs until the node has no time left for its tasks.
    pub(super) async fn run(mut self) {
        let host = self.host.clone();
        let work = Arc::clone(&self.work);
        loop {
            let view = host.view();
            let timeout = self.advance();
            tokio::select! {
                biased;
                () = work.cut_off.cancelled() => return,
                Some(ended) = self.spawned.join_next_with_id() => self.on_ended(ended),
                () = self.owner.changed.notified() => task::coop::consume_budget().await,
                () = host.clock().wait_until(timeout) => {}
                Some(_) = host.wait_for(|newest| !std::ptr::eq(newest, &*view)) => {}
            }
        }
    }

    /// Returns when it has to be called again.
    fn advance(&mut self) -> Instant {
        let advanced = self.owner.with(|now, state| {
            if let Some(majority) = &self.host.calls().majority
                && state.tasks.follow_majority(now, majority.confirmed_at())
            {
                self.host.calls().confirm_majority();
            }
            state.tasks.advance(now, self.host.clock().time_of_day());
            let actions: Vec<Action> = std::iter::from_fn(|| state.tasks.poll_action(now)).collect();
            (now, actions, state.tasks.poll_timeout())
        });
        let (now, actions, timeout) = advanced.expect("only the driver ends the state");
        for action in actions {
            match action {
                Action::Start { task, key, term } => self.start(task, key, term),
                Action::Abort(task, why) => self.abort(task, why),
                Action::Ask { peer, question } => self.ask(peer, question),
            }
        }
        if self.report_at <= now {
            self.report_at = now + REPORTED_EVERY;
            self.set_gauges();
        }
        let lease_ends = Some(self.host.calls().lease_until()).filter(|until| now < *until);
        timeout.into_iter().chain(lease_ends).fold(self.report_at, Instant::min)
    }

    fn start(&mut self, task: TaskId, key: TaskKey, term: u64) {
        let calls = Arc::clone(self.host.calls());
        if std::mem::replace(&mut self.announced_fence, task.fence) != task.fence {
            calls.announce_fence(task.fence);
        }
        let mut running = (self.runner)(KeyInbox { owner: Arc::clone(&self.owner), task, key: key.bytes });
        // After a pause, the task takes no further step.
        let guarded = poll_fn(move |context| {
            if calls.lease_term() == Some(term) {
                running.as_mut().poll(context)
            } else {
                Poll::Ready(Err(Abort::LeaseLost.to_string()))
            }
        });
        let handle = self.spawned.spawn(guarded);
        self.ids.insert(handle.id(), task);
        self.tasks.insert(task, Spawned { handle, key_hash: key.hash, aborted: None });
    }

    fn abort(&mut self, task: TaskId, why: Abort) {
        if let Some(spawned) = self.tasks.get_mut(&task) {
            spawned.aborted = Some(why);
            spawned.handle.abort();
        }
    }

    fn on_ended(&mut self, ended: Result<(task::Id, Result<(), String>), JoinError>) {
        let id = ended.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
        let task = self.ids.remove(&id).expect("the driver has started it");
        let spawned = self.tasks.remove(&task).expect("the driver has started it");
        let failure = match ended {
            Ok((_, result)) => result.err(),
            Err(error) => Some(spawned.aborted.map_or_else(|| failures::of_task(error), |why| why.to_string())),
        };
        let failure = failure.as_deref().map(failures::shortened);
        match self.owner.with(|now, state| state.tasks.handle_ended(now, task)) {
            Some(Ended::Loading(invocations)) => self.on_failed_load(invocations, failure.as_deref()),
            Some(Ended::Loaded) if failure.is_some() => self.work.note_unsaved_task(&self.host),
            _ => {}
        }
        if let Some(problem) = failure {
            self.note_failure(spawned.key_hash, problem);
        }
    }

    fn on_failed_load(&self, invocations: Vec<Invocation>, failure: Option<&str>) {
        if let Some(why) = failure {
            self.work.troubles.note(self.host.clock().now(), self.owner.name, TroubleKind::FailedLoad, why);
        }
        for invocation in invocations {
            invocation
                .refuse(Verdict::NotStarted(failure.unwrap_or("it has ended without asking for a command").into()));
        }
    }

    fn note_failure(&mut self, key_hash: KeyHash, problem: String) {
        let live = self.owner.name;
        metrics::counter!(LIVE_FAILURES, "live" => live).increment(1);
        let now = self.host.clock().now();
        if self.log_at <= now {
            self.log_at = now + REPORTED_EVERY;
            log_event!(
                self.host.log(),
                WARN,
                event = "task_failed",
                live,
                ?key_hash,
                problem,
                "the task of a key has failed"
            );
        } else {
            tracing::debug!(live, ?key_hash, problem, "the task of a key has failed");
        }
        self.owner.with(|now, state| {
            let earlier = state.failures.as_ref().map_or(0, |failures| failures.count);
            state.failures = Some(Failures { count: earlier + 1, last_at: now, last: problem });
        });
    }

    fn ask(&self, peer: NodeId, question: Question) {
        let mut body = Vec::new();
        codec::encode(&question, &mut body);
        let options = CallOptions::new(self.owner.handover_name(), self.owner.name, body, QUESTION_TIMEOUT);
        let calls = Arc::clone(self.host.calls());
        let owner = Arc::clone(&self.owner);
        self.host.calls().spawn(async move {
            let response = calls.call_boxed(options.at(peer, Scope::Members)).await;
            let answer = response.into_result().ok().and_then(|body| codec::decode_long(&body).ok()?);
            owner.with(|now, state| state.tasks.handle_answer(now, peer, &question, answer));
            owner.changed.notify_one();
        });
    }

    fn set_gauges(&self) {
        let Some(report) = self.owner.report() else { return };
        let counts = [
            ("waiting", report.waiting),
            ("loading", report.loading),
            ("running", report.running - report.stuck),
            ("stuck", report.stuck),
            ("stopping", report.stopping),
            ("overdue", report.overdue),
        ];
        for (state, count) in counts {
            metrics::gauge!(LIVE_TASKS, "live" => report.name.clone(), "state" => state).set(count as f64);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        *self.owner.state.lock() = None;
        if !self.tasks.is_empty() {
            let live = self.owner.name;
            let tasks = self.tasks.len();
            log_event!(
                self.host.log(),
                WARN,
                live,
                tasks,
                "the node ends before these tasks have saved: `leave` needs a longer grace period"
            );
        }
    }
}
