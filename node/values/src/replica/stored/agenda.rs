//! Which effects of the entities that a node serves are due, and which of them it runs.
//!
//! The agenda is an index of the outboxes. After each write and each check, it is compared with the entries again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use swimring_membership::Instant;

use super::entity::{Entity, split_key};
use super::entries::Entry;
use super::outbox::{EffectNumber, NEVER, Outbox, SECOND, Stage, StoredEffect, Task};
use super::{Access, Stored, alarm};

/// The job that closes the receipts of an entity has this number, which no effect has.
const RECEIPTS: EffectNumber = EffectNumber { time: 0, index: 0 };
const LAST_NUMBER: EffectNumber = EffectNumber { time: u64::MAX, index: u16::MAX };

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum JobKind {
    Handler,
    /// A message, or the method that ends an effect.
    Method,
    Receipts,
}

/// The jobs that share one limit. A queue that is stuck does not delay the others.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct QueueName {
    pub(crate) kind: JobKind,
    pub(crate) effect: String,
    /// All alarms are one effect, but those of each kind of actor have a queue.
    map_of_alarms: Option<String>,
}

impl QueueName {
    fn new(kind: JobKind, effect: &str, entry: &Entry) -> Self {
        let key_of_alarm = split_key(entry.content().key()).filter(|_| effect == alarm::EFFECT);
        Self { kind, effect: effect.into(), map_of_alarms: key_of_alarm.map(|(map, _)| map.into()) }
    }
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct JobId {
    group: u16,
    /// The number of the stored key.
    key: u64,
    number: EffectNumber,
}

impl JobId {
    fn all_of(group: u16, keys: RangeInclusive<u64>) -> RangeInclusive<Self> {
        Self { group, key: *keys.start(), number: RECEIPTS }..=Self { group, key: *keys.end(), number: LAST_NUMBER }
    }
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Health {
    Healthy,
    /// Its last attempt has ended with an error. It has been tried since this time.
    Failing(u64),
    Failed,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Plan {
    queue: Arc<QueueName>,
    /// [`NEVER`] if it has failed, or waits for an earlier message.
    due: u64,
    health: Health,
}

#[derive(Debug, Default)]
struct Queue {
    /// The planned jobs that have not started.
    due: BTreeSet<(u64, JobId)>,
    planned: usize,
    started: usize,
    failing: BTreeSet<(u64, JobId)>,
    failed: BTreeSet<JobId>,
}

/// A job that has started. Pass it to [`Stored::end_job`].
#[derive(Debug)]
pub(crate) struct Job {
    id: JobId,
    pub(crate) queue: Arc<QueueName>,
    pub(crate) stored_key: Vec<u8>,
    pub(crate) copies: u8,
    /// How many attempts of its effect had started before.
    pub(crate) attempts: u32,
}

impl Job {
    pub(crate) fn number(&self) -> EffectNumber {
        self.id.number
    }
}

/// The effects with one name at one node.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct EffectCounts {
    /// All that have not ended or failed permanently.
    pub(crate) waiting: usize,
    pub(crate) failing: usize,
    pub(crate) failed: usize,
    /// For how long the first one has been due or failing, in seconds.
    pub(crate) late_s: u64,
}

#[derive(Debug)]
pub(crate) struct Agenda<W> {
    plans: BTreeMap<JobId, Plan>,
    queues: BTreeMap<Arc<QueueName>, Queue>,
    started: BTreeSet<JobId>,
    /// Waits for a job that is due sooner, or for the end of one.
    runner: Option<W>,
    /// The node leaves, and starts no more jobs.
    is_closed: bool,
}

impl<W> Default for Agenda<W> {
    fn default() -> Self {
        Self {
            plans: BTreeMap::new(),
            queues: BTreeMap::new(),
            started: BTreeSet::new(),
            runner: None,
            is_closed: false,
        }
    }
}

impl<W> Agenda<W> {
    /// Returns whether the job is the next one of its queue.
    fn insert(&mut self, id: JobId, mut plan: Plan) -> bool {
        self.remove(id);
        if let Some((name, _)) = self.queues.get_key_value(&plan.queue) {
            plan.queue = Arc::clone(name);
        }
        let queue = self.queues.entry(Arc::clone(&plan.queue)).or_default();
        queue.planned += 1;
        match plan.health {
            Health::Healthy => {}
            Health::Failing(since) => _ = queue.failing.insert((since, id)),
            Health::Failed => _ = queue.failed.insert(id),
        }
        if plan.due != NEVER && !self.started.contains(&id) {
            queue.due.insert((plan.due, id));
        }
        self.plans.insert(id, plan);
        queue.due.first().is_some_and(|(_, first)| *first == id)
    }

    fn remove(&mut self, id: JobId) {
        let Some(plan) = self.plans.remove(&id) else { return };
        let queue = self.queue(&plan.queue);
        queue.planned -= 1;
        if let Health::Failing(since) = plan.health {
            queue.failing.remove(&(since, id));
        }
        queue.failed.remove(&id);
        queue.due.remove(&(plan.due, id));
    }

    fn queue(&mut self, name: &QueueName) -> &mut Queue {
        self.queues.get_mut(name).expect("queues are never removed")
    }

    /// The earliest job among the queues that are below their limits.
    fn next(&self, limit_of: &impl Fn(&QueueName) -> usize) -> Option<(u64, JobId)> {
        let with_room = self.queues.iter().filter(|(name, queue)| !self.is_closed && queue.started < limit_of(name));
        with_room.filter_map(|(_, queue)| queue.due.first().copied()).min()
    }
}

/// The outbox of an entry. It is empty if the entry is no entity.
pub(crate) fn outbox_of(entry: &Entry) -> Outbox<'_> {
    if entry.due().is_none() {
        return Outbox::default();
    }
    Outbox::take_from(&mut Entity::of(entry.content().value()).notes().timers)
}

/// Whether an entry has a timer, an effect or an open receipt, which its eviction would lose.
pub(crate) fn has_obligations(entry: &Entry) -> bool {
    entry.due().is_some_and(|due| due != NEVER || outbox_of(entry).holds_entity())
}

impl<W> Stored<W> {
    /// Compares the jobs of a group with its entries. `with_timers`: the keys that may have an outbox.
    pub(crate) fn plan_group(&mut self, now: Instant, group: u16, with_timers: impl Iterator<Item = u64>) {
        let planned = self.agenda.plans.range(JobId::all_of(group, 0..=u64::MAX)).map(|(id, _)| id.key);
        let keys: BTreeSet<u64> = planned.chain(with_timers).collect();
        for key in keys {
            self.plan_jobs(now, group, key);
        }
    }

    /// Compares the jobs of an entity with its outbox, unless both are certainly empty.
    pub(crate) fn plan_after_write(&mut self, now: Instant, group: u16, key: u64, has_timers: bool) {
        let plans = &self.agenda.plans;
        if has_timers || !plans.is_empty() && plans.range(JobId::all_of(group, key..=key)).next().is_some() {
            self.plan_jobs(now, group, key);
        }
    }

    fn plan_jobs(&mut self, now: Instant, group: u16, key: u64) {
        let plans =
            self.served(now, group, key).map(|entry| self.plans_for(entry, &outbox_of(entry))).unwrap_or_default();
        let held = self.agenda.plans.range(JobId::all_of(group, key..=key)).map(|(id, _)| *id);
        let ended: Vec<JobId> = held.filter(|id| !plans.contains_key(&id.number)).collect();
        for id in ended {
            self.agenda.remove(id);
        }
        for (number, plan) in plans {
            let id = JobId { group, key, number };
            if self.agenda.plans.get(&id) != Some(&plan) {
                self.add_plan(id, plan);
            }
        }
    }

    fn add_plan(&mut self, id: JobId, plan: Plan) {
        if self.agenda.insert(id, plan) {
            self.released.extend(self.agenda.runner.take());
        }
    }

    fn served(&self, now: Instant, group: u16, key: u64) -> Option<&Entry> {
        let entry = self.entries.get_by_number(group.into(), key)?;
        (entry.is_live(now) && self.access(entry.key_hash()) == Access::Served).then_some(entry)
    }

    fn plans_for(&self, entry: &Entry, outbox: &Outbox<'_>) -> BTreeMap<EffectNumber, Plan> {
        let mut plans = BTreeMap::new();
        let mut names = BTreeMap::new();
        let mut receivers = BTreeSet::new();
        for effect in &outbox.effects {
            let follows_message = effect.receiver().is_some_and(|to| !receivers.insert((to.map, to.key.0)));
            let due = if follows_message { NEVER } else { self.due_of(effect) };
            let kind = if effect.task == Task::Handler { JobKind::Handler } else { JobKind::Method };
            let health = match (effect.stage, effect.last_error) {
                (Stage::Failed, _) => Health::Failed,
                (_, Some(_)) => Health::Failing(effect.since),
                (_, None) => Health::Healthy,
            };
            let queue =
                names.entry((kind, effect.name)).or_insert_with(|| Arc::new(QueueName::new(kind, effect.name, entry)));
            plans.insert(effect.number, Plan { queue: Arc::clone(queue), due, health });
        }
        if let Some(due) = outbox.receipts_due() {
            let queue = Arc::new(QueueName::new(JobKind::Receipts, "", entry));
            plans.insert(RECEIPTS, Plan { queue, due, health: Health::Healthy });
        }
        plans
    }

    fn due_of(&self, effect: &StoredEffect<'_>) -> u64 {
        match effect.stage {
            Stage::Waiting { due } => due,
            // The key has moved while the effect runs. Its last owner will report the outcome.
            Stage::Running { process, until } if self.view.as_ref().is_some_and(|view| view.has_other(process)) => {
                until
            }
            Stage::Running { .. } => effect.since,
            Stage::Failed => NEVER,
        }
    }

    /// Starts the next job that is due, unless its queue has reached its limit.
    pub(crate) fn poll_job(&mut self, now: Instant, limit_of: &impl Fn(&QueueName) -> usize) -> Option<Job> {
        loop {
            let (due, id) = self.agenda.next(limit_of).filter(|(due, _)| *due <= self.time(now))?;
            let Some(job) = self.job_if_due(now, id) else {
                // Its entry has moved or was merged, and its group is not checked yet.
                self.agenda.remove(id);
                self.plan_jobs(now, id.group, id.key);
                continue;
            };
            let queue = self.agenda.queue(&job.queue);
            queue.due.remove(&(due, id));
            queue.started += 1;
            self.agenda.started.insert(id);
            return Some(job);
        }
    }

    fn job_if_due(&self, now: Instant, id: JobId) -> Option<Job> {
        let entry = self.served(now, id.group, id.key)?;
        let outbox = outbox_of(entry);
        let plan = self.plans_for(entry, &outbox).remove(&id.number)?;
        let is_due = plan.due <= self.time(now) && plan.queue == self.agenda.plans[&id].queue;
        is_due.then(|| Job {
            id,
            queue: plan.queue,
            stored_key: entry.content().key().to_vec(),
            copies: entry.copies(),
            attempts: outbox.effect(id.number).map_or(0, |effect| effect.attempts),
        })
    }

    /// How long it is until [`poll_job`](Self::poll_job) has something. `runner` is released if that may become sooner.
    pub(crate) fn await_job(
        &mut self,
        now: Instant,
        limit_of: &impl Fn(&QueueName) -> usize,
        runner: W,
    ) -> Option<Duration> {
        self.agenda.runner = Some(runner);
        let (due, _) = self.agenda.next(limit_of)?;
        Some(Duration::from_nanos(due.saturating_sub(self.time(now))))
    }

    /// Notes that a job has ended. If it could not change its entry, it goes to the end of its queue.
    pub(crate) fn end_job(&mut self, now: Instant, job: &Job) {
        self.agenda.started.remove(&job.id);
        self.agenda.queue(&job.queue).started -= 1;
        if let Some(plan) = self.agenda.plans.get(&job.id).cloned() {
            self.add_plan(job.id, Plan { due: plan.due.max(self.time(now)), ..plan });
        }
        self.released.extend(self.agenda.runner.take());
    }

    /// The outbox of a job's entity, and the time.
    pub(crate) fn outbox_for(&self, now: Instant, job: &Job) -> (Outbox<'_>, u64) {
        (self.served(now, job.id.group, job.id.key).map(outbox_of).unwrap_or_default(), self.time(now))
    }

    /// Starts no more jobs.
    pub(crate) fn close_agenda(&mut self) {
        self.agenda.is_closed = true;
    }

    pub(crate) fn runs_jobs(&self) -> bool {
        !self.agenda.started.is_empty()
    }

    /// By the name of the effect, or of a message's method.
    pub(crate) fn effect_counts(&self, now: Instant) -> BTreeMap<String, EffectCounts> {
        let mut all = BTreeMap::<String, EffectCounts>::new();
        for (name, queue) in self.agenda.queues.iter().filter(|(name, _)| name.kind != JobKind::Receipts) {
            let earliest = queue.due.first().into_iter().chain(queue.failing.first()).min();
            let late = earliest.map_or(0, |(since, _)| self.time(now).saturating_sub(*since));
            let counts = all.entry(name.effect.clone()).or_default();
            counts.waiting += queue.planned - queue.failed.len();
            counts.failing += queue.failing.len();
            counts.failed += queue.failed.len();
            counts.late_s = counts.late_s.max(late / SECOND);
        }
        all
    }

    /// The effects that have failed permanently, with their entries. `None`: those of any name.
    pub(crate) fn failed_effects(
        &self,
        now: Instant,
        name: Option<&str>,
    ) -> impl Iterator<Item = (&Entry, StoredEffect<'_>)> {
        let named = self.agenda.queues.iter().filter(move |(queue, _)| name.is_none_or(|name| queue.effect == name));
        named.flat_map(|(_, queue)| &queue.failed).filter_map(move |id| {
            let entry = self.served(now, id.group, id.key)?;
            Some((entry, *outbox_of(entry).effect(id.number)?))
        })
    }

    pub(crate) fn assert_agenda(&self) {
        let queues = || self.agenda.queues.values();
        assert_eq!(
            queues().map(|queue| queue.planned).sum::<usize>(),
            self.agenda.plans.len(),
            "each job has one queue"
        );
        assert_eq!(
            queues().map(|queue| queue.started).sum::<usize>(),
            self.agenda.started.len(),
            "no job starts twice"
        );
    }
}
