//! The facts of small, written histories.

use std::time::Duration;

use crate::test_kit::incident::explanation::beliefs::{Belief, Tally};
use crate::test_kit::incident::explanation::changes::{self, Change};
use crate::test_kit::incident::explanation::claims::{self, Claims, Dispute, DisputeKind};
use crate::test_kit::incident::explanation::outcomes::{Circumstance, Outcomes, Setback};
use crate::test_kit::incident::explanation::waits::{self, Waiting};
use crate::test_kit::incident::explanation::{Explanation, sides};
use crate::test_kit::incident::history::{
    History, NodeState, Nodes, Operation, Outcome, PlayedStep, Process, Snapshot,
};
use crate::test_kit::incident::page::{Heading, page};
use crate::test_kit::incident::script::Verb;

/// The indexes of the rings: that of all three nodes, that of the first one alone, and that of the other two.
const WHOLE: usize = 0;
const EAST: usize = 1;
const WEST: usize = 2;

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// One node in the east and two in the west, which agree. The eastern one owns half of the keys, among them key 0.
fn cluster() -> History {
    let state = NodeState {
        process: Process::Running,
        is_ready: true,
        present: [0, 1, 2].into(),
        ring: Some(WHOLE),
        public_ring: Some(WHOLE),
        ..NodeState::default()
    };
    History {
        first: 1,
        zones: ["east", "west", "west"].map(|zone| Some(zone.into())).into(),
        snapshots: vec![Snapshot { nodes: vec![state; 3], ..Snapshot::default() }],
        rings: vec![vec![vec![0]], vec![vec![0]], vec![vec![1]]],
        sampled_owners: [[0, 0, 1, 2], [0, 0, 0, 0], [1, 2, 1, 2]].map(|owners| owners.map(Some).into()).into(),
        end: ms(60_000),
        ..History::default()
    }
}

fn change(history: &mut History, at_ms: u64, nodes: &[usize], change: impl Fn(&mut NodeState)) {
    let mut snapshot = history.snapshots.last().expect("a cluster has one").clone();
    snapshot.at = ms(at_ms);
    for node in nodes {
        change(&mut snapshot.nodes[*node]);
    }
    history.snapshots.push(snapshot);
}

fn add_fault(history: &mut History, text: &str, nodes: Nodes) {
    let periods = vec![ms(10_000)..ms(30_000)];
    history.steps.push(PlayedStep { text: text.into(), periods, nodes, is_fault: true, has_hit: true });
}

fn add_operation(history: &mut History, node: usize, time_ms: std::ops::Range<u64>, outcome: Outcome) {
    let operation = Operation::new(node, Some(0), Verb::Read, ms(time_ms.start)..ms(time_ms.end));
    history.operations.push(Operation { outcome, ..operation });
}

fn keep_only(state: &mut NodeState, members: &[usize], ring: usize) {
    state.present = members.iter().copied().collect();
    state.suspects.clear();
    state.ring = Some(ring);
    state.public_ring = Some(ring);
}

/// The east is cut off from 10 to 30 s, and both sides take all keys.
fn partition() -> History {
    let mut history = cluster();
    add_fault(&mut history, "cut zone:east", [0].into());
    change(&mut history, 10_000, &[0], |state| state.links.without_calls = [1, 2].into());
    change(&mut history, 11_000, &[1], |state| state.suspects = [0].into());
    change(&mut history, 11_500, &[2], |state| state.suspects = [0].into());
    change(&mut history, 12_000, &[1, 2], |state| keep_only(state, &[1, 2], WEST));
    change(&mut history, 14_000, &[0], |state| keep_only(state, &[0], EAST));
    change(&mut history, 30_000, &[0], |state| state.links.without_calls.clear());
    change(&mut history, 31_000, &[0, 1, 2], |state| keep_only(state, &[0, 1, 2], WHOLE));
    history
}

fn claims_at(history: &History, at_ms: u64) -> Claims {
    let mut periods = Claims::over_time(history).into_iter();
    periods.find(|(period, _)| period.contains(&ms(at_ms))).expect("the run lasts that long").1
}

fn html(history: &History) -> String {
    page(
        &Heading { verdict: "held", promises: None, seed: 0, plan: "", violations: Vec::new(), rules: Vec::new() },
        history,
    )
}

#[test]
fn each_node_claims_what_its_own_ring_gives_it() {
    let history = partition();
    let shares_at = |at_ms| [0, 1, 2].map(|node| claims_at(&history, at_ms).share_of(&[node].into()));
    assert_eq!(shares_at(0), [0.5, 0.25, 0.25]);
    assert_eq!(shares_at(13_000), [0.5, 0.5, 0.5]);
    assert_eq!(shares_at(20_000), [1.0, 0.5, 0.5]);
    assert_eq!(claims_at(&history, 13_000).doubled_share_of(&[1].into()), 0.25);
}

#[test]
fn keys_are_claimed_twice_from_the_first_removal_until_the_sides_merge() {
    let time = ms(12_000)..ms(31_000);
    let doubled = Dispute { kind: DisputeKind::Doubled, time, largest_share: 1.0, claimants: [0, 1, 2].into() };
    assert_eq!(claims::disputes(&Claims::over_time(&partition())), [doubled]);
}

#[test]
fn only_a_ready_node_that_runs_or_leaves_claims_keys() {
    let unclaimed_after = |how: fn(&mut NodeState)| {
        let mut history = cluster();
        change(&mut history, 1_000, &[0], how);
        claims_at(&history, 1_000).disputed_share(DisputeKind::Unclaimed)
    };
    assert_eq!(unclaimed_after(|state| state.is_ready = false), 0.5);
    assert_eq!(unclaimed_after(|state| state.process = Process::Paused), 0.5);
    assert_eq!(unclaimed_after(|state| state.process = Process::Leaving), 0.0);
    assert_eq!(unclaimed_after(|state| state.ring = Some(WEST)), 0.0, "only the public ring counts");
}

#[test]
fn the_nodes_of_a_side_can_disagree_about_a_member() {
    let history = partition();
    let tally_of = |index: usize| Tally::of(&history.snapshots[index], &[1, 2].into(), &[0].into());
    assert_eq!(tally_of(2), Tally { alive: 1, suspect: 1, absent: 0 });
    assert_eq!(tally_of(4), Tally { alive: 0, suspect: 0, absent: 2 });
}

#[test]
fn a_crashed_node_believes_nothing_while_the_others_still_believe_in_it() {
    let mut history = cluster();
    change(&mut history, 1_000, &[0], |state| *state = NodeState { process: Process::Crashed, ..NodeState::default() });
    assert_eq!(Belief::of(&history.snapshots[1], 0, 1), None);
    assert_eq!(Belief::of(&history.snapshots[1], 1, 0), Some(Belief::Alive));
}

#[test]
fn a_side_suspects_removes_and_readmits_the_other_one_in_one_event_each() {
    let events = changes::seen_by(&partition(), &[1, 2].into());
    let changes = Vec::from_iter(events.iter().map(|event| event.change.clone()));
    assert_eq!(changes, [Change::Suspected, Change::Removed, Change::Readmitted]);
    assert_eq!(events[0].time, ms(11_000)..ms(11_500));
    assert_eq!(events[0].observers, [1, 2].into());
    assert_eq!(events[0].subjects, [0].into());
}

#[test]
fn equal_changes_are_told_apart_if_another_one_lies_between_them() {
    let changes_of = |history: &History| {
        Vec::from_iter(changes::seen_by(history, &[0].into()).into_iter().map(|event| event.change))
    };
    let mut two_removals = cluster();
    change(&mut two_removals, 1_000, &[0], |state| state.present = [0, 2].into());
    change(&mut two_removals, 2_000, &[0], |state| state.suspects = [2].into());
    change(&mut two_removals, 3_000, &[0], |state| {
        state.present = [0].into();
        state.suspects.clear();
    });
    assert_eq!(changes_of(&two_removals), [Change::Removed, Change::Suspected, Change::Removed]);

    let mut ready_twice = cluster();
    change(&mut ready_twice, 1_000, &[0], |state| state.is_ready = false);
    change(&mut ready_twice, 2_000, &[0], |state| state.is_ready = true);
    change(&mut ready_twice, 2_500, &[0], |state| {
        state.process = Process::Crashed;
        state.is_ready = false;
    });
    change(&mut ready_twice, 3_000, &[0], |state| state.process = Process::Running);
    change(&mut ready_twice, 3_500, &[0], |state| state.is_ready = true);
    assert_eq!(changes_of(&ready_twice).last(), Some(&Change::Ready));
}

#[test]
fn a_restart_is_told_without_its_new_peers_and_its_brief_reasons() {
    let mut history = cluster();
    change(&mut history, 1_000, &[0], |state| *state = NodeState { process: Process::Crashed, ..NodeState::default() });
    change(&mut history, 2_000, &[0], |state| {
        state.process = Process::Running;
        state.present = [0].into();
        state.reason = Some("seeds_silent".into());
    });
    change(&mut history, 4_000, &[0], |state| state.reason = Some("preparing".into()));
    change(&mut history, 4_100, &[0], |state| {
        state.reason = None;
        state.present = [0, 1, 2].into();
        state.is_ready = true;
    });
    let changes = Vec::from_iter(changes::seen_by(&history, &[0].into()).into_iter().map(|event| event.change));
    let not_ready = Change::NotReady(Some("seeds_silent".into()));
    assert_eq!(
        changes,
        [Change::Process(Process::Crashed), Change::Process(Process::Running), not_ready, Change::Ready]
    );
}

#[test]
fn sides_follow_the_faults_and_the_links_instead_of_the_zones() {
    let mut history = cluster();
    assert_eq!(sides::of(&history), [[0, 1, 2].into()]);
    add_fault(&mut history, "cut n3 from n1", [2].into());
    assert_eq!(sides::of(&history), [[0, 1].into(), [2].into()]);
    change(&mut history, 10_000, &[0], |state| state.links.without_gossip = [2].into());
    assert_eq!(sides::of(&history), [[0].into(), [1].into(), [2].into()]);
}

#[test]
fn slow_successes_that_overlap_are_one_period_of_waiting() {
    let mut history = cluster();
    add_operation(&mut history, 1, 1_000..1_499, Outcome::Done);
    add_operation(&mut history, 1, 2_000..7_000, Outcome::Unknown);
    add_operation(&mut history, 1, 10_000..12_400, Outcome::Done);
    add_operation(&mut history, 2, 10_000..15_000, Outcome::Done);
    add_operation(&mut history, 1, 12_000..12_500, Outcome::Done);
    let waiting = Waiting { time: ms(10_000)..ms(12_500), operations: 2, longest: ms(2_400) };
    assert_eq!(waits::at(&history, &[1].into()), [waiting]);
}

#[test]
fn a_failure_or_a_wait_is_told_with_what_was_wrong_meanwhile() {
    let mut history = partition();
    change(&mut history, 40_000, &[1], |state| state.is_ready = false);
    add_operation(&mut history, 1, 1_000..1_010, Outcome::Done);
    add_operation(&mut history, 1, 10_100..12_100, Outcome::Done);
    add_operation(&mut history, 1, 20_000..25_000, Outcome::Unknown);
    add_operation(&mut history, 1, 41_000..41_010, Outcome::NotExecuted);
    let outcomes = Outcomes::of(&history, &[1, 2].into());
    let one = |outcome, circumstance, took_ms| Setback { outcome, circumstance, operations: 1, longest: ms(took_ms) };
    let expected = [
        one(Outcome::Unknown, None, 5_000),
        one(Outcome::NotExecuted, Some(Circumstance::CallerNotReady), 10),
        one(Outcome::Done, Some(Circumstance::HolderCutOff), 2_000),
    ];
    assert_eq!(outcomes.setbacks, expected);
    assert_eq!(outcomes.operations, 4);
    assert_eq!(outcomes.failed(), 2);
}

#[test]
fn a_long_list_of_events_keeps_its_end() {
    let mut history = cluster();
    for round in 1..=20 {
        change(&mut history, round * 10_000, &[0], |state| state.is_ready = false);
        change(&mut history, round * 10_000 + 1_000, &[0], |state| state.is_ready = true);
    }
    let events = &Explanation::of(&history).sides[0].events;
    assert!(events.len() < 20);
    assert_eq!(events.last().unwrap().when, "201.0 s");
}

#[test]
fn the_page_leaves_out_the_charts_for_which_a_history_has_no_data() {
    let charts = |history: &History| html(history).matches("<svg").count();
    let whole = partition();
    let of_earlier_release = History { sampled_owners: Vec::new(), ..whole.clone() };
    assert_eq!(charts(&of_earlier_release), charts(&whole) - 1);
    assert_eq!(charts(&History { snapshots: Vec::new(), ..whole }), 1);
    assert_eq!(charts(&History::default()), 1);
}

#[test]
fn the_page_escapes_the_texts_of_users() {
    let mut history = partition();
    history.zones[0] = Some("<east>".into());
    history.steps[0].text = "cut <east>".into();
    let page = html(&history);
    assert!(page.contains("&lt;east&gt;") && !page.contains("<east>"));
}
