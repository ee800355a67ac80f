//! What became of the operations of one side, and under which circumstances they failed or waited.

use std::cmp::Reverse;
use std::time::Duration;

use super::waits::wait_of;
use super::{is_running, wording};
use crate::test_kit::incident::history::{History, Nodes, Operation, Outcome, Snapshot};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outcomes {
    pub operations: usize,
    pub stale_reads: usize,
    pub lost_writes: usize,
    /// Failures come before waits, and frequent ones before rare ones.
    pub setbacks: Vec<Setback>,
}

/// Operations that failed in the same way, or succeeded late, under the same circumstance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setback {
    /// `Done` for those that only waited.
    pub outcome: Outcome,
    pub circumstance: Option<Circumstance>,
    pub operations: usize,
    pub longest: Duration,
}

/// What was wrong at some time of an operation. Of several, the first in this order is named.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Circumstance {
    CallerStopped,
    CallerNotReady,
    /// The owner of the key, or a node with a replica.
    HolderStopped,
    HolderCutOff,
    HolderNotReady,
    PoorLink,
}

impl Outcomes {
    pub fn of(history: &History, side: &Nodes) -> Self {
        let mut outcomes = Self::default();
        for operation in history.operations.iter().filter(|operation| side.contains(&operation.node)) {
            outcomes.lost_writes += usize::from(operation.lost_at.is_some());
            if operation.is_probe {
                continue;
            }
            outcomes.operations += 1;
            outcomes.stale_reads += usize::from(operation.is_done() && operation.is_stale);
            if !operation.is_done() || wait_of(operation).is_some() {
                outcomes.add_setback(operation, Circumstance::of(history, operation));
            }
        }
        outcomes.setbacks.sort_by_key(|setback| (setback.outcome == Outcome::Done, Reverse(setback.operations)));
        outcomes
    }

    fn add_setback(&mut self, operation: &Operation, circumstance: Option<Circumstance>) {
        let outcome = operation.outcome;
        let took = operation.time.end.saturating_sub(operation.time.start);
        let is_alike = |setback: &&mut Setback| setback.outcome == outcome && setback.circumstance == circumstance;
        match self.setbacks.iter_mut().find(is_alike) {
            Some(setback) => {
                setback.operations += 1;
                setback.longest = setback.longest.max(took);
            }
            None => self.setbacks.push(Setback { outcome, circumstance, operations: 1, longest: took }),
        }
    }

    pub fn failed(&self) -> usize {
        self.setbacks.iter().filter(|setback| setback.outcome != Outcome::Done).map(|setback| setback.operations).sum()
    }

    /// `None` if the side had no callers.
    pub(super) fn totals(&self) -> Option<String> {
        let Self { operations, stale_reads, lost_writes, .. } = self;
        let failed = self.failed();
        let totals =
            format!("{failed} of {operations} operations failed, {stale_reads} stale reads, {lost_writes} lost writes");
        (operations + lost_writes > 0).then_some(totals)
    }
}

impl Setback {
    pub(super) fn sentence(&self) -> String {
        let longest = wording::time(self.longest);
        let fate = match self.outcome {
            Outcome::Done => format!("succeeded after waiting up to {longest}"),
            Outcome::NotExecuted => format!("failed (not executed) after up to {longest}"),
            Outcome::Unknown => format!("failed (may have run) after up to {longest}"),
            Outcome::MayBeMissing => "failed (refused, because the value may be missing)".into(),
            Outcome::Full => "failed (refused by a full store)".into(),
        };
        match self.circumstance {
            Some(circumstance) => format!("{} {fate}, while {}", self.operations, circumstance.clause()),
            None => format!("{} {fate}", self.operations),
        }
    }
}

impl Circumstance {
    fn of(history: &History, operation: &Operation) -> Option<Self> {
        history.during(&operation.time).iter().filter_map(|snapshot| Self::at(history, snapshot, operation)).min()
    }

    fn at(history: &History, snapshot: &Snapshot, operation: &Operation) -> Option<Self> {
        let caller = snapshot.nodes.get(operation.node)?;
        if !is_running(caller.process) {
            return Some(Self::CallerStopped);
        }
        if !caller.is_ready {
            return Some(Self::CallerNotReady);
        }
        let key = operation.key?;
        let rings = [caller.ring, caller.ring_of_epoch].into_iter().flatten();
        let holders = rings.filter_map(|ring| history.rings.get(ring)?.get(key)).flatten();
        holders.filter_map(|holder| Self::of_holder(snapshot, operation.node, *holder)).min()
    }

    fn of_holder(snapshot: &Snapshot, caller: usize, holder: usize) -> Option<Self> {
        let state = snapshot.nodes.get(holder)?;
        let outward = &snapshot.nodes.get(caller)?.links;
        if !is_running(state.process) {
            Some(Self::HolderStopped)
        } else if outward.without_calls.contains(&holder) || state.links.without_calls.contains(&caller) {
            Some(Self::HolderCutOff)
        } else if !state.is_ready {
            Some(Self::HolderNotReady)
        } else if outward.poor.contains(&holder) || state.links.poor.contains(&caller) {
            Some(Self::PoorLink)
        } else {
            None
        }
    }

    fn clause(self) -> &'static str {
        match self {
            Self::CallerStopped => "the caller's node was down, paused or stuck",
            Self::CallerNotReady => "the caller's node was not ready",
            Self::HolderStopped => "a node with the key was down, paused or stuck",
            Self::HolderCutOff => "a node with the key was unreachable",
            Self::HolderNotReady => "a node with the key was not ready",
            Self::PoorLink => "the link to a node with the key was slow or lossy",
        }
    }
}
