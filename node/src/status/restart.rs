//! Whether a rolling restart may continue with the next member.

use std::collections::BTreeSet;

use swimring_membership::{Phase, State};
use swimring_proto::eligibility::Reason;

use super::reasons::JOINS_WITHIN_S;
use super::{Assessment, Problem, Severity, SurveyedMember};

impl Assessment {
    /// Why the next member should not be restarted now. Empty: it may be.
    pub fn restart_blockers(&self) -> Vec<String> {
        self.without_bystanders().unwrap_or_else(|| self.clone()).blockers()
    }

    /// The survey without the members that own no keys and will not soon, if the others are all that the cluster needs.
    fn without_bystanders(&self) -> Option<Self> {
        let is_left_out = |member: &SurveyedMember| {
            // Without `--expect`, nothing tells whether a node that was restarted is needed.
            let may_be_surplus = self.required > 1 || member.is_first_process;
            member.name != self.me && may_be_surplus && is_bystander(member)
        };
        let mut rest = self.clone();
        rest.members.retain(|member| !is_left_out(member));
        let left_out = self.members.len() - rest.members.len();
        rest.expected = self.expected.saturating_sub(left_out).max(self.required);
        (left_out > 0 && rest.members.len() >= self.required).then_some(rest)
    }

    fn blockers(&self) -> Vec<String> {
        let problems = Vec::from_iter(self.problems().into_iter().filter(|problem| self.blocks_restart(problem)));
        let mut reasons = Vec::new();
        if self.members.len() < self.expected {
            reasons.push(format!("{} of {} expected members are here", self.members.len(), self.expected));
        }
        for member in &self.members {
            let name = &member.name;
            if let Some(reason) = self.why_unsettled(member, &problems) {
                reasons.push(format!("{name} {reason}"));
            }
            if let Some(report) = &member.report.basics
                && let Some(data) = &report.data
                && data.pending() > 0
            {
                reasons.push(format!("{name} still moves or copies values ({} steps left)", data.pending()));
            }
        }
        reasons.extend(problems.into_iter().map(|problem| problem.text));
        reasons.extend(self.absent_holders());
        reasons.extend(self.outdated_voters());
        reasons.extend(self.long_runs());
        if self.members.len() < 2 || self.has_values() && self.members_with_weight().count() < 2 {
            reasons.push("there is no other member that could take the keys".into());
        }
        reasons
    }

    /// The rest of a sentence that begins with the member's name.
    fn why_unsettled(&self, member: &SurveyedMember, problems: &[Problem]) -> Option<&'static str> {
        if self.is_late(member) {
            return Some("answers too late to say whether values move");
        }
        if member.state == State::Suspect {
            return Some("may be dead");
        }
        let is_explained = problems.iter().any(|problem| problem.members.contains(&member.name));
        match member.phase {
            _ if member.reason() == Some(Reason::NotReady) => Some("is not ready"),
            Phase::Joining if member.answered && !is_explained => Some("is still joining"),
            Phase::Draining if member.answered => Some("is cordoned or leaving"),
            Phase::Ready if member.prefills() => Some("is about to leave"),
            _ => None,
        }
    }

    fn blocks_restart(&self, problem: &Problem) -> bool {
        match &*problem.kind {
            "path_broken" => problem.severity == Severity::Error || !self.has_spare_relays(),
            // After a restart, the member's application has to start.
            "app_ill" | "live_not_loading" => true,
            // These are among the reasons already, in other words.
            "missing" | "silent" => false,
            _ => problem.severity == Severity::Error,
        }
    }

    /// Whether each broken link still has a relay while any one member restarts.
    fn has_spare_relays(&self) -> bool {
        let mut broken = BTreeSet::new();
        for (name, report) in self.basics() {
            for other in report.unreachable.iter().map(|port| &port.name).chain(&report.suspects) {
                broken.extend([(name, other.as_str()), (other.as_str(), name)]);
            }
        }
        let relays =
            Vec::from_iter(self.members.iter().filter(|member| member.can_relay()).map(|member| &*member.name));
        let is_member = |name: &str| self.members.iter().any(|member| member.name == name);
        let reaches = |relay: &str, end: &str| relay != end && !broken.contains(&(relay, end));
        let mut links = broken.iter().filter(|(one, other)| is_member(one) && is_member(other));
        links
            .all(|(one, other)| relays.iter().filter(|relay| reaches(relay, one) && reaches(relay, other)).count() >= 2)
    }
}

/// Whether it has no values, and takes no keys for a reason that only an operator can end.
fn is_bystander(member: &SurveyedMember) -> bool {
    let data = member.report.basics.as_ref().and_then(|report| report.data.as_ref());
    let is_kept_out = match member.reason() {
        Some(Reason::Unreached) => member.uptime_s() > JOINS_WITHIN_S,
        Some(Reason::NoRoom | Reason::KeptCordon) => true,
        // No call reaches it. An ejected member has the same phase, but has owned keys.
        _ => !member.answered && member.phase == Phase::Joining && member.report.impairment.is_none(),
    };
    is_kept_out && data.is_none_or(|data| data.entries == 0 && data.pending() == 0)
}

#[cfg(test)]
mod tests {
    use swimring_proto::report::Unreachable;
    use swimring_proto::survey::Survey;

    use super::*;
    use crate::status::tests::{healthy, member};

    fn with_stray(required: usize, is_first_process: bool) -> Assessment {
        let mut stray = SurveyedMember { phase: Phase::Joining, share: 0.0, is_first_process, ..member("stray") };
        stray.report.reason = Some(Reason::Unreached.code().into());
        stray.report.basics.as_mut().unwrap().data = None;
        let mut survey = Assessment(Survey { required, expected: 4, ..healthy().0 });
        survey.members.push(stray);
        survey
    }

    #[test]
    fn a_stray_joiner_is_a_problem_but_blocks_no_restart() {
        for survey in [with_stray(3, true), with_stray(3, false), with_stray(1, true)] {
            assert_eq!(survey.problems()[0].kind, "joining");
            assert_eq!(survey.restart_blockers(), [""; 0]);
        }
    }

    #[test]
    fn a_joiner_blocks_a_restart_if_the_cluster_may_need_it() {
        assert_eq!(with_stray(4, true).restart_blockers().len(), 1);
        assert_eq!(with_stray(1, false).restart_blockers().len(), 1, "it has just been restarted");
    }

    #[test]
    fn members_without_a_weight_cannot_take_the_values_of_the_only_owner() {
        let mut survey = healthy();
        for forwarder in &mut survey.members[1..] {
            forwarder.seat.weight = 0;
            forwarder.share = 0.0;
        }
        assert_eq!(survey.restart_blockers().len(), 1);
        assert!(survey.summary(&[]).contains("only copy"));
    }

    /// So many members, of which the first cannot reach those with these names.
    fn with_broken_links(members: usize, unreached: &[&str]) -> Assessment {
        let mut survey =
            Assessment(Survey { members: ["a", "b", "c", "d", "e"].map(member)[..members].to_vec(), ..healthy().0 });
        let links =
            unreached.iter().map(|name| Unreachable { name: (*name).into(), port: "gossip".into(), for_s: None });
        survey.members[0].report.basics.as_mut().unwrap().unreachable = links.collect();
        for member in &mut survey.members {
            member.report.release = Some("0.1.7".into());
        }
        survey
    }

    #[test]
    fn a_broken_link_blocks_a_restart_only_if_that_could_take_its_last_relay() {
        let is_blocked = |members, unreached| !with_broken_links(members, unreached).restart_blockers().is_empty();
        assert!(is_blocked(3, &["b"]) && is_blocked(4, &["b", "c"]));
        assert!(!is_blocked(4, &["b"]) && !is_blocked(5, &["b", "c"]));
    }
}
