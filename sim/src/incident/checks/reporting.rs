//! The cluster tells its operator what is lost or unreachable, and no more.

use std::collections::BTreeSet;
use std::time::Duration;

use super::circumstances::{Circumstances, Phase};
use super::loss_rules::Case;
use super::values::Judged;
use super::{limits, slow_disks};
use crate::incident::anomalies::{SNAPSHOT_DELAY, is_acknowledged_write};
use crate::incident::findings::{Findings, Property, Rule, Subject};
use crate::incident::history::{NodeState, Nodes, Operation, Period, SetAside, Snapshot, Status, overlap};
use crate::incident::script::{Kind, Verb};

/// The kinds of problems that tell of missing values.
const ABOUT_VALUES: [&str; 2] = ["gaps", "values_lost"];
const ABOUT_MERGES: &str = "lost_writes";
const ABOUT_FILES: &str = "files_set_aside";
/// Failures this close before and after a status show that keys were unreachable when it was asked.
const CLOSE: Duration = Duration::from_secs(3);

pub(super) fn check(run: &Circumstances<'_>, judged: &[Judged], findings: &mut Findings) {
    for (index, episode) in run.episodes.iter().enumerate() {
        let until = run.episodes.get(index + 1).map_or(run.history.end, |next| next.start);
        let aftermath = Aftermath { run, episode, period: episode.start..until };
        aftermath.check_lost_values(judged, findings);
        aftermath.check_lost_writes(judged, findings);
    }
    for status in &run.history.statuses {
        check_unreachable(run, status, findings);
        check_set_aside(run, status, findings);
    }
}

fn check_set_aside(run: &Circumstances<'_>, status: &Status, findings: &mut Findings) {
    let is_due = |files: &&SetAside| {
        let is_reachable = |now: &Snapshot| now.is_settled && now.nodes[files.node].process.exists();
        files.time.start < status.time.start
            && status.time.end < files.time.end
            && run.around(&status.time).iter().all(is_reachable)
    };
    let Some(files) = run.history.set_aside.iter().find(is_due) else { return };
    let tells = status.problems.iter().any(|kind| kind == ABOUT_FILES);
    findings.check(Property::StatusTells, status.time.end, tells, || {
        format!("{} has set files aside, and the status says: {}", run.history.name(files.node), status.summary)
    });
}

fn check_unreachable(run: &Circumstances<'_>, status: &Status, findings: &mut Findings) {
    let close = status.time.start.saturating_sub(CLOSE)..status.time.end + CLOSE;
    let is_steady = |phase: &Phase| {
        phase.period.start + run.settings.detection <= close.start
            && close.end + run.settings.deadline <= phase.period.end
    };
    let has_poor_links = |phase: &Phase| phase.nodes.iter().any(|(_, links)| !links.poor.is_empty());
    let failure_in = |period: Period| {
        run.history.operations.iter().position(|operation| {
            operation.node == status.node
                && period.contains(&operation.time.start)
                && (!operation.is_done() || operation.is_stale && operation.is_in_gap)
        })
    };
    let Some(phase) = run.phases.iter().find(|phase| is_steady(phase)) else { return };
    let Some(failure) = failure_in(close.start..status.time.start).and(failure_in(status.time.end..close.end)) else {
        return;
    };
    if !status.problems.is_empty() {
        return findings.pass(Property::StatusTells);
    }
    let of_slow_disk = slow_disks::may_go_unnoticed(run, &close).then_some(Rule::SlowDisk);
    let is_move_slow = limits::has_timed_out_on_slow_link(run, &run.history.operations[failure]);
    let rule =
        has_poor_links(phase).then_some(Rule::PoorLink).or(of_slow_disk).or(is_move_slow.then_some(Rule::SlowLink));
    findings.classify(Property::StatusTells, Subject::Operation(failure).at(status.time.end), rule, || {
        format!("{} and others fail, and the status there says: {}", run.history.describe(failure), status.summary)
    });
}

/// An episode, and the settled time after it.
struct Aftermath<'a> {
    run: &'a Circumstances<'a>,
    episode: &'a Period,
    period: Period,
}

impl Aftermath<'_> {
    fn operation(&self, number: usize) -> &Operation {
        &self.run.history.operations[number]
    }

    /// Whether the write was acknowledged, and is missed in this period.
    fn shows_now(&self, judged: &Judged) -> bool {
        self.operation(judged.miss.write).is_done()
            && self.period.contains(&self.operation(judged.miss.reader).time.end)
    }

    /// The status that was asked when the cluster had settled.
    fn status(&self) -> Option<&Status> {
        let is_after = |status: &&Status| self.episode.end < status.time.start && status.time.end <= self.period.end;
        self.run.history.statuses.iter().find(is_after)
    }

    fn check_lost_values(&self, judged: &[Judged], findings: &mut Findings) {
        let tells_of_merge =
            self.status().is_some_and(|status| status.problems.iter().any(|kind| kind == ABOUT_MERGES));
        let is_loss = |judged: &&Judged| {
            let is_now = self.shows_now(judged);
            let is_told = match judged.rule {
                Some(Rule::HoldersLost | Rule::Gap | Rule::StoreFull) => true,
                Some(Rule::LastSecond) => self.run.settings.has_majority_rule,
                _ => false,
            };
            // `check_set_aside` demands the report of such a write.
            let is_set_aside = self.run.history.set_aside.iter().any(|files| files.kept.contains(&judged.miss.write));
            // The only replica was beyond a partition, and has lost against a later write.
            let is_told_as_merge =
                judged.rule == Some(Rule::StoreFull) && tells_of_merge && self.is_written_in_episode(judged.miss.write);
            judged.miss.is_loss && is_now && is_told && !is_set_aside && !is_told_as_merge
        };
        let Some((loss, status)) = judged.iter().find(is_loss).zip(self.status()) else { return };
        let tells = |kind: &String| ABOUT_VALUES.contains(&&**kind);
        if status.problems.iter().any(tells) {
            return findings.pass(Property::StatusTells);
        }
        let write = self.operation(loss.miss.write);
        // A loss shows only when its gap closes, which may be some episodes later.
        let trouble = self.run.last_whole_before(self.episode.start).min(self.episode.start)..self.episode.end;
        let witnesses = self.witnesses_of(write, &trouble);
        let has_no_witness = |lost: &Operation| self.witnesses_of(lost, &trouble).is_empty();
        // The values of a second cluster close the gaps of the first one.
        let is_covered_up = self.run.has_second_cluster(self.episode);
        let is_forgotten = self.writes_that_may_be(write).any(has_no_witness)
            || self.have_all_reporters_ended(&(write.time.end..status.time.start));
        let is_restored = limits::are_witnesses_behind_snapshots(self.run, &witnesses, &trouble, status);
        let rule = is_forgotten.then_some(Rule::Forgotten).or(is_covered_up.then_some(Rule::NewSeeds));
        let rule = rule.or(is_restored.then_some(Rule::RestoredMajority));
        findings.classify(Property::StatusTells, Subject::Miss(loss.miss).at(status.time.end), rule, || {
            format!("{} is lost, and the status says: {}", self.run.history.describe(loss.miss.write), status.summary)
        });
    }

    /// Whether nodes have reported lost values in a period, and each of these processes has ended within it.
    fn have_all_reporters_ended(&self, period: &Period) -> bool {
        let snapshots = self.run.history.during(period);
        let last_report = |node: usize| {
            let report = snapshots.windows(2).rfind(|pair| pair[0].nodes[node].reports_lost_values)?;
            Some((node, report[1].at))
        };
        let has_ended =
            |(node, at): &(usize, Duration)| self.run.ends_in(&(*at..period.end)).any(|end| end.node == *node);
        let reports = Vec::from_iter(self.run.history.all_nodes().into_iter().filter_map(last_report));
        !reports.is_empty() && reports.iter().all(has_ended)
    }

    /// Whether the key of a write has got another one during this episode.
    fn is_written_in_episode(&self, write: usize) -> bool {
        let mut of_key = self.operation(write).key.into_iter().flat_map(|key| self.run.operations_of(key));
        of_key.any(|(number, other)| number != write && other.may_have_written() && overlap(&other.time, self.episode))
    }

    /// The nodes that may know of a write after some trouble.
    fn witnesses_of(&self, write: &Operation, trouble: &Period) -> Nodes {
        let at = (write.time.end + SNAPSHOT_DELAY).max(trouble.start);
        if !self.run.settings.saves && self.was_without_members(&(write.time.end..at)) {
            return Nodes::new();
        }
        let before = &self.run.history.during(&(at..at))[0];
        let mut witnesses = before.nodes_with(|node| node.process.exists());
        if overlap(&write.time, trouble) {
            witnesses = &witnesses & &before.nodes[write.node].present;
        }
        let keeps_files =
            |node: usize| self.run.settings.saves && self.run.history.disk_losses.iter().all(|loss| loss.node != node);
        witnesses.retain(|node| keeps_files(*node) || self.run.ends_in(trouble).all(|end| end.node != *node));
        witnesses
    }

    /// Whether at some time no node was running, apart from those that had never met the cluster.
    fn was_without_members(&self, period: &Period) -> bool {
        let is_member = |node: &NodeState| node.process.exists() && node.reason.as_deref() != Some("awaits_seeds");
        self.run.history.during(period).iter().any(|now| !now.nodes.iter().any(is_member))
    }

    /// A number does not show which update it lacks, so a later one of this episode may be the lost one.
    fn writes_that_may_be<'s>(&'s self, lost: &'s Operation) -> impl Iterator<Item = &'s Operation> {
        let is_number = |key: &usize| matches!(self.run.history.keys[*key].kind, Some(Kind::Counter | Kind::Stock));
        let of_number = lost.key.filter(is_number).into_iter().flat_map(|key| self.run.operations_of(key));
        let is_later = |write: &&Operation| {
            is_acknowledged_write(write) && (lost.time.start..self.episode.end).contains(&write.time.start)
        };
        of_number.map(|(_, write)| write).filter(is_later).chain([lost])
    }

    /// How many keys with lost writes the nodes have counted in this period.
    fn counted_lost_writes(&self) -> u64 {
        let snapshots = self.run.history.during(&self.period);
        snapshots[snapshots.len() - 1].reported_lost_writes - snapshots[0].reported_lost_writes
    }

    fn check_lost_writes(&self, judged: &[Judged], findings: &mut Findings) {
        let snapshots = self.run.history.during(&self.period);
        if !self.run.settings.has_hidden_writes && (0..self.run.by_key.len()).all(|key| self.is_free_of_conflicts(key))
        {
            self.check_false_losses(self.counted_lost_writes(), findings);
        }
        let has_lost_merge = |judged: &&Judged| {
            let is_now = self.shows_now(judged);
            // A cache may have evicted the value before the merge.
            let is_cached = Case::new(self.run, judged.miss).may_be_evicted();
            judged.miss.is_loss
                && is_now
                && !is_cached
                && matches!(judged.rule, Some(Rule::LaterWrite | Rule::GapWrite))
        };
        let writes = Vec::from_iter(judged.iter().filter(has_lost_merge).map(|judged| judged.miss.write));
        let Some(first) = writes.iter().min() else { return };
        let since = self.operation(*first).time.start.min(self.episode.start)..self.period.end;
        let counted = snapshots[snapshots.len() - 1].reported_lost_writes
            - self.run.history.during(&since)[0].reported_lost_writes;
        let keys = BTreeSet::from_iter(writes.iter().map(|write| self.operation(*write).key)).len();
        let rule = self
            .run
            .ends_in(&(self.run.last_whole_before(since.start)..self.episode.end))
            .next()
            .map(|_| Rule::Forgotten);
        let first = self.run.history.describe(*first);
        if counted < keys as u64 {
            let message = || format!("{keys} keys have lost writes, such as {first}, and the nodes count {counted}");
            let is_estimate =
                rule.is_none() && counted > 0 && limits::has_joiners_on_both_sides(self.run, self.episode);
            if !is_estimate {
                return findings.classify(Property::LossIsCounted, self.episode.end, rule, message);
            }
            findings.classify(Property::LossIsCounted, self.episode.end, Some(Rule::EstimatedCount), message);
        } else {
            findings.pass(Property::LossIsCounted);
        }
        match self.status() {
            Some(status) if !status.problems.iter().any(|kind| kind == ABOUT_MERGES) => {
                let message = || format!("{first} is lost, and the status says: {}", status.summary);
                findings.classify(Property::StatusTells, status.time.end, rule, message);
            }
            Some(_) => findings.pass(Property::StatusTells),
            None => {}
        }
    }

    /// Judges the count of an episode without conflicts.
    fn check_false_losses(&self, counted: u64, findings: &mut Findings) {
        if counted == 0 {
            return findings.pass(Property::NoFalseLoss);
        }
        let doubtful =
            limits::recounted_keys(self.run, self.episode) + limits::keys_written_around_pauses(self.run, self.episode);
        let rule = (counted <= doubtful).then_some(Rule::EstimatedCount);
        findings.classify(Property::NoFalseLoss, self.episode.end, rule, || {
            format!("the nodes count {counted} lost writes")
        });
    }

    /// Whether certainly no write of a key has lost in a merge of this episode.
    fn is_free_of_conflicts(&self, key: usize) -> bool {
        let operations = self.run.operations_of(key);
        let is_involved = |write: &Operation| {
            overlap(&write.time_in_flight(), self.episode) || write.is_in_gap && write.time.start < self.period.end
        };
        let writes =
            Vec::from_iter(operations.clone().filter(|(_, write)| write.may_have_written() && is_involved(write)));
        let afterwards =
            operations.filter(|(_, read)| read.time.start > self.episode.end).find_map(|(_, read)| read.found_writes());
        let is_kept = |number: &usize| afterwards.is_some_and(|found| found.contains(number));
        let are_overwrites_of_one_side = |phase: &Phase| {
            let sides = phase.sides();
            // A write without an answer may reach the other side late, and then counts as a write of that side.
            let is_confined = |write: &Operation| {
                write.is_done() && phase.period.start < write.time.start && write.time.end < phase.period.end
            };
            sides.len() > 1
                && writes.iter().all(|(_, write)| write.verb != Verb::Update && is_confined(write))
                && sides.iter().any(|side| writes.iter().all(|(_, write)| side.contains(&write.node)))
        };
        writes.iter().all(|(number, write)| write.verb == Verb::Update && is_kept(number))
            || self.run.phases.iter().any(are_overwrites_of_one_side)
    }
}
