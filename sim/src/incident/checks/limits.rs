//! Recognises the situations that the guarantees name as limits. No node can detect or prevent them.

use std::time::Duration;

use swimring_runtime::host::CALL_TIMEOUT;

use super::circumstances::{Circumstances, is_serving};
use super::slow_disks;
use crate::incident::anomalies::SNAPSHOT_DELAY;
use crate::incident::history::{
    History, NEVER, Nodes, Operation, Period, PlayedStep, Process, Snapshot, Status, overlap,
};
use crate::incident::script::{Command, DiskAction};
use crate::incident::settings::Settings;

/// The nodes may date the beginning of a pause this much too early.
const PAUSE_DATED_WITHIN: Duration = Duration::from_secs(2);

/// The history has the time of the simulation's last step, which may be this much behind a node's.
const TIMERS_EXACT_TO: Duration = Duration::from_millis(4);
/// How long new nodes wait for a silent seed.
const SEEDS_AWAITED_FOR: Duration = Duration::from_secs(30);
/// The other nodes learn within this time how far a holder has synced its files, apart from the time of the syncs.
const SYNC_KNOWN_WITHIN: Duration = Duration::from_millis(500);

/// From when new nodes have founded a second cluster because discovery has listed too few members of the first one, to
/// the end of the episode. Without the majority rule they report a gap, so they need no excuse.
pub(super) fn second_cluster(history: &History, settings: Settings, episode: &Period) -> Option<Period> {
    if !settings.has_majority_rule || !settings.discovers_seeds {
        return None;
    }
    let snapshots = history.during(episode);
    let new = snapshots[0].nodes_with(|node| node.process == Process::Spare);
    let (founding, founders) = snapshots.iter().find_map(|now| {
        let founder = now.nodes.iter().find(|node| node.is_ready && node.present.is_subset(&new))?;
        Some((now, &founder.present))
    })?;
    let running = |now: &Snapshot| now.nodes_with(|node| node.process.exists());
    let start = snapshots.iter().find(|now| !running(now).is_disjoint(founders))?;
    let waiting = snapshots.iter().filter(|now| (start.at..=founding.at).contains(&now.at));
    let silent_seeds: Nodes = waiting.flat_map(|now| &running(now) - founders).collect();
    let has_waited = silent_seeds.is_empty() || start.at + SEEDS_AWAITED_FOR <= founding.at + SNAPSHOT_DELAY;
    let may_found = 2 * silent_seeds.len() < settings.expected && settings.expected < 2 * founders.len();
    let is_apart = are_cut(founding, founders, &(&running(founding) - founders));
    (has_waited && may_found && is_apart).then(|| founding.at.saturating_sub(SNAPSHOT_DELAY)..episode.end)
}

/// Whether no node of one group has gossip in both directions with a node of the other.
fn are_cut(now: &Snapshot, group: &Nodes, others: &Nodes) -> bool {
    let is_cut = |from: usize, to: usize| now.nodes[from].links.without_gossip.contains(&to);
    group.iter().all(|one| others.iter().all(|other| is_cut(*one, *other) || is_cut(*other, *one)))
}

/// The nodes that have taken a write behind a cut, have all crashed in that partition, and are still away for a reader.
/// `None` if the other side had no copy of the key, because it then has to report a gap.
pub(super) fn crashed_side(run: &Circumstances<'_>, write: &Operation, reader: &Operation) -> Option<Nodes> {
    let key = write.key?;
    let split = run.splits_in(&write.time).last()?;
    let earlier_holders = run.holders_in(&(split.start..split.start), key);
    let afterwards = run.around(&(write.time.start..split.end));
    let has_crashed = |node: usize| afterwards.iter().any(|now| now.nodes[node].process == Process::Crashed);
    let is_away = |node: usize| run.around(&reader.time).iter().any(|now| !is_serving(&now.nodes[node]));
    run.around(&write.time).iter().find_map(|now| {
        let holders = Nodes::from_iter(run.holders(&now.nodes[write.node], key).iter().copied());
        let has_copy_beyond_cut =
            earlier_holders.iter().copied().flatten().any(|other| are_cut(now, &holders, &[*other].into()));
        let are_gone = !holders.is_empty() && holders.iter().all(|holder| has_crashed(*holder) && is_away(*holder));
        (has_copy_beyond_cut && are_gone).then_some(holders)
    })
}

/// Whether two sides of a cut have each got a new process. If these meet first, they do not know that they were apart.
pub(super) fn has_joiners_on_both_sides(run: &Circumstances<'_>, episode: &Period) -> bool {
    let mut new = Nodes::new();
    run.phases.iter().filter(|phase| overlap(&phase.period, episode)).any(|phase| {
        new.extend(phase.nodes_with(|process| !process.exists()));
        phase.sides().iter().filter(|side| !side.is_disjoint(&new)).count() > 1
    })
}

/// How many keys the nodes may count late in an episode: those that were written in each partition during which a node has
/// left that now returns with its files.
pub(super) fn recounted_keys(run: &Circumstances<'_>, episode: &Period) -> u64 {
    if !run.settings.saves || run.settings.has_majority_rule {
        return 0;
    }
    let snapshots = run.history.during(episode);
    let before = &snapshots[0];
    let mut returning = before.nodes_with(|node| node.process == Process::Left);
    returning.retain(|node| snapshots.iter().any(|now| now.nodes[*node].process.exists()));
    let written_at_leave = |node: usize| {
        let leave = run.ends.iter().rfind(|end| end.node == node && end.at < episode.start)?;
        let split = run.splits.iter().find(|split| split.contains(&leave.at))?;
        let is_written = |key: &usize| {
            run.operations_of(*key).any(|(_, write)| write.may_have_written() && overlap(&write.time, split))
        };
        Some((0..run.by_key.len()).filter(is_written).count() as u64)
    };
    returning.into_iter().filter_map(written_at_leave).sum()
}

/// How many keys the nodes may count although later writes have simply replaced earlier ones: those that were written
/// just before a node was paused in this episode, and again during the pause. No node knows exactly when that began.
pub(super) fn keys_written_around_pauses(run: &Circumstances<'_>, episode: &Period) -> u64 {
    let of_node = |node: usize| run.history.periods(move |now| now.nodes[node].process == Process::Paused);
    let periods = run.history.all_nodes().into_iter().flat_map(of_node);
    let pauses = periods.filter(|(period, is_paused)| *is_paused && overlap(period, episode)).map(|(pause, _)| pause);
    let is_written = |key: usize, period: &Period| {
        run.operations_of(key).any(|(_, write)| write.may_have_written() && overlap(&write.time, period))
    };
    let count_keys = |pause: Period| {
        let just_before = pause.start.saturating_sub(PAUSE_DATED_WITHIN)..pause.start;
        (0..run.by_key.len()).filter(|key| is_written(*key, &just_before) && is_written(*key, &pause)).count() as u64
    };
    if run.settings.has_majority_rule { 0 } else { pauses.map(count_keys).sum() }
}

/// The episodes in which a majority of the voters that a reset has replaced serves again, out of reach of the reset node.
pub(super) fn returns_of_replaced_voters(run: &Circumstances<'_>) -> Vec<Period> {
    let mut episodes = Vec::new();
    for reset in run.steps_with(Command::ResetMajority.word()) {
        for node in &reset.nodes {
            let returns = reset.periods.iter().filter_map(|period| return_unaware(run.history, *node, period.end));
            episodes.extend(returns.map(|at| run.with_episodes(&until_running(run.history, *node, at))));
        }
    }
    episodes
}

/// The replaced voters can settle by themselves while the reset node is down. The two groups meet only when it is back.
fn until_running(history: &History, node: usize, since: Duration) -> Period {
    let back = history.during(&(since..NEVER)).iter().find(|now| now.nodes[node].process.exists());
    since..back.map_or(since, |now| now.at.max(since))
}

fn return_unaware(history: &History, reset_node: usize, reset_at: Duration) -> Option<Duration> {
    let snapshots = history.during(&(reset_at..NEVER));
    let members = snapshots.first()?.nodes_with(|node| node.process != Process::Spare);
    let mut unaware = &members - &snapshots[0].nodes_with(|node| node.process.exists());
    snapshots.iter().find_map(|now| {
        unaware.retain(|node| !now.nodes[*node].present.contains(&reset_node));
        let running = &unaware & &now.nodes_with(|node| node.process.exists());
        let is_majority = 2 * running.len() >= members.len();
        let is_out_of_reach = !now.nodes[reset_node].process.exists() || are_cut(now, &running, &[reset_node].into());
        (is_majority && is_out_of_reach).then_some(now.at)
    })
}

/// Whether one of these holders has crashed right after a write, and has then served from a snapshot without the others.
pub(super) fn has_unseen_snapshot(run: &Circumstances<'_>, write: &Operation, holders: &[usize]) -> bool {
    let known_by = write.time.end + SYNC_KNOWN_WITHIN + 2 * slow_disks::sync_time(run, &write.time);
    let untold = write.time.start..known_by;
    let mut crashes = run.ends_in(&untold).filter(|end| end.is_loss && holders.contains(&end.node));
    crashes.any(|crash| {
        let is_only_holder = |now: &&Snapshot| {
            holders.iter().all(|holder| *holder == crash.node || !now.nodes[crash.node].present.contains(holder))
        };
        let back = run.history.snapshots.iter().find(|now| crash.at < now.at && is_serving(&now.nodes[crash.node]));
        let Some(back) = back.filter(is_only_holder) else { return false };
        let restores = run.steps_with(DiskAction::Restored.word()).filter(|step| step.nodes.contains(&crash.node));
        restores.flat_map(|step| &step.periods).any(|restore| overlap(restore, &(write.time.start..back.at)))
    })
}

/// Whether most nodes were restored from snapshots in a period, and the nodes that know better are still down.
pub(super) fn are_witnesses_behind_snapshots(
    run: &Circumstances<'_>,
    witnesses: &Nodes,
    period: &Period,
    status: &Status,
) -> bool {
    let is_in_period = |step: &&PlayedStep| step.periods.iter().any(|restore| overlap(restore, period));
    let restores = run.steps_with(DiskAction::Restored.word()).filter(is_in_period);
    let restored: Nodes = restores.flat_map(|step| step.nodes.clone()).collect();
    let members = run.last().nodes_with(|node| node.process != Process::Spare);
    let is_down = |node: &usize| run.around(&status.time).iter().all(|now| !now.nodes[*node].process.exists());
    2 * restored.len() > members.len() && witnesses.iter().all(is_down)
}

/// Whether an operation has waited until its deadline, while data was moving over slow links or disks.
pub(super) fn has_timed_out_on_slow_link(run: &Circumstances<'_>, operation: &Operation) -> bool {
    // The node of a Redis client fails a command at the deadline of its own call.
    let has_timed_out =
        operation.time.start + run.settings.deadline.min(CALL_TIMEOUT) <= operation.time.end + TIMERS_EXACT_TO;
    run.settings.has_slow_links && has_timed_out && !run.is_settled(&operation.time)
}
