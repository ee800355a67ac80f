//! Operations succeed unless a rule allows their failure, and a cluster without faults recovers.

use super::circumstances::{Circumstances, Phase, is_serving};
use super::detection::{self, Change};
use super::{full_stores, limits, probation, slow_disks};
use crate::incident::findings::{Findings, Property, Rule, Subject};
use crate::incident::history::{NodeState, Nodes, Operation, Outcome, Process, Snapshot, overlap};
use crate::incident::script::Verb;

/// Returns the failures that a rule allows.
pub(super) fn check(run: &Circumstances<'_>, findings: &mut Findings) -> Vec<(usize, Rule)> {
    let changes = detection::changes(run);
    let mut allowed = Vec::new();
    for (number, operation) in run.history.operations.iter().enumerate() {
        if operation.is_done() {
            findings.pass(Property::Serves);
            continue;
        }
        // The run has ended while this one was in flight.
        if operation.outcome == Outcome::Unknown && operation.is_probe && operation.time.is_empty() {
            continue;
        }
        let rule = rule_for(run, &changes, operation);
        findings.classify(Property::Serves, Subject::Operation(number).at(operation.time.start), rule, || {
            format!("{} has failed between ready nodes, after the time of detection", run.history.describe(number))
        });
        allowed.extend(rule.map(|rule| (number, rule)));
    }
    for phase in run.phases.iter().filter(|phase| !phase.has_faults()) {
        check_recovery(run, phase, findings);
    }
    check_shutdowns(run, findings);
    check_gaps_close(run, findings);
    check_ejections(run, findings);
    allowed
}

/// A shutdown may take as long as a cluster may take to settle, which includes moving its data.
fn check_shutdowns(run: &Circumstances<'_>, findings: &mut Findings) {
    for node in run.history.all_nodes() {
        let periods = run.history.periods(|now| now.nodes[node].process == Process::Leaving);
        for (shutdown, _) in periods.iter().filter(|(_, is_leaving)| *is_leaving) {
            let due = shutdown.start + run.settings.recovery() + slow_disks::failover_delay(run, shutdown);
            findings.check(Property::ShutdownEnds, due, shutdown.end <= due, || {
                let took = (shutdown.end - shutdown.start).as_secs();
                format!("the graceful shutdown of {} takes {took} s", run.history.name(node))
            });
        }
    }
}

fn check_ejections(run: &Circumstances<'_>, findings: &mut Findings) {
    for node in run.history.all_nodes() {
        let ejections =
            run.history.periods(|now| now.nodes[node].is_ejected).into_iter().filter(|(_, is_ejected)| *is_ejected);
        for at in ejections.map(|(period, _)| period.start) {
            let has_cause = |now: &Snapshot| is_impaired(now, node) || has_poor_link(now, node, &[]);
            let holds = run.around(&(at.saturating_sub(run.settings.detection)..at)).iter().any(has_cause);
            findings.check(Property::HealthyStays, at, holds, || format!("{} is ejected", run.history.name(node)));
        }
    }
}

/// Whether a node is stuck, or lacks calls with most of the nodes that it has gossip with.
fn is_impaired(now: &Snapshot, node: usize) -> bool {
    let others = (0..now.nodes.len()).filter(|other| *other != node && have_gossip(now, node, *other));
    let blocked = others.clone().filter(|other| !have_calls(now, node, *other));
    now.nodes[node].process == Process::Stuck || 2 * blocked.count() > others.count()
}

fn have_gossip(now: &Snapshot, one: usize, other: usize) -> bool {
    !now.nodes[one].links.without_gossip.contains(&other) && !now.nodes[other].links.without_gossip.contains(&one)
}

fn have_calls(now: &Snapshot, one: usize, other: usize) -> bool {
    !now.nodes[one].links.without_calls.contains(&other) && !now.nodes[other].links.without_calls.contains(&one)
}

fn rule_for(run: &Circumstances<'_>, changes: &[Change], operation: &Operation) -> Option<Rule> {
    // A plain call may be for any member.
    let holders = |caller: &NodeState| match run.only_key(operation) {
        Some(key) => run.holders(caller, key).to_vec(),
        None => caller.present.iter().copied().collect(),
    };
    let follows_change = |within| {
        changes.iter().map(|change| change.period.start).any(|at| overlap(&(at..at + within), &operation.time))
    };
    let at_some_time = |holds: fn(&Snapshot, usize, &[usize]) -> bool| {
        let holds = |snapshot: &Snapshot| holds(snapshot, operation.node, &holders(&snapshot.nodes[operation.node]));
        run.around(&operation.time).iter().any(holds)
    };
    let is_alone =
        |phase: &Phase| overlap(&phase.period, &operation.time) && phase.sides().contains(&[operation.node].into());
    match operation.outcome {
        Outcome::Full => {
            let is_full = full_stores::has_full_holder(run, operation, &operation.time_in_flight());
            let was_full = full_stores::has_crashed_full_holder(run, operation);
            (is_full || was_full || full_stores::has_full_joiner(run, operation)).then_some(Rule::StoreFull)
        }
        Outcome::MayBeMissing if operation.is_in_gap => Some(Rule::Gap),
        _ if is_job_in_gap(run, operation) => Some(Rule::Gap),
        _ if at_some_time(lacks_readiness) => Some(Rule::NotReady),
        _ if changes.iter().any(|change| change.affects(run, operation)) => Some(Rule::Detection),
        _ if at_some_time(limits_ejection) || at_some_time(has_only_stuck_relays) => Some(Rule::EjectionLimit),
        _ if run.settings.has_majority_rule && at_some_time(has_single_owner) => Some(Rule::AwaitsMembers),
        _ if at_some_time(has_poor_link) => Some(Rule::PoorLink),
        _ if follows_change(run.settings.recovery()) && run.phases.iter().any(is_alone) => Some(Rule::Isolation),
        _ if slow_disks::may_fail(run, operation) => Some(Rule::SlowDisk),
        _ if run.has_interim_cluster(&operation.time) && !run.settings.has_majority_rule => Some(Rule::LateVolumes),
        _ if limits::has_timed_out_on_slow_link(run, operation) => Some(Rule::SlowLink),
        _ => None,
    }
}

/// A push is refused if the data of its job is, and any node may hold that.
fn is_job_in_gap(run: &Circumstances<'_>, operation: &Operation) -> bool {
    let is_job = operation.key.is_some() && run.only_key(operation).is_none();
    let has_gap = |now: &Snapshot| now.nodes.iter().any(|node| node.has_gap);
    is_job && operation.verb == Verb::Update && run.around(&operation.time).iter().any(has_gap)
}

/// A holder that is dead or stuck does not count: the caller has to find that out.
fn lacks_readiness(snapshot: &Snapshot, caller: usize, holders: &[usize]) -> bool {
    let refuses = |holder: &NodeState| {
        holder.process == Process::Running && !(is_serving(holder) && holder.present.contains(&caller))
    };
    !is_serving(&snapshot.nodes[caller])
        || holders.is_empty()
        || holders.iter().any(|holder| refuses(&snapshot.nodes[*holder]))
}

/// Whether the caller knows an impaired member that has to stay. Claims for any key may wait for it.
fn limits_ejection(now: &Snapshot, caller: usize, _holders: &[usize]) -> bool {
    let members = &now.nodes[caller].present;
    let (impaired, healthy): (Nodes, Nodes) = members.iter().partition(|member| is_impaired(now, **member));
    let ejected = now.nodes_with(|node| node.is_ejected).len();
    let lacks_accusers = |member: &usize| {
        let accusers = healthy.iter().filter(|other| have_gossip(now, **other, *member));
        now.nodes[*member].process != Process::Stuck && accusers.count() < 2
    };
    !impaired.is_empty() && impaired.len() + ejected > healthy.len() || impaired.iter().any(lacks_accusers)
}

/// Whether the caller is cut off from a member, and all nodes between them are stuck. These still pass on gossip, but no calls.
/// So the member is blocked for the caller, and nobody can confirm that.
fn has_only_stuck_relays(now: &Snapshot, caller: usize, _holders: &[usize]) -> bool {
    let mut blocked = now.nodes[caller].present.iter().filter(|member| !have_calls(now, caller, **member));
    blocked.any(|member| {
        let mut relays = now.nodes_with(|node| node.process.exists());
        relays.retain(|node| ![caller, *member].contains(node));
        relays.retain(|node| have_gossip(now, caller, *node) && have_gossip(now, *node, *member));
        !relays.is_empty() && relays.iter().all(|relay| now.nodes[*relay].process == Process::Stuck)
    })
}

/// Whether the caller is all that is left of a majority in which the other member is ejected.
fn has_single_owner(now: &Snapshot, caller: usize, _holders: &[usize]) -> bool {
    let members = now.nodes_with(|node| node.process != Process::Spare);
    let owners = now.nodes[caller].present.iter().filter(|member| !now.nodes[**member].is_bystander);
    members.len() > 2 && owners.count() == 1 && now.nodes.iter().any(|node| node.is_ejected)
}

fn has_poor_link(snapshot: &Snapshot, caller: usize, holders: &[usize]) -> bool {
    holders.iter().chain([&caller]).any(|node| {
        !snapshot.nodes[*node].links.poor.is_empty()
            || snapshot.nodes.iter().any(|other| other.links.poor.contains(node))
    })
}

fn check_recovery(run: &Circumstances<'_>, phase: &Phase, findings: &mut Findings) {
    let usually_due = phase.period.start + run.settings.recovery() + slow_disks::failover_delay(run, &phase.period);
    let due = usually_due + probation::repeated_term(run, usually_due);
    let snapshots = run.history.during(&(phase.period.start..due.min(phase.period.end)));
    let Some(last) = snapshots.last() else { return };
    if snapshots.iter().skip(1).chain([last]).any(|snapshot| snapshot.is_settled) {
        return findings.pass(Property::Recovers);
    }
    if due > phase.period.end {
        return;
    }
    let members = phase.nodes_with(|process| process != Process::Spare);
    let mut intact = phase.nodes_with(Process::exists);
    intact.retain(|node| run.history.disk_losses.iter().all(|loss| loss.node != *node));
    let votes = last.nodes_with(|node| node.has_vote).len();
    let voters = last.nodes.iter().map(|node| node.voters).max().unwrap_or_default();
    let has_rule_anywhere = run.settings.has_majority_rule || voters > 0;
    let awaits_majority = has_rule_anywhere && 2 * votes <= voters;
    let awaits_files = last.nodes.iter().any(|node| node.awaits_nodes);
    let is_off = phase.nodes_with(Process::exists).is_empty();
    let awaits_volumes = last.nodes.iter().any(NodeState::lacks_volume);
    let may_wait = intact != members && (awaits_majority || awaits_files) || awaits_volumes || is_off;
    let of_slow_disk = slow_disks::may_withhold_keys(run, &(due..due)).then_some(Rule::SlowDisk);
    let rule = may_wait.then_some(Rule::AwaitsMembers).or(of_slow_disk);
    let rule = rule.or(full_stores::may_stay_unsettled(run, last).then_some(Rule::StoreFull));
    findings.classify(Property::Recovers, due, rule, || {
        let unready = last.nodes_with(|node| node.process.exists() && !is_serving(node)).len();
        format!(
            "the nodes have not settled {} s after the last fault, and {unready} are not ready",
            (due - phase.period.start).as_secs()
        )
    });
}

fn check_gaps_close(run: &Circumstances<'_>, findings: &mut Findings) {
    let last = run.last();
    if !last.is_settled || last.nodes.iter().all(|node| !node.has_gap) {
        return findings.pass(Property::GapsClose);
    }
    let is_missing = |node: &usize| {
        !last.nodes[*node].process.exists() || run.history.disk_losses.iter().any(|loss| loss.node == *node)
    };
    let may_lose_values = run.episodes.iter().any(|episode| {
        let lost = run.lost_in(episode);
        let lacks_copies = lost.len() > run.settings.copies.into() || run.splits_in(episode).next().is_some();
        lacks_copies && lost.iter().any(is_missing)
    });
    findings.classify(Property::GapsClose, run.history.end, may_lose_values.then_some(Rule::HoldersLost), || {
        "a gap is still open, although no member with values is missing".into()
    });
}
