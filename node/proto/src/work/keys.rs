//! A task for each key: when it starts, which letters it gets, and when it ends.
//!
//! As with shards, a node starts a task only after all members with the same plan have said that they do not run it. But it asks key
//! by key, so a slow one holds up no other. A letter that is dropped has not run, and its sender routes it again.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use swimring_membership::{Instant, NodeId, OfferId};
use swimring_ring::KeyHash;

use self::claim::Claim;
pub use self::claim::{Answer, Question};
use self::plan::Plan;
use self::table::{Stage, Table};
use super::confirmation::Confirmation;
use super::fences::Fences;
use super::tenure::{Interruption, Liveness, Tenure};
use super::worker::LISTED_FOR;
use crate::member_report::LiveReport;
use crate::view::View;

mod claim;
mod plan;
mod table;
mod turns;

/// A task that was aborted this long ago blocks its thread.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// A task that has not asked for its next letter for so long is reported.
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

/// `swimring::Live` documents the fields.
#[derive(Copy, Clone, Debug)]
#[expect(missing_docs, clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct TaskLimits {
    pub tasks: usize,
    pub mailbox: usize,
    pub at_once: usize,
    pub idle_after: Duration,
    pub load_within: Duration,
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
    #[error("it has not asked for its first command within `Live::load_within`")]
    SlowLoad,
    #[error("it has not ended within `Live::stop_within`")]
    SlowStop,
    #[error("its node was paused, or has lost its majority")]
    LeaseLost,
}

/// What has become of a letter.
#[derive(Debug)]
#[expect(missing_docs, clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Delivery {
    /// The task runs, and may have to be woken.
    Delivered(Option<Waker>),
    /// It waits for a task. The driver has something to do.
    Queued,
    NotOwner,
    MailboxFull,
    TooManyTasks,
}

/// The tasks of one name at one node. `L` is a letter.
#[derive(Debug)]
pub struct KeyTasks<L> {
    service: OfferId,
    limits: TaskLimits,
    view: Arc<View>,
    plan: Plan,
    tenure: Tenure,
    claim: Claim,
    confirmation: Confirmation,
    /// The first node of a plan neither starts tasks nor answers until then, so that nodes which begin together hear of each other.
    quiet_until: Option<Instant>,
    is_withdrawn: bool,
    table: Table<L>,
    /// The slots of the tasks whose keys belong to other members.
    moved: BTreeSet<usize>,
    fences: Fences,
    /// The fence of the tasks that start within one tick, and when that began.
    shared_fence: Option<(u64, Instant)>,
    actions: VecDeque<Action>,
}

impl<L> KeyTasks<L> {
    /// The owners of `service` run the tasks.
    pub fn new(service: OfferId, limits: TaskLimits, view: Arc<View>) -> Self {
        Self {
            service,
            limits,
            view,
            plan: Plan::default(),
            tenure: Tenure::default(),
            claim: Claim::default(),
            confirmation: Confirmation::default(),
            quiet_until: None,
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
        if Arc::ptr_eq(view, &self.view) && liveness == self.tenure.liveness {
            return false;
        }
        self.view = Arc::clone(view);
        let earlier = std::mem::replace(&mut self.plan, Plan::of(view, self.service));
        let has_offered = self.plan.lists_me && !earlier.lists_me;
        if has_offered && self.plan.peers.is_empty() {
            self.quiet_until = Some(now + LISTED_FOR);
        }
        if has_offered && (self.plan.peers.is_empty() || self.plan.has_joiner) {
            self.confirmation.note_offer(now, view);
        }
        self.confirmation.follow_peers(now, view, &earlier.peers, &self.plan.peers);
        let interruption = self.tenure.follow(now, liveness, self.plan.has_more_peers_than(&earlier));
        if self.plan.digest != earlier.digest || self.plan.peers != earlier.peers || interruption.is_some() {
            self.review_all(now, interruption);
        }
        true
    }

    /// Notes when a node under the majority rule last reached a majority. Returns whether it should renew its lease now.
    pub fn follow_majority(&mut self, now: Instant, majority_at: Instant) -> bool {
        self.confirmation.follow_majority(now, &self.view, majority_at);
        self.confirmation.is_due(now) && self.plan.lists_me
    }

    /// Whether another member would take the keys of this one.
    pub fn has_successor(&self) -> bool {
        self.plan.has_other_owner
    }

    /// If all members give up their keys: whether the others have saved all their tasks. It asks them from now on.
    pub fn await_other_saves(&mut self) -> bool {
        self.has_successor() || self.claim.await_all()
    }

    /// Stops all tasks for good.
    pub fn withdraw(&mut self, now: Instant) {
        self.is_withdrawn = true;
        self.review_all(now, None);
    }

    /// Whether no key has a task or waits for one.
    pub fn is_empty(&self) -> bool {
        self.table.entries.is_empty()
    }

    fn may_run(&self, key: &TaskKey) -> bool {
        let may_run_any = self.plan.lists_me && self.tenure.liveness.term.is_some() && !self.is_withdrawn;
        may_run_any && self.view.routes_by_id(Some(self.service)).owner(key.hash) == Some(self.view.me().node)
    }

    /// Ends the tasks that must not go on, and asks anew for the keys that wait.
    fn review_all(&mut self, now: Instant, interruption: Option<Interruption>) {
        self.claim.renew(self.plan.digest, &self.plan.peers);
        self.moved.clear();
        for slot in self.table.slots() {
            let is_own = self.may_run(&self.table.entries[slot].key);
            let stage = self.table.entries[slot].stage();
            if !is_own {
                self.table.entries[slot].mailbox.clear();
                self.moved.extend(stage.has_task().then_some(slot));
            }
            match stage {
                Stage::Claimed | Stage::Free => self.claim_or_forget(now, slot),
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
        let stage = if self.claim.is_free(&entry.key) { Stage::Free } else { Stage::Claimed };
        self.table.set_stage(slot, stage, now);
    }

    /// Puts a letter into the mailbox of its key. `is_stale` tells the letters whose senders no longer wait.
    pub fn deliver(&mut self, now: Instant, key: &TaskKey, letter: L, is_stale: fn(&L) -> bool) -> Delivery {
        let found = self.table.find(key);
        let is_running = found.is_some_and(|slot| self.table.entries[slot].stage() == Stage::Running);
        if !is_running && !self.may_run(key) {
            return Delivery::NotOwner;
        }
        if found.is_none() && self.table.entries.len() >= self.limits.tasks {
            return Delivery::TooManyTasks;
        }
        let slot = found.unwrap_or_else(|| self.table.insert(now, key));
        let entry = &mut self.table.entries[slot];
        while entry.mailbox.front().is_some_and(is_stale) {
            entry.mailbox.pop_front();
        }
        if entry.mailbox.len() >= self.limits.mailbox {
            return Delivery::MailboxFull;
        }
        entry.mailbox.push_back(letter);
        entry.busy_since.get_or_insert(now);
        entry.used_at = now;
        match found {
            Some(_) if is_running => return Delivery::Delivered(entry.waker.take()),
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

    /// The next letter of a task that has loaded. `None`: the task has to save and end.
    pub fn poll_letter(&mut self, now: Instant, task: TaskId, waker: &Waker) -> Poll<Option<L>> {
        let Some(entry) = self.table.entries.get_mut(task.slot).filter(|entry| entry.fence == task.fence) else {
            return Poll::Ready(None);
        };
        match entry.stage() {
            Stage::Running if !entry.mailbox.is_empty() => {
                entry.busy_since = Some(now);
                Poll::Ready(entry.mailbox.pop_front())
            }
            // An aborted task must not begin to save.
            Stage::Running | Stage::Closing | Stage::Aborted => {
                if entry.busy_since.take().is_some() {
                    entry.used_at = now;
                }
                entry.waker = Some(waker.clone());
                Poll::Pending
            }
            _ => Poll::Ready(None),
        }
    }

    /// Answers a member that wants to start tasks. `None`: not yet.
    pub fn handle_question(&mut self, question: &Question) -> Option<Answer> {
        // With equal plans, two winners that have not heard of each other cannot both get this member's consent.
        if question.plan != self.plan.digest || self.quiet_until.is_some() {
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
            self.table.set_stage(slot, Stage::Free, now);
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
            stuck: running.filter(|entry| entry.busy_since.is_some_and(|since| since + STUCK_AFTER <= now)).count(),
            waiting: count(Stage::Claimed) + count(Stage::Free),
            waits_for: awaited.map(|member| member.record.profile().name.to_string()).collect(),
            waited_s: longest(Stage::Claimed).max(longest(Stage::Free)).as_secs(),
            loading: count(Stage::Loading),
            stopping: count(Stage::Closing) + count(Stage::Saving),
            overdue: if longest(Stage::Aborted) >= OVERDUE_AFTER { count(Stage::Aborted) } else { 0 },
            tasks_max: self.limits.tasks,
            ..LiveReport::default()
        }
    }
}
