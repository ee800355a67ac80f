//! Whether the values would fit into one member less, as they must during a rollout or after a crash.

use super::{Problem, Severity, Survey, SurveyedMember, kinds, names, problem};
use crate::reserve::fill_without_largest;

impl Survey {
    pub(super) fn lack_of_reserve(&self) -> Option<Problem> {
        // Values that move are counted twice.
        if self.data().any(|data| data.offering > 0) || self.members.iter().any(SurveyedMember::prefills) {
            return None;
        }
        let all = self.members.iter().filter_map(|member| Some((&member.name, self.fill_with_one_less(member)?)));
        let (members, fills): (Vec<&String>, Vec<f64>) = all.filter(|(_, fill)| *fill > 1.0).unzip();
        let percent = 100.0 * fills.into_iter().reduce(f64::max)?;
        let text = format!(
            "the values do not fit into one member less: {} would be up to {percent:.0} % full",
            names(&members)
        );
        let advice = "add a member, or raise --memory, or --max-entries and --max-memory. Otherwise new values are refused while a member is away";
        Some(problem(Severity::Warning, kinds::NO_RESERVE, &members, text, advice))
    }

    /// The fraction of its limits that a member would hold without the largest other one. `None` if it would get no more values.
    fn fill_with_one_less(&self, member: &SurveyedMember) -> Option<f64> {
        let data = member.report.basics.as_ref()?.data.as_ref()?;
        let others = self.members.iter().filter(|other| other.name != member.name && other.share > 0.0);
        let shares = Vec::from_iter(others.map(|other| other.share));
        fill_without_largest(data, member.report.copies?, member.share, &shares)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::tests::healthy;
    use crate::report::DataCounts;

    /// Three members that have room for 100 entries each.
    fn holding(entries: usize, copies: u8, evicts: bool) -> Survey {
        let mut survey = healthy();
        for member in &mut survey.members {
            let data = DataCounts { entries, entries_max: 100, evicts, ..DataCounts::default() };
            member.report.basics.as_mut().unwrap().data = Some(data);
            member.report.copies = Some(copies);
        }
        survey
    }

    #[test]
    fn three_members_lack_a_reserve_above_two_thirds_and_may_still_be_restarted_with_higher_limits() {
        assert_eq!(holding(66, 1, false).problems(), []);
        assert_eq!(holding(68, 1, false).problems()[0].kind, "no_reserve");
        assert!(holding(68, 1, false).restart_blockers().is_empty());
    }

    #[test]
    fn caches_and_members_that_have_all_values_need_no_reserve() {
        assert_eq!(holding(85, 1, true).problems(), []);
        assert_eq!(holding(85, 2, false).problems(), []);
    }
}
