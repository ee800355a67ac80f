//! What the majority rule promises about the sides of a partition.

use std::time::Duration;

use super::circumstances::{Circumstances, Phase, is_serving};
use super::slow_disks;
use crate::incident::anomalies::SNAPSHOT_DELAY;
use crate::incident::findings::{Findings, Property};
use crate::incident::history::{NodeState, Nodes, Outcome, Period, Process, Snapshot, overlap};

/// A minority has to stop within this time after a cut.
const STOPS_WITHIN: Duration = Duration::from_secs(4);
/// How long a power cut waits for a write that it can fail.
const POWER_FAILS_WITHIN: Duration = Duration::from_secs(2);
/// The voters are the running nodes once the cluster has been settled for this long, and perhaps some dead ones.
const VOTERS_FOLLOW_WITHIN: Duration = Duration::from_secs(5);
/// Among so few voters, an absent one stays for minutes.
const VOTERS_KEPT: usize = 3;

/// How a side compares with half of the voters.
#[derive(Copy, Clone, PartialEq, Eq)]
enum Size {
    Large,
    Small,
    /// One of two equal sides.
    Half,
    /// It depends on changes of members that may not count yet.
    Unknown,
}

struct Voters {
    certain: Nodes,
    possible: Nodes,
    /// Those whose earlier state directory may still be a voter, and is on no side.
    wiped: Nodes,
}

impl Voters {
    fn at(run: &Circumstances<'_>, at: Duration) -> Self {
        let settled =
            run.history.periods(|snapshot| snapshot.is_settled).into_iter().filter(|(_, is_settled)| *is_settled);
        let mut followed = settled.map(|(period, _)| voters_follow_by(run, &period)..period.end.min(at));
        let since = followed.rfind(|period| period.start <= period.end).map_or(Duration::ZERO, |period| period.start);
        let mut voters =
            Self { certain: run.history.all_nodes(), possible: Nodes::new(), wiped: run.wiped_in(since..=at) };
        for snapshot in run.history.during(&(since..at)) {
            let running = snapshot.nodes.iter().filter(|node| node.is_ready);
            let is_known = |node: &usize| running.clone().all(|other| other.present.contains(node));
            voters.certain.retain(|node| is_serving(&snapshot.nodes[*node]) && is_known(node));
            voters.certain.retain(|node| !snapshot.nodes[*node].is_bystander);
            voters.possible.extend(snapshot.nodes_with(|node| !matches!(node.process, Process::Spare | Process::Left)));
        }
        // Only a third voter keeps its vote after it has left.
        if voters.possible.len() == VOTERS_KEPT - 1 {
            let snapshots = run.history.during(&(since..at));
            voters
                .possible
                .extend(snapshots.iter().flat_map(|now| now.nodes_with(|node| node.process == Process::Left)));
        }
        voters
    }

    fn size_of(&self, side: &Nodes, sides: usize) -> Size {
        let certain_here = (side & &self.certain).len();
        let possibly_absent = (&self.possible - side).union(&self.wiped).count();
        if certain_here > possibly_absent {
            Size::Large
        } else if side.len() < (&self.certain - side).len() {
            Size::Small
        } else if sides == 2 && self.certain == self.possible && 2 * side.len() == self.certain.len() {
            Size::Half
        } else {
            Size::Unknown
        }
    }
}

fn voters_follow_by(run: &Circumstances<'_>, settled: &Period) -> Duration {
    let usual = settled.start..settled.start + VOTERS_FOLLOW_WITHIN;
    usual.end + slow_disks::failover_delay(run, &usual)
}

pub(super) fn check(run: &Circumstances<'_>, findings: &mut Findings) {
    for phase in run.phases.iter().filter(|phase| phase.has_faults()) {
        let second_cluster = run.second_clusters.iter().find(|second| overlap(second, &phase.period));
        let stopped_by = phase.period.start + STOPS_WITHIN + run.settings.drift_in(STOPS_WITHIN);
        let late = stopped_by..second_cluster.map_or(phase.period.end, |second| second.start);
        if !late.is_empty() && !run.has_given_up_in_episode(&late) {
            check_sides(run, phase, &late, findings);
        }
    }
    check_votes(run, findings);
}

/// The check of recovery believes what the nodes say of their votes.
fn check_votes(run: &Circumstances<'_>, findings: &mut Findings) {
    let must_vote = |node: &NodeState| node.is_ready && !node.is_bystander || waits_for_room(node);
    let may_vote = |node: &NodeState| node.process.exists() && !node.is_bystander || waits_for_room(node);
    let electorate_if_settled = |now: &Snapshot| now.nodes_with(|node| now.is_settled && must_vote(node));
    for (period, electorate) in run.history.periods(electorate_if_settled) {
        let due = voters_follow_by(run, &period);
        if electorate.is_empty() || period.end <= due {
            continue;
        }
        let now = &run.history.during(&(due..period.end))[0];
        // A node without the rule does not tell of its vote, but the others count it.
        let plausible = electorate.len()..=now.nodes_with(may_vote).len().max(VOTERS_KEPT);
        for node in electorate.into_iter().filter(|node| !now.nodes[*node].lacks_rule) {
            let NodeState { has_vote, voters, .. } = now.nodes[node];
            findings.check(Property::VotersFollow, due, has_vote && plausible.contains(&voters), || {
                format!("{} has no vote, or its {voters} voters are not the members", run.history.name(node))
            });
        }
    }
}

/// Such a node takes no keys. It still has a weight, and therefore a vote.
fn waits_for_room(node: &NodeState) -> bool {
    node.reason.as_deref() == Some("no_room")
}

fn check_sides(run: &Circumstances<'_>, phase: &Phase, late: &Period, findings: &mut Findings) {
    let sides = phase.sides();
    let first_answer = |side: &Nodes| {
        let mut operations = run.history.operations.iter();
        operations.position(|operation| {
            operation.is_done() && side.contains(&operation.node) && late.contains(&operation.time.end)
        })
    };
    let answers = Vec::from_iter(sides.iter().filter_map(first_answer));
    findings.check(Property::OneSideServes, late.start, answers.len() <= 1, || {
        format!("{} and {} are on two sides", run.history.describe(answers[0]), run.history.describe(answers[1]))
    });
    let voters = Voters::at(run, phase.period.start);
    let is_ready =
        |side: &Nodes| run.history.during(late).iter().any(|now| side.iter().any(|node| now.nodes[*node].is_ready));
    for side in &sides {
        let has_lost = first_answer(side).is_none() && !answers.is_empty();
        match voters.size_of(side, sides.len()) {
            Size::Large => check_serves(run, phase, side, &(side & &voters.certain), findings),
            Size::Small => check_stops(run, side, late, findings),
            _ if has_lost => check_stops(run, side, late, findings),
            Size::Half if is_ready(side) || !sides.iter().any(is_ready) => {
                check_serves(run, phase, side, side, findings)
            }
            Size::Half | Size::Unknown => {}
        }
    }
}

fn check_stops(run: &Circumstances<'_>, side: &Nodes, late: &Period, findings: &mut Findings) {
    let history = run.history;
    for (number, operation) in history.operations.iter().enumerate() {
        if side.contains(&operation.node) && late.contains(&operation.time.end) {
            // A client that has given up, or was sent away, has not been told that its command may have run.
            let may_be_unknown = operation.time.start < late.start || operation.unanswered_until.is_some();
            let holds = !operation.is_done() && (operation.outcome != Outcome::Unknown || may_be_unknown);
            findings.check(Property::MinorityRefuses, operation.time.end, holds, || history.describe(number));
        }
    }
    for served in history.served.iter().filter(|served| side.contains(&served.node) && late.contains(&served.at)) {
        findings.check(Property::MinorityRefuses, served.at, false, || {
            format!("{} serves {}", history.name(served.node), history.keys[served.key].name)
        });
    }
    let seen = late.start + SNAPSHOT_DELAY..late.end;
    let snapshots = history.during(&seen);
    for node in side.iter().filter(|node| history.during(late)[0].nodes[**node].process != Process::Stuck) {
        let is_ready = !seen.is_empty() && snapshots.iter().any(|snapshot| snapshot.nodes[*node].is_ready);
        findings
            .check(Property::MinorityIsUnready, late.start, !is_ready, || format!("{} is ready", history.name(*node)));
        let works = history.runs.iter().any(|work| work.node == *node && overlap(&work.time, late));
        findings
            .check(Property::MinorityRunsNoTimer, late.start, !works, || format!("{} works on", history.name(*node)));
    }
}

/// A power cut fails a write of the disk first, and ends the process a moment later.
fn is_losing_power(run: &Circumstances<'_>, node: usize, now: &Snapshot) -> bool {
    let cuts = run.history.steps.iter().filter(|step| step.text.starts_with("power-cut") && step.nodes.contains(&node));
    let is_recent = |period: &Period| (period.start..period.start + POWER_FAILS_WITHIN).contains(&now.at);
    now.nodes[node].reason.as_deref() == Some("disk_fails") && cuts.flat_map(|step| &step.periods).any(is_recent)
}

/// Only the voters of a side that reach all others well have to be ready.
fn check_serves(run: &Circumstances<'_>, phase: &Phase, side: &Nodes, voters: &Nodes, findings: &mut Findings) {
    if slow_disks::may_withhold_keys(run, &phase.period) {
        return;
    }
    let due = phase.period.start + run.settings.detection..phase.period.end;
    let reaches = |one: usize, other: usize| {
        let links = &phase.nodes[one].1;
        [&links.without_gossip, &links.without_calls, &links.poor].iter().all(|bad| !bad.contains(&other))
    };
    // A node always reaches itself, even if its port for calls is blocked.
    let partners = if voters.len() > 1 { voters } else { side };
    let is_central = |node: &&usize| partners.iter().all(|other| reaches(**node, *other) && reaches(*other, **node));
    for node in voters.iter().filter(is_central).filter(|_| !due.is_empty()) {
        let mut snapshots = run.history.during(&due).iter().filter(|snapshot| snapshot.at < due.end);
        let holds = snapshots.all(|now| is_serving(&now.nodes[*node]) || is_losing_power(run, *node, now));
        findings
            .check(Property::MajorityServes, due.start, holds, || format!("{} is not ready", run.history.name(*node)));
    }
}
