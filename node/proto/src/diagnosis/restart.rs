//! Whether a rolling restart may continue with the next member.

use swimring_membership::{Phase, State};

use super::{Problem, Severity, Survey, SurveyedMember};
use crate::eligibility::Reason;

impl Survey {
    /// Why the next member should not be restarted now. Empty: it may be.
    pub fn restart_blockers(&self) -> Vec<String> {
        let problems = Vec::from_iter(self.problems().into_iter().filter(blocks_restart));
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
        if self.members.len() < 2 {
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
}

fn blocks_restart(problem: &Problem) -> bool {
    match &*problem.kind {
        // After a restart, a member has to connect to the others again, and its application has to start.
        "path_broken" | "app_ill" | "live_not_loading" => true,
        // These are among the reasons already, in other words.
        "missing" | "silent" => false,
        _ => problem.severity == Severity::Error,
    }
}
