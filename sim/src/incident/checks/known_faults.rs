//! Recognises the known fault behind a violation. Each needs the circumstances of its cause, so that it hides nothing else.

use std::time::Duration;

use super::circumstances::Circumstances;
use super::loss_rules::Case;
use crate::incident::findings::{Breach, Property, Subject};
use crate::incident::history::{NodeState, Operation, Period, Volume};
use crate::incident::known_faults::KnownFault;
use crate::incident::script::Kind;

/// All known faults are those of late volumes in majority mode.
pub(super) fn recognise(run: &Circumstances<'_>, breach: &Breach) -> Option<KnownFault> {
    if !run.settings.has_majority_rule || run.settings.requires_init {
        return None;
    }
    Inquiry { run, property: breach.property, at: breach.evidence.at, subject: breach.evidence.subject }
        .of_late_volumes()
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

impl Inquiry<'_> {
    fn of_late_volumes(&self) -> Option<KnownFault> {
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
        let has_ready_stand_in = nodes.clone().any(|node| node.is_ready && node.volume == Volume::Absent);
        if has_member_without_rule && has_ready_stand_in {
            Some(KnownFault::StandInsMeetAMemberThatRemembers)
        } else {
            run.has_interim_cluster(time).then_some(KnownFault::EmptyVolumesFoundASecondCluster)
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
}

/// A number does not show which of its updates is missing, so the loss of one from an interim cluster may be named as any.
fn has_interim_count(run: &Circumstances<'_>, case: &Case<'_>) -> bool {
    let is_interim = |write: &Operation| write.may_have_written() && run.has_interim_cluster(&write.time);
    matches!(case.kind, Kind::Counter | Kind::Stock) && run.operations_of(case.key).any(|(_, write)| is_interim(write))
}
