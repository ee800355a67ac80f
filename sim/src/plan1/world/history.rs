//! Writes the history of a plan of version 1, from which its impact follows. That changes nothing in the run.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use swimring_membership::Instant;

use super::World;
use crate::checks::values::OperationResult;
use crate::incident::findings::{Rule, Violation};
use crate::incident::history::{Found, History, NodeState, Operation, Outcome, PlayedStep};
use crate::incident::impact::Impact;
use crate::incident::script::Verb;
use crate::incident::script::words::time;
use crate::incident::settings::Settings;
use crate::incident::{anomalies, checks};
use crate::plan::Step;

mod snapshots;

/// An operation, by the number that the world has given it.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Id {
    Call(u64),
    OnValue(u64),
}

#[derive(Debug, Default)]
pub(crate) struct HistoryWriter {
    history: History,
    in_flight: BTreeMap<Id, usize>,
    /// The put that has stored each version of a key.
    puts: BTreeMap<(Option<usize>, u64), usize>,
    /// The version that each read has found.
    versions: BTreeMap<usize, u64>,
    /// The step that has laid each layer of the network.
    layers: BTreeMap<usize, usize>,
    /// The index in the history of each ring, by its digest.
    rings: BTreeMap<u128, usize>,
    next_snapshot: Instant,
    is_audited: bool,
}

/// The rules that have allowed the impact of a run, and what none of them allows.
#[doc(hidden)]
#[derive(Debug, Serialize)]
pub struct Judgement {
    rules: BTreeMap<Rule, u64>,
    warnings: Vec<Violation>,
}

impl Judgement {
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let rules = self.rules.iter().map(|(rule, count)| rule.describe_uses(*count));
        rules.chain(self.warnings.iter().map(|warning| format!("warning: {warning}")))
    }
}

impl HistoryWriter {
    fn add(&mut self, operation: Operation) -> usize {
        self.history.operations.push(operation);
        self.history.operations.len() - 1
    }

    fn set_result(&mut self, number: usize, result: OperationResult) {
        let operation = &mut self.history.operations[number];
        operation.outcome = Outcome::Done;
        match result {
            OperationResult::Absent => operation.found = Some(Found::Writes(Vec::new())),
            OperationResult::Found(version) => _ = self.versions.insert(number, version),
            OperationResult::Stored(version) => _ = self.puts.insert((operation.key, version), number),
            OperationResult::Counted(count) => {
                operation.found = Some(Found::Count(count - u64::from(operation.verb == Verb::Update)))
            }
            OperationResult::Deleted => {}
            OperationResult::NotExecuted => operation.outcome = Outcome::NotExecuted,
            OperationResult::Unknown => operation.outcome = Outcome::Unknown,
        }
    }

    fn end(&mut self, id: Id, now: Instant) -> Option<usize> {
        let number = self.in_flight.remove(&id)?;
        self.history.operations[number].time.end = now.since(Instant::ORIGIN);
        Some(number)
    }
}

impl World {
    /// Makes [`impact`](Self::impact) available. Call it before the run.
    #[doc(hidden)]
    pub fn keep_history(&mut self) {
        self.history.get_or_insert_default();
    }

    /// What the run has cost its callers so far.
    #[doc(hidden)]
    pub fn impact(&self) -> Option<Impact> {
        self.history().as_ref().map(Impact::of)
    }

    /// What the rules and properties of `plan 2` say of a run on whole nodes. It does not change the verdict.
    #[doc(hidden)]
    pub fn judgement(&self) -> Option<Judgement> {
        let mut history = self.history().filter(|history| !history.snapshots.is_empty())?;
        let findings = checks::check(&mut history, Settings::of_version_1(self.plan.world.preset, self.copies()));
        Some(Judgement { rules: findings.rules, warnings: findings.violations })
    }

    pub(crate) fn history(&self) -> Option<History> {
        let writer = self.history.as_ref()?;
        let zone_of = |host| (self.plan.world.zones > 1).then(|| self.network.zone(host).to_string());
        let zones = (0..self.hosts.len()).map(zone_of).collect();
        let mut history =
            History { first: 1, zones, keys: self.history_keys(), end: self.elapsed(), ..writer.history.clone() };
        history.reported_lost_writes = self.reported_lost_writes();
        for (number, version) in &writer.versions {
            let read = &mut history.operations[*number];
            read.found = writer.puts.get(&(read.key, *version)).map(|put| Found::Writes(vec![*put]));
        }
        for snapshot in &mut history.snapshots {
            snapshot.nodes.resize_with(self.hosts.len(), NodeState::default);
        }
        anomalies::mark(&mut history, Settings::of_version_1(self.plan.world.preset, self.copies()));
        // No caller waits for these any more.
        for number in writer.in_flight.values() {
            history.operations[*number].is_probe = true;
        }
        Some(history)
    }

    fn elapsed(&self) -> Duration {
        self.now.since(Instant::ORIGIN)
    }

    /// `first_layer` is the number of layers that the network had before the step.
    pub(super) fn write_step(&mut self, step: &Step, nodes: &[usize], has_hit: bool, first_layer: usize) {
        let Some(writer) = &mut self.history else { return };
        let layers = first_layer..self.network.layers_so_far();
        writer.layers.extend(layers.clone().map(|layer| (layer, writer.history.steps.len())));
        let cut_off = layers.flat_map(|layer| self.network.cut_off_by(layer, self.hosts.len()));
        let nodes = if nodes.is_empty() { cut_off.collect() } else { nodes.iter().copied().collect() };
        let lasts = if step.lasts.is_zero() { String::new() } else { format!(" for {}", time(step.lasts)) };
        let period = step.at..step.at + step.lasts;
        let text = format!("{}{lasts}", step.action);
        writer.history.steps.push(PlayedStep { text, periods: vec![period], nodes, is_fault: true, has_hit });
    }

    pub(super) fn write_hits(&mut self) {
        let Some(writer) = &mut self.history else { return };
        for (layer, step) in &writer.layers {
            writer.history.steps[*step].has_hit |= self.network.has_hit(*layer);
        }
    }

    pub(crate) fn write_beginning(&mut self, id: Id, caller: usize, key: Option<usize>, verb: Verb) {
        let now = self.elapsed();
        let Some(writer) = &mut self.history else { return };
        let number = writer.add(Operation::new(caller, key, verb, now..now));
        writer.in_flight.insert(id, number);
        self.write_gap(number);
    }

    pub(crate) fn write_result(&mut self, operation: u64, result: OperationResult) {
        let Some(writer) = &mut self.history else { return };
        if let Some(number) = writer.end(Id::OnValue(operation), self.now) {
            writer.set_result(number, result);
            self.write_gap(number);
        }
    }

    pub(crate) fn write_outcome<B>(&mut self, call: u64, outcome: &swimring::Outcome<B>) {
        let outcome = match outcome {
            swimring::Outcome::Ok(_) | swimring::Outcome::Executed(_) => Outcome::Done,
            swimring::Outcome::NotExecuted(_) => Outcome::NotExecuted,
            swimring::Outcome::Unknown(_) => Outcome::Unknown,
        };
        let Some(writer) = &mut self.history else { return };
        if let Some(number) = writer.end(Id::Call(call), self.now) {
            writer.history.operations[number].outcome = outcome;
        }
    }
}
