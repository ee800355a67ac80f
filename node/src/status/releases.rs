//! Whether the members run different releases.

use std::collections::BTreeMap;

use super::{Assessment, NO_MEMBERS, Problem, Severity, kinds, names, problem};

impl Assessment {
    pub(super) fn mixed_releases(&self) -> Option<Problem> {
        let mut members_by_release: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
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
    use swimring_proto::member_report::MemberReport;

    use super::*;
    use crate::status::tests::reporting;

    fn survey(releases: [Option<&str>; 3]) -> Assessment {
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
