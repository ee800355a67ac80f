//! Operations on random keys at whole nodes, and the ledger of what their callers were told.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring::test_kit::driven::values::Key;
use swimring::{Copies, MapError, Swimring};
use swimring_membership::Instant;

use self::order::{SIMULTANEOUS, WriteOrder};
use crate::checks::Property;
use crate::incident::script::Verb;
use crate::network::draw;
use crate::plan::Latency;
use crate::world::draws::For;
use crate::world::history::Id;
use crate::world::host::Input;
use crate::world::whole::Report;
use crate::world::{World, WorldEvent};

mod order;
mod stores;

const MAP: &str = "values";
/// One in so many keys has a counter.
const COUNTERS: usize = 4;
/// When the first operation begins.
const FIRST_AT: Duration = Duration::from_secs(5);
/// How long a caller waits for an operation.
const DEADLINE: Duration = Duration::from_secs(5);
/// The operations end so long after the core has agreed, so that their last copies exist when the run ends.
const SERVED: Duration = Duration::from_secs(20);

/// What callers know of all keys.
#[derive(Debug, Default)]
pub(crate) struct Values {
    keys: Vec<Known>,
    in_flight: BTreeMap<u64, Operation>,
    operations_so_far: u64,
    order: WriteOrder,
    /// When the copies were last counted.
    counted_at: Instant,
    /// When each process has ended.
    ended: Vec<Instant>,
    /// The lost writes that those processes have counted.
    lost_writes_of_ended: u64,
}

impl Values {
    pub(crate) fn key(&self, number: usize) -> &Key {
        &self.keys[number].key
    }
}

/// What callers know of one key.
#[derive(Debug)]
struct Known {
    key: Key,
    is_counter: bool,
    acknowledged: Acknowledged,
    /// The additions that may have run.
    additions: u64,
    /// Until when a deletion that is no longer in flight may have run.
    deleted_until: Option<Instant>,
}

/// The least that the cluster must have of a key. It is lowered when all processes that have it end.
#[derive(Copy, Clone, Debug, Default)]
struct Acknowledged {
    /// The version of a value, or the count of a counter. 0: nothing.
    least: u64,
    /// When the write of that version began.
    since: Instant,
}

#[derive(Copy, Clone, Debug)]
struct Operation {
    caller: usize,
    key: usize,
    kind: Verb,
    made: Instant,
    /// What was acknowledged when it began.
    before: Acknowledged,
    must_be_answered: bool,
}

/// How an operation has ended.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum OperationResult {
    /// The key has no value, or had none to delete.
    Absent,
    /// The version that was read.
    Found(u64),
    /// The version that was written.
    Stored(u64),
    Deleted,
    /// The count after an addition.
    Counted(u64),
    NotExecuted,
    /// It may have run, or may still run until its deadline.
    Unknown,
}

async fn operate(node: Swimring, key: Key, kind: Verb, copies: u8, value: u64) -> OperationResult {
    let copies = if copies == 0 { Copies::None } else { Copies::Before(copies) };
    let map = node.map::<str, u64>(MAP).copies(copies).timeout(DEADLINE);
    let name = key.name();
    let found = |found: Option<(u64, u64)>| {
        found.map_or(OperationResult::Absent, |(_, version)| OperationResult::Found(version))
    };
    let counted = |count: i64| OperationResult::Counted(count as u64);
    let answer = match kind {
        Verb::Read => map.get_with_version(name).await.map(found),
        Verb::Put => map.put(name, &value).await.map(OperationResult::Stored),
        Verb::Delete => map
            .delete(name)
            .await
            .map(|existed| if existed { OperationResult::Deleted } else { OperationResult::Absent }),
        Verb::Update => key.increment(&node, DEADLINE).await.map(counted).map_err(MapError::from),
    };
    answer.unwrap_or_else(
        |error| if error.is_not_executed() { OperationResult::NotExecuted } else { OperationResult::Unknown },
    )
}

impl World {
    /// How many other nodes keep a copy of each value.
    pub(crate) fn copies(&self) -> u8 {
        self.plan.data.map_or(0, |load| load.copies)
    }

    /// Schedules the first operation, if the plan has any.
    pub(crate) fn start_operations(&mut self) {
        let Some(load) = self.plan.data else { return };
        self.values.keys.extend((0..load.keys as usize).map(|number| {
            let name = format!("k{number}");
            let is_counter = number.is_multiple_of(COUNTERS);
            let key = if is_counter { Key::of_counter(name) } else { Key::of_map(MAP, name) };
            Known { key, is_counter, acknowledged: Acknowledged::default(), additions: 0, deleted_until: None }
        }));
        self.schedule(Instant::ORIGIN + FIRST_AT, WorldEvent::Operate);
    }

    /// Begins an operation on a random key at a random node, and schedules the next one.
    pub(crate) fn begin_operation(&mut self) {
        let is_over = self.converged_after.is_some_and(|after| self.now > self.quiet_at + after + SERVED);
        if is_over {
            return;
        }
        let Some(load) = self.plan.data else { return };
        self.check_stores_at_rest();
        self.values.operations_so_far += 1;
        let id = self.values.operations_so_far;
        let mut rng = self.draws(For::Operation, id);
        let gap = draw(&mut rng, Latency::Exp(Duration::from_secs(1) / load.rate));
        self.schedule(self.now + gap.max(Duration::from_micros(1)), WorldEvent::Operate);
        let caller = rng.index(self.hosts.len());
        if self.hosts.iter().all(|host| host.whole.is_none()) {
            self.write_beginning(Id::OnValue(id), caller, None, Verb::Read);
            self.write_result(id, OperationResult::NotExecuted);
        }
        let host = &self.hosts[caller];
        let must_be_answered = self.must_be_answered(caller);
        let Some(whole) = &host.whole else { return };
        if host.is_stalled() || !self.keeps_values(host) {
            return;
        }
        let key = rng.index(self.values.keys.len());
        let known = &mut self.values.keys[key];
        let kind = [Verb::Put, Verb::Put, Verb::Put, Verb::Read, Verb::Read, Verb::Delete][rng.index(6)];
        let kind = if known.is_counter { Verb::Update } else { kind };
        known.additions += u64::from(kind == Verb::Update);
        let operation = Operation { caller, key, kind, made: self.now, before: known.acknowledged, must_be_answered };
        self.values.in_flight.insert(id, operation);
        let key = known.key.clone();
        whole.ask(|node| async move { Report::Answered(id, operate(node, key, kind, load.copies, id).await) });
        let process = host.process();
        self.write_beginning(Id::OnValue(id), caller, Some(operation.key), kind);
        self.deliver(process, Input::Wake);
    }

    /// Checks the answer to an operation, and enters it into the ledger.
    pub(crate) fn on_answer(&mut self, id: u64, answer: OperationResult) {
        let Some(operation) = self.values.in_flight.remove(&id) else { return };
        let Operation { caller, key, kind, made, .. } = operation;
        self.write_result(id, answer);
        let took = self.now.since(made);
        self.trace.note_value(self.now, caller, 5, &answer);
        self.say(|| format!("n{:<4} {kind:?} k{key}: {answer:?} after {took:?}", caller + 1));
        if operation.must_be_answered {
            self.check(
                caller,
                Property::L5,
                !matches!(answer, OperationResult::NotExecuted | OperationResult::Unknown),
                || format!("{kind:?} of k{key} ended {answer:?}, long after the cluster had agreed"),
            );
        }
        self.check_freshness(&operation, answer);
        let known = &mut self.values.keys[key];
        match (kind, answer) {
            (_, OperationResult::Stored(version)) => self.on_stored(&operation, version),
            (_, OperationResult::Deleted) => self.on_deleted(&operation),
            (_, OperationResult::Counted(_)) => self.on_counted(&operation),
            // In a gap, deleting an absent key leaves a tombstone.
            (Verb::Delete, OperationResult::Absent) if !self.is_orderly => {
                known.deleted_until = known.deleted_until.max(Some(self.now))
            }
            (Verb::Update, OperationResult::NotExecuted) => known.additions -= 1,
            (Verb::Delete, OperationResult::Unknown) => {
                known.deleted_until = known.deleted_until.max(Some(made + DEADLINE))
            }
            _ => {}
        }
    }

    /// Without failures a key has one owner at a time, so an operation sees all that was acknowledged before it began.
    fn check_freshness(&mut self, operation: &Operation, answer: OperationResult) {
        let Operation { caller, key, kind, before, .. } = *operation;
        if !self.is_orderly || self.may_be_lost(operation) {
            return;
        }
        let is_fresh = match answer {
            OperationResult::Absent => self.may_be_absent(key, before),
            OperationResult::Found(version) => version >= before.least,
            OperationResult::Stored(new) | OperationResult::Counted(new) => new > before.least,
            OperationResult::Deleted | OperationResult::NotExecuted | OperationResult::Unknown => return,
        };
        self.check(caller, Property::S1, is_fresh, || {
            format!("{kind:?} of k{key} ended {answer:?}, and {} was acknowledged before", before.least)
        });
    }

    /// Whether a deletion may have replaced what was acknowledged. Stores drop tombstones after a while.
    fn may_be_absent(&self, key: usize, acknowledged: Acknowledged) -> bool {
        let margin = if self.is_orderly { Duration::ZERO } else { SIMULTANEOUS };
        acknowledged.least == 0
            || self.values.keys[key].deleted_until.is_some_and(|until| until + margin >= acknowledged.since)
            || self.values.in_flight.values().any(|other| other.key == key && other.kind == Verb::Delete)
    }

    /// How many processes have ended since `then`.
    fn ended_since(&self, then: Instant) -> usize {
        self.values.ended.iter().rev().take_while(|at| **at >= then).count()
    }

    /// Whether the nodes that ran an operation may have failed before its answer arrived, or are outside the core.
    fn may_be_lost(&self, operation: &Operation) -> bool {
        let has_rest = self.core.as_ref().is_some_and(|core| core.len() < self.hosts.len());
        has_rest && !self.is_settled() || !self.is_orderly && self.ended_since(operation.made) > 0
    }

    fn on_stored(&mut self, operation: &Operation, version: u64) {
        let order = self.values.order.note(operation.key, operation.made..self.now, version);
        self.check(operation.caller, Property::S5, order.is_ok(), || order.err().unwrap_or_default());
        self.check_copies(operation, version);
        if !self.may_be_lost(operation) || self.latest(operation.key).is_some_and(|held| held.version >= version) {
            self.note_version(operation, version);
        }
    }

    fn on_deleted(&mut self, operation: &Operation) {
        let until = &mut self.values.keys[operation.key].deleted_until;
        *until = Some(self.now).max(*until);
        // The caller is not told the version of a deletion.
        if let Some(tombstone) = self.latest(operation.key).filter(|held| held.is_deleted) {
            self.note_version(operation, tombstone.version);
        }
    }

    fn on_counted(&mut self, operation: &Operation) {
        self.values.keys[operation.key].acknowledged.least += u64::from(!self.may_be_lost(operation));
    }

    fn note_version(&mut self, operation: &Operation, version: u64) {
        let acknowledged = &mut self.values.keys[operation.key].acknowledged;
        if version > acknowledged.least {
            *acknowledged = Acknowledged { least: version, since: operation.made };
        }
    }
}
