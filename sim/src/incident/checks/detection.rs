//! When operations may fail because the nodes have not yet noticed that a fault has begun or ended.

use std::time::Duration;

use super::circumstances::{Circumstances, Phase};
use crate::incident::anomalies::SNAPSHOT_DELAY;
use crate::incident::history::{NodeState, Nodes, Operation, Period, Process, Snapshot, overlap};
use crate::incident::script::ProcessAction;

/// How long a single fault may affect keys. Both include the time until an idle cluster probes the node.
const AFTER_KILL: Duration = Duration::from_secs(2);
const AFTER_SILENCE: Duration = Duration::from_secs(5);
/// The manual's slowest cases, in which several faults overlap, take about 9 s.
const AFTER_SEVERAL: Duration = Duration::from_secs(10);

/// A fault has begun or ended.
pub(super) struct Change {
    /// From then until all nodes must have dealt with it.
    pub(super) period: Period,
    reach: Reach,
}

/// Which operations a change may affect.
#[derive(Copy, Clone, PartialEq, Eq)]
enum Reach {
    /// Those that need a node or a link with a fault.
    Faulty,
    All,
}

/// In a cluster without faults, joins and leaves are no changes.
pub(super) fn changes(run: &Circumstances<'_>) -> Vec<Change> {
    let crashed = |phase: &Phase| phase.nodes_with(|process| process == Process::Crashed);
    let mut changes = Vec::new();
    for (before, after) in run.phases.iter().zip(&run.phases[1..]) {
        let nodes = &crashed(before) ^ &crashed(after);
        if before.has_faults() || after.has_faults() || !nodes.is_empty() {
            changes.push(change_at(run, after.period.start, &nodes));
        }
    }
    changes.extend(first_calls_beside_impaired_members(run).map(|at| change_at(run, at, &Nodes::new())));
    changes
}

/// When a cluster that has waited for saved values begins to serve, with a member that has to be ejected. Only calls show that.
fn first_calls_beside_impaired_members(run: &Circumstances<'_>) -> impl Iterator<Item = Duration> {
    let waits = run
        .history
        .periods(|now| now.nodes.iter().any(|node| node.awaits_nodes) && !now.nodes.iter().any(|node| node.is_ready));
    let ends = waits.into_iter().filter(|(_, is_waiting)| *is_waiting).map(|(wait, _)| wait.end);
    ends.filter(|at| run.phases.iter().any(|phase| phase.period.contains(at) && needs_ejection(phase)))
}

/// `crashed`: the nodes that have crashed or restarted just then.
fn change_at(run: &Circumstances<'_>, at: Duration, crashed: &Nodes) -> Change {
    let episode = run.with_episodes(&(at.saturating_sub(SNAPSHOT_DELAY)..at + SNAPSHOT_DELAY));
    let phases = Vec::from_iter(run.phases.iter().filter(|phase| overlap(&phase.period, &episode)));
    let lasting = |time: Duration, reach| Change { period: at..at + time + run.settings.drift_in(time), reach };
    if !run.settings.is_small_lan || phases.iter().any(|phase| needs_ejection(phase)) {
        return lasting(run.settings.detection, Reach::All);
    }
    if !is_single_fault(&phases) || awaits_leases(run, &episode) {
        return lasting(AFTER_SEVERAL, Reach::Faulty);
    }
    let is_refused = crashed.first().is_some_and(|node| has_refusing_host(run, at, *node));
    lasting(if is_refused && run.settings.has_quick_failover { AFTER_KILL } else { AFTER_SILENCE }, Reach::Faulty)
}

/// Whether a member answers gossip, but may serve no calls.
fn needs_ejection(phase: &Phase) -> bool {
    phase.nodes.iter().any(|(process, links)| {
        *process == Process::Stuck || !links.poor.is_empty() || !links.without_calls.is_subset(&links.without_gossip)
    })
}

/// Whether an episode has nothing but one partition, or the trouble of one node.
fn is_single_fault(phases: &[&Phase]) -> bool {
    let is_troubled = |process| !matches!(process, Process::Running | Process::Spare);
    let troubled: Nodes = phases.iter().flat_map(|phase| phase.nodes_with(is_troubled)).collect();
    let partitions = phases.iter().filter(|phase| phase.nodes.iter().any(|(_, links)| *links != Default::default()));
    troubled.len() + partitions.count() <= 1
}

/// Without epochs, values wait for the lease of the majority rule.
fn awaits_leases(run: &Circumstances<'_>, episode: &Period) -> bool {
    let awaits_lease = |node: &NodeState| node.is_ready && node.voters > 0 && node.era.is_none();
    run.around(episode).iter().flat_map(|now| &now.nodes).any(awaits_lease)
}

/// Whether the node was killed at this time, and no firewall has taught the others to ignore ICMP.
fn has_refusing_host(run: &Circumstances<'_>, at: Duration, node: usize) -> bool {
    let steps = |word: &'static str| run.history.steps.iter().filter(move |step| step.text.starts_with(word));
    let kills = steps(ProcessAction::Kill.word()).filter(|step| step.nodes.contains(&node));
    let mut times = kills.flat_map(|step| &step.periods).map(|period| period.start);
    times.any(|killed| killed.abs_diff(at) <= SNAPSHOT_DELAY) && steps("reject").next().is_none()
}

/// While the ring has too few nodes for the replicas of a key, the members that are still joining keep the missing ones.
fn joining_holders(run: &Circumstances<'_>, caller: &NodeState, key: usize) -> Nodes {
    let on_ring = run.holders(caller, key);
    if on_ring.len() > run.settings.copies.into() {
        return Nodes::new();
    }
    caller.present.iter().copied().filter(|member| !on_ring.contains(member)).collect()
}

impl Change {
    pub(super) fn affects(&self, run: &Circumstances<'_>, operation: &Operation) -> bool {
        overlap(&self.period, &operation.time) && (self.reach == Reach::All || self.is_in_the_way(run, operation))
    }

    /// Whether the caller, the owner that it calls or a holder of the key has had a fault, or a link between two of them.
    fn is_in_the_way(&self, run: &Circumstances<'_>, operation: &Operation) -> bool {
        let Some(key) = run.only_key(operation) else { return true };
        let since_before = self.period.start.saturating_sub(SNAPSHOT_DELAY)..self.period.end;
        let holders = run.holders_in(&since_before, key).into_iter().flatten().copied();
        // Calls go to the owner in the caller's view, and wait there until an epoch lists it.
        let owner_at = |now: &Snapshot| run.holders(&now.nodes[operation.node], key).first().copied();
        let owners = run.around(&operation.time).iter().filter_map(owner_at);
        let callers = run.around(&operation.time).iter().map(|now| &now.nodes[operation.node]);
        let joining_holders = callers.flat_map(|caller| joining_holders(run, caller, key));
        let needed: Nodes = holders.chain(owners).chain(joining_holders).chain([operation.node]).collect();
        let is_faulty = |phase: &Phase, node: usize| {
            let (process, links) = &phase.nodes[node];
            *process != Process::Running || !links.without_gossip.is_disjoint(&needed)
        };
        let mut phases = run.phases.iter().filter(|phase| overlap(&phase.period, &since_before));
        phases.any(|phase| needed.iter().any(|node| is_faulty(phase, *node)))
    }
}
