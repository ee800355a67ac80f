//! Machines and zones whose loss alone would cost values or the majority.
//!
//! A machine is an advertised IP address. A domain with one member is left out: its loss is that of any member.

use std::collections::BTreeMap;

use super::{Assessment, Problem, Severity, SurveyedMember, kinds, names, problem};

/// The members of each domain, by its name.
type Domains<'a> = BTreeMap<String, Vec<&'a SurveyedMember>>;

/// What the loss of a domain would cost.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Cost {
    Values,
    Majority,
}

impl Assessment {
    pub(super) fn critical_domains(&self) -> Vec<Problem> {
        let machines = self.domains(SurveyedMember::machine);
        // All on one machine is a test or a development cluster, and a survey with silent members cannot count votes.
        if machines.len() < 2 || self.members.iter().any(|member| !member.answered) {
            return Vec::new();
        }
        let mut zones = self.domains(|member| member.seat.zone.clone());
        // The operator knows that a cluster within one zone ends with it.
        zones.retain(|_, members| members.len() < self.members_with_weight().count());
        let mut found = Vec::new();
        for cost in [Cost::Values, Cost::Majority] {
            found.extend(self.explain_risk("machine", &machines, cost));
            found.extend(self.explain_risk("zone", &zones, cost));
        }
        found
    }

    fn domains(&self, domain_of: impl Fn(&SurveyedMember) -> Option<String>) -> Domains<'_> {
        let mut domains = Domains::new();
        for member in self.members_with_weight() {
            if let Some(domain) = domain_of(member) {
                domains.entry(domain).or_default().push(member);
            }
        }
        domains
    }

    fn explain_risk(&self, kind: &str, domains: &Domains<'_>, cost: Cost) -> Option<Problem> {
        let is_critical = |members: &[&SurveyedMember]| match cost {
            _ if members.len() < 2 => false,
            Cost::Values => self.would_lose_values(members),
            Cost::Majority => self.would_lose_majority(members),
        };
        let critical = Vec::from_iter(domains.iter().filter(|(_, members)| is_critical(members)));
        let places = Vec::from_iter(critical.iter().map(|(name, _)| *name));
        let members = Vec::from_iter(critical.iter().flat_map(|(_, members)| *members).map(|member| &member.name));
        let subject = match &*places {
            [] => return None,
            [one] => format!("the {kind} {one}"),
            several => format!("any one of the {kind}s {}", names(several)),
        };
        let (loss, advice) = match cost {
            Cost::Values => (
                "values, because all their replicas are there",
                "keep at least one copy, and give the nodes of each machine the same --zone. `swimring ring --zone NAME:ZONE` \
                 previews that, and the manual says how to introduce zones",
            ),
            Cost::Majority => (
                "the majority, or leave only half of the voters",
                "spread the members over at least three machines or zones, so that each has fewer than half of them",
            ),
        };
        let text = format!("the loss of {subject} would lose {loss}");
        Some(problem(Severity::Note, kinds::SINGLE_FAILURE, &members, text, advice))
    }

    fn would_lose_values(&self, lost: &[&SurveyedMember]) -> bool {
        let owners = Vec::from_iter(lost.iter().filter(|member| member.share > 0.0).map(|member| &member.seat));
        self.reports().any(|(_, report)| report.copies.is_some()) && self.census().layout().are_sole_holders(&owners)
    }

    fn would_lose_majority(&self, lost: &[&SurveyedMember]) -> bool {
        let voters = self.reports().filter_map(|(_, report)| Some(report.majority?.voters)).max().unwrap_or(0);
        let lost_votes = lost.iter().filter(|member| member.has_vote()).count();
        voters > 0 && 2 * lost_votes >= voters
    }
}

#[cfg(test)]
mod tests {
    use swimring_proto::member_report::MajorityReport;
    use swimring_proto::survey::Survey;

    use super::*;
    use crate::status::tests::{healthy, member};

    /// The notes for members `n0`, `n1` and so on, with the last byte of their addresses and their zones.
    fn notes(places: &[(u8, &str)], copies: u8, has_majority_rule: bool) -> Vec<(String, Vec<String>)> {
        let majority = MajorityReport { has_majority: true, voters: places.len(), ..MajorityReport::default() };
        let members = places.iter().enumerate().map(|(number, (machine, zone))| {
            let mut member = member(&format!("n{number}"));
            member.calls = format!("10.0.0.{machine}:{number}");
            member.seat.zone = (!zone.is_empty()).then(|| (*zone).into());
            member.report.copies = Some(copies);
            member.report.majority = has_majority_rule.then_some(majority);
            member
        });
        let found = Assessment(Survey { members: members.collect(), ..healthy().0 }).critical_domains();
        assert!(found.iter().all(|found| found.severity == Severity::Note));
        found.into_iter().map(|found| (found.text, found.members)).collect()
    }

    #[test]
    fn a_machine_with_all_replicas_of_a_value_is_named() {
        let found = notes(&[(1, ""), (1, ""), (2, ""), (3, "")], 1, false);
        let [(text, members)] = &*found else { panic!("{found:?}") };
        assert!(text.contains("machine 10.0.0.1 would lose values"), "{text}");
        assert_eq!(members, &["n0", "n1"]);
    }

    #[test]
    fn zones_or_further_copies_end_the_note_unless_a_machine_is_in_two_zones() {
        assert_eq!(notes(&[(1, "a"), (1, "a"), (2, "b"), (2, "b")], 1, false), []);
        assert_eq!(notes(&[(1, ""), (1, ""), (2, ""), (2, "")], 2, false), []);
        assert_eq!(notes(&[(1, "a"), (1, "b"), (2, "a"), (2, "b")], 1, false).len(), 1);
    }

    #[test]
    fn a_zone_with_half_of_the_voters_is_named() {
        let found = notes(&[(1, "east"), (2, "east"), (3, "west")], 1, true);
        let [(text, _)] = &*found else { panic!("{found:?}") };
        assert!(text.contains("zone east would lose the majority"), "{text}");
        assert_eq!(notes(&[(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c")], 1, true), []);
    }

    #[test]
    fn a_cluster_on_one_machine_or_in_one_zone_gets_no_note() {
        assert_eq!(notes(&[(1, "a"), (1, "a"), (1, "b")], 1, true), []);
        assert_eq!(notes(&[(1, "a"), (2, "a"), (3, "a")], 1, true), []);
    }
}
