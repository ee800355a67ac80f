//! One node's part in one kind of work: what it offers, and which tasks it starts and stops.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swimring_membership::{Instant, NodeId, OfferId, Phase, WorkOffer};
use swimring_proto::fences::Fences;
use swimring_proto::member_report::WorkReport;
use swimring_proto::view::View;

use super::claim::Claim;
use super::message::{Answer, Question};
use super::plan::Plan;
use super::standing_back::StandingBack;
use super::takeover::{Interruption, Liveness, Start, Takeover, Witnesses};
use super::task::{Progress, State, Task};

/// What the driver has to do.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Command {
    /// Start the task of a shard, and report its end with [`Worker::handle_ended`].
    Start { shard: u32, shards: u32, fence: u64 },
    /// Ask the task to stop.
    Stop { shard: u32 },
    /// End the task at once.
    Abort { shard: u32 },
    /// Send the question, and report its result with [`Worker::handle_answer`].
    Ask { peer: NodeId, question: Question },
}

/// How far the node's offer is.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Stage {
    /// The node has not been ready yet. Others would wait for its answers, although they may not be able to reach it.
    Unlisted,
    /// It takes no shards until it could start them, so their old owners continue meanwhile.
    Listed,
    Taking,
    /// All its tasks kept failing, perhaps because of its machine.
    StandingBack {
        since: Instant,
    },
    /// The offer stays listed until the tasks have ended.
    Withdrawing,
}

/// One node's part in one kind of work.
#[derive(Debug)]
pub struct Worker {
    work: OfferId,
    /// The number of shards that this node offers.
    shards: u32,
    stop_within: Duration,
    stage: Stage,
    plan: Plan,
    /// The version of the view that the plan was last compared with.
    view_version: Option<u64>,
    takeover: Takeover,
    fences: Fences,
    /// The highest fence under earlier plans. Under one plan, members ask for different shards, so their fences need no order.
    fence_of_earlier_plans: u64,
    tasks: BTreeMap<u32, Task>,
    claim: Option<Claim>,
    /// Asks whether another member has run the singleton of this node while it counted as dead.
    audit: Option<Claim>,
    standing_back: StandingBack,
    /// The fence of the task that has started last, or of the last audit since.
    own_fence: u64,
    /// Since when shards have been waiting, through all claims.
    waiting_since: Option<Instant>,
    commands: VecDeque<Command>,
}

impl Worker {
    /// A node that is going to offer this work. Its tasks get `stop_within` to stop.
    pub fn new(work: OfferId, shards: u32, stop_within: Duration) -> Self {
        Self {
            work,
            shards,
            stop_within,
            stage: Stage::Unlisted,
            plan: Plan::default(),
            view_version: None,
            takeover: Takeover::default(),
            fence_of_earlier_plans: 0,
            fences: Fences::default(),
            tasks: BTreeMap::new(),
            claim: None,
            audit: None,
            standing_back: StandingBack::default(),
            own_fence: 0,
            waiting_since: None,
            commands: VecDeque::new(),
        }
    }

    /// The work runs in other processes, which may outlive their node.
    pub fn expect_orphans(&mut self) {
        self.takeover.expect_orphans();
    }

    /// What the node's record has to say about this work.
    pub fn offer(&self) -> Option<WorkOffer> {
        let is_listed = self.stage != Stage::Unlisted && !self.is_withdrawn();
        is_listed.then(|| WorkOffer::new(self.work, self.shards, self.stage == Stage::Taking))
    }

    /// Stops the tasks, and ends the offer once they have ended.
    pub fn withdraw(&mut self, now: Instant) {
        self.stage = Stage::Withdrawing;
        self.stop_unwanted(now);
        self.claim_anew(now);
    }

    /// Whether the offer has ended.
    pub fn is_withdrawn(&self) -> bool {
        self.stage == Stage::Withdrawing && self.tasks.is_empty()
    }

    /// Notes when a node under the majority rule last reached a majority.
    pub fn note_majority(&mut self, at: Instant) {
        self.takeover.note_majority(at);
    }

    /// Follows the node's view, and carries out what is due. Call it before every other input. `liveness` has to be read before
    /// the view, because a view from before a pause proves nothing.
    pub fn follow(&mut self, now: Instant, time_of_day: Duration, view: &View, liveness: Liveness) {
        self.advance_stage(now, view);
        self.fences.follow(view, time_of_day);
        let has_new_plan = self.follow_plan(view);
        let interruption = self.takeover.follow(now, view, &self.plan.peers, liveness);
        if self.stage == Stage::Listed && self.takeover.start() == Start::Now {
            self.stage = Stage::Taking;
        }
        match interruption {
            Some(Interruption::Abort) => self.abort_all(),
            Some(Interruption::Stop) if self.plan.shards != 1 => self.stop_where(now, |_, _| true),
            Some(Interruption::Stop) => self.begin_audit(now),
            None if has_new_plan && self.audit.is_some() => self.begin_audit(now),
            None => {}
        }
        if has_new_plan || interruption.is_some() {
            self.stop_unwanted(now);
            self.claim_anew(now);
        }
        self.handle_timeout(now);
    }

    /// Whether shards would start sooner if the node renewed its majority lease now.
    pub fn awaits_majority(&self, now: Instant) -> bool {
        self.claim.is_some() && self.takeover.awaits_majority(now)
    }

    /// A member that was cut off has declared all others dead, even if it ran nothing. One that has run the singleton knows a higher fence.
    fn begin_audit(&mut self, now: Instant) {
        self.own_fence = self.own_fence.saturating_add(1);
        self.fences.hear(self.own_fence);
        let is_running = self.tasks.values().any(Task::is_active);
        self.audit = is_running.then(|| Claim::new(now, self.own_fence, [0].into(), &self.plan.peers));
    }

    fn on_audit_answer(&mut self, now: Instant, peer: NodeId, answer: Option<Answer>) {
        let Some(audit) = &mut self.audit else { return };
        match answer {
            Some(Answer::NotYet) | None => audit.ask_again(now, peer),
            Some(Answer::Stopping(shards)) if shards.is_empty() => audit.on_stopping(now, peer, &shards),
            Some(_) => {
                self.stop_where(now, |_, _| true);
                self.claim_anew(now);
            }
        }
        self.audit.take_if(|audit| audit.holdouts().next().is_none());
    }

    /// Takes the plan of the view, and returns whether it is a new one.
    fn follow_plan(&mut self, view: &View) -> bool {
        if self.view_version.replace(view.version()) == Some(view.version()) {
            return false;
        }
        let Some(plan) = self.plan.next(view, self.work) else { return false };
        self.fence_of_earlier_plans = self.fences.highest;
        self.standing_back.follow(&plan);
        self.plan = plan;
        true
    }

    fn advance_stage(&mut self, now: Instant, view: &View) {
        let is_ready = || view.member(view.me().node).is_some_and(|own| own.record.phase() == Phase::Ready);
        match self.stage {
            Stage::Unlisted if is_ready() => {
                self.stage = Stage::Listed;
                // Its peers may be just as new, and no caller pays for the wait.
                self.takeover.note_offer(now, view, Witnesses::None);
            }
            Stage::StandingBack { .. } if self.stage_ends_at().is_some_and(|at| at <= now) => {
                self.standing_back.end(now, &self.plan);
                self.stage = Stage::Taking;
                self.claim_anew(now);
            }
            _ => {}
        }
    }

    fn stage_ends_at(&self) -> Option<Instant> {
        match self.stage {
            Stage::StandingBack { since } => self.standing_back.period(&self.plan).map(|period| since + period),
            _ => None,
        }
    }

    /// The shards that this node should run.
    fn wanted(&self) -> BTreeSet<u32> {
        let may_run = self.stage == Stage::Taking && self.takeover.term().is_some();
        if may_run { self.plan.own.clone() } else { BTreeSet::new() }
    }

    fn stop_unwanted(&mut self, now: Instant) {
        let wanted = self.wanted();
        let shards = self.plan.shards;
        self.stop_where(now, |shard, task| !wanted.contains(&shard) || task.shards != shards);
    }

    fn stop_where(&mut self, now: Instant, has_to_stop: impl Fn(u32, &Task) -> bool) {
        let deadline = now + self.stop_within;
        self.tasks.retain(|&shard, task| match task.state {
            State::Resting { .. } => !has_to_stop(shard, task),
            State::Running if has_to_stop(shard, task) => {
                task.state = State::Stopping { deadline };
                self.commands.push_back(Command::Stop { shard });
                true
            }
            _ => true,
        });
    }

    fn abort_all(&mut self) {
        self.tasks.retain(|_, task| !matches!(task.state, State::Resting { .. }));
        for (&shard, task) in &mut self.tasks {
            if std::mem::replace(&mut task.state, State::Aborted) != State::Aborted {
                self.commands.push_back(Command::Abort { shard });
            }
        }
    }

    /// Forgets all answers, and asks again for the shards that do not run here.
    fn claim_anew(&mut self, now: Instant) {
        let mut missing = self.wanted();
        missing.retain(|shard| !self.tasks.get(shard).is_some_and(Task::is_active));
        if !self.tasks.values().any(Task::is_active) {
            self.audit = None;
        }
        if missing.is_empty() {
            self.end_claim();
        } else {
            self.claim = Some(Claim::new(now, self.fences.take_next(), missing, &self.plan.peers));
            self.waiting_since.get_or_insert(now);
        }
    }

    fn end_claim(&mut self) {
        self.claim = None;
        self.waiting_since = None;
    }

    fn handle_timeout(&mut self, now: Instant) {
        let mut fence_of_restarts = None;
        for (&shard, task) in &mut self.tasks {
            match task.state {
                State::Resting { until } if now >= until => {
                    task.state = State::Running;
                    // A database may have refused the last fence.
                    let fence = *fence_of_restarts.get_or_insert_with(|| self.fences.take_next());
                    self.own_fence = fence;
                    self.commands.push_back(Command::Start { shard, shards: task.shards, fence });
                }
                State::Stopping { deadline } if now >= deadline => {
                    task.state = State::Aborted;
                    self.commands.push_back(Command::Abort { shard });
                }
                _ => {}
            }
        }
        for claim in self.claim.iter_mut().chain(&mut self.audit) {
            let question = Question { work: self.work, plan: self.plan.digest, fence: claim.fence };
            for peer in claim.take_due(now) {
                self.commands.push_back(Command::Ask { peer, question: question.clone() });
            }
        }
        self.start_free_shards();
    }

    fn start_free_shards(&mut self) {
        if self.runs_another_count() || self.takeover.start() != Start::Now {
            return;
        }
        let Some(claim) = &mut self.claim else { return };
        let shards = self.plan.shards;
        let fence = claim.fence;
        for shard in claim.free_shards() {
            // This node's own earlier task may still be stopping.
            if self.tasks.contains_key(&shard) {
                continue;
            }
            claim.shards.remove(&shard);
            self.own_fence = fence;
            self.tasks.insert(shard, Task::new(shards));
            self.commands.push_back(Command::Start { shard, shards, fence });
        }
        if claim.shards.is_empty() {
            self.end_claim();
        }
        self.check_invariants();
    }

    /// Whether tasks from before a change of the number of shards have not ended. They overlap with all new shards.
    fn runs_another_count(&self) -> bool {
        self.tasks.values().any(|task| task.shards != self.plan.shards)
    }

    /// Answers a member that has won shards.
    pub fn handle_question(&mut self, question: &Question) -> Answer {
        // With equal plans, two winners that have not heard of each other cannot both get this member's consent.
        if question.plan != self.plan.digest || self.runs_another_count() || self.takeover.awaits_verdict() {
            return Answer::NotYet;
        }
        if question.fence <= self.fence_of_earlier_plans {
            return Answer::FenceTooLow(self.fence_of_earlier_plans);
        }
        self.fences.hear(question.fence);
        Answer::Stopping(self.tasks.keys().copied().filter(|shard| !self.plan.own.contains(shard)).collect())
    }

    /// Handles the result of a question. `None`: the call has failed.
    pub fn handle_answer(&mut self, now: Instant, peer: NodeId, question: &Question, answer: Option<Answer>) {
        if self.audit.as_ref().is_some_and(|audit| audit.fence == question.fence) {
            return self.on_audit_answer(now, peer, answer);
        }
        let Some(claim) = self.claim.as_mut().filter(|claim| claim.fence == question.fence) else { return };
        match answer {
            Some(Answer::Stopping(shards)) => claim.on_stopping(now, peer, &shards),
            Some(Answer::FenceTooLow(fence)) => {
                self.fences.hear(fence);
                self.claim_anew(now);
            }
            Some(Answer::NotYet) | None => claim.ask_again(now, peer),
        }
        self.start_free_shards();
    }

    /// The task of a shard has ended. Returns whether it did so by itself, in which case it starts again later.
    pub fn handle_ended(&mut self, now: Instant, shard: u32, progress: Progress) -> bool {
        if let Some(task) = self.tasks.get_mut(&shard).filter(|task| task.state == State::Running) {
            task.rest(now, progress);
            let keeps_failing = |task: &Task| task.failures_in_a_row(now) >= self.standing_back.failures_max(now);
            if !self.plan.peers.is_empty() && self.tasks.values().all(keeps_failing) {
                self.standing_back.begin(now, progress);
                self.stage = Stage::StandingBack { since: now };
                self.stop_unwanted(now);
                self.claim_anew(now);
            }
            return true;
        }
        self.tasks.remove(&shard);
        self.start_free_shards();
        false
    }

    /// The next thing that the driver has to do.
    pub fn poll_command(&mut self) -> Option<Command> {
        self.commands.pop_front()
    }

    /// When [`follow`](Self::follow) has to be called, even if nothing changes.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let of_stage = self.stage_ends_at();
        let of_claim = self.claim.iter().chain(&self.audit).filter_map(Claim::poll_timeout);
        let of_tasks = self.tasks.values().filter_map(Task::poll_timeout);
        of_tasks.chain(of_stage).chain(of_claim).chain(self.takeover.poll_timeout()).min()
    }

    /// What operators see of this work at this node.
    pub fn report(&self, now: Instant, name: &str, view: &View) -> WorkReport {
        let shards_where = |is_so: &dyn Fn(&Task) -> bool| {
            self.tasks.iter().filter(|(_, task)| is_so(task)).map(|(shard, _)| *shard).collect()
        };
        let holdouts = self.claim.iter().flat_map(Claim::holdouts).filter_map(|peer| view.member(peer));
        WorkReport {
            name: name.into(),
            shards: if self.plan.shards == 0 { self.shards } else { self.plan.shards },
            running: shards_where(&Task::is_active),
            waiting: self.claim.iter().flat_map(|claim| &claim.shards).copied().collect(),
            waits_for: holdouts.map(|member| member.record.profile().name.to_string()).collect(),
            waited_s: self.waiting_since.map_or(0, |since| now.since(since).as_secs()),
            stopping: shards_where(&|task| !task.is_active()),
            overdue: shards_where(&|task| task.state == State::Aborted),
            failing: shards_where(&|task| task.is_active() && task.is_failing(now)),
            stands_back: matches!(self.stage, Stage::StandingBack { .. }),
            takeover: self.takeover.report(now),
            terms: None,
        }
    }

    fn check_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        let wanted = self.wanted();
        let active: BTreeSet<u32> =
            self.tasks.iter().filter(|(_, task)| task.is_active()).map(|(shard, _)| *shard).collect();
        let claimed = self.claim.as_ref().map(|claim| claim.shards.clone()).unwrap_or_default();
        assert!(active.is_disjoint(&claimed), "a shard that runs is not claimed");
        assert_eq!(&active | &claimed, wanted, "each shard of this node runs or is claimed, and no other");
    }
}
