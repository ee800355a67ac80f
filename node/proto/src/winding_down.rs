//! What a node does between the request to stop and its [departure](crate::shutdown): when its tasks end, and when its keys go.
//!
//! **A stopping node gives its keys only to an owner that stays. Without one, it serves them until the clients and tasks of all
//! stopping members have finished.** Each member publishes its [`StopStage`] for that.

use std::time::Duration;

use swimring_membership::{Instant, Member, StopStage};

use crate::shutdown::{DRAIN_TIME, GRACE_MAX, Shutdown};
use crate::view::View;

#[cfg(test)]
mod tests;

/// How long nodes that get their signals together may take to hear of that. The last owner waits so long for news of tasks.
const HEARD_WITHIN: Duration = Duration::from_millis(100);
/// For how long a node that still has clients remains able to take its keys back.
const TOGETHER_WITHIN: Duration = Duration::from_secs(1);

/// What differs between the ways to stop a node.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct StopPolicy {
    /// How long its tasks and calls may take.
    pub grace: Duration,
    /// Whether the grace period begins only once the successors have copied its values.
    pub awaits_values: bool,
    /// For how long it serves the other stopping members, if no owner stays.
    pub serves_others_for: Duration,
    /// Whether it hands its keys and its vote over while it still has clients, because it may be killed at any moment.
    pub hands_over_early: bool,
    /// For how long it waits for a new member, if its values would be lost otherwise.
    pub awaits_successor_for: Duration,
}

impl StopPolicy {
    /// Everything has to fit into the grace period. Its last third remains for giving the values to members that are still busy.
    pub fn within(grace: Duration) -> Self {
        Self { awaits_values: false, serves_others_for: grace / 3 * 2, ..Self::after_values(grace) }
    }

    /// Values take as long as they need.
    pub fn after_values(grace: Duration) -> Self {
        Self {
            grace,
            awaits_values: true,
            serves_others_for: grace,
            hands_over_early: false,
            awaits_successor_for: Duration::ZERO,
        }
    }
}

/// What the other members mean for a node that stops.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Others {
    /// Whether any owns keys, even if it stops too.
    pub own_keys: bool,
    /// Whether one that stays would take this node's keys.
    pub has_successor: bool,
    /// Whether one that stops still has clients or tasks.
    are_busy: bool,
}

impl Others {
    pub fn of(view: &View) -> Self {
        let me = view.me().node;
        let others = || view.members().filter(|member| member.is_in_service() && member.record.id() != me);
        let stage = |member: &Member| member.record.commitments().stop_stage;
        let is_on_ring = view.member(me).is_some_and(|own| own.record.profile().weight > 0);
        let would_take_keys = if is_on_ring { Member::owns } else { Member::serves };
        Self {
            own_keys: others().any(Member::owns),
            has_successor: others().any(|member| would_take_keys(member) && stage(member) == StopStage::Stays),
            are_busy: others().any(|member| matches!(stage(member), StopStage::ServesClients | StopStage::EndsTasks)),
        }
    }
}

/// What the driver finds before each step.
#[derive(Copy, Clone, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Situation {
    pub others: Others,
    /// This node's own stage.
    pub stage: StopStage,
    /// Whether tasks that were told to end still run.
    pub has_ending_tasks: bool,
    /// Whether [`Step::Prefill`] is over.
    pub is_prefilled: bool,
    /// Whether other members still have to take values over.
    pub has_leftovers: bool,
    /// Whether it has values in memory only.
    pub has_unsaved_values: bool,
    /// `None` while it takes keys.
    pub cordon: Option<Cordon>,
}

/// A node has given up its keys.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Cordon {
    pub since: Instant,
    /// Whether it did so for a successor. Otherwise the operator or the application wants it to have none.
    pub is_hand_over: bool,
}

impl Cordon {
    /// What two causes amount to.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self { since: self.since.min(other.since), is_hand_over: self.is_hand_over && other.is_hand_over }
    }
}

/// What the driver does next.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Step {
    /// Stop the shards and jobs.
    EndWork,
    /// Let the successors copy the values.
    Prefill,
    /// Start no more effects, and stop the actors that no other member would take over.
    EndEffects,
    GiveUpKeys,
    TakeKeysBack,
    /// Stop all actors permanently.
    EndActors,
    /// Others have the values. The node cannot take its keys back after this.
    GiveUpVote,
    /// Tell the operator that the node waits for a new member.
    WarnOfLoss,
    /// Ask again in a moment.
    Wait,
    Depart,
}

/// The state of a node that was told to stop.
#[derive(Debug)]
pub struct WindDown {
    policy: StopPolicy,
    began: Instant,
    grace_began: Option<Instant>,
    /// How much of the grace period this node's own tasks have taken.
    grace_used: Duration,
    /// The steps so far, each once.
    taken: Vec<Step>,
}

impl WindDown {
    pub fn new(now: Instant, policy: StopPolicy) -> Self {
        Self {
            policy: StopPolicy { grace: policy.grace.min(GRACE_MAX), ..policy },
            began: now,
            grace_began: (!policy.awaits_values).then_some(now),
            grace_used: Duration::ZERO,
            taken: Vec::new(),
        }
    }

    pub fn next(&mut self, now: Instant, found: &Situation) -> Step {
        if found.stage != StopStage::Finished {
            self.grace_used = self.in_grace_for(now).unwrap_or_default();
        }
        let step = self.step_for_tasks(now, found).unwrap_or_else(|| {
            let has_handed_over = self.has_taken(Step::GiveUpVote);
            if found.others.has_successor || has_handed_over {
                self.hand_over(now, found)
            } else {
                self.hold_keys(now, found)
            }
        });
        if step == Step::EndEffects {
            self.grace_began.get_or_insert(now);
        }
        if !self.has_taken(step) {
            self.taken.push(step);
        }
        debug_assert!(step != Step::Depart || self.has_taken(Step::EndActors), "no task starts at a node that departs");
        debug_assert!(step != Step::TakeKeysBack || !self.has_taken(Step::GiveUpVote));
        step
    }

    /// Tasks end once the clients have finished. Actors end last, so that they move key by key while there is a successor.
    fn step_for_tasks(&self, now: Instant, found: &Situation) -> Option<Step> {
        if found.stage == StopStage::ServesClients {
            return None;
        }
        let has_successor = found.others.has_successor;
        let has_keys = found.cordon.is_none();
        let is_hurried = self.is_hurried(now);
        let is_copying = has_successor && has_keys && !found.is_prefilled && !is_hurried;
        if !self.has_taken(Step::EndWork) {
            Some(Step::EndWork)
        } else if !self.has_taken(Step::EndEffects) {
            (!is_copying).then_some(Step::EndEffects)
        } else {
            let may_end = !has_keys || found.stage == StopStage::Finished || is_hurried && !has_successor;
            (may_end && !self.has_taken(Step::EndActors)).then_some(Step::EndActors)
        }
    }

    fn hand_over(&self, now: Instant, found: &Situation) -> Step {
        let has_clients = found.stage == StopStage::ServesClients;
        if has_clients && !self.policy.hands_over_early {
            return Step::Wait;
        }
        let Some(cordon) = found.cordon else { return self.prepare_hand_over(now, found) };
        let cordoned_for = now.since(cordon.since);
        if has_clients {
            let is_over = cordon.is_hand_over && !found.has_leftovers && cordoned_for >= TOGETHER_WITHIN;
            return if is_over { self.once(Step::GiveUpVote) } else { Step::Wait };
        }
        // A successor that stops from now on knows that it has to serve this node's tasks.
        if cordoned_for >= DRAIN_TIME.min(self.policy.grace / 4) { Step::Depart } else { Step::Wait }
    }

    fn prepare_hand_over(&self, now: Instant, found: &Situation) -> Step {
        let is_prefilled = found.is_prefilled || self.is_hurried(now) && !self.policy.awaits_values;
        let awaits_tasks = found.has_ending_tasks && found.stage == StopStage::EndsTasks && !self.is_hurried(now);
        if !is_prefilled {
            self.once(Step::Prefill)
        } else if awaits_tasks {
            Step::Wait
        } else {
            Step::GiveUpKeys
        }
    }

    /// No owner stays.
    fn hold_keys(&self, now: Instant, found: &Situation) -> Step {
        let waited = self.in_grace_for(now).unwrap_or_default();
        let is_busy = found.stage != StopStage::Finished && self.cut_off_at().is_none_or(|at| now < at);
        let serves_others = found.others.are_busy && waited < self.policy.serves_others_for;
        let may_own = found.cordon.is_none_or(|cordon| cordon.is_hand_over);
        let awaits_successor = found.has_unsaved_values && may_own && waited < self.policy.awaits_successor_for;
        if !is_busy && !serves_others && !awaits_successor {
            if self.has_heard_others(now) { Step::Depart } else { Step::Wait }
        } else if found.cordon.is_some() && may_own {
            Step::TakeKeysBack
        } else if awaits_successor && !is_busy {
            self.once(Step::WarnOfLoss)
        } else {
            Step::Wait
        }
    }

    fn has_taken(&self, step: Step) -> bool {
        self.taken.contains(&step)
    }

    fn once(&self, step: Step) -> Step {
        if self.has_taken(step) { Step::Wait } else { step }
    }

    fn has_heard_others(&self, now: Instant) -> bool {
        now >= self.began + HEARD_WITHIN.min(self.policy.grace / 20)
    }

    fn in_grace_for(&self, now: Instant) -> Option<Duration> {
        self.grace_began.map(|began| now.since(began))
    }

    /// Actors, values and calls need the last two thirds of the grace period.
    fn is_hurried(&self, now: Instant) -> bool {
        self.in_grace_for(now).is_some_and(|time| time >= self.policy.grace / 3)
    }

    /// When the tasks are aborted. `None` before the grace period.
    pub fn cut_off_at(&self) -> Option<Instant> {
        self.grace_began.map(|began| Shutdown::new(began, self.policy.grace).last())
    }

    /// The departure that follows, within the rest of the grace period.
    pub fn departure(&self, now: Instant) -> Shutdown {
        let began = if self.policy.awaits_values { now - self.grace_used } else { self.began };
        Shutdown::new(began, self.policy.grace)
    }

    pub fn began(&self) -> Instant {
        self.began
    }

    pub fn grace(&self) -> Duration {
        self.policy.grace
    }
}
