//! Joins, graceful stops and deploys fail no operation. The rules for faults do not apply, even if a node stops being ready.

use std::time::Duration;

use super::circumstances::Circumstances;
use super::limits;
use crate::incident::findings::{Findings, Property};
use crate::incident::history::{History, Operation, Outcome, Process, Snapshot};

pub(super) fn check(run: &Circumstances<'_>, findings: &mut Findings) {
    if !run.settings.is_planned || !keeps_most_nodes(run.history) {
        return;
    }
    for (number, operation) in run.history.operations.iter().enumerate() {
        let is_answered = matches!(operation.outcome, Outcome::Done | Outcome::Full);
        let holds = is_answered
            || !has_caller_been_ready(run.history, operation)
            || limits::has_timed_out_on_slow_link(run, operation);
        findings.check(Property::PlannedChange, operation.time.start, holds, || {
            format!("{} has failed without a fault", run.history.describe(number))
        });
    }
}

/// Stopping half of the nodes is an outage, however gracefully they stop.
fn keeps_most_nodes(history: &History) -> bool {
    let in_service =
        |now: &Snapshot| now.nodes_with(|node| node.process == Process::Running && !node.is_bystander).len();
    let founders = in_service(&history.snapshots[0]);
    let has_owner = |now: &Snapshot| now.nodes.iter().any(|node| node.process == Process::Running && !node.is_cordoned);
    history.snapshots.iter().all(|now| 2 * in_service(now) > founders && has_owner(now))
}

/// A load balancer sends nothing to a process that is still starting.
fn has_caller_been_ready(history: &History, operation: &Operation) -> bool {
    let earlier = history.during(&(Duration::ZERO..operation.time.start)).iter().rev();
    let mut of_process = earlier.map(|now| &now.nodes[operation.node]).take_while(|caller| caller.process.exists());
    of_process.any(|caller| caller.is_ready)
}
