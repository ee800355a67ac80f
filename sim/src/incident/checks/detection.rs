//! When operations may fail because the nodes have not yet noticed that a fault has begun or ended.

use std::time::Duration;

use super::circumstances::{Circumstances, Phase};
use crate::incident::anomalies::SNAPSHOT_DELAY;
use crate::incident::history::{NodeState, Operation, Period, Process, overlap};
use crate::incident::script::ProcessAction;

/// How long a single failure may affect keys. Both include the time until an idle cluster probes the node.
const AFTER_KILL: Duration = Duration::from_secs(2);
const AFTER_VANISHING: Duration = Duration::from_secs(5);

/// A fault has begun or ended.
pub(super) struct Change {
    /// From then until all nodes must have dealt with it.
    pub(super) period: Period,
    /// The node that has crashed or restarted, if nothing else was wrong. `None`: any key may be affected.
    only_node: Option<usize>,
}

/// In a cluster without faults, joins and leaves are no changes.
pub(super) fn changes(run: &Circumstances<'_>) -> Vec<Change> {
    let crashed = |phase: &Phase| phase.nodes_with(|process| process == Process::Crashed);
    let mut changes = Vec::new();
    for (before, after) in run.phases.iter().zip(&run.phases[1..]) {
        let at = after.period.start;
        let nodes = &crashed(before) ^ &crashed(after);
        if let Some(&node) = nodes.first().filter(|node| is_single_failure(run, at, **node)) {
            let detection = if has_refusing_host(run, at, node) { AFTER_KILL } else { AFTER_VANISHING };
            changes.push(Change { period: at..at + detection, only_node: Some(node) });
        } else if before.has_faults() || after.has_faults() || !nodes.is_empty() {
            changes.push(Change { period: at..at + run.settings.detection, only_node: None });
        }
    }
    changes
}

/// Whether nothing happens to any other node, or to a link, until the cluster has settled again.
fn is_single_failure(run: &Circumstances<'_>, at: Duration, node: usize) -> bool {
    let episode = run.with_episodes(&(at.saturating_sub(SNAPSHOT_DELAY)..at + SNAPSHOT_DELAY));
    let is_calm = |phase: &Phase| {
        let troubled = phase.nodes_with(|process| !matches!(process, Process::Running | Process::Spare));
        !phase.has_faults() && troubled.iter().all(|troubled| *troubled == node)
    };
    // Without epochs, values wait for the lease of the majority rule.
    let awaits_lease = |node: &NodeState| node.is_ready && node.voters > 0 && node.era.is_none();
    run.settings.has_quick_failover
        && run.phases.iter().filter(|phase| overlap(&phase.period, &episode)).all(is_calm)
        && !run.around(&episode).iter().flat_map(|now| &now.nodes).any(awaits_lease)
}

/// Whether the node was killed at this time, and no firewall has taught the others to ignore ICMP.
fn has_refusing_host(run: &Circumstances<'_>, at: Duration, node: usize) -> bool {
    let steps = |word: &'static str| run.history.steps.iter().filter(move |step| step.text.starts_with(word));
    let kills = steps(ProcessAction::Kill.word()).filter(|step| step.nodes.contains(&node));
    let mut times = kills.flat_map(|step| &step.periods).map(|period| period.start);
    times.any(|killed| killed.abs_diff(at) <= SNAPSHOT_DELAY) && steps("reject").next().is_none()
}

impl Change {
    pub(super) fn affects(&self, run: &Circumstances<'_>, operation: &Operation) -> bool {
        let holds_key = |(node, key)| {
            let since_before = self.period.start.saturating_sub(SNAPSHOT_DELAY)..self.period.end;
            operation.node == node || run.holders_in(&since_before, key).iter().any(|holders| holders.contains(&node))
        };
        overlap(&self.period, &operation.time) && self.only_node.zip(run.only_key(operation)).is_none_or(holds_key)
    }
}
