//! Members that serve many more calls than comparable ones, for a minute or longer.

use std::collections::BTreeMap;

use swimring_proto::member_report::{HotKey, Load};

use super::{Assessment, Problem, Severity, SurveyedMember, kinds, problem};

/// A member is busy from this multiple of its fair rate.
const BUSY_FROM: f64 = 1.5;
/// Fewer calls a second are no load, however unevenly they are spread.
const BUSY_PER_S_MIN: f64 = 50.0;
/// A key is named as the cause if it has this part of the calls beyond the fair rate.
const CAUSE_FROM: f64 = 0.25;

/// What members must have in common for their loads to be compared.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    /// Only members with an application get requests from the front door.
    has_app: bool,
    services_digest: u32,
    is_services_only: bool,
}

/// A member that has reported a whole minute of load.
struct Measured<'a> {
    member: &'a SurveyedMember,
    load: &'a Load,
    steady_per_s: f64,
}

impl Assessment {
    /// The group within which a member is compared. `None`: it is expected to serve nothing.
    fn group_of(member: &SurveyedMember, load: &Load) -> Option<Group> {
        let front = member.report.basics.as_ref()?.front.as_ref();
        let has_app = front.is_some_and(|front| front.app.is_some());
        let is_services_only = load.services_only_weight.is_some();
        let group = Group { has_app, services_digest: load.services_digest, is_services_only };
        (group_share(member, load) > 0.0).then_some(group)
    }

    pub(super) fn uneven_load(&self) -> Vec<Problem> {
        let mut groups: BTreeMap<Group, Vec<Measured<'_>>> = BTreeMap::new();
        for member in &self.members {
            if let Some(load) = &member.report.load
                && let Some(group) = Self::group_of(member, load)
                && let Some(steady_per_s) = load.steady_per_s
            {
                groups.entry(group).or_default().push(Measured { member, load, steady_per_s: steady_per_s as f64 });
            }
        }
        groups.values().flat_map(|group| busy_members(group)).collect()
    }
}

/// A member's share of the keys, relative to others of its group.
fn group_share(member: &SurveyedMember, load: &Load) -> f64 {
    load.services_only_weight.map_or(member.share, f64::from)
}

fn busy_members(group: &[Measured<'_>]) -> Vec<Problem> {
    let all_per_s: f64 = group.iter().map(|measured| measured.load.per_s()).sum();
    let all_shares: f64 = group.iter().map(|measured| group_share(measured.member, measured.load)).sum();
    let mean_per_s = all_per_s / group.len() as f64;
    let mut found = Vec::new();
    for measured in group {
        // A higher weight asks for more calls. A lower one must be able to end the note, so it does not lower the fair rate.
        let fair_per_s = mean_per_s.max(all_per_s * group_share(measured.member, measured.load) / all_shares);
        if measured.steady_per_s >= BUSY_PER_S_MIN && measured.steady_per_s > BUSY_FROM * fair_per_s {
            found.push(note(measured, mean_per_s, fair_per_s));
        }
    }
    found
}

fn note(&Measured { member, load, .. }: &Measured<'_>, mean_per_s: f64, fair_per_s: f64) -> Problem {
    let name = &member.name;
    let per_s = load.per_s();
    let mut text = format!("{name} serves {per_s:.0} calls a second, {:.1} times the mean", per_s / mean_per_s);
    let is_cause = |hot: &&HotKey| load.share_of(hot) * per_s >= CAUSE_FROM * (per_s - fair_per_s);
    let advice = if let Some(hot) = load.hot_keys.first().filter(is_cause) {
        let key = hot.key.clone().unwrap_or_else(|| format!("with the hash {}", hot.hash));
        text += &format!(": {:.0} % are for the key {key} ({})", 100.0 * load.share_of(hot), hot.service);
        "split that key, or cache its value at the callers. Other weights would only move it. `swimring top --keys` lists the hot keys"
    } else {
        "no single key causes this. If the member is too busy, give it a smaller share of the keys: lower its weight or raise those of \
         the others, with `swimring weigh` and --weight"
    };
    problem(Severity::Note, kinds::UNEVEN_LOAD, [name], text, advice)
}

#[cfg(test)]
mod tests {
    use swimring_proto::member_report::MemberReport;
    use swimring_proto::report::FrontReport;

    use super::*;
    use crate::status::tests::reporting;

    /// The members a, b and c, which have served so many calls in each second.
    fn serving(rates: [u64; 3]) -> Assessment {
        let report = |per_s| {
            let load = Load { recent_calls: 60 * per_s, recent_s: 60, steady_per_s: Some(per_s), ..Load::default() };
            MemberReport { load: Some(load), ..MemberReport::default() }
        };
        reporting(rates.map(report))
    }

    fn load_of<'a>(survey: &'a mut Assessment, name: &str) -> &'a mut Load {
        survey.members.iter_mut().find(|member| member.name == name).unwrap().report.load.as_mut().unwrap()
    }

    fn lobby(per_s: u64) -> HotKey {
        HotKey { service: "chat".into(), key: Some("room:lobby".into()), hash: "00ff".into(), calls: 60 * per_s }
    }

    #[test]
    fn a_busy_member_is_noted_with_its_hot_key_or_with_that_keys_hash() {
        let mut survey = serving([100, 1_000, 100]);
        load_of(&mut survey, "b").hot_keys.push(lobby(900));
        let problems = survey.problems();
        let [note] = &*problems else { panic!("{problems:?}") };
        assert_eq!(note.members, ["b"]);
        assert_eq!(
            note.text,
            "b serves 1000 calls a second, 2.5 times the mean: 90 % are for the key room:lobby (chat)"
        );
        assert!(survey.summary(&problems).starts_with("all well"));

        survey.hide_keys();
        let text = &survey.problems()[0].text;
        assert!(text.contains("00ff") && !text.contains("lobby"), "{text}");
    }

    #[test]
    fn weights_are_suggested_if_no_key_explains_the_load() {
        let mut survey = serving([100, 1_000, 100]);
        load_of(&mut survey, "b").hot_keys.push(lobby(50));
        let note = &survey.problems()[0];
        assert!(!note.text.contains("lobby") && note.advice.contains("--weight"), "{note:?}");
    }

    #[test]
    fn even_tiny_or_short_load_is_not_noted() {
        for rates in [[0; 3], [9_000; 3], [800, 1_400, 800], [0, 49, 0]] {
            assert_eq!(serving(rates).problems(), [], "{rates:?}");
        }
        let mut burst = serving([100, 1_000, 100]);
        load_of(&mut burst, "b").steady_per_s = Some(100);
        assert_eq!(burst.problems(), []);
    }

    #[test]
    fn weights_raise_what_a_member_may_serve_and_never_lower_it() {
        for (rates, shares) in [([100, 800, 100], [0.1, 0.8, 0.1]), ([500; 3], [0.45, 0.1, 0.45])] {
            let mut survey = serving(rates);
            for (member, share) in survey.members.iter_mut().zip(shares) {
                member.share = share;
            }
            assert_eq!(survey.problems(), [], "{shares:?}");
        }
    }

    #[test]
    fn members_that_are_not_comparable_do_not_lower_the_mean() {
        assert_eq!(serving([0, 1_000, 400]).uneven_load().len(), 1);
        let changes: [fn(&mut Assessment); 5] = [
            |other_program| load_of(other_program, "a").services_digest = 7,
            |cordoned| cordoned.members[0].share = 0.0,
            |just_started| load_of(just_started, "a").steady_per_s = None,
            |earlier_release| earlier_release.members[0].report.load = None,
            |without_app| {
                for member in &mut without_app.members[1..] {
                    member.report.basics.as_mut().unwrap().front.insert(FrontReport::default()).app =
                        Some("well".into());
                }
            },
        ];
        for change in changes {
            let mut survey = serving([0, 1_000, 400]);
            change(&mut survey);
            assert_eq!(survey.uneven_load(), []);
        }
    }
}
