//! What an operator reads for each kind of problem.

use std::collections::BTreeMap;

use swimring_membership::{Phase, State};
use swimring_proto::capacity::Seat;
use swimring_proto::member_report::{LostValues, MajorityReport, MemberReport};
use swimring_proto::report::{DeathImpact, Finding, Report, Unreachable};
use swimring_proto::survey::{Difference, ViewGroup};

use super::*;

pub(super) fn member(name: &str) -> SurveyedMember {
    let data = DataCounts { entries: 10, entries_max: 100, ..DataCounts::default() };
    let report = Report {
        release: "1".into(),
        uptime_s: 100,
        clock_ms: 1_000_000,
        certificate_expires_s: 100_000_000,
        authority: "old".into(),
        trusts: vec!["old".into()],
        data: Some(data),
        ..Report::default()
    };
    SurveyedMember {
        name: name.into(),
        state: State::Alive,
        phase: Phase::Ready,
        share: 0.333,
        seat: Seat { weight: 1, zone: None },
        has_weight: true,
        is_first_process: true,
        calls: format!("{name}:1"),
        answered: true,
        report: Some(report).into(),
        reached_by: BTreeMap::new(),
    }
}

pub(super) fn healthy() -> Assessment {
    let members = ["a", "b", "c"].map(member).to_vec();
    let view = ViewGroup { view: "1".into(), members: vec!["a".into(), "b".into(), "c".into()], differences: vec![] };
    Assessment(Survey { me: "a".into(), members, dead: Vec::new(), views: vec![view], expected: 3, required: 3 })
}

/// A healthy cluster whose first members report this besides their basics.
pub(super) fn reporting(reports: impl IntoIterator<Item = MemberReport>) -> Assessment {
    let mut survey = healthy();
    for (member, report) in survey.members.iter_mut().zip(reports) {
        member.report = MemberReport { basics: member.report.basics.take(), ..report };
    }
    survey
}

/// The summary after a change of a healthy cluster.
fn after(change: impl FnOnce(&mut Assessment)) -> String {
    let mut changed = healthy();
    change(&mut changed);
    changed.summary(&changed.problems())
}

fn report(survey: &mut Assessment, member: usize) -> &mut Report {
    survey.members[member].report.basics.as_mut().unwrap()
}

#[test]
fn a_healthy_cluster_has_no_problem_and_may_be_restarted() {
    assert_eq!(after(|_| {}), "all well: 3 members, every value has its copies");
    assert_eq!(healthy().restart_blockers(), [""; 0]);
}

#[test]
fn the_first_line_names_the_member_and_the_cause() {
    let dead = |all: &mut Assessment| {
        all.members.pop();
        all.dead.push(Death { name: "c".into(), ago_s: 40, by: vec!["a".into(), "b".into()] });
    };
    assert_eq!(after(dead), "c is dead or cut off");
    let blocked = |all: &mut Assessment| {
        all.members[2].answered = false;
        all.members[2].report.basics = None;
        all.members[2].reached_by = [("a".into(), false), ("b".into(), false)].into();
    };
    assert_eq!(
        after(blocked),
        "c cannot be reached for calls at c:1: a and b get no answer, and calls for at least 33 % of the keys fail"
    );
    let one_way = |all: &mut Assessment| {
        let there = Unreachable { name: "c".into(), port: "gossip".into(), for_s: None };
        report(all, 1).unreachable.push(there);
    };
    assert_eq!(after(one_way), "b cannot reach c, though c answers other members");
    let both_ways = |all: &mut Assessment| {
        for (member, name) in [(1, "c"), (2, "b")] {
            let there = Unreachable { name: name.into(), port: "calls".into(), for_s: None };
            report(all, member).unreachable.push(there);
        }
    };
    assert_eq!(after(both_ways), "b and c cannot reach each other, though both answer other members");
    let full_disk = |all: &mut Assessment| {
        let text = "the node's state cannot be stored: No space left on device".into();
        report(all, 2).findings.push(Finding { kind: "state_not_stored".into(), text, ..Finding::default() });
    };
    assert_eq!(after(full_disk), "c: the node's state cannot be stored: No space left on device, 0 s ago");
    let clock = |all: &mut Assessment| report(all, 1).clock_offset_ms = -3_600_000;
    assert_eq!(after(clock), "the clock of b is 60 min behind the others");
    let own_clock = |all: &mut Assessment| {
        for other in 1..3 {
            report(all, other).clock_offset_ms = 9_000;
        }
    };
    assert_eq!(after(own_clock), "the clock of a is 9 s behind the others");
    let authority = |all: &mut Assessment| {
        report(all, 2).authority = "new".into();
        for other in 1..3 {
            report(all, other).trusts.push("new".into());
        }
    };
    let text =
        "the certificate of c is signed by an authority that a does not accept, so new connections between them fail";
    assert_eq!(after(authority), text);
    let view = |all: &mut Assessment| {
        all.views[0].members.pop();
        let difference = Difference { name: "d".into(), state: Some("alive".into()), here: None };
        all.views.push(ViewGroup { view: "2".into(), members: vec!["c".into()], differences: vec![difference] });
    };
    assert_eq!(after(view), "c has another view of the cluster than the others: it believes that d is alive");
}

#[test]
fn transient_findings_are_only_notes() {
    for kind in ["handshake_refused", "paused", "seed_unknown"] {
        let mut changed = healthy();
        let text = "something was wrong for a moment".into();
        let finding = Finding { kind: kind.into(), text, for_s: Some(1), ..Finding::default() };
        report(&mut changed, 1).findings.push(finding);
        let problems = changed.problems();
        assert!(changed.summary(&problems).starts_with("all well"), "{problems:?}");
        assert_eq!(problems.len(), 1, "it is still shown: {problems:?}");
        assert_eq!(changed.restart_blockers(), [""; 0]);
    }
}

#[test]
fn a_node_that_cannot_find_its_seeds_is_not_advised_to_begin_a_cluster() {
    let majority = MajorityReport { expected: Some(3), ..MajorityReport::default() };
    let mut alone = reporting([MemberReport { majority: Some(majority), ..MemberReport::default() }]);
    alone.members.truncate(1);
    alone.members[0].phase = Phase::Joining;
    let advises_reset =
        |survey: &Assessment| survey.problems().iter().any(|found| found.advice.contains("majority reset"));
    assert!(advises_reset(&alone));

    report(&mut alone, 0).findings.push(Finding { kind: "seed_unknown".into(), ..Finding::default() });
    assert_eq!(alone.problems()[0].kind, "seed_unknown");
    assert!(!advises_reset(&alone));
}

#[test]
fn a_member_that_has_returned_too_late_to_vote_is_named() {
    let mut stopped = healthy();
    for member in 0..3 {
        let majority = MajorityReport { voters: 4, lacks_vote: member == 2, ..MajorityReport::default() };
        stopped.members[member].report.majority = Some(majority);
    }
    let text = &stopped.problems()[0].text;
    assert!(text.ends_with("no majority of the 4 voters is reachable from there; c cannot vote"), "{text}");
}

#[test]
fn no_member_may_be_restarted_until_a_replacement_has_taken_the_vote_of_a_crashed_one() {
    let blockers = |voters, replacement_lacks_vote| {
        let majority = MajorityReport { has_majority: true, voters, ..MajorityReport::default() };
        let reports = [majority, majority, MajorityReport { lacks_vote: replacement_lacks_vote, ..majority }];
        reporting(reports.map(|report| MemberReport { majority: Some(report), ..MemberReport::default() }))
            .restart_blockers()
    };
    assert!(blockers(3, true).concat().contains("2 of 3 voters"));
    assert!(blockers(4, false).concat().contains("3 of 4 voters"));
    assert_eq!(blockers(3, false), [""; 0]);
}

#[test]
fn a_cluster_without_a_majority_is_not_said_to_move_values() {
    let mut stopped = healthy();
    for member in &mut stopped.members {
        member.report.majority = Some(MajorityReport { voters: 7, ..MajorityReport::default() });
    }
    report(&mut stopped, 0).data.as_mut().unwrap().claiming = 1;
    let kinds = Vec::from_iter(stopped.problems().into_iter().map(|found| found.kind));
    assert_eq!(kinds, ["no_majority"]);
}

#[test]
fn a_member_on_probation_is_not_taken_for_a_joiner_behind_a_firewall() {
    let mut changed = healthy();
    changed.members[1].phase = Phase::Joining;
    let majority = MajorityReport { has_majority: true, voters: 3, is_on_probation: true, ..MajorityReport::default() };
    changed.members[1].report.majority = Some(majority);
    let kinds = Vec::from_iter(changed.problems().into_iter().map(|found| found.kind.to_string()));
    assert!(kinds.contains(&"silent_store".into()) && !kinds.contains(&"joining".into()), "{kinds:?}");
}

#[test]
fn the_first_line_after_a_crash_says_what_it_has_cost() {
    let dead = |loses_values: bool, missing: usize, members: usize| {
        let all = &mut healthy();
        all.members.truncate(members);
        all.expected = 4;
        all.dead.push(Death { name: "d".into(), ago_s: 4, by: vec!["a".into()] });
        for member in 0..members {
            let data = report(all, member).data.as_mut().unwrap();
            // The last one has just started, and knows of no death.
            data.toll = (member < 2).then_some(DeathImpact { dead: 2, loses_values, for_s: 4 });
            data.missing_copies = missing;
        }
        let problems = all.problems();
        [all.summary(&problems), problems[0].text.clone()]
    };
    let safe = |copies| {
        [
            "d is dead or cut off, and no value was lost".into(),
            format!("d is dead or cut off: a got no answer 4 s ago, and {copies}"),
        ]
    };
    assert_eq!(dead(false, 4, 3), safe("12 copies are still missing"));
    assert_eq!(dead(false, 0, 3), safe("every value has its copies"));
    assert_eq!(dead(false, 0, 1), safe("no other member has copies of the values"));
    assert_eq!(dead(true, 0, 3)[0], "d is dead or cut off, and some values may be missing");
    let are_back = |all: &mut Assessment| {
        all.members[0].report.lost_values = Some(LostValues { members: ["b".into(), "c".into()].into(), ago_s: 200 });
    };
    assert_eq!(after(are_back), "the values that only b and c had are lost (noticed 3 min ago)");
}

#[test]
fn the_first_line_never_denies_a_gap_that_one_member_knows() {
    let summary = after(|all| {
        all.expected = 4;
        all.dead.push(Death { name: "d".into(), ago_s: 4, by: vec!["a".into()] });
        report(all, 2).data.as_mut().unwrap().toll = Some(DeathImpact { dead: 1, loses_values: false, for_s: 4 });
        all.members[0].report.gap_members = vec!["c".into(), "d".into()];
    });
    assert_eq!(summary, "d is dead or cut off, and some values may be missing");
}

#[test]
fn members_that_vanish_together_are_one_problem_whose_advice_fits_a_partition() {
    let dead = ["e", "d"].map(|name| Death { name: name.into(), ago_s: 4, by: Vec::new() });
    let all = Assessment(Survey { dead: dead.into(), expected: 1, ..healthy().0 });
    let problems = all.problems();
    assert_eq!(problems.len(), 1);
    assert_eq!(all.summary(&problems), "d and e have crashed or are cut off");
    assert!(problems[0].advice.contains("do not restart"));
}

#[test]
fn a_dead_member_that_was_replaced_is_no_problem() {
    let replaced = |all: &mut Assessment| all.dead.push(Death { name: "d".into(), ago_s: 40, by: Vec::new() });
    assert!(after(replaced).starts_with("all well"), "{}", after(replaced));
    let unknown = |all: &mut Assessment| {
        replaced(all);
        all.expected = 1;
    };
    assert!(after(unknown).starts_with("d is dead"), "{}", after(unknown));
}

#[test]
fn a_member_that_finds_no_seed_is_told_how_to_begin_anew() {
    let mut alone = healthy();
    alone.members.truncate(1);
    alone.members[0].phase = Phase::Joining;
    let text = "no seed has let this node in; trying again (why no answer in time)".into();
    report(&mut alone, 0).findings.push(Finding { kind: "join_failed".into(), text, ..Finding::default() });
    let problems = alone.problems();
    let found: Vec<&str> = problems.iter().map(|problem| &*problem.kind).collect();
    assert_eq!(found, ["joining", "missing"]);
    assert_eq!(problems[0].text, "a waits for its cluster: no seed has let it in for 100 s (no answer in time)");
    assert!(problems[0].advice.contains("start a new node with the same --seed"), "{}", problems[0].advice);
}

#[test]
fn connections_that_run_out_are_named() {
    use swimring_proto::report::{ConnectionCounts, FILES, LONG_STREAMS};
    let used = |clients: &str, open| {
        after(|all: &mut Assessment| {
            let counts = ConnectionCounts { clients: clients.into(), open, max: 1_000 };
            report(all, 1).connections.push(counts);
        })
    };
    assert!(used("Redis", 500).starts_with("all well"));
    assert_eq!(used("Redis", 990), "b runs out of connections for Redis clients: 990 of 1000 are in use");
    assert_eq!(used(FILES, 1_000), "b accepts no more connections: it may not open more than 1000 files");
    assert_eq!(used(FILES, 950), "b runs out of files: 950 of 1000 are open");
    assert_eq!(used(LONG_STREAMS, 950), "b runs out of long streams between nodes: 950 of 1000 are in use");
}

#[test]
fn a_member_that_answers_late_is_not_called_unreachable() {
    let mut late = healthy();
    late.members[2].answered = false;
    late.members[2].report.basics = None;
    late.members[2].reached_by = [("a".into(), true), ("b".into(), false)].into();
    let problems = late.problems();
    assert!(late.summary(&problems).starts_with("all well"), "{problems:?}");
    assert_eq!(late.restart_blockers(), ["c answers too late to say whether values move"]);
}

#[test]
fn no_member_is_restarted_while_the_application_of_another_one_is_unhealthy() {
    let mut seen = healthy();
    let front = |app: &str, problem: Option<&str>| {
        let mut front = swimring_proto::report::FrontReport::default();
        front.app = Some(app.into());
        front.problem = problem.map(Into::into);
        front
    };
    report(&mut seen, 0).front = Some(front("well", None));
    assert_eq!(seen.restart_blockers(), [""; 0]);
    report(&mut seen, 1).front = Some(front("ill", Some("connection refused")));
    let blockers = seen.restart_blockers();
    assert!(matches!(&blockers[..], [text] if text.starts_with("the application at b is ill")), "{blockers:?}");
}

#[test]
fn no_member_is_restarted_while_values_move_or_one_is_missing() {
    let mut moving = healthy();
    report(&mut moving, 1).data.as_mut().unwrap().repairing = 7;
    assert_eq!(moving.restart_blockers(), ["b still moves or copies values (7 steps left)"]);
    assert!(moving.summary(&moving.problems()).starts_with("all well"), "that is no problem by itself");
    let mut refused = healthy();
    report(&mut refused, 2).authority = "new".into();
    assert_eq!(refused.restart_blockers().len(), 1, "c could not join again");
    let mut missing = healthy();
    missing.members.pop();
    assert_eq!(missing.restart_blockers(), ["2 of 3 expected members are here"]);
}

#[test]
fn no_member_is_restarted_while_absent_ones_may_have_the_only_copies() {
    let with_gap =
        |member: &str| reporting([MemberReport { gap_members: vec![member.into()], ..MemberReport::default() }]);
    assert_eq!(with_gap("d").restart_blockers(), ["some values may be only at d: see `swimring status`"]);
    assert_eq!(with_gap("10.0.0.4:7946").restart_blockers(), [""; 0]);

    let mut grown = with_gap("d");
    grown.dead.push(Death { name: "d".into(), ago_s: 4, by: Vec::new() });
    assert_eq!(grown.summary(&grown.problems()), "d is dead or cut off, and some values may be missing");
}

#[test]
fn the_first_line_hides_no_gap_behind_a_logged_warning_and_no_silent_member_behind_a_dead_one() {
    let after_reset = after(|all| {
        report(all, 0).findings.push(Finding { kind: "majority_reset".into(), ..Finding::default() });
        all.members[0].report.gap_members = vec!["c".into()];
    });
    assert_eq!(after_reset, "the values of some keys may be missing: they were only at c");
    let after_crash = after(|all| {
        all.expected = 4;
        all.dead.push(Death { name: "d".into(), ago_s: 4, by: Vec::new() });
        all.members[2].answered = false;
    });
    assert_eq!(after_crash, "d is dead or cut off, and not all others answer calls");
}

#[test]
fn long_lists_of_names_are_cut() {
    assert_eq!(names(&["a"]), "a");
    assert_eq!(names(&["a", "b", "c", "d"]), "a, b, c and d");
    assert_eq!(names(&["a", "b", "c", "d", "e", "f"]), "a, b, c and 3 others");
}
