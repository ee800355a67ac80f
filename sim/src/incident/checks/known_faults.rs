//! Recognises the known fault behind a violation. Each needs the circumstances of its cause, so that it hides nothing else.

use std::time::Duration;

use super::circumstances::Circumstances;
use super::full_stores;
use super::loss_rules::Case;
use crate::incident::findings::{Breach, Property, Subject};
use crate::incident::history::{NodeState, Nodes, Operation, Outcome, Period, Process, Snapshot, Volume, overlap};
use crate::incident::known_faults::KnownFault;
use crate::incident::script::Kind;

/// A majority's lease.
const LEASE: Duration = Duration::from_secs(4);

pub(super) fn recognise(run: &Circumstances<'_>, breach: &Breach) -> Option<KnownFault> {
    let inquiry = Inquiry { run, property: breach.property, at: breach.evidence.at, subject: breach.evidence.subject };
    let of_majority = || inquiry.of_late_volumes().or_else(|| inquiry.of_leases());
    let of_default = || inquiry.of_returning_leaver().or_else(|| inquiry.of_second_partition());
    let of_mode = if run.settings.has_majority_rule { of_majority() } else { of_default() };
    of_mode.or_else(|| inquiry.of_drifted_deadline()).or_else(|| inquiry.of_reordering_relay())
}

struct Inquiry<'a> {
    run: &'a Circumstances<'a>,
    property: Property,
    at: Duration,
    subject: Subject,
}

impl<'a> Inquiry<'a> {
    fn case(&self) -> Option<Case<'a>> {
        if let Subject::Miss(miss) = self.subject { Some(Case::new(self.run, miss)) } else { None }
    }

    fn operation(&self) -> Option<&'a Operation> {
        if let Subject::Operation(number) = self.subject { Some(&self.run.history.operations[number]) } else { None }
    }

    fn moment(&self) -> Period {
        self.at..self.at
    }
}

/// Majority mode.
impl Inquiry<'_> {
    fn of_late_volumes(&self) -> Option<KnownFault> {
        if self.run.settings.requires_init {
            return None;
        }
        if self.is_due_to_interim_cluster() {
            return Some(KnownFault::EmptyVolumesFoundASecondCluster);
        }
        if self.property == Property::Serves {
            return self.of_timeout_beside_late_volumes();
        }
        let is_wait = matches!(self.property, Property::Recovers | Property::GapsClose | Property::Reachable);
        let now = self.run.around(&self.moment()).last()?;
        if !is_wait || !self.has_mounted_over_stand_in(|_| true) {
            return None;
        }
        let lacks_votes =
            now.nodes.iter().all(|node| !node.is_ready) && self.has_mounted_over_stand_in(|node| node.has_vote);
        let has_gap = now.nodes.iter().any(|node| node.has_gap);
        lacks_votes
            .then_some(KnownFault::StandInsTakeTheMajorityWithThem)
            .or(has_gap.then_some(KnownFault::LateVolumesHideTheirStandIns))
    }

    fn of_timeout_beside_late_volumes(&self) -> Option<KnownFault> {
        let run = self.run;
        let time = &self.operation()?.time;
        let nodes = run.around(time).iter().flat_map(|now| &now.nodes);
        let has_member_without_rule = nodes.clone().any(|node| node.lacks_rule);
        let recently = time.start.saturating_sub(LEASE)..time.end;
        let has_returned = |pair: &[Snapshot]| {
            pair[0]
                .nodes
                .iter()
                .zip(&pair[1].nodes)
                .any(|(before, after)| before.lacks_volume() && !after.lacks_volume())
        };
        let has_ready_stand_in = nodes.clone().any(|node| node.is_ready && node.volume == Volume::Absent);
        if has_member_without_rule && has_ready_stand_in {
            Some(KnownFault::StandInsMeetAMemberThatRemembers)
        } else if run.has_interim_cluster(time) {
            Some(KnownFault::EmptyVolumesFoundASecondCluster)
        } else {
            let is_delayed = has_member_without_rule && run.around(&recently).windows(2).any(has_returned);
            is_delayed.then_some(KnownFault::ReturnToAVolumeDelaysRequests)
        }
    }

    fn is_due_to_interim_cluster(&self) -> bool {
        let run = self.run;
        match (self.property, self.case(), self.operation()) {
            (Property::StatusTells, Some(case), _) => has_interim_count(run, &case),
            (Property::StatusTells, ..) => false,
            (_, Some(case), _) => case.is_due_to_interim_cluster() || has_interim_count(run, &case),
            (Property::Linearizable | Property::LockIsExclusive, _, Some(operation)) => {
                operation.key.is_some_and(|key| run.has_interim_cluster(&run.since_settled_read(key, operation)))
            }
            (Property::MessageArrives, ..) => run.has_interim_cluster(&(Duration::ZERO..self.at)),
            (Property::RunsOnce, ..) => run.has_interim_cluster(&run.with_episodes(&self.moment())),
            (
                Property::OneOwner
                | Property::OneSideServes
                | Property::MinorityRefuses
                | Property::MinorityIsUnready
                | Property::MinorityRunsNoTimer
                | Property::MajorityServes,
                ..,
            ) => {
                run.phases.iter().any(|phase| phase.period.contains(&self.at) && run.has_interim_cluster(&phase.period))
            }
            _ => false,
        }
    }

    /// Whether a node has run on an empty state directory, which its volume has hidden since.
    fn has_mounted_over_stand_in(&self, holds: fn(&NodeState) -> bool) -> bool {
        let is_stand_in = |node: &NodeState| node.process.exists() && node.volume == Volume::Absent && holds(node);
        let earlier = self.run.history.during(&(Duration::ZERO..self.at));
        let mut stand_ins = earlier.iter().flat_map(|now| now.nodes_with(is_stand_in));
        stand_ins.any(|node| earlier.last().is_some_and(|now| !now.nodes[node].lacks_volume()))
    }

    fn of_leases(&self) -> Option<KnownFault> {
        match self.property {
            Property::Serves if self.has_holder_awaited_seeds() => Some(KnownFault::HolderStartsBesideSilentSeeds),
            Property::Serves if self.has_gap_awaited_holder() => Some(KnownFault::ReturningHolderDelaysKeysInAGap),
            Property::GapsClose | Property::Reachable if self.has_epoch_listed_only_a_lost_node() => {
                Some(KnownFault::EpochListsOnlyADeadOwner)
            }
            _ => None,
        }
    }

    /// Whether an epoch has given all keys to one node that was down, and whose files are lost.
    fn has_epoch_listed_only_a_lost_node(&self) -> bool {
        let history = self.run.history;
        let lists_only = |now: &Snapshot, lost: usize| {
            let mut rings = now.nodes.iter().filter_map(|node| node.ring_of_epoch);
            !now.nodes[lost].process.exists()
                && rings.any(|ring| history.rings[ring].iter().all(|holders| *holders == [lost]))
        };
        history.disk_losses.iter().any(|loss| history.snapshots.iter().any(|now| lists_only(now, loss.node)))
    }

    /// Whether an operation has timed out while a node with data files was still waiting for its seeds.
    fn has_holder_awaited_seeds(&self) -> bool {
        let Some(operation) = self.operation().filter(|operation| operation.outcome == Outcome::Unknown) else {
            return false;
        };
        let mut nodes = self.run.around(&operation.time).iter().flat_map(|now| &now.nodes);
        let awaits_seeds = |node: &NodeState| node.has_vote && node.reason.as_deref() == Some("seeds_silent");
        self.run.settings.saves && nodes.any(awaits_seeds)
    }

    /// Whether an operation has timed out beside a gap, while a member was back at its node and had no majority yet.
    fn has_gap_awaited_holder(&self) -> bool {
        let Some(operation) = self.operation().filter(|operation| operation.outcome == Outcome::Unknown) else {
            return false;
        };
        self.run.around(&operation.time).iter().any(|now| {
            let caller = &now.nodes[operation.node];
            // A node that has restarted with its files names the second reason first.
            let lacks_majority = |reason: &str| matches!(reason, "no_majority" | "awaits_saved_nodes");
            let is_returning = |member: &usize| now.nodes[*member].reason.as_deref().is_some_and(lacks_majority);
            caller.has_gap && caller.present.iter().any(is_returning)
        })
    }
}

/// A number does not show which of its updates is missing, so the loss of one from an interim cluster may be named as any.
fn has_interim_count(run: &Circumstances<'_>, case: &Case<'_>) -> bool {
    let is_interim = |write: &Operation| write.may_have_written() && run.has_interim_cluster(&write.time);
    matches!(case.kind, Kind::Counter | Kind::Stock) && run.operations_of(case.key).any(|(_, write)| is_interim(write))
}

/// Clocks.
impl Inquiry<'_> {
    /// A caller names its deadline on the receiver's clock, with which it has compared its own too long ago.
    fn of_drifted_deadline(&self) -> Option<KnownFault> {
        let run = self.run;
        let failed = match self.property {
            Property::Serves => self.operation()?,
            Property::Reachable => self.case()?.reader,
            _ => return None,
        };
        let drifts = run.history.steps.iter().filter(|step| step.text.contains("drift="));
        let drifting: Nodes = drifts.flat_map(|step| step.nodes.clone()).collect();
        let holders = run.holders_in(&failed.time, failed.key?).into_iter().flatten();
        let needs_drifting_node = holders.chain([&failed.node]).any(|node| drifting.contains(node));
        let has_drifted_enough = run.settings.drift_in(failed.time.end) >= run.settings.deadline;
        let has_no_other_cause = failed.outcome == Outcome::NotExecuted || run.is_settled(&failed.time);
        (needs_drifting_node && has_drifted_enough && has_no_other_cause)
            .then_some(KnownFault::DriftingClockExpiresCalls)
    }
}

/// Relays.
impl Inquiry<'_> {
    /// QUIC takes packets that were overtaken on two links in a row for lost ones, and slows down until calls queue up.
    fn of_reordering_relay(&self) -> Option<KnownFault> {
        let failed = self.operation().filter(|_| self.property == Property::Serves)?;
        let uses_relay = |node: &NodeState| node.is_ready && !node.links.without_calls.is_disjoint(&node.present);
        let is_relayed = self.run.around(&failed.time).iter().all(|now| now.nodes.iter().any(uses_relay));
        let has_timed_out = failed.time.end - failed.time.start >= self.run.settings.deadline * 9 / 10;
        (self.run.settings.reorders_packets && is_relayed && has_timed_out)
            .then_some(KnownFault::ReorderingRelayDelaysCalls)
    }
}

/// The default mode.
impl Inquiry<'_> {
    /// A node has left during a partition, and its files close the gap of a write that was lost with another disk.
    fn of_returning_leaver(&self) -> Option<KnownFault> {
        let run = self.run;
        let write = self.case().filter(|_| self.property == Property::StatusTells)?.write;
        let has_left_in_partition = has_leaver(run, &write.time) && run.splits_in(&write.time).next().is_some();
        let is_disk_lost = run.history.disk_losses.iter().any(|loss| (write.time.start..self.at).contains(&loss.at));
        (run.settings.saves && has_left_in_partition && is_disk_lost).then_some(KnownFault::ReturningLeaverHidesALoss)
    }

    /// A write from the first partition has not reached the other side of the second one, and counts as merely older.
    fn of_second_partition(&self) -> Option<KnownFault> {
        let run = self.run;
        let episode = run.episodes.iter().find(|episode| episode.end == self.at)?;
        let has_cause = self.has_several_partitions(episode) && full_stores::has_full_node(run, episode);
        (self.property == Property::LossIsCounted && has_cause).then_some(KnownFault::SecondPartitionHidesAConflict)
    }

    fn has_several_partitions(&self, period: &Period) -> bool {
        let phases = self.run.phases.iter().filter(|phase| overlap(&phase.period, period) && phase.has_faults());
        let partitions = Vec::from_iter(phases.map(|phase| Vec::from_iter(phase.nodes.iter().map(|(_, links)| links))));
        partitions.windows(2).any(|pair| pair[0] != pair[1])
    }
}

fn has_leaver(run: &Circumstances<'_>, period: &Period) -> bool {
    run.around(period).iter().flat_map(|now| &now.nodes).any(|node| node.process == Process::Leaving)
}
