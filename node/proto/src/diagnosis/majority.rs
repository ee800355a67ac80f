//! Problems with the majority rule.

use super::survey::Survey;
use super::{Problem, Severity, names, problem};
use crate::member_report::MajorityReport;

impl Survey {
    fn obeying(&self) -> impl Iterator<Item = (&String, MajorityReport)> {
        self.reports().filter_map(|(name, report)| Some((name, report.majority?)))
    }

    /// Whether members lack a majority in a cluster that has begun.
    pub(super) fn has_lost_majority(&self) -> bool {
        self.obeying().any(|(_, report)| !report.has_majority) && self.obeying().any(|(_, report)| report.voters > 0)
    }

    /// The members that serve nothing for lack of a majority.
    pub(super) fn lack_of_majority(&self) -> Option<Problem> {
        let lacking = self.obeying().filter(|(_, report)| !report.has_majority);
        let (lacking, reports): (Vec<&String>, Vec<MajorityReport>) = lacking.unzip();
        let who = names(&lacking);
        let found = match reports.iter().map(|report| report.voters).max()? {
            0 => problem(
                Severity::Error,
                "no_majority",
                &lacking,
                format!("no keys are served at {who}: a new cluster begins once more than half of --expect are there"),
                "start the other members, or begin without them with `swimring majority reset`",
            ),
            voters => problem(
                Severity::Error,
                "no_majority",
                &lacking,
                format!("no keys are served at {who}: no majority of the {voters} voters is reachable from there"),
                "repair the network, or start the missing members. Only if these are gone for good, run `swimring majority reset` at one \
                 of the remaining nodes",
            ),
        };
        Some(found)
    }

    /// The members that would go on without a majority, while others would not.
    pub(super) fn members_without_rule(&self) -> Option<Problem> {
        self.obeying().next()?;
        let without = self.members.iter().filter(|member| member.answered && member.report.majority.is_none());
        let without: Vec<&String> = without.map(|member| &member.name).collect();
        if without.is_empty() {
            return None;
        }
        let text =
            format!("both sides of a partition may still go on: the majority rule is off at {}", names(&without));
        let advice = "restart these members with --majority, on 0.1.3 or later";
        Some(problem(Severity::Warning, "majority_rule_off", &without, text, advice))
    }
}
