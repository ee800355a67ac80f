//! Finds the rule that allows an operation to miss a write.

use std::time::Duration;

use super::circumstances::{Circumstances, is_serving};
use super::{full_stores, limits, rollbacks, slow_disks};
use crate::incident::anomalies::{CLOCK_SKEW, Miss};
use crate::incident::findings::Rule;
use crate::incident::history::{DiskLoss, NEVER, Nodes, Operation, Period, Process, SetAside, Snapshot, overlap};
use crate::incident::script::{Kind, Verb};
use crate::incident::settings::lifetime;

const SAVED_WITHIN: Duration = Duration::from_secs(1);
/// A store keeps the tombstone of a deletion for this long, however many it has.
const TOMBSTONE_LASTS: Duration = Duration::from_secs(120);

/// A missed write, with all that the rules ask about it.
pub(super) struct Case<'a> {
    run: &'a Circumstances<'a>,
    miss: Miss,
    pub(super) key: usize,
    pub(super) kind: Kind,
    pub(super) write: &'a Operation,
    pub(super) reader: &'a Operation,
    /// From the write to the reader.
    period: Period,
    /// Only a fault in this part of it explains the miss. Before it, a settled cluster has still had the write.
    unseen: Period,
}

impl<'a> Case<'a> {
    pub(super) fn new(run: &'a Circumstances<'a>, miss: Miss) -> Self {
        let write = &run.history.operations[miss.write];
        let reader = &run.history.operations[miss.reader];
        let key = write.key.expect("only values are missed");
        let kind = run.history.keys[key].kind.expect("only keys with a kind are checked");
        let has_seen = |read: &&Operation| read.found_writes().is_some_and(|found| found.contains(&miss.write));
        let witness = run.settled_reads(key, reader.time.start).rfind(has_seen);
        let unseen = witness.unwrap_or(write).time.start..reader.time.end;
        Self { run, miss, key, kind, write, reader, period: write.time.start..reader.time.end, unseen }
    }

    pub(super) fn rule(&self) -> Option<Rule> {
        // This comes first, because no node reports or counts an eviction as a loss.
        if self.may_be_evicted() && !self.is_overwritten_value_of_cache() {
            return Some(Rule::Evicted);
        }
        // No guarantee of majority mode allows for a second cluster on empty directories.
        if self.run.settings.has_majority_rule && self.reader.is_done() && self.is_due_to_interim_cluster() {
            return None;
        }
        let of_all_modes =
            || self.rule_of_late_volumes().or_else(|| self.rule_of_lost_holders()).or_else(|| self.rule_of_operators());
        if self.run.settings.has_majority_rule {
            return of_all_modes().or_else(|| self.rule_of_waiting_arcs()).or_else(|| self.rule_of_new_seeds());
        }
        let forgotten = || self.sides_without_past().any(|has_restarted| has_restarted).then_some(Rule::Forgotten);
        self.rule_of_reads()
            .or_else(|| self.rule_of_merges())
            .or_else(of_all_modes)
            .or_else(forgotten)
            .or_else(|| self.rule_of_crashed_side())
            .or_else(|| self.rule_of_refused_replicas())
            .or_else(|| self.rule_of_missed_eviction())
    }

    fn rule_of_refused_replicas(&self) -> Option<Rule> {
        let is_lost = full_stores::has_lost_only_holder(self.run, self.key, self.write, self.period.end);
        (is_lost && !self.is_overwritten_value_of_cache() || self.is_replica_beyond_partition())
            .then_some(Rule::StoreFull)
    }

    /// A side that has only a holder without room for the replica does not know what it lacks.
    fn is_replica_beyond_partition(&self) -> bool {
        let is_apart = !self.miss.is_loss && self.run.has_two_sides(&self.reader.time);
        is_apart && full_stores::has_lacked_room_before(self.run, &self.period)
    }

    /// Whether a key that may be evicted shows a value from before the write. An eviction leaves nothing of that.
    pub(super) fn is_overwritten_value_of_cache(&self) -> bool {
        let first = self.reader.found_writes().and_then(<[usize]>::first);
        let is_older = |first: &usize| {
            let first = &self.run.history.operations[*first];
            first.is_done() && first.time.end < self.write.time.start
        };
        full_stores::is_evictable(self.run, self.kind) && first.is_some_and(is_older)
    }

    pub(super) fn may_be_evicted(&self) -> bool {
        self.reader.is_done() && full_stores::may_evict(self.run, self.kind, self.write, &self.unseen)
    }

    /// A node that was unreachable keeps its value, and an eviction leaves only a brief tombstone.
    fn rule_of_missed_eviction(&self) -> Option<Rule> {
        let was_away =
            self.run.has_two_sides(&self.period) || self.run.settings.saves && self.has_returned_with_files();
        (self.may_be_evicted() && was_away).then_some(Rule::EvictedReturns)
    }

    fn has_returned_with_files(&self) -> bool {
        let is_down =
            |node: usize| self.run.around(&self.period).iter().any(|now| now.nodes[node].process == Process::Crashed);
        let at_read = self.run.around(&self.reader.time);
        at_read.iter().flat_map(|now| now.nodes_with(|node| node.process.exists())).any(is_down)
    }

    fn rule_of_new_seeds(&self) -> Option<Rule> {
        let unread = self.run.since_settled_read(self.key, self.reader);
        let period = unread.start.max(self.period.start)..unread.end;
        self.run.has_second_cluster(&period).then_some(Rule::NewSeeds)
    }

    /// Without saved values, such a write is lost with its holders.
    fn rule_of_crashed_side(&self) -> Option<Rule> {
        let side = limits::crashed_side(self.run, self.write, self.reader)?;
        (self.run.settings.saves && !self.has_failed_to_return_with(&side)).then_some(Rule::CrashedSide)
    }

    /// Whether the write stays lost although these nodes are back, and no other write has replaced it meanwhile.
    fn has_failed_to_return_with(&self, nodes: &Nodes) -> bool {
        let later = self.run.history.during(&(self.reader.time.end..self.run.history.end));
        let is_back = |now: &&Snapshot| now.is_settled && nodes.iter().any(|node| now.nodes[*node].process.exists());
        let Some(back) = later.iter().find(is_back) else { return false };
        let first_read = self.run.settled_reads(self.key, NEVER).find(|read| back.at < read.time.start);
        let until = first_read.map_or(NEVER, |read| read.time.start);
        let is_replaced = self.run.operations_of(self.key).any(|(number, rival)| {
            let has_known = rival.found_writes().is_some_and(|found| found.contains(&self.miss.write));
            let is_meanwhile = self.write.time.start <= rival.time_in_flight().end && rival.time.start < until;
            number != self.miss.write && rival.may_have_written() && is_meanwhile && !has_known
        });
        self.miss.is_loss && self.leaves_trace() && !is_replaced
    }

    /// A write without an answer may take effect at any later time.
    fn time_of_effect(&self) -> &Period {
        if self.write.is_done() { &self.write.time } else { &self.period }
    }

    fn rule_of_reads(&self) -> Option<Rule> {
        if self.miss.is_loss || self.run.is_settled(&self.reader.time) {
            return None;
        }
        if self.reader.is_in_gap {
            return Some(Rule::Gap);
        }
        self.run
            .splits_in(self.time_of_effect())
            .any(|split| overlap(split, &self.reader.time))
            .then_some(Rule::BothSides)
    }

    fn rule_of_merges(&self) -> Option<Rule> {
        if self.kind == Kind::Counter {
            None
        } else if self.is_written_in_gap() && self.write.verb == Verb::Update {
            Some(Rule::GapWrite)
        } else {
            self.has_later_rival().then_some(Rule::LaterWrite)
        }
    }

    /// A caller that has crashed has not recorded that, but the first operation that has found its write has.
    fn is_written_in_gap(&self) -> bool {
        let has_found = |other: &&Operation| other.found_writes().is_some_and(|found| found.contains(&self.miss.write));
        let witness = || self.run.operations_of(self.key).map(|(_, other)| other).find(has_found);
        self.write.is_in_gap || !self.write.is_done() && witness().is_some_and(|witness| witness.is_in_gap)
    }

    /// Whether a later write in the same partition has not known of this one.
    fn has_later_rival(&self) -> bool {
        // The end of an effect or a message is a write too, and the history does not have it.
        if self.kind == Kind::Order {
            return self.run.splits_in(&self.write.time).next().is_some();
        }
        self.run.operations_of(self.key).any(|(number, rival)| {
            let is_later =
                number != self.miss.write && rival.time_in_flight().end + CLOCK_SKEW >= self.write.time.start;
            let has_known = rival.found_writes().is_some_and(|found| found.contains(&self.miss.write));
            // A deletion that may have run makes room for what the other side has begun in a gap.
            let since =
                if rival.verb == Verb::Delete && !rival.is_done() { &self.period } else { self.time_of_effect() };
            let is_apart = || self.run.splits_in(since).any(|split| overlap(split, &rival.time_in_flight()));
            rival.may_have_written() && is_later && !has_known && is_apart()
        })
    }

    /// For each ready side whose nodes have all begun without values since the cluster was settled: whether one of them
    /// has restarted, instead of being new.
    pub(super) fn sides_without_past(&self) -> impl Iterator<Item = bool> {
        self.run.episodes_in(&self.unseen).flat_map(move |episode| {
            let snapshots = self.run.around(&episode);
            let new = snapshots[0].nodes_with(|node| node.process == Process::Spare);
            let down = &snapshots[0].nodes_with(|node| !node.process.exists()) - &new;
            snapshots.iter().flat_map(move |snapshot| {
                let mut restarted = down.clone();
                restarted.extend(self.run.ends_in(&(episode.start..snapshot.at)).map(|end| end.node));
                restarted.retain(|node| !self.run.settings.saves || self.has_lost_files(*node));
                let without_past = &new | &restarted;
                let sides = snapshot
                    .nodes
                    .iter()
                    .filter(move |node| node.is_ready && !node.has_gap && node.present.is_subset(&without_past));
                let has_others = |side: &Nodes| snapshot.nodes_with(|node| node.process != Process::Spare) != *side;
                sides
                    .filter(move |node| has_others(&node.present))
                    .map(move |node| !node.present.is_disjoint(&restarted))
            })
        })
    }

    fn rule_of_operators(&self) -> Option<Rule> {
        if lifetime(self.kind).is_some() && self.run.has_restarted_with_wrong_clocks(&self.period) {
            return Some(Rule::WrongClocks);
        }
        // The property `Recovers` judges whether the cluster may wait.
        if !self.reader.is_done() && !self.run.last().nodes.iter().any(|node| node.is_ready && is_serving(node)) {
            return Some(Rule::AwaitsMembers);
        }
        if self.run.sets_files_aside() {
            return self.rule_of_rollbacks();
        }
        self.run.has_given_up(&self.unseen).then_some(Rule::GivenUp)
    }

    fn rule_of_lost_holders(&self) -> Option<Rule> {
        let lost = self.run.lost_holders(&self.unseen, self.key);
        if !self.run.settings.saves {
            return (!lost.is_empty() || self.has_lost_spare_copies()).then_some(Rule::HoldersLost);
        }
        let all_holders = |lacks_it: &dyn Fn(usize) -> bool| {
            lost.iter().any(|holders| holders.iter().all(|holder| lacks_it(*holder)))
        };
        let is_gone = |holder| self.lacks_on_disk(holder);
        let is_away = |holder: usize| {
            let mut states = self.run.around(&self.reader.time).iter().map(|snapshot| &snapshot.nodes[holder]);
            states.any(|node| !is_serving(node) || node.lacks_volume())
        };
        let may_serve_in_gap = !self.run.settings.has_majority_rule || !self.reader.is_done();
        if self.write.verb == Verb::Delete && (self.may_be_refilled() || self.may_be_refilled_by_leaver()) {
            Some(Rule::OldFiles)
        } else if self.is_saved_by_no_node() {
            Some(Rule::LastSecond)
        } else if all_holders(&|holder| self.has_lost_files(holder)) {
            Some(Rule::HoldersLost)
        } else if all_holders(&is_gone) {
            Some(Rule::LastSecond)
        } else {
            let is_only_hidden = |holder| !self.miss.is_loss && self.has_crashed_as_new_holder(holder);
            let cannot_serve = |holder| is_gone(holder) || is_away(holder) || is_only_hidden(holder);
            let is_in_gap = self.reader.is_in_gap && all_holders(&cannot_serve);
            (is_in_gap && may_serve_in_gap).then_some(Rule::Gap)
        }
    }

    /// Whether all nodes that ran during the write have crashed right after it. Its ring may have been too brief for a snapshot.
    fn is_saved_by_no_node(&self) -> bool {
        let snapshots = self.run.around(&self.write.time).iter();
        let running: Nodes = snapshots.flat_map(|now| now.nodes_with(|node| node.process.exists())).collect();
        self.unseen == self.period && running.iter().all(|node| self.has_crashed_before_saving(*node))
    }

    /// Without `--save-sync`, the files of a node that has crashed prove nothing. Its arcs wait for their other holders.
    fn rule_of_waiting_arcs(&self) -> Option<Rule> {
        if self.run.settings.syncs || !self.run.settings.saves || self.reader.is_done() {
            return None;
        }
        let is_gone = |holder: &usize| self.has_lost_files(*holder) || self.stays_away(*holder);
        let lacks_holder =
            self.run.lost_holders(&self.unseen, self.key).iter().any(|holders| holders.iter().any(is_gone));
        (self.reader.is_in_gap && lacks_holder).then_some(Rule::Gap)
    }

    /// Without the majority rule, an interim cluster is like a side of a partition.
    fn rule_of_late_volumes(&self) -> Option<Rule> {
        (!self.run.settings.has_majority_rule && self.is_due_to_interim_cluster()).then_some(Rule::LateVolumes)
    }

    /// An interim cluster lacks the real values, and its own writes give way. No write of the real cluster may be lost.
    pub(super) fn is_due_to_interim_cluster(&self) -> bool {
        let is_only_hidden = !self.miss.is_loss && self.run.has_interim_cluster(&self.reader.time);
        let gives_way = self.run.has_interim_cluster(&self.write.time_in_flight())
            && (!self.run.sets_files_aside() || self.is_set_aside() || self.is_on_no_present_disk());
        is_only_hidden || gives_way
    }

    fn rule_of_rollbacks(&self) -> Option<Rule> {
        if !self.run.may_roll_back(&self.unseen) || !self.reader.is_done() {
            return None;
        }
        let is_only_hidden = !self.miss.is_loss && self.run.may_roll_back(&self.reader.time);
        if is_only_hidden || self.is_set_aside() {
            return Some(Rule::SetAside);
        }
        if self.is_on_no_present_disk() {
            return Some(Rule::GivenUp);
        }
        let holders = self.run.holders_in(&self.write.time, self.key);
        let is_unseen = holders.iter().any(|holders| limits::has_unseen_snapshot(self.run, self.write, holders));
        is_unseen.then_some(Rule::UnseenSnapshot)
    }

    /// Whether a file or a later value names the write. None names a deletion, an update of a number, or an expired lock.
    fn leaves_trace(&self) -> bool {
        self.write.verb != Verb::Delete && !matches!(self.kind, Kind::Counter | Kind::Stock | Kind::Lock)
    }

    fn is_set_aside(&self) -> bool {
        let holders = self.run.holders_in(&self.unseen, self.key);
        let has_write = |files: &&SetAside| {
            if self.leaves_trace() {
                return files.kept.contains(&self.miss.write);
            }
            self.unseen.start < files.time.start && holders.iter().any(|holders| holders.contains(&files.node))
        };
        self.run.history.set_aside.iter().filter(has_write).any(|files| rollbacks::are_kept(self.run, files))
    }

    /// Whether no holder could set the write aside, because each lacks it or has not returned.
    fn is_on_no_present_disk(&self) -> bool {
        let cannot_tell = |holder: &usize| self.lacks_on_disk(*holder) || self.stays_away(*holder);
        let mut holders = self.run.lost_holders(&self.unseen, self.key);
        holders.extend(self.run.holders_in(&self.write.time, self.key));
        holders.iter().any(|holders| holders.iter().all(cannot_tell))
    }

    fn stays_away(&self, node: usize) -> bool {
        let at_end = &self.run.last().nodes[node];
        !at_end.process.exists() || at_end.lacks_volume()
    }

    fn lacks_on_disk(&self, holder: usize) -> bool {
        self.has_crashed_before_saving(holder) || self.has_lost_files(holder)
    }

    fn has_crashed_before_saving(&self, holder: usize) -> bool {
        // The write waits for the running batch, and then for its own.
        let saved_by = self.write.time.end + SAVED_WITHIN + 2 * slow_disks::sync_time(self.run, &self.write.time);
        let has_crashed_before = self.run.lost_in(&(self.write.time.start..saved_by)).contains(&holder);
        !self.run.settings.syncs && has_crashed_before
    }

    /// Whether the key had moved to a node within the last second before its crash.
    fn has_crashed_as_new_holder(&self, holder: usize) -> bool {
        let mut crashes = self.run.ends_in(&self.unseen).filter(|end| end.node == holder && end.is_loss);
        let was_elsewhere = |at| self.run.holders_in(&(at..at), self.key).iter().all(|then| !then.contains(&holder));
        !self.run.settings.syncs && crashes.any(|crash| was_elsewhere(crash.at.saturating_sub(SAVED_WITHIN)))
    }

    /// While a holder is silent, the owner puts the copy at any other node.
    fn has_lost_spare_copies(&self) -> bool {
        if self.run.settings.has_majority_rule {
            return false;
        }
        let owners = self.run.holders_in(&self.write.time, self.key);
        self.run.episodes.iter().filter(|episode| overlap(episode, &self.write.time)).any(|episode| {
            let lost = self.run.lost_in(&(self.unseen.start..episode.end.min(self.period.end)));
            lost.len() > self.run.settings.copies.into() && owners.iter().any(|holders| lost.contains(&holders[0]))
        })
    }

    fn has_lost_files(&self, node: usize) -> bool {
        let mut losses =
            self.run.history.disk_losses.iter().filter(|loss| loss.node == node && self.period.contains(&loss.at));
        // A collection is saved in parts, so it can be lost although the part with this write is readable.
        losses.any(|loss| {
            !loss.kept.contains(&self.miss.write)
                || matches!(self.kind, Kind::List | Kind::Transfer | Kind::Queue | Kind::Job)
        }) || self.is_below_mount_point(node)
    }

    /// Whether a node has saved the write while it lacked its volume, which then hides that directory.
    fn is_below_mount_point(&self, node: usize) -> bool {
        let is_running_without = |now: &Snapshot| now.nodes[node].process.exists() && now.nodes[node].lacks_volume();
        self.run.around(&self.write.time).iter().any(is_running_without) && !self.run.last().nodes[node].lacks_volume()
    }

    /// Whether an earlier holder had left before the deletion, and has returned into a gap after the tombstone has expired.
    fn may_be_refilled_by_leaver(&self) -> bool {
        let history = self.run.history;
        let deleted_at = self.write.time.start;
        let without_tombstone = deleted_at + TOMBSTONE_LASTS..self.period.end;
        let returns_into_gap = |node: usize| {
            let absences = history.periods(|now| now.nodes[node].process == Process::Left);
            let absence = absences.iter().find(|(period, has_left)| *has_left && period.contains(&deleted_at));
            let returned_at = absence.map(|(period, _)| period.end).filter(|at| without_tombstone.contains(at));
            let episode = returned_at.and_then(|at| self.run.episodes_in(&(at..self.period.end)).next());
            episode.is_some_and(|episode| history.during(&episode).iter().any(|now| now.nodes[node].has_gap))
        };
        let earlier_holders = self.run.holders_in(&(Duration::ZERO..deleted_at), self.key);
        !self.run.settings.has_majority_rule && earlier_holders.into_iter().flatten().copied().any(returns_into_gap)
    }

    /// Whether files were spoilt, and the cluster has served without the tombstone.
    fn may_be_refilled(&self) -> bool {
        let lacks_tombstone = |snapshot: &Snapshot, holders: &[usize]| {
            let is_intact = |holder: &usize| snapshot.nodes[*holder].process.exists() && !self.has_lost_files(*holder);
            let has_dropped = holders.iter().any(|holder| snapshot.nodes[*holder].has_dropped_tombstones);
            snapshot.nodes.iter().any(is_serving) && !holders.iter().any(is_intact)
                || has_dropped && self.period.start + TOMBSTONE_LASTS <= self.period.end
        };
        let holders = self.run.holders_in(&self.write.time, self.key);
        // A node replaces its spoilt files once it runs again.
        let is_replaced = |loss: &DiskLoss| {
            let mut since =
                self.run.history.snapshots.iter().filter(|now| (loss.at..self.period.start).contains(&now.at));
            since.any(|now| now.is_settled && now.nodes[loss.node].process.exists())
        };
        self.run.history.disk_losses.iter().any(|loss| loss.at < self.period.end && !is_replaced(loss))
            && self
                .run
                .around(&self.period)
                .iter()
                .any(|snapshot| holders.iter().any(|holders| lacks_tombstone(snapshot, holders)))
    }
}
