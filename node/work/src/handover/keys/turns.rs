//! How tasks begin and end: the turns to load and to save, and the time that each stage may take.

use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::fences::TICK;

use super::table::Stage;
use super::{Abort, Action, KeyTasks, TaskId};
use crate::handover::mailbox::Posted;
use crate::handover::takeover::Start;

/// No caller waits longer for a command. A task counts as idle from then on.
const COMMAND_MAX: Duration = Duration::from_secs(300);

/// Puts a key first in its stage.
const URGENT: Instant = Instant::ORIGIN;

/// How far a task has come.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Ended<L> {
    /// It has failed to load. Its invocations have to be refused, or they would start it again and again.
    Loading(Vec<L>),
    /// It was no longer wanted while it loaded.
    Unused,
    /// It has had state.
    Loaded,
}

impl<L: Posted> KeyTasks<L> {
    /// The stages that end by time.
    fn time_limits(&self) -> [(Stage, Duration); 4] {
        [
            (Stage::Loading, self.limits.load_within),
            (Stage::Running, self.limits.idle_after),
            (Stage::Saving, self.limits.stop_within),
            (Stage::Resting, TICK),
        ]
    }

    /// When [`advance`](Self::advance) has to be called, even if nothing changes.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let ends = self.time_limits().into_iter().filter_map(|(stage, limit)| Some(self.table.first(stage)?.0 + limit));
        ends.chain(self.claim.poll_timeout()).chain(self.takeover.poll_timeout()).min()
    }

    /// Carries out what is due, and gives out the free turns.
    pub fn advance(&mut self, now: Instant, time_of_day: Duration) {
        self.takeover.advance(now);
        self.fences.follow(&self.view, time_of_day);
        for (stage, limit) in self.time_limits() {
            while let Some((_, slot)) = self.table.first(stage).filter(|(since, _)| *since + limit <= now) {
                match stage {
                    Stage::Loading => self.abort(now, slot, Abort::SlowLoad),
                    Stage::Running => self.close_if_idle(now, slot),
                    Stage::Saving => self.abort(now, slot, Abort::SlowStop),
                    _ => self.claim_or_forget(now, slot),
                }
            }
        }
        while let Some(slot) = self.next_to_save() {
            self.table.set_stage(slot, Stage::Saving, now);
            if let Some(waker) = self.table.entries[slot].mailbox.take_waker() {
                waker.wake();
            }
        }
        let may_start = self.takeover.start() == Start::Now;
        while let Some(slot) = self.next_to_load().filter(|_| may_start) {
            self.start(now, slot);
        }
    }

    pub(super) fn queue_to_load(&mut self, now: Instant, slot: usize) {
        let is_called = self.table.entries[slot].mailbox.has_invocation_from_actor();
        self.table.set_stage(slot, if is_called { Stage::Called } else { Stage::Free }, now);
    }

    fn next_to_load(&self) -> Option<usize> {
        let called = self.table.first(Stage::Called).filter(|_| self.has_turn_to_lend(Stage::Loading));
        let free = self.table.first(Stage::Free).filter(|_| self.has_free_turn(Stage::Loading));
        called.into_iter().chain(free).min().map(|(_, slot)| slot)
    }

    fn next_to_save(&self) -> Option<usize> {
        let (since, slot) = self.table.first(Stage::Closing)?;
        let has_turn = if since == URGENT { Self::has_turn_to_lend } else { Self::has_free_turn };
        has_turn(self, Stage::Saving).then_some(slot)
    }

    fn has_free_turn(&self, busy: Stage) -> bool {
        self.table.count(busy) < self.limits.at_once
    }

    /// A task lends its turn while it calls another one, which may need a turn to answer.
    fn has_turn_to_lend(&self, busy: Stage) -> bool {
        let working = self.table.in_stage(busy).filter(|entry| !entry.mailbox.is_calling());
        self.has_free_turn(busy) || working.count() < self.limits.at_once
    }

    /// Whether a key waits for a turn that a task might lend.
    pub fn lacks_turns(&self) -> bool {
        self.table.count(Stage::Called) + self.table.count(Stage::Closing) > 0
    }

    fn start(&mut self, now: Instant, slot: usize) {
        debug_assert!(self.may_run(&self.table.entries[slot].key) && self.claim.is_free(&self.table.entries[slot].key));
        let term = self.takeover.term().expect("no key waits without a lease");
        let fence = self.fence_for_start(now);
        self.table.set_stage(slot, Stage::Loading, now);
        let entry = &mut self.table.entries[slot];
        debug_assert!(fence > entry.fence);
        entry.fence = fence;
        entry.is_unwanted = false;
        self.actions.push_back(Action::Start { task: TaskId { slot, fence }, key: entry.key.clone(), term });
    }

    /// A fence for each task would run ahead of the time of day. A key rests for a tick, so its own tasks never share one.
    fn fence_for_start(&mut self, now: Instant) -> u64 {
        let highest = self.fences.highest.max(self.view.fence());
        self.shared_fence.take_if(|(fence, since)| *since + TICK <= now || *fence < highest);
        self.shared_fence.get_or_insert_with(|| (self.fences.take_next(), now)).0
    }

    /// The task asks for its first invocation.
    pub fn handle_loaded(&mut self, now: Instant, task: TaskId) {
        let Some(entry) = self.table.entries.get_mut(task.slot) else { return };
        if entry.fence != task.fence || entry.stage() != Stage::Loading {
            return;
        }
        entry.used_at = now;
        entry.mailbox.forget_activity();
        if entry.is_unwanted {
            self.close(now, task.slot)
        } else {
            self.table.set_stage(task.slot, Stage::Running, now)
        }
    }

    fn close_if_idle(&mut self, now: Instant, slot: usize) {
        let entry = &self.table.entries[slot];
        // Further invocations do not keep a task that has stopped reading them.
        let used_at = entry.mailbox.busy_since().map_or(entry.used_at, |since| now.min(since + COMMAND_MAX));
        if used_at + self.limits.idle_after <= now {
            self.close(now, slot)
        } else {
            self.table.set_stage(slot, Stage::Running, used_at)
        }
    }

    pub(super) fn close(&mut self, now: Instant, slot: usize) {
        self.table.set_stage(slot, Stage::Closing, now);
        if !self.table.entries[slot].mailbox.is_empty() {
            self.hurry(slot);
        }
    }

    /// A task whose successor has invocations saves before the others.
    pub(super) fn hurry(&mut self, slot: usize) {
        if self.table.entries[slot].stage() == Stage::Closing {
            self.table.set_stage(slot, Stage::Closing, URGENT);
        }
    }

    /// A task may take its time until another command needs the key.
    pub(super) fn abort_if_hung(&mut self, now: Instant, slot: usize) {
        let entry = &mut self.table.entries[slot];
        if entry.stage() == Stage::Running && entry.mailbox.is_hung(now, self.limits.command_within) {
            entry.mailbox.forget_activity();
            self.abort(now, slot, Abort::Hung);
        }
    }

    pub(super) fn abort(&mut self, now: Instant, slot: usize, why: Abort) {
        self.table.set_stage(slot, Stage::Aborted, now);
        let entry = &mut self.table.entries[slot];
        // The invocations of a task that was only too slow to load fail with it.
        entry.is_unwanted = why != Abort::SlowLoad;
        self.actions.push_back(Action::Abort(TaskId { slot, fence: entry.fence }, why));
    }

    /// A task has ended.
    pub fn handle_ended(&mut self, now: Instant, task: TaskId) -> Ended<L> {
        let entry = &mut self.table.entries[task.slot];
        debug_assert!(entry.fence == task.fence && entry.stage().has_task());
        let ended = match entry.stage() {
            Stage::Loading | Stage::Aborted if !entry.is_unwanted => Ended::Loading(entry.mailbox.take_invocations()),
            Stage::Loading => Ended::Unused,
            _ => Ended::Loaded,
        };
        entry.mailbox.forget_activity();
        self.moved.remove(&task.slot);
        self.table.set_stage(task.slot, Stage::Resting, now);
        ended
    }
}
