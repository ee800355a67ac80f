//! Members that gossip, but have a stuck runtime or a blocked port for calls.

use swimring_membership::{Fault, Impairment};

use super::reasons::rest_of_probation;
use super::{Assessment, Problem, Severity, SurveyedMember, kinds, problem};

impl Assessment {
    pub(super) fn impairments(&self) -> impl Iterator<Item = Problem> {
        self.members.iter().filter_map(|member| Some(self.explain_impairment(member, member.report.impairment?)))
    }

    pub(super) fn is_impaired(&self, name: &str) -> bool {
        self.members.iter().any(|member| member.name == name && member.report.impairment.is_some())
    }

    fn explain_impairment(&self, member: &SurveyedMember, impairment: Impairment) -> Problem {
        let SurveyedMember { name, calls, .. } = member;
        let (kind, subject, state, remedy) = if impairment.fault == Fault::StuckRuntime {
            (
                kinds::RUNTIME_STUCK,
                "runtime",
                "stuck",
                "find the code that blocks its tokio workers, with a dump of its threads".into(),
            )
        } else {
            let remedy = format!(
                "allow UDP to and from {calls} in its firewall, and check --advertise-calls and that the MTU is at least 1,280"
            );
            (kinds::CALLS_UNREACHABLE, "port for calls", "blocked", remedy)
        };
        let is_on_probation = impairment.is_ejected && member.answered && *name != self.me;
        let text = if is_on_probation {
            format!("the {subject} of {name} was {state}, and it takes no keys yet{}", rest_of_probation(member))
        } else if impairment.is_ejected {
            let cost = self.missing_values().unwrap_or("other members serve its keys");
            format!("the {subject} of {name} is {state}, and {cost}")
        } else {
            format!("the {subject} of {name} is {state}, so calls for its keys fail")
        };
        let outlook = if impairment.is_ejected {
            "It returns by itself once it has worked for a while"
        } else {
            "It keeps its keys while half of the members are out, or one runs 0.1.3 or earlier"
        };
        problem(Severity::Error, kind, [name], text, &format!("{remedy}. {outlook}"))
    }
}
