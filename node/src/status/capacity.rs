//! Whether the values would fit into one member less, as they must during a rollout or after a crash, and why a joiner
//! has no room for its share.

use swimring_proto::eligibility::Reason;

use super::{Assessment, Problem, Severity, SurveyedMember, kinds, names, problem};

impl Assessment {
    pub(super) fn lack_of_reserve(&self) -> Option<Problem> {
        // Values that move are counted twice.
        let are_moving = self.data().any(|data| data.offering > 0) || self.members.iter().any(SurveyedMember::prefills);
        // Members of 0.1.4 and earlier do not say how many copies they keep.
        let knows_copies = self.reports().any(|(_, report)| report.copies.is_some());
        if are_moving || !knows_copies || !self.has_values() {
            return None;
        }
        let census = self.census();
        let overflowing = census.fills_without_one().into_iter().filter(|(_, fill)| *fill > 1.0);
        let (members, fills): (Vec<&String>, Vec<f64>) = overflowing.unzip();
        let percent = 100.0 * fills.into_iter().reduce(f64::max)?;
        let text = format!(
            "the values do not fit into one member less: {} would be up to {percent:.0} % full",
            names(&members)
        );
        let has_zones = self.owners().any(|owner| owner.seat.zone.is_some());
        let place = if has_zones { " to their zones" } else { "" };
        let advice = format!(
            "add a member{place}, or raise --memory, or --max-entries and --max-memory. Otherwise new values are refused while a member is away"
        );
        Some(problem(Severity::Warning, kinds::NO_RESERVE, &members, text, &advice))
    }

    pub(super) fn joiners_without_room(&self) -> Vec<Problem> {
        let refused = self.members.iter().filter(|member| member.reason() == Some(Reason::NoRoom));
        refused.map(|member| self.explain_lack_of_room(member)).collect()
    }

    fn explain_lack_of_room(&self, joiner: &SurveyedMember) -> Problem {
        let SurveyedMember { name, seat, .. } = joiner;
        let holding = self.census().holding_of_joiner(name, seat);
        let share = 100.0 * holding.share;
        let fill = 100.0 * holding.fill.unwrap_or_default();
        let mut text =
            format!("{name} takes no keys: it would hold {share:.0} % of the values, and be {fill:.0} % full");
        let is_alone_in_zone = self.owners().all(|owner| owner.seat.zone != seat.zone);
        let advice = if is_alone_in_zone && share > 99.0 {
            text += ", because it is alone in its zone";
            "start a second member in its zone, and both take keys if they fit together. Or restart it with the --zone of the \
             others. `swimring ring --zone NAME:ZONE` previews a change"
        } else {
            "lower its weight with `swimring weigh NAME WEIGHT`, or raise its --memory, or --max-entries and --max-memory. It \
             takes keys by itself once its share fits"
        };
        problem(Severity::Error, kinds::NO_ROOM, [name], text, advice)
    }
}

#[cfg(test)]
mod tests {
    use swimring_proto::report::DataCounts;

    use super::*;
    use crate::status::tests::healthy;

    /// Three members that have room for 100 entries each.
    fn holding(entries: usize, copies: u8, evicts: bool) -> Assessment {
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
    fn the_last_two_members_of_a_zone_need_room_for_all_values() {
        let mut survey = holding(55, 1, false);
        let fourth = SurveyedMember { name: "d".into(), ..survey.members[0].clone() };
        survey.members.push(fourth);
        assert_eq!(survey.lack_of_reserve(), None);
        for member in &mut survey.members[2..] {
            member.seat.zone = Some("east".into());
        }
        assert_eq!(survey.lack_of_reserve().unwrap().members, ["a", "b", "c", "d"]);
    }

    #[test]
    fn caches_and_members_that_have_all_values_need_no_reserve() {
        assert_eq!(holding(85, 1, true).problems(), []);
        assert_eq!(holding(85, 2, false).problems(), []);
    }
}
