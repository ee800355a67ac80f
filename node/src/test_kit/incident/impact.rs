//! What a run has cost its callers: who was not served, for how long, and what is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use serde::Serialize;
use swimring_proto::wording::names;

use super::history::{History, NEVER, Nodes, Operation, Period, Run, Task};
use super::script::{Limit, Measure};
use super::traffic::Traffic;
use crate::test_kit::host::QUIET_STEP;

/// Failures that are at most this far apart belong to one outage, even if other operations succeed between them.
const ONE_OUTAGE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Serialize)]
pub struct Impact {
    #[serde(flatten)]
    pub total: Cost,
    pub reported_lost_writes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Traffic>,
    pub faults: Vec<FaultImpact>,
    pub work: Vec<WorkImpact>,
    /// The runs of jobs and effects that began more than once.
    pub repeated_runs: usize,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Cost {
    pub operations: u64,
    pub failed: u64,
    pub stale_reads: u64,
    pub lost_writes: u64,
    /// The acknowledged writes whose keys are refused at the end.
    pub unreachable_writes: u64,
    /// For how long some operations failed.
    pub unavailable_ms: u64,
    /// The longest wait for an operation that succeeded.
    pub slowest_ms: u64,
}

/// The cost from the beginning of a fault to that of the first one after its end.
#[derive(Clone, Debug, Serialize)]
pub struct FaultImpact {
    pub at_ms: u64,
    pub fault: String,
    pub has_hit: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Traffic>,
    pub groups: Vec<GroupImpact>,
}

#[derive(Clone, Debug, Serialize)]
pub struct GroupImpact {
    pub callers: String,
    #[serde(flatten)]
    pub cost: Cost,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct WorkImpact {
    pub name: String,
    pub shards: usize,
    /// The longest time for which a shard ran nowhere.
    pub idle_ms: u64,
    /// How many shards ran at two nodes at once.
    pub doubled: usize,
}

pub(super) fn seconds(milliseconds: u64) -> String {
    format!("{:.1} s", milliseconds as f64 / 1e3)
}

impl Impact {
    pub fn of(history: &History) -> Self {
        let runs = runs_by_task(history);
        let is_single = |task: &Task| matches!(task, Task::Job { .. } | Task::Effect(_));
        Self {
            total: Cost::of(history, &history.all_nodes(), &(Duration::ZERO..NEVER)),
            reported_lost_writes: history.reported_lost_writes,
            traffic: Traffic::during(&history.traffic, &(Duration::ZERO..NEVER)),
            faults: by_fault(history),
            work: by_work(history, &runs),
            repeated_runs: runs.iter().filter(|(task, runs)| is_single(task) && runs.len() > 1).count(),
        }
    }

    /// Sentences about what is not the cost of one fault.
    pub(super) fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::from_iter(self.traffic.map(|traffic| format!("the whole run: {traffic}")));
        if self.total.lost_writes + self.reported_lost_writes > 0 {
            remarks
                .push(format!("the nodes count {} keys that have lost writes in a merge", self.reported_lost_writes));
        }
        if self.total.unreachable_writes > 0 {
            let count = self.total.unreachable_writes;
            remarks.push(format!(
                "the keys of {count} acknowledged writes are refused at the end, so these may or may not be lost"
            ));
        }
        for WorkImpact { name, shards, idle_ms, doubled } in &self.work {
            let idle = seconds(*idle_ms);
            remarks.push(format!(
                "work {name}: shards stopped for up to {idle}, and {doubled} of {shards} ran twice at once"
            ));
        }
        if self.repeated_runs > 0 {
            remarks.push(format!("{} runs of jobs and effects were repeated", self.repeated_runs));
        }
        remarks
    }
}

impl Cost {
    /// Whether anything has gone wrong for a caller, apart from waiting.
    pub fn is_noticeable(&self) -> bool {
        self.failed + self.stale_reads + self.lost_writes + self.unreachable_writes > 0
    }

    /// Counts the operations that ended in a period, and the losses that were found in it.
    fn of(history: &History, callers: &Nodes, period: &Period) -> Self {
        let all = || history.operations.iter().filter(|operation| callers.contains(&operation.node));
        let ended: Vec<&Operation> =
            all().filter(|operation| !operation.is_probe && period.contains(&operation.time.end)).collect();
        let done = || ended.iter().filter(|operation| operation.is_done());
        let slowest = done().map(|operation| operation.time.end - operation.time.start).max();
        let is_in_period = |at: Option<Duration>| at.is_some_and(|at| period.contains(&at));
        Self {
            operations: ended.len() as u64,
            failed: (ended.len() - done().count()) as u64,
            stale_reads: done().filter(|operation| operation.is_stale).count() as u64,
            lost_writes: all().filter(|write| is_in_period(write.lost_at)).count() as u64,
            unreachable_writes: all().filter(|write| is_in_period(write.unreachable_at)).count() as u64,
            unavailable_ms: unavailable(&ended).as_millis() as u64,
            slowest_ms: slowest.unwrap_or_default().as_millis() as u64,
        }
    }

    pub fn measure(&self, measure: Measure) -> u64 {
        match measure {
            Measure::Operations => self.operations,
            Measure::Failed => self.failed,
            Measure::Stale => self.stale_reads,
            Measure::Lost => self.lost_writes,
            Measure::Unreachable => self.unreachable_writes,
            Measure::Unavailable => self.unavailable_ms,
            Measure::Slowest => self.slowest_ms,
        }
    }
}

/// The time in which these callers together, or those of one node, had an outage.
fn unavailable(operations: &[&Operation]) -> Duration {
    let mut by_node = operations.to_vec();
    by_node.sort_by_key(|operation| operation.node);
    let groups = by_node.chunk_by(|one, next| one.node == next.node).chain([operations]);
    let mut outages = Vec::from_iter(groups.flat_map(outages));
    outages.sort_by_key(|outage| outage.start);
    let mut counted_until = Duration::ZERO;
    let mut total = Duration::ZERO;
    for outage in outages {
        total += outage.end.saturating_sub(outage.start.max(counted_until));
        counted_until = counted_until.max(outage.end);
    }
    total
}

/// An outage lasts from the call of its first failure to the outcome of its last.
fn outages(operations: &[&Operation]) -> Vec<Period> {
    let mut outages: Vec<Period> = Vec::new();
    let mut has_succeeded = false;
    for operation in operations {
        match outages.last_mut() {
            _ if operation.is_done() => {}
            Some(outage) if !has_succeeded || operation.time.start <= outage.end + ONE_OUTAGE => {
                outage.end = outage.end.max(operation.time.end);
            }
            _ => outages.push(operation.time.clone()),
        }
        has_succeeded = operation.is_done();
    }
    outages
}

fn by_fault(history: &History) -> Vec<FaultImpact> {
    let faults = || history.steps.iter().filter(|step| step.is_fault || !step.has_hit);
    let impacts = faults().enumerate().map(|(index, fault)| {
        let began = fault.periods[0].start;
        let ended = fault.periods[fault.periods.len() - 1].end;
        let mut later = faults().skip(index + 1).filter(|next| next.has_hit).map(|next| next.periods[0].start);
        let next = later.find(|next| *next >= ended).unwrap_or(NEVER);
        let others = &history.all_nodes() - &fault.nodes;
        let of_group = |callers: &Nodes| GroupImpact {
            callers: describe(history, callers),
            cost: Cost::of(history, callers, &(began..next)),
        };
        let groups = [&fault.nodes, &others].into_iter().map(of_group);
        let groups = groups.filter(|group| fault.has_hit && group.cost != Cost::default()).collect();
        let traffic = Traffic::during(&history.traffic, &(began..next)).filter(|_| fault.has_hit);
        FaultImpact {
            at_ms: began.as_millis() as u64,
            fault: fault.text.clone(),
            has_hit: fault.has_hit,
            traffic,
            groups,
        }
    });
    impacts.collect()
}

/// Names callers by their zones if they fill these.
fn describe(history: &History, callers: &Nodes) -> String {
    let zones: BTreeSet<&String> = callers.iter().filter_map(|node| history.zones[*node].as_ref()).collect();
    let is_in_zones = |node: &usize| history.zones[*node].as_ref().is_some_and(|zone| zones.contains(zone));
    if callers.len() == history.zones.len() {
        "all callers".into()
    } else if history.all_nodes().into_iter().filter(is_in_zones).eq(callers.iter().copied()) {
        format!("callers in {}", names(&Vec::from_iter(zones)))
    } else {
        format!("callers at {}", names(&Vec::from_iter(callers.iter().map(|node| history.name(*node)))))
    }
}

pub fn runs_by_task(history: &History) -> BTreeMap<&Task, Vec<&Run>> {
    let mut by_task = BTreeMap::<_, Vec<_>>::new();
    for run in &history.runs {
        by_task.entry(&run.task).or_default().push(run);
    }
    by_task
}

/// The parts of a run in which its node was not stalled. The moment in which a resumed node drops it is none.
fn active_parts(history: &History, run: &Run) -> impl Iterator<Item = Period> {
    let periods = history.periods(|now| now.nodes[run.node].process.is_stalled()).into_iter();
    let active = periods.filter(|(_, is_stalled)| !is_stalled);
    let parts = active.map(|(period, _)| period.start.max(run.time.start)..period.end.min(run.time.end));
    parts.filter(|part| part.start + 2 * QUIET_STEP < part.end)
}

fn by_work(history: &History, runs: &BTreeMap<&Task, Vec<&Run>>) -> Vec<WorkImpact> {
    let mut by_name = BTreeMap::new();
    for (task, runs) in runs {
        let Task::Shard { work, .. } = task else { continue };
        let mut covered_until = Duration::ZERO;
        let mut idle = Duration::ZERO;
        let mut is_doubled = false;
        let mut parts = Vec::from_iter(runs.iter().flat_map(|run| active_parts(history, run)));
        parts.sort_by_key(|part| part.start);
        for part in parts {
            idle = idle.max(part.start.saturating_sub(covered_until));
            is_doubled |= part.start < covered_until;
            covered_until = covered_until.max(part.end);
        }
        idle = idle.max(history.end.saturating_sub(covered_until));
        let impact = by_name.entry(work).or_insert_with(|| WorkImpact { name: work.clone(), ..WorkImpact::default() });
        impact.shards += 1;
        impact.idle_ms = impact.idle_ms.max(idle.as_millis() as u64);
        impact.doubled += usize::from(is_doubled);
    }
    by_name.into_values().collect()
}

/// A limit that a run has not kept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Missed {
    /// What there is too much of, or too little.
    pub measure: Measure,
    pub message: String,
}

impl Limit {
    pub fn missed_in(&self, history: &History) -> Option<Missed> {
        let cost = Cost::of(history, &history.select(&self.callers), &(Duration::ZERO..NEVER));
        let value = cost.measure(self.measure);
        let holds = if self.measure == Measure::Operations { value >= self.bound } else { value <= self.bound };
        if !holds {
            let unit = if self.measure.is_time() { " ms" } else { "" };
            let message = format!("`{self}` does not hold: the run has {value}{unit}");
            return Some(Missed { measure: self.measure, message });
        }
        // A run cannot show that such writes have survived.
        let unreachable = cost.unreachable_writes;
        (self.measure == Measure::Lost && value + unreachable > self.bound).then(|| Missed {
            measure: Measure::Unreachable,
            message: format!("`{self}` cannot be confirmed: {unreachable} writes are out of reach at the end"),
        })
    }
}

impl Display for Cost {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} failed", self.failed, self.operations)?;
        if self.failed > 0 {
            write!(f, " over {}", seconds(self.unavailable_ms))?;
        }
        write!(f, ", {} stale reads, {} lost writes", self.stale_reads, self.lost_writes)?;
        if self.unreachable_writes > 0 {
            write!(f, ", {} writes out of reach at the end", self.unreachable_writes)?;
        }
        write!(f, ", slowest {}", seconds(self.slowest_ms))
    }
}

impl Display for Impact {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "operations: {}", self.total)?;
        for fault in &self.faults {
            write!(
                f,
                "\nat {}: {}{}",
                seconds(fault.at_ms),
                fault.fault,
                if fault.has_hit { "" } else { " (hit nothing)" }
            )?;
            let width = fault.groups.iter().map(|group| group.callers.len()).max().unwrap_or(0);
            for group in &fault.groups {
                write!(f, "\n  {:width$}  {}", group.callers, group.cost)?;
            }
            if let Some(traffic) = fault.traffic {
                write!(f, "\n  {traffic}")?;
            }
        }
        self.remarks().iter().try_for_each(|remark| write!(f, "\n{remark}"))
    }
}
