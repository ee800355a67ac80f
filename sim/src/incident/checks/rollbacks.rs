//! When a cluster may continue without writes that an intact disk has, and whether nodes set files aside only then.

use std::time::Duration;

use super::circumstances::Circumstances;
use crate::incident::findings::{Findings, Property};
use crate::incident::history::{NEVER, Period, PlayedStep, SetAside, Snapshot, overlap};
use crate::incident::script::{Command, DiskAction, ProcessAction};

/// From each restored disk and each command that may lose writes, to the end of the episode in which it takes effect.
pub(super) fn periods(run: &Circumstances<'_>) -> Vec<Period> {
    let commands = [Command::Resume, Command::GiveUp, Command::ResetMajority].map(Command::word);
    let restores = [DiskAction::Restored, DiskAction::Old].map(DiskAction::word);
    let mut periods = Vec::new();
    for step in commands.into_iter().chain(restores).flat_map(|word| run.steps_with(word)) {
        for node in &step.nodes {
            periods.extend(step.periods.iter().map(|period| until_settled_with(run, *node, period)));
        }
    }
    periods
}

/// What has happened to the disk of a node shows only once it runs.
fn until_settled_with(run: &Circumstances<'_>, node: usize, period: &Period) -> Period {
    let running = run.history.during(&(period.end..NEVER)).iter().find(|now| now.nodes[node].process.exists());
    let end = running.map_or(period.end, |now| now.at.max(period.end));
    period.start..run.with_episodes(&(end..end)).end
}

/// Whether the node has reported the files to the end, or until a fault of the plan took them away.
pub(super) fn are_kept(run: &Circumstances<'_>, files: &SetAside) -> bool {
    files.time.end == NEVER
        || run.history.disk_losses.iter().any(|loss| loss.node == files.node && files.time.contains(&loss.at))
        || run.around(&files.time).iter().any(|now| now.nodes[files.node].lacks_volume())
}

pub(super) fn check_alarms(run: &Circumstances<'_>, findings: &mut Findings) {
    findings.pass(Property::NoFalseAlarm);
    for files in &run.history.set_aside {
        findings.check(Property::NoFalseAlarm, files.time.start, has_cause(run, files), || {
            format!("{} has set {} aside", run.history.name(files.node), files.path)
        });
    }
}

/// Whether the cluster may have lost writes since the node was last an up-to-date member.
fn has_cause(run: &Circumstances<'_>, files: &SetAside) -> bool {
    let is_up_to_date = |now: &Snapshot| {
        now.is_settled && now.nodes[files.node].process.exists() && now.nodes.iter().all(|node| !node.has_gap)
    };
    let noticed_from = files.time.start.saturating_sub(run.settings.detection);
    let periods = run.history.periods(is_up_to_date);
    let last = periods.iter().rfind(|(period, holds)| *holds && period.start <= noticed_from);
    let away = last.map_or(Duration::ZERO, |(period, _)| period.end.min(noticed_from))..files.time.start;
    let mut spoilt = run.history.disk_losses.iter().map(|loss| until_settled_with(run, loss.node, &(loss.at..loss.at)));
    run.may_roll_back(&away)
        || run.has_second_cluster(&away)
        || run.has_interim_cluster(&away)
        || spoilt.any(|period| overlap(&period, &away))
        || has_moved(run, files.node, files.time.start)
}

/// A node that comes from the other cluster must not use the files that it had there.
fn has_moved(run: &Circumstances<'_>, node: usize, before: Duration) -> bool {
    let is_move = |step: &&PlayedStep| step.text.starts_with(ProcessAction::Move.word()) && step.nodes.contains(&node);
    run.history.steps.iter().filter(is_move).flat_map(|step| &step.periods).any(|period| period.start <= before)
}
