//! The task that drives the [`Worker`]s of a node: it starts and stops the tasks of shards, carries questions to other members, and
//! keeps the node's record in step with its offers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swimring_forwarder::wire::Scope;
use swimring_membership::{Instant, NodeId, OfferId, WorkOffer, codec};
use swimring_proto::member_report::WorkReport;
use swimring_proto::view::View;
use swimring_runtime::calls::CallOptions;
use swimring_runtime::host::Host;
use swimring_runtime::{failures, log_event};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::DropGuard;
use tokio_util::task::AbortOnDropHandle;

use super::{Assignment, InvalidWork, Offer, Runner, Work, WorkSettings};
use crate::handover::{Answer, Command, Liveness, Progress, Question, SERVICE, Worker};

/// How long a member may take to answer, before it is asked again.
pub(super) const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the driver checks whether the liveness lease is back. No view announces that.
const LEASE_CHECK_EVERY: Duration = Duration::from_millis(100);

pub(crate) enum Input {
    Offer { settings: WorkSettings, runner: Runner, offer: Offer, reply: oneshot::Sender<Result<(), InvalidWork>> },
    Withdraw(OfferId),
    Question(Question, oneshot::Sender<Answer>),
    Answer { peer: NodeId, question: Question, answer: Option<Answer> },
    Ended { work: OfferId, shard: u32, result: Result<(), String> },
    Report(oneshot::Sender<Vec<WorkReport>>),
}

/// One kind of work that the node offers.
struct Offered {
    settings: WorkSettings,
    runner: Runner,
    _is_withdrawn_on_drop: DropGuard,
    worker: Worker,
    /// The shards whose tasks have not ended.
    assignments: BTreeMap<u32, Assignment>,
}

pub(crate) struct Driver {
    context: Context,
    offered: BTreeMap<OfferId, Offered>,
    /// What the node's record says.
    published: Vec<WorkOffer>,
}

/// What the commands of all workers need.
struct Context {
    host: Host,
    work: Work,
    /// What the workers have last been told.
    liveness: Liveness,
}

impl Driver {
    pub(crate) fn new(host: Host, work: Work) -> Self {
        Self {
            context: Context { host, work, liveness: Liveness::default() },
            offered: BTreeMap::new(),
            published: Vec::new(),
        }
    }

    /// Runs until the node leaves and all its tasks have ended.
    pub(crate) async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        let host = self.context.host.clone();
        let work = self.context.work.clone();
        let _finished = work.finished.clone().drop_guard();
        let mut input = None;
        loop {
            let now = host.clock().now();
            let view = self.follow(now);
            if let Some(input) = input.take() {
                self.handle(now, input, &view);
            }
            // Thousands of tasks may end at once, and following the view takes time in proportion to the members.
            while let Ok(input) = inputs.try_recv() {
                self.handle(now, input, &view);
            }
            for offered in self.offered.values_mut() {
                offered.carry_out_commands(&self.context);
            }
            self.publish_offers().await;
            let is_idle = self.offered.is_empty();
            tokio::select! {
                biased;
                received = inputs.recv() => input = received,
                () = work.leaving.cancelled(), if is_idle => return,
                () = host.clock().wait_for(self.next_timeout()), if !is_idle => {}
                changed = host.wait_for(|newest| !std::ptr::eq(newest, &*view)), if !is_idle => {
                    if changed.is_none() {
                        return;
                    }
                }
            }
        }
    }

    /// Tells the workers the state of the node, and returns its view.
    fn follow(&mut self, now: Instant) -> Arc<View> {
        let host = &self.context.host;
        let liveness = crate::liveness(host, now);
        let view = host.view();
        self.context.liveness = liveness;
        for offered in self.offered.values_mut() {
            if let Some(majority) = &host.calls().majority {
                offered.worker.note_majority(majority.confirmed_at());
            }
            offered.worker.follow(now, host.clock().time_of_day(), &view, liveness);
            if offered.worker.awaits_majority(now) {
                host.calls().confirm_majority();
            }
        }
        view
    }

    fn next_timeout(&self) -> Option<Instant> {
        let host = &self.context.host;
        let of_lease = match self.context.liveness.term {
            Some(_) => host.calls().lease_until(),
            None => host.clock().now() + LEASE_CHECK_EVERY,
        };
        self.offered.values().filter_map(|offered| offered.worker.poll_timeout()).chain([of_lease]).min()
    }

    fn handle(&mut self, now: Instant, input: Input, view: &View) {
        // A failed reply means that nobody waits for it any more.
        match input {
            Input::Offer { settings, runner, offer, reply } => {
                _ = reply.send(self.add(settings, runner, offer));
                self.follow(now);
            }
            Input::Withdraw(work) => {
                if let Some(offered) = self.offered.get_mut(&work) {
                    offered.worker.withdraw(now);
                }
            }
            Input::Question(question, reply) => {
                if let Some(offered) = self.offered.get_mut(&question.work) {
                    _ = reply.send(offered.worker.handle_question(&question));
                }
            }
            Input::Answer { peer, question, answer } => {
                if let Some(offered) = self.offered.get_mut(&question.work) {
                    offered.worker.handle_answer(now, peer, &question, answer);
                }
            }
            Input::Ended { work, shard, result } => {
                if let Some(offered) = self.offered.get_mut(&work) {
                    offered.on_ended(now, shard, result, &self.context);
                }
            }
            Input::Report(reply) => {
                let report = |offered: &Offered| WorkReport {
                    terms: Some(offered.settings.terms()),
                    ..offered.worker.report(now, &offered.settings.name, view)
                };
                _ = reply.send(self.offered.values().map(report).collect());
            }
        }
    }

    fn add(&mut self, settings: WorkSettings, runner: Runner, offer: Offer) -> Result<(), InvalidWork> {
        settings.check(self.offered.values().map(|offered| &offered.settings))?;
        let id = settings.id();
        let withdrawing = offer.withdrawing.clone();
        let work = self.context.work.clone();
        self.context.host.calls().spawn(async move {
            work.leaving.run_until_cancelled(withdrawing.cancelled()).await;
            work.send(Input::Withdraw(id));
        });
        let mut worker = Worker::new(id, settings.shards, settings.stop_within());
        if settings.is_external {
            worker.expect_orphans();
        }
        let _is_withdrawn_on_drop = offer.withdrawn.drop_guard();
        self.offered
            .insert(id, Offered { settings, runner, _is_withdrawn_on_drop, worker, assignments: BTreeMap::new() });
        Ok(())
    }

    async fn publish_offers(&mut self) {
        let offers: Vec<WorkOffer> = self.offered.values().filter_map(|offered| offered.worker.offer()).collect();
        if offers != self.published {
            self.published.clone_from(&offers);
            self.context.host.publish_work(offers).await;
        }
        self.offered.retain(|_, offered| !offered.worker.is_withdrawn());
    }
}

impl Offered {
    fn carry_out_commands(&mut self, context: &Context) {
        while let Some(command) = self.worker.poll_command() {
            match command {
                Command::Start { shard, shards, fence } => {
                    let aborted = context.work.cut_off.child_token();
                    let stopping = aborted.child_token();
                    let calls = Arc::clone(context.host.calls());
                    let term = context.liveness.term;
                    let progress = Arc::default();
                    self.start(context, Assignment { shard, shards, fence, stopping, aborted, term, calls, progress });
                }
                Command::Stop { shard } => {
                    if let Some(assignment) = self.assignments.get(&shard) {
                        assignment.stopping.cancel();
                    }
                }
                Command::Abort { shard } => self.abort(shard),
                Command::Ask { peer, question } => self.ask(context, peer, question),
            }
        }
    }

    fn start(&mut self, context: &Context, assignment: Assignment) {
        let Assignment { shard, fence, .. } = assignment;
        tracing::debug!(work = self.settings.name, shard, fence, "a shard starts here");
        let calls = context.host.calls();
        calls.announce_fence(fence);
        self.assignments.insert(shard, assignment.clone());
        context.work.shards.note_started(self.settings.id(), &assignment);
        let runner = Arc::clone(&self.runner);
        // A task of its own, so that a panic ends nothing else.
        let task = AbortOnDropHandle::new(calls.runtime().spawn(async move { runner(assignment).await }));
        let id = self.settings.id();
        let work = context.work.clone();
        calls.spawn(async move {
            let result = task.await.unwrap_or_else(|error| Err(failures::of_task(error)));
            work.send(Input::Ended { work: id, shard, result });
        });
    }

    fn abort(&self, shard: u32) {
        let Some(assignment) = self.assignments.get(&shard) else { return };
        let why = if assignment.calls.lease_term() == assignment.term {
            "it has not stopped in time"
        } else {
            "this node was paused, or has lost its majority"
        };
        log_event!(
            assignment.calls.log,
            WARN,
            event = "shard_aborted",
            work = self.settings.name,
            shard,
            why,
            "aborted the task of a shard"
        );
        assignment.aborted.cancel();
    }

    fn on_ended(&mut self, now: Instant, shard: u32, result: Result<(), String>, context: &Context) {
        let Context { host, work, .. } = context;
        let assignment = self.assignments.remove(&shard).expect("the driver has started it");
        let progress = assignment.progress();
        if progress >= Progress::Loaded && (result.is_err() || assignment.aborted.is_cancelled()) {
            work.note_unsaved_task(host);
        }
        // Requests wait for the next task.
        assignment.stopping.cancel();
        let starts_again = self.worker.handle_ended(now, shard, progress);
        let log = host.log();
        let work = &self.settings.name;
        match result {
            Err(problem) => log_event!(
                log,
                WARN,
                event = "shard_failed",
                work,
                shard,
                problem,
                starts_again,
                "the task of a shard has failed"
            ),
            Ok(()) if starts_again => {
                log_event!(
                    log,
                    WARN,
                    event = "shard_failed",
                    work,
                    shard,
                    "the task of a shard has ended without being asked to, and starts again"
                );
            }
            Ok(()) => tracing::debug!(work, shard, "a shard has stopped here"),
        }
    }

    fn ask(&self, context: &Context, peer: NodeId, question: Question) {
        let mut body = Vec::new();
        codec::encode(&question, &mut body);
        let options = CallOptions::new(SERVICE, self.settings.name.clone(), body, QUESTION_TIMEOUT);
        let calls = Arc::clone(context.host.calls());
        let work = context.work.clone();
        context.host.calls().spawn(async move {
            let response = calls.call_boxed(options.at(peer, Scope::Members)).await;
            let answer = response.into_result().ok().and_then(|body| codec::decode_known(&body).ok());
            work.send(Input::Answer { peer, question, answer });
        });
    }
}
