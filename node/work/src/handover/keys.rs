//! A task for each key: when it starts, which invocations it gets, and when it ends.
//!
//! As with shards, a node starts a task only after all members with the same plan have said that they do not run it. But it asks key
//! by key, so a slow one holds up no other. An invocation that is dropped has not run, and its sender routes it again.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use swimring_membership::{Instant, NodeId, OfferId, StopStage};
use swimring_proto::fences::Fences;
use swimring_proto::member_report::LiveReport;
use swimring_proto::view::View;
use swimring_ring::KeyHash;

use self::claim::Claim;
pub use self::claim::{Answer, Question};
use self::plan::Plan;
pub use self::plan::starts_tasks;
use self::table::{Stage, Table};
pub use self::turns::Ended;
use super::mailbox::{ActorId, Capacity, Mailbox, Next, Overload, Posted};
use super::takeover::{Interruption, Liveness, Takeover};

mod claim;
mod plan;
mod table;
mod turns;

/// A task that was aborted this long ago blocks its thread.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// A task that has not asked for its next invocation for so long is reported.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// A key with its hash, which makes comparisons quick.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[expect(missing_docs, reason = "only the packages of Swimring use it")]
#[non_exhaustive]
pub struct TaskKey {
    pub hash: KeyHash,
    pub bytes: Bytes,
}

impl TaskKey {
    /// `hash` is that of `bytes`.
    pub fn new(hash: KeyHash, bytes: Bytes) -> Self {
        Self { hash, bytes }
    }
}

/// One task. No other one of its table has the same id.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TaskId {
    slot: usize,
    /// Higher than those of the key's earlier tasks.
    pub fence: u64,
}

/// `swimring::Actor` documents the fields.
#[derive(Copy, Clone, Debug)]
#[expect(missing_docs, clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct TaskLimits {
    pub tasks: usize,
    pub mailbox: Capacity,
    pub at_once: usize,
    pub idle_after: Duration,
    pub load_within: Duration,
    pub command_within: Duration,
    pub stop_within: Duration,
}

/// What the driver has to do.
#[derive(Debug)]
#[expect(missing_docs, clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Action {
    /// Start a task, poll it only during this term of the lease, and report its end with [`KeyTasks::handle_ended`].
    Start { task: TaskId, key: TaskKey, term: u64 },
    /// End the task at once.
    Abort(TaskId, Abort),
    /// Send the question, and report its result with [`KeyTasks::handle_answer`].
    Ask { peer: NodeId, question: Question },
}

/// Why a task is aborted.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(missing_docs, clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Abort {
    #[error("it has not asked for its first command within `Actor::load_within`")]
    SlowLoad,
    #[error("it has not asked for its next command within `Actor::command_within`")]
    Hung,
    #[error("it has not ended within `Actor::stop_within`")]
    SlowStop,
    #[error("its node was paused, or has lost its majority")]
    LeaseLost,
}

/// What has become of an invocation.
#[derive(Debug)]
#[expect(missing_docs, clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Delivery {
    /// The task runs, and may have to be woken.
    Delivered(Option<Waker>),
    /// It waits for a task. The driver has something to do.
    Queued,
    NotOwner,
    /// The last owner leaves. A task that waits for a next one would be dropped before it has saved.
    NoSuccessor,
    Refused(Overload),
    TooManyTasks,
}

/// The tasks of one name at one node. `L` is an invocation.
#[derive(Debug)]
pub struct KeyTasks<L> {
    service: OfferId,
    limits: TaskLimits,
    view: Arc<View>,
    /// What the driver has passed with `view`.
    liveness: Liveness,
    plan: Plan,
    claim: Claim,
    takeover: Takeover,
    is_withdrawn: bool,
    table: Table<L>,
    /// The slots of the tasks whose keys belong to other members.
    moved: BTreeSet<usize>,
    fences: Fences,
    /// The fence of the tasks that start within one tick, and when that began.
    shared_fence: Option<(u64, Instant)>,
    actions: VecDeque<Action>,
}

impl<L: Posted> KeyTasks<L> {
    /// The owners of `service` run the tasks.
    pub fn new(service: OfferId, limits: TaskLimits, view: Arc<View>) -> Self {
        Self {
            service,
            limits,
            view,
            liveness: Liveness::default(),
            plan: Plan::default(),
            claim: Claim::default(),
            takeover: Takeover::default(),
            is_withdrawn: false,
            table: Table::new(),
            moved: BTreeSet::new(),
            fences: Fences::default(),
            shared_fence: None,
            actions: VecDeque::new(),
        }
    }

    /// Follows the node's view, and returns whether anything has changed. `liveness` has to be read before the view.
    pub fn follow(&mut self, now: Instant, view: &Arc<View>, liveness: Liveness) -> bool {
        if Arc::ptr_eq(view, &self.view) && liveness == self.liveness {
            return false;
        }
        self.view = Arc::clone(view);
        self.liveness = liveness;
        let earlier = std::mem::replace(&mut self.plan, Plan::of(view, self.service));
        if self.plan.lists_me && !earlier.lists_me {
            self.takeover.note_offer(now, view, self.plan.witnesses());
        }
        let interruption = self.takeover.follow(now, view, &self.plan.peers, liveness);
        if self.plan.digest != earlier.digest || self.plan.peers != earlier.peers || interruption.is_some() {
            self.review_all(now, interruption);
        }
        true
    }

    /// Notes when a node under the majority rule last reached a majority. Returns whether it should renew its lease now.
    pub fn follow_majority(&mut self, now: Instant, majority_at: Instant) -> bool {
        self.takeover.note_majority(majority_at);
        self.takeover.awaits_majority(now) && self.plan.lists_me
    }

    /// Whether another member would take the keys of this one.
    pub fn has_successor(&self) -> bool {
        self.plan.has_successor
    }

    /// Whether members that have given up their keys without publishing a stage, as 0.1.5 does, may still be saving. It asks them
    /// from now on, unless there is a successor.
    pub fn await_unannounced_saves(&mut self) -> bool {
        let mut peers = self.plan.peers.iter().filter_map(|peer| self.view.member(*peer));
        let has_peer_without_stage = peers.any(|peer| peer.record.commitments().stop_stage == StopStage::Stays);
        has_peer_without_stage && !self.has_successor() && !self.claim.await_all()
    }

    /// Stops all tasks permanently.
    pub fn withdraw(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.is_withdrawn, true) {
            self.review_all(now, None);
        }
    }

    /// Whether [`withdraw`](Self::withdraw) was called.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
    }

    /// Whether no key has a task or waits for one.
    pub fn is_empty(&self) -> bool {
        self.table.entries.is_empty()
    }

    fn may_run(&self, key: &TaskKey) -> bool {
        let may_run_any = self.plan.lists_me && self.takeover.term().is_some() && !self.is_withdrawn;
        may_run_any && self.view.routes_by_id(Some(self.service)).owner(key.hash) == Some(self.view.me().node)
    }

    /// Ends the tasks that must not continue, and asks again for the keys that wait.
    fn review_all(&mut self, now: Instant, interruption: Option<Interruption>) {
        self.claim.renew(self.plan.digest, &self.plan.peers);
        self.moved.clear();
        for slot in self.table.slots() {
            let is_own = self.may_run(&self.table.entries[slot].key);
            let stage = self.table.entries[slot].stage();
            if !is_own {
                drop(self.table.entries[slot].mailbox.take_invocations());
                self.moved.extend(stage.has_task().then_some(slot));
            }
            match stage {
                Stage::Claimed | Stage::Free | Stage::Called => self.claim_or_forget(now, slot),
                Stage::Aborted | Stage::Resting => {}
                _ if interruption == Some(Interruption::Abort) => self.abort(now, slot, Abort::LeaseLost),
                _ if is_own && interruption.is_none() => {}
                Stage::Loading => self.table.entries[slot].is_unwanted = true,
                Stage::Running => self.close(now, slot),
                Stage::Closing | Stage::Saving => {}
            }
        }
    }

    fn claim_or_forget(&mut self, now: Instant, slot: usize) {
        let entry = &self.table.entries[slot];
        if entry.mailbox.is_empty() {
            return self.table.remove(slot);
        }
        self.claim.want(&entry.key);
        if self.claim.is_free(&entry.key) {
            self.queue_to_load(now, slot);
        } else {
            self.table.set_stage(slot, Stage::Claimed, now);
        }
    }

    /// Puts an invocation into the mailbox of its key.
    pub fn deliver(&mut self, now: Instant, key: &TaskKey, invocation: L) -> Delivery {
        let found = self.table.find(key);
        if let Some(slot) = found {
            self.abort_if_hung(now, slot);
        }
        let stage = found.map(|slot| self.table.entries[slot].stage());
        let is_from_actor = invocation.is_from_actor();
        if stage != Some(Stage::Running) && !self.may_run(key) {
            let is_in_vain = is_from_actor && self.is_withdrawn && !self.has_successor();
            return if is_in_vain { Delivery::NoSuccessor } else { Delivery::NotOwner };
        }
        if found.is_none() && self.table.entries.len() >= self.limits.tasks {
            return Delivery::TooManyTasks;
        }
        let slot = found.unwrap_or_else(|| self.table.insert(now, key));
        let entry = &mut self.table.entries[slot];
        if let Err(overload) = entry.mailbox.push(now, invocation, self.limits.mailbox) {
            debug_assert!(found.is_some(), "a new mailbox takes any invocation");
            return Delivery::Refused(overload);
        }
        entry.used_at = now;
        match stage {
            Some(Stage::Running) => return Delivery::Delivered(entry.mailbox.take_waker()),
            Some(Stage::Free) if is_from_actor => self.queue_to_load(now, slot),
            Some(_) => self.hurry(slot),
            None => self.claim_or_forget(now, slot),
        }
        Delivery::Queued
    }

    /// Keeps a task from counting as idle.
    pub fn note_use(&mut self, now: Instant, key: &TaskKey) {
        if let Some(slot) = self.table.find(key) {
            self.table.entries[slot].used_at = now;
        }
    }

    /// The next invocation of a task that has loaded. `None`: the task has to save and end.
    pub fn poll_invocation(&mut self, now: Instant, task: TaskId, waker: &Waker) -> Poll<Option<Next<L>>> {
        let Some(entry) = self.table.entries.get_mut(task.slot).filter(|entry| entry.fence == task.fence) else {
            return Poll::Ready(None);
        };
        if entry.mailbox.busy_since().is_some() {
            entry.used_at = now;
        }
        match entry.stage() {
            Stage::Running => entry.mailbox.poll(now, waker).map(Some),
            // An aborted task must not begin to save.
            Stage::Closing | Stage::Aborted => {
                entry.mailbox.wait(waker);
                Poll::Pending
            }
            _ => Poll::Ready(None),
        }
    }

    /// The mailbox of a task, until the next one starts.
    pub fn mailbox(&mut self, task: TaskId) -> Option<&mut Mailbox<L>> {
        let entry = self.table.entries.get_mut(task.slot).filter(|entry| entry.fence == task.fence)?;
        Some(&mut entry.mailbox)
    }

    /// See [`Mailbox::blockers`].
    pub fn blockers(&self, key: &TaskKey) -> &[ActorId] {
        self.table.find(key).map_or(&[], |slot| self.table.entries[slot].mailbox.blockers())
    }

    /// Answers a member that wants to start tasks. `None`: not yet.
    pub fn handle_question(&mut self, question: &Question) -> Option<Answer> {
        // With equal plans, two winners that have not heard of each other cannot both get this member's consent.
        if question.plan != self.plan.digest || !self.takeover.may_answer() || self.takeover.awaits_verdict() {
            return None;
        }
        let mut runs = Vec::new();
        for key in question.keys() {
            let slot = self.table.find(&key).filter(|slot| self.moved.contains(slot));
            if let Some(slot) = slot {
                self.hurry(slot);
            }
            runs.push(slot.is_some());
        }
        Some(Answer { runs: (!self.moved.is_empty()).then_some(runs), fence: self.fences.highest })
    }

    /// Handles the result of a question.
    pub fn handle_answer(&mut self, now: Instant, peer: NodeId, question: &Question, answer: Option<Answer>) {
        if let Some(answer) = &answer {
            self.fences.hear(answer.fence);
        }
        for key in self.claim.handle_answer(peer, question, answer) {
            let slot = self.table.find(&key).expect("a claimed key has an entry");
            debug_assert_eq!(self.table.entries[slot].stage(), Stage::Claimed);
            self.queue_to_load(now, slot);
        }
    }

    /// The next thing that the driver has to do.
    pub fn poll_action(&mut self, now: Instant) -> Option<Action> {
        self.actions
            .pop_front()
            .or_else(|| self.claim.poll_question(now).map(|(peer, question)| Action::Ask { peer, question }))
    }

    /// What operators see of these tasks. The driver adds their failures.
    pub fn report(&self, now: Instant, name: &str) -> LiveReport {
        let count = |stage| self.table.count(stage);
        let longest = |stage| self.table.first(stage).map_or(Duration::ZERO, |(since, _)| now.since(since));
        let running = self.table.entries.iter().map(|(_, entry)| entry).filter(|entry| entry.stage() == Stage::Running);
        let awaited = self.claim.awaited().filter_map(|peer| self.view.member(peer));
        LiveReport {
            name: name.into(),
            running: count(Stage::Running),
            stuck: running
                .filter(|entry| entry.mailbox.busy_since().is_some_and(|since| since + STUCK_AFTER <= now))
                .count(),
            waiting: count(Stage::Claimed) + count(Stage::Free) + count(Stage::Called),
            waits_for: awaited.map(|member| member.record.profile().name.to_string()).collect(),
            waited_s: longest(Stage::Claimed).max(longest(Stage::Free)).max(longest(Stage::Called)).as_secs(),
            loading: count(Stage::Loading),
            loading_s: self.table.first(Stage::Loading).map(|(since, _)| now.since(since).as_secs()),
            stopping: count(Stage::Closing) + count(Stage::Saving),
            overdue: if longest(Stage::Aborted) >= OVERDUE_AFTER { count(Stage::Aborted) } else { 0 },
            takeover: self.takeover.report(now),
            tasks_max: self.limits.tasks,
            ..LiveReport::default()
        }
    }
}
