//! Members that own no keys, by the reasons that they report.

use swimring_membership::Phase;

use super::{Problem, Severity, Survey, SurveyedMember, duration, kinds, problem};
use crate::eligibility::{Diagnosis, Reason, Wording};

/// A member that has not joined after this many seconds needs help.
pub(super) const JOINS_WITHIN_S: u64 = 30;
pub(super) const RELEASES_WITHOUT_REASONS: [&str; 6] = ["<0.1.2", "0.1.0", "0.1.1", "0.1.2", "0.1.3", "0.1.4"];

const OF_LATER_RELEASE: Wording = Wording {
    kind: "joining",
    predicate: "takes no keys, for a reason that only its own release knows",
    advice: "run `swimring health` at that member",
};

impl SurveyedMember {
    /// `None` also if it has not answered, or if only a later release knows its reason.
    pub(super) fn reason(&self) -> Option<Reason> {
        match &self.report.reason {
            Some(code) => Reason::from_code(code),
            None => self.reason_of_earlier_release(),
        }
    }

    fn reason_of_earlier_release(&self) -> Option<Reason> {
        let is_earlier = self.report.release.as_deref().is_none_or(|own| RELEASES_WITHOUT_REASONS.contains(&own));
        if !is_earlier || self.phase != Phase::Joining || self.report.impairment.is_some() {
            return None;
        }
        let saving = self.report.basics.as_ref()?.data.as_ref().and_then(|data| data.saving.as_ref());
        let syncs = self.report.epochs.is_some_and(|epochs| epochs.syncs);
        Some(match self.report.majority {
            Some(majority) if !majority.has_majority => Reason::NoMajority,
            Some(majority) if majority.is_on_probation => Reason::SilentStore,
            _ if syncs && saving.is_some_and(|saving| saving.problem.is_some()) => Reason::DiskFails,
            _ => Reason::Unreached,
        })
    }

    pub(super) fn diagnosis(&self) -> Diagnosis {
        match self.reason() {
            Some(reason) => reason.diagnosis(),
            None if self.report.reason.is_some() => Diagnosis::IfItLasts(OF_LATER_RELEASE),
            None => Diagnosis::Elsewhere,
        }
    }

    /// Whether it owns no keys, and no fault of its own explains that.
    pub(super) fn is_starting(&self) -> bool {
        self.phase == Phase::Joining && !matches!(self.diagnosis(), Diagnosis::AtOnce(_))
    }

    pub(super) fn uptime_s(&self) -> u64 {
        self.report.basics.as_ref().map_or(0, |report| report.uptime_s)
    }

    /// The end of a sentence about its fault. Empty if it is not on probation.
    pub(super) fn rest_of_probation(&self) -> String {
        let rest =
            self.report.probation_s.map(|left| format!("; its probation lasts at least {} more", duration(left)));
        rest.unwrap_or_default()
    }

    fn problem(&self, wording: Wording) -> Problem {
        let text = format!("{} {}{}", self.name, wording.predicate, self.rest_of_probation());
        problem(Severity::Error, kinds::of_reason(wording), [&self.name], text, wording.advice)
    }
}

impl Survey {
    /// Leaves out the faults that are `found` already, with more details.
    pub(super) fn faulty_members(&self, found: &[Problem]) -> Vec<Problem> {
        let faults = self.members.iter().filter_map(|member| match member.diagnosis() {
            Diagnosis::AtOnce(wording) => Some(member.problem(wording)),
            _ => None,
        });
        let is_new = |fault: &Problem| found.iter().all(|old| old.kind != fault.kind || old.members != fault.members);
        faults.filter(is_new).collect()
    }

    pub(super) fn slow_starts(&self) -> Vec<Problem> {
        let slow = self.members.iter().filter_map(|member| match member.diagnosis() {
            _ if member.prefills_with_progress() => None,
            Diagnosis::IfItLasts(wording) if member.uptime_s() > JOINS_WITHIN_S => Some(member.problem(wording)),
            _ => None,
        });
        slow.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::tests::healthy;

    /// The first so many members report this reason.
    fn reporting(code: &str, members: usize) -> Survey {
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
