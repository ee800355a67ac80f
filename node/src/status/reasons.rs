//! Members that own no keys, by the reasons that they report.

use swimring_membership::Phase;
use swimring_proto::eligibility::{Diagnosis, Wording};

use super::{Assessment, Problem, Severity, SurveyedMember, duration, kinds, problem};

/// A member that has not joined after this many seconds needs help.
pub(super) const JOINS_WITHIN_S: u64 = 30;

const OF_LATER_RELEASE: Wording = Wording {
    kind: "joining",
    predicate: "takes no keys, for a reason that only its own release knows",
    advice: "run `swimring health` at that member",
};

pub(super) fn diagnosis(member: &SurveyedMember) -> Diagnosis {
    match member.reason() {
        Some(reason) => reason.diagnosis(),
        None if member.report.reason.is_some() => Diagnosis::IfItLasts(OF_LATER_RELEASE),
        None => Diagnosis::Elsewhere,
    }
}

/// Whether it owns no keys, and no fault of its own explains that.
pub(super) fn is_starting(member: &SurveyedMember) -> bool {
    member.phase == Phase::Joining && !matches!(diagnosis(member), Diagnosis::AtOnce(_))
}

/// The end of a sentence about its fault. Empty if it is not on probation.
pub(super) fn rest_of_probation(member: &SurveyedMember) -> String {
    let rest = member.report.probation_s.map(|left| format!("; its probation lasts at least {} more", duration(left)));
    rest.unwrap_or_default()
}

fn fault(member: &SurveyedMember, wording: Wording) -> Problem {
    let text = format!("{} {}{}", member.name, wording.predicate, rest_of_probation(member));
    problem(Severity::Error, kinds::of_reason(wording), [&member.name], text, wording.advice)
}

impl Assessment {
    /// Leaves out the faults that are `found` already, with more details.
    pub(super) fn faulty_members(&self, found: &[Problem]) -> Vec<Problem> {
        let faults = self.members.iter().filter_map(|member| match diagnosis(member) {
            Diagnosis::AtOnce(wording) => Some(fault(member, wording)),
            _ => None,
        });
        let is_new = |fault: &Problem| found.iter().all(|old| old.kind != fault.kind || old.members != fault.members);
        faults.filter(is_new).collect()
    }

    pub(super) fn slow_starts(&self) -> Vec<Problem> {
        let slow = self.members.iter().filter_map(|member| match diagnosis(member) {
            _ if member.prefills_with_progress() => None,
            Diagnosis::IfItLasts(wording) if member.uptime_s() > JOINS_WITHIN_S => Some(fault(member, wording)),
            _ => None,
        });
        slow.collect()
    }
}

#[cfg(test)]
mod tests {
    use swimring_proto::eligibility::Reason;

    use super::*;
    use crate::status::tests::healthy;

    /// The first so many members report this reason.
    fn reporting(code: &str, members: usize) -> Assessment {
        let mut survey = healthy();
        for member in &mut survey.members[..members] {
            member.phase = Phase::Joining;
            member.report.reason = Some(code.into());
        }
        survey
    }

    #[test]
    fn each_reason_blocks_a_restart_and_only_one_is_blamed_on_the_firewall() {
        for code in Reason::ALL.iter().map(|reason| reason.code()).chain(["of_a_later_release"]) {
            let survey = reporting(code, 1);
            let blames_firewall = survey.problems().iter().any(|found| found.advice.contains("firewall"));
            assert_eq!(blames_firewall, code == "unreached", "{code}");
            assert_eq!(survey.restart_blockers().len(), 1, "{code}");
        }
    }

    /// A full list takes too many nodes for the test kit.
    #[test]
    fn a_member_beyond_the_longest_list_is_named_and_not_taken_for_a_joiner() {
        let problems = reporting("list_full", 1).problems();
        let [only] = &*problems else { panic!("{problems:?}") };
        assert_eq!(only.kind, "cannot_follow_epochs");
        assert_eq!(only.members, ["a"]);
    }

    #[test]
    fn members_whose_disks_all_fail_are_not_taken_for_a_new_cluster() {
        let kinds = Vec::from_iter(reporting("disk_fails", 3).problems().into_iter().map(|found| found.kind));
        assert_eq!(kinds, ["not_saved"; 3]);
    }
}
