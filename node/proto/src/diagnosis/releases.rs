//! Which release each member runs, and whether the cluster is mixed.

use swimring_membership::ordered::OrderedMap;
use swimring_membership::{Formats, Phase};

use super::{NO_MEMBERS, Problem, Severity, Survey, SurveyedMember, kinds, names, problem};

/// What 0.1.1 and 0.1.2 report as their release.
const UNNUMBERED: &str = "0.1.0";

/// The release of a member that has reported its basics at most. `None` if its answer does not show it.
pub(crate) fn infer_release(member: &SurveyedMember, formats: Formats) -> Option<&str> {
    let has_formats = formats != Formats::default();
    match &member.report.basics {
        // A member of an earlier release has passed the report on, and kept only its basics.
        Some(report) if report.release != UNNUMBERED => Some(&report.release),
        Some(_) if has_formats => Some("0.1.2"),
        Some(_) => Some("0.1.1"),
        None if has_formats => None,
        // 0.1.0 refuses to report. So does 0.1.1 while it leaves.
        None if member.answered && member.phase != Phase::Draining => Some("0.1.0"),
        None => Some("<0.1.2"),
    }
}

impl Survey {
    pub(super) fn mixed_releases(&self) -> Option<Problem> {
        let mut members_by_release: OrderedMap<&str, Vec<&str>> = OrderedMap::new();
        for (name, report) in self.reports() {
            if let Some(release) = &report.release {
                members_by_release.entry(release).or_default().push(name);
            }
        }
        if members_by_release.len() < 2 {
            return None;
        }
        let groups = members_by_release.iter().map(|(release, members)| format!("{release} on {}", names(members)));
        let text = format!("members run different releases: {}", groups.collect::<Vec<_>>().join("; "));
        Some(problem(Severity::Note, kinds::RELEASES, NO_MEMBERS, text, "finish the upgrade"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::tests::{member, reporting};
    use crate::member_report::MemberReport;
    use crate::report::Report;

    fn calling_itself(release: &str) -> SurveyedMember {
        SurveyedMember { report: Some(Report { release: release.into(), ..Report::default() }).into(), ..member("a") }
    }

    #[test]
    fn the_three_releases_that_call_themselves_0_1_0_are_told_apart() {
        let refusing = SurveyedMember { report: None.into(), ..member("a") };
        assert_eq!(infer_release(&refusing, Formats::default()), Some("0.1.0"));
        assert_eq!(infer_release(&calling_itself("0.1.0"), Formats::default()), Some("0.1.1"));
        assert_eq!(infer_release(&calling_itself("0.1.0"), Formats::COLLECTIONS), Some("0.1.2"));
        assert_eq!(infer_release(&calling_itself("0.1.3"), Formats::COLLECTIONS), Some("0.1.3"));
    }

    #[test]
    fn a_member_that_is_silent_overloaded_or_leaving_shows_only_what_its_formats_prove() {
        let refusing = SurveyedMember { report: None.into(), ..member("a") };
        assert_eq!(infer_release(&refusing, Formats::OWN), None);
        assert_eq!(
            infer_release(&SurveyedMember { answered: false, ..refusing.clone() }, Formats::default()),
            Some("<0.1.2")
        );
        assert_eq!(
            infer_release(&SurveyedMember { phase: Phase::Draining, ..refusing }, Formats::default()),
            Some("<0.1.2")
        );
    }

    fn survey(releases: [Option<&str>; 3]) -> Survey {
        reporting(releases.map(|release| MemberReport { release: release.map(Into::into), ..MemberReport::default() }))
    }

    #[test]
    fn a_mixed_cluster_is_noted_and_is_no_fault() {
        let mixed = survey([Some("0.1.3"), Some("0.1.1"), Some("0.1.3")]);
        let [note] = &*mixed.problems() else { panic!("{:?}", mixed.problems()) };
        assert_eq!(note.severity, Severity::Note);
        assert_eq!(&*note.kind, "releases");
        assert!(note.text.ends_with("0.1.1 on b; 0.1.3 on a and c"), "{}", note.text);

        assert_eq!(survey([Some("0.1.3"), None, Some("0.1.3")]).problems(), []);
    }
}
