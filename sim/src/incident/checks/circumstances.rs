//! What the checks ask of a history: when the cluster was split, who held a key, and who has lost its memory.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::{limits, rollbacks};
use crate::incident::anomalies::{SNAPSHOT_DELAY, by_key, episodes, interim_clusters};
use crate::incident::findings::Rule;
use crate::incident::history::{
    Found, History, Links, NEVER, NodeState, Nodes, Operation, Period, PlayedStep, Process, Snapshot, overlap,
};
use crate::incident::script::{Command, DiskAction, Kind, Verb};
use crate::incident::settings::Settings;

pub(super) struct Circumstances<'a> {
    pub(super) history: &'a History,
    pub(super) settings: Settings,
    /// The operations of each key.
    pub(super) by_key: Vec<Vec<usize>>,
    /// When the cluster was not settled.
    pub(super) episodes: Vec<Period>,
    /// From when ready nodes were apart, to the end of that episode.
    pub(super) splits: Vec<Period>,
    /// See [`limits::second_cluster`].
    pub(super) second_clusters: Vec<Period>,
    /// See [`interim_clusters`].
    interim_clusters: Vec<Period>,
    /// See [`rollbacks::periods`].
    rollbacks: Vec<Period>,
    /// See [`limits::returns_of_replaced_voters`]. A reset has its effects again in these.
    returns_of_voters: Vec<Period>,
    /// The periods in which no link and no process changes.
    pub(super) phases: Vec<Phase>,
    pub(super) ends: Vec<ProcessEnd>,
}

pub(super) struct Phase {
    pub(super) period: Period,
    pub(super) nodes: Vec<(Process, Links)>,
}

pub(super) struct ProcessEnd {
    pub(super) node: usize,
    pub(super) at: Duration,
    /// It has crashed, or has left while others could not take its values.
    pub(super) is_loss: bool,
}

pub(super) fn is_serving(node: &NodeState) -> bool {
    node.process == Process::Running && (node.is_ready || node.is_cordoned) && !node.awaits_nodes
}

fn is_split(snapshot: &Snapshot) -> bool {
    let ready = snapshot.nodes_with(|node| node.is_ready);
    let is_apart = |node: &NodeState| {
        node.process.is_stalled() || node.links != Links::default() || node.is_ready && !ready.is_subset(&node.present)
    };
    snapshot.nodes.iter().any(is_apart)
}

fn process_ends(history: &History, splits: &[Period]) -> Vec<ProcessEnd> {
    let mut ends = Vec::new();
    for (before, after) in history.snapshots.iter().zip(&history.snapshots[1..]) {
        let has_successor = after.nodes.iter().any(|node| node.is_ready && !node.is_bystander)
            && !splits.iter().any(|split| split.contains(&after.at));
        for node in &before.nodes_with(|node| node.process.exists()) - &after.nodes_with(|node| node.process.exists()) {
            let is_loss = after.nodes[node].process == Process::Crashed || !has_successor;
            ends.push(ProcessEnd { node, at: after.at, is_loss });
        }
    }
    ends
}

impl<'a> Circumstances<'a> {
    pub(super) fn new(history: &'a History, settings: Settings) -> Self {
        let episodes = episodes(history);
        let split_of = |episode: &Period| {
            Some(history.during(episode).iter().find(|snapshot| is_split(snapshot))?.at..episode.end)
        };
        let splits: Vec<Period> = episodes.iter().filter_map(split_of).collect();
        let phases =
            history.periods(|snapshot| snapshot.nodes.iter().map(|node| (node.process, node.links.clone())).collect());
        let phases = phases.into_iter().map(|(period, nodes)| Phase { period, nodes }).collect();
        let run = Self {
            history,
            settings,
            by_key: by_key(history),
            second_clusters: episodes
                .iter()
                .filter_map(|episode| limits::second_cluster(history, settings, episode))
                .collect(),
            interim_clusters: if settings.requires_init { Vec::new() } else { interim_clusters(history, &episodes) },
            rollbacks: Vec::new(),
            returns_of_voters: Vec::new(),
            episodes,
            phases,
            ends: process_ends(history, &splits),
            splits,
        };
        Self { rollbacks: rollbacks::periods(&run), returns_of_voters: limits::returns_of_replaced_voters(&run), ..run }
    }

    pub(super) fn operations_of(&self, key: usize) -> impl DoubleEndedIterator<Item = (usize, &'a Operation)> + Clone {
        self.by_key[key].iter().map(|number| (*number, &self.history.operations[*number]))
    }

    /// The snapshots that show the cluster in a period.
    pub(super) fn around(&self, period: &Period) -> &'a [Snapshot] {
        self.history.during(&(period.start..period.end + SNAPSHOT_DELAY))
    }

    pub(super) fn last(&self) -> &'a Snapshot {
        self.history.snapshots.last().expect("a script begins with a snapshot")
    }

    pub(super) fn is_settled(&self, period: &Period) -> bool {
        !self.episodes.iter().any(|episode| overlap(episode, period))
    }

    /// The parts of the episodes that lie in a period.
    pub(super) fn episodes_in(&self, period: &Period) -> impl Iterator<Item = Period> {
        let episodes = self.episodes.iter().filter(|episode| overlap(episode, period));
        episodes.map(|episode| episode.start.max(period.start)..episode.end.min(period.end))
    }

    /// Extends a period to the whole of the episodes that it touches.
    pub(super) fn with_episodes(&self, period: &Period) -> Period {
        let episodes = self.episodes.iter().filter(|episode| overlap(episode, period));
        episodes.fold(period.clone(), |all, episode| all.start.min(episode.start)..all.end.max(episode.end))
    }

    /// The last time before this one at which the cluster was settled, and had no gap.
    pub(super) fn last_whole_before(&self, time: Duration) -> Duration {
        let whole = self.history.periods(|now| now.is_settled && now.nodes.iter().all(|node| !node.has_gap));
        let before = whole.into_iter().rfind(|(period, is_whole)| *is_whole && period.start <= time);
        before.map_or(Duration::ZERO, |(period, _)| period.end.min(time))
    }

    /// The operations that have seen the value of a key before this time, in a settled cluster and outside a gap.
    pub(super) fn settled_reads(&self, key: usize, before: Duration) -> impl DoubleEndedIterator<Item = &'a Operation> {
        self.operations_of(key).map(|(_, read)| read).filter(move |read| {
            let has_seen = read.verb != Verb::Delete && matches!(read.found, Some(Found::Writes(_) | Found::Count(_)));
            has_seen && read.time.end < before && !read.is_in_gap && self.is_settled(&read.time)
        })
    }

    /// The period whose faults an operation may be the first to show. A settled read has shown the earlier ones.
    pub(super) fn since_settled_read(&self, key: usize, operation: &Operation) -> Period {
        let last = self.settled_reads(key, operation.time.start).next_back();
        last.map_or(Duration::ZERO, |read| read.time.start)..operation.time.end
    }

    pub(super) fn splits_in(&self, period: &Period) -> impl Iterator<Item = &Period> {
        self.splits.iter().filter(|split| overlap(split, period))
    }

    /// Whether two sides were allowed to serve at some time of a period.
    pub(super) fn has_two_sides(&self, period: &Period) -> bool {
        !self.settings.has_majority_rule && self.splits_in(period).next().is_some()
    }

    pub(super) fn has_second_cluster(&self, period: &Period) -> bool {
        self.second_clusters.iter().any(|second| overlap(second, period))
    }

    pub(super) fn has_interim_cluster(&self, period: &Period) -> bool {
        self.interim_clusters.iter().any(|interim| overlap(interim, period))
    }

    pub(super) fn may_roll_back(&self, period: &Period) -> bool {
        self.rollbacks.iter().chain(&self.returns_of_voters).any(|rollback| overlap(rollback, period))
    }

    /// Whether the nodes promise to keep the files with writes that the cluster has gone on without.
    pub(super) fn sets_files_aside(&self) -> bool {
        self.settings.has_majority_rule && self.settings.saves
    }

    /// The rule by which keys may have had a second history in a period. The lost writes are judged one by one.
    pub(super) fn rule_of_second_history(&self, period: &Period) -> Option<Rule> {
        if self.has_second_cluster(period) {
            Some(Rule::NewSeeds)
        } else if self.has_interim_cluster(period) && !self.settings.has_majority_rule {
            Some(Rule::LateVolumes)
        } else {
            (self.sets_files_aside() && self.may_roll_back(period)).then_some(Rule::SetAside)
        }
    }

    /// The steps with this command or action that have hit something.
    pub(super) fn steps_with(&self, words: &str) -> impl Iterator<Item = &'a PlayedStep> + use<'a> {
        let words = format!(" {words}");
        self.history.steps.iter().filter(move |step| step.has_hit && step.text.contains(&words))
    }

    /// The key on which an operation depends, if it is just one. Each job also has a key for its data, which any node may hold.
    pub(super) fn only_key(&self, operation: &Operation) -> Option<usize> {
        operation.key.filter(|key| self.history.keys[*key].kind != Some(Kind::Job))
    }

    /// The owner of a key and the nodes with its copies, as a node sees them.
    pub(super) fn holders(&self, node: &NodeState, key: usize) -> &'a [usize] {
        node.ring.map_or(&[], |ring| &self.history.rings[ring][key])
    }

    /// The nodes that have the value of a key. An epoch may drop a silent owner before the view does.
    fn holders_of_value(&self, node: &NodeState, key: usize) -> &'a [usize] {
        node.ring_of_epoch.map_or_else(|| self.holders(node, key), |ring| &self.history.rings[ring][key])
    }

    /// Those that have each acknowledged write. A further one may still fill after a crash.
    fn confirming_holders(&self, node: &NodeState, key: usize) -> &'a [usize] {
        let holders = self.holders_of_value(node, key);
        let is_filling = |copies: &u8| *copies > 0 && usize::from(*copies) + 1 < holders.len();
        node.copies_of_epoch.filter(is_filling).map_or(holders, |copies| &holders[..=copies.into()])
    }

    /// The holders of a key in each ring that a ready node had in a period.
    pub(super) fn holders_in(&self, period: &Period, key: usize) -> BTreeSet<&'a [usize]> {
        let nodes = self.around(period).iter().flat_map(|snapshot| &snapshot.nodes).filter(|node| node.is_ready);
        nodes.map(|node| self.holders_of_value(node, key)).filter(|holders| !holders.is_empty()).collect()
    }

    pub(super) fn ends_in(&self, period: &Period) -> impl Iterator<Item = &ProcessEnd> {
        self.ends.iter().filter(|end| overlap(&(end.at..end.at), period))
    }

    /// The nodes that have lost their memory in a period.
    pub(super) fn lost_in(&self, period: &Period) -> Nodes {
        self.ends_in(period).filter(|end| end.is_loss).map(|end| end.node).collect()
    }

    /// The holders of a key that have all lost their memory before the cluster could settle.
    pub(super) fn lost_holders(&self, period: &Period, key: usize) -> BTreeSet<&'a [usize]> {
        let mut all = BTreeSet::new();
        for episode in self.episodes_in(period) {
            let lost = self.lost_in(&episode);
            for now in self.around(&episode).iter().filter(|_| !lost.is_empty()) {
                // What the next process of a lost node holds is not lost with the first one.
                let down = now.nodes_with(|node| !node.process.exists());
                let lost = &lost & &(&self.lost_in(&(now.at..episode.end)) | &down);
                let holders =
                    now.nodes.iter().filter(|node| node.is_ready).map(|node| self.confirming_holders(node, key));
                all.extend(
                    holders.filter(|holders| !holders.is_empty() && holders.iter().all(|holder| lost.contains(holder))),
                );
            }
        }
        all
    }

    /// After a stop of all nodes, the cluster's clock continues from the median of theirs.
    pub(super) fn has_restarted_with_wrong_clocks(&self, period: &Period) -> bool {
        let episodes = self.with_episodes(period);
        // Without a duration, a step is over at once, and its clocks stay wrong.
        let is_in_force = |step: &PlayedStep| {
            step.periods.iter().any(|wrong| {
                let end = if step.text.contains(" for ") { wrong.end } else { NEVER };
                overlap(&(wrong.start..end), &(episodes.start..period.end))
            })
        };
        let sets_clock = |step: &PlayedStep| step.text.starts_with("clock") && !step.text.contains(" drift=");
        let steps = self.history.steps.iter().filter(|step| sets_clock(step) && is_in_force(step));
        let wrong: Nodes = steps.flat_map(|step| step.nodes.clone()).collect();
        let has_stopped = |now: &Snapshot| now.nodes.iter().all(|node| !node.process.exists());
        2 * wrong.len() >= self.last().nodes_with(|node| node.process != Process::Spare).len()
            && self.around(period).iter().any(has_stopped)
    }

    pub(super) fn has_given_up(&self, period: &Period) -> bool {
        let steps = self.steps_with(Command::GiveUp.word()).chain(self.steps_with(Command::ResetMajority.word()));
        steps.flat_map(|step| &step.periods).chain(&self.returns_of_voters).any(|given_up| overlap(given_up, period))
    }

    /// Also counts a command from earlier in the episode in which the period begins.
    pub(super) fn has_given_up_in_episode(&self, period: &Period) -> bool {
        self.has_given_up(&(self.with_episodes(period).start..period.end))
    }

    /// The nodes that have got other state directories in this time.
    pub(super) fn wiped_in(&self, time: RangeInclusive<Duration>) -> Nodes {
        let actions = [DiskAction::Wiped, DiskAction::Restored, DiskAction::Unmounted, DiskAction::Mounted];
        let wipes = actions.into_iter().flat_map(|action| self.steps_with(action.word()));
        let in_time = wipes.filter(|step| step.periods.iter().any(|period| time.contains(&period.start)));
        in_time.flat_map(|step| step.nodes.clone()).collect()
    }
}

impl Phase {
    pub(super) fn has_faults(&self) -> bool {
        self.nodes.iter().any(|(process, links)| process.is_stalled() || *links != Links::default())
    }

    pub(super) fn nodes_with(&self, holds: impl Fn(Process) -> bool) -> Nodes {
        (0..self.nodes.len()).filter(|node| holds(self.nodes[*node].0)).collect()
    }

    /// Whether gossip passes in both directions.
    pub(super) fn connects(&self, one: usize, other: usize) -> bool {
        !self.nodes[one].1.without_gossip.contains(&other) && !self.nodes[other].1.without_gossip.contains(&one)
    }

    /// The nodes that gossip, grouped by whom they reach, also through others.
    pub(super) fn sides(&self) -> Vec<Nodes> {
        let mut sides: Vec<Nodes> = Vec::new();
        for node in self.nodes_with(|process| process.exists() && process != Process::Paused) {
            let near = sides.extract_if(.., |side| side.iter().any(|other| self.connects(node, *other)));
            let joined = near.flatten().chain([node]).collect();
            sides.push(joined);
        }
        sides
    }
}
