//! Who may be on probation for its removals, and what a flapping link may cost the clients of other nodes.

use std::time::Duration;

use super::circumstances::{Circumstances, Phase};
use crate::incident::findings::{Findings, Property};
use crate::incident::history::{Operation, Period, PlayedStep, Process, Snapshot};

/// An operation that takes longer has waited.
const WAITS_AFTER: Duration = Duration::from_millis(500);
const WAITING_SHARE_MAX: f64 = 0.05;
/// Removals that are further apart start no probation.
const RECURS_WITHIN: Duration = Duration::from_secs(50);
/// A link that is up for less may fail again before its node has heard of its removal.
const UP_MIN: Duration = Duration::from_secs(3);
/// A probation that ended earlier does not prolong the next one.
const FORGIVEN_AFTER: Duration = Duration::from_secs(600);
const TERM_MAX: Duration = Duration::from_secs(300);

pub(super) fn check(run: &Circumstances<'_>, findings: &mut Findings) {
    for node in run.history.all_nodes() {
        check_fairness(run, node, findings);
    }
    let faults = Vec::from_iter(run.history.steps.iter().filter(|step| step.is_fault));
    if let [only] = &*faults
        && run.settings.is_small_lan
    {
        check_cost(run, only, findings);
    }
}

/// How long the probations at a moment may last, if their nodes have served one before. Each is twice as long as the last.
pub(super) fn repeated_term(run: &Circumstances<'_>, at: Duration) -> Duration {
    let term_of = |node: usize| {
        let probations = probations_of(run, node);
        let present = probations.iter().find(|probation| probation.contains(&at))?;
        let counts = |earlier: &&Period| (earlier.end..earlier.end + FORGIVEN_AFTER).contains(&present.start);
        let served = probations.iter().filter(counts).map(|earlier| earlier.end - earlier.start).max()?;
        Some(TERM_MAX.min(2 * served))
    };
    run.history.all_nodes().into_iter().filter_map(term_of).max().unwrap_or_default()
}

fn probations_of(run: &Circumstances<'_>, node: usize) -> Vec<Period> {
    let periods = run.history.periods(|now| now.nodes[node].reason.as_deref() == Some("flapping"));
    periods.into_iter().filter_map(|(period, is_on_probation)| is_on_probation.then_some(period)).collect()
}

fn check_fairness(run: &Circumstances<'_>, node: usize, findings: &mut Findings) {
    for probation in probations_of(run, node) {
        let earlier = run.phases.iter().filter(|phase| phase.period.start < probation.start);
        let troubles = Vec::from_iter(earlier.map(|phase| trouble_of(phase, node)));
        let outages = troubles.chunk_by(Trouble::eq).filter(|outage| outage[0] == Trouble::Outage).count();
        let holds = outages >= 2 || troubles.contains(&Trouble::PoorLinks);
        findings.check(Property::FairProbation, probation.start, holds, || {
            format!("{} is on probation after {outages} outages of its own", run.history.name(node))
        });
    }
}

#[derive(Copy, Clone, PartialEq, Eq)]
enum Trouble {
    /// The node is fine, or no other two reach each other either.
    None,
    /// It is paused, or cut off from most others, while these reach each other.
    Outage,
    /// One such phase can have any number of removals.
    PoorLinks,
}

fn trouble_of(phase: &Phase, node: usize) -> Trouble {
    let has_link = |from: usize, to: usize| !phase.nodes[from].1.without_gossip.contains(&to);
    let is_poor = |from: usize, to: usize| phase.nodes[from].1.poor.contains(&to);
    let mut others = phase.nodes_with(|process| process.exists() && process != Process::Paused);
    others.remove(&node);
    if others
        .iter()
        .any(|other| is_poor(node, *other) || is_poor(*other, node) || has_link(node, *other) != has_link(*other, node))
    {
        return Trouble::PoorLinks;
    }
    let unreached = others.iter().filter(|other| !has_link(node, **other)).count();
    let is_out = phase.nodes[node].0 == Process::Paused || 2 * unreached > others.len();
    let do_others_work = others.iter().any(|one| others.iter().any(|other| one != other && has_link(*one, *other)));
    if is_out && do_others_work { Trouble::Outage } else { Trouble::None }
}

/// `step` is the only fault of the plan.
fn check_cost(run: &Circumstances<'_>, step: &PlayedStep, findings: &mut Findings) {
    let [node] = Vec::from_iter(step.nodes.iter().copied())[..] else { return };
    let [first, second, ..] = &*step.periods else { return };
    let is_flapping = step.text.contains("cut ") && !step.text.contains(" from ") && !step.text.contains("power-cut");
    let can_do_without = run.last().nodes_with(|node| node.is_ready && !node.is_bystander).len() >= 3;
    let recurs = second.start - first.start < RECURS_WITHIN && second.start >= first.end + UP_MIN;
    let is_removed = |now: &Snapshot| {
        let others = now.nodes.iter().enumerate().filter(|(other, state)| *other != node && state.process.exists());
        others.into_iter().all(|(_, other)| !other.present.contains(&node))
    };
    let removals = step.periods.iter().enumerate().filter(|(_, cut)| run.history.during(cut).iter().any(is_removed));
    let Some((round, _)) = removals.into_iter().nth(1) else { return };
    let later = &step.periods[round + 1..];
    let Some((next, last)) = later.first().zip(later.last()).filter(|_| is_flapping && can_do_without && recurs) else {
        return;
    };
    let rounds = next.start..last.end + (second.start - first.end);
    let waiting = waiting_time(run, node, &rounds);
    let share = waiting.as_secs_f64() / (rounds.end - rounds.start).as_secs_f64();
    findings.check(Property::FlappingIsCheap, rounds.start, share < WAITING_SHARE_MAX, || {
        format!("the clients of the other nodes wait for {:.0} % of the time", 100.0 * share)
    });
}

/// For how long within a period any operation at another node than `faulty` has waited.
fn waiting_time(run: &Circumstances<'_>, faulty: usize, within: &Period) -> Duration {
    let has_waited = |operation: &&Operation| operation.time.end - operation.time.start > WAITS_AFTER;
    let operations = run.history.operations.iter().filter(|operation| operation.node != faulty && !operation.is_probe);
    let mut waits = Vec::from_iter(operations.filter(has_waited).map(|operation| operation.time.clone()));
    waits.sort_by_key(|wait| wait.start);
    let mut total = Duration::ZERO;
    let mut counted_until = within.start;
    for wait in waits {
        let end = wait.end.min(within.end);
        total += end.saturating_sub(wait.start.max(counted_until));
        counted_until = counted_until.max(end);
    }
    total
}
