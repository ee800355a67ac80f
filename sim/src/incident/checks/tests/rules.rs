//! What each rule allows, and where it ends.

use super::*;
use crate::incident::history::Process;
use crate::incident::script::Kind;
use crate::incident::verdicts::Promise;

#[test]
fn a_single_crash_excuses_only_its_own_keys_and_only_for_five_seconds() {
    let crashed = |node| Story::of(DEFAULT).at(10).crash(&[node]).at(13).settle();
    crashed(N1).at(14).fail(N2, Outcome::Unknown).assert_allowed_by(Rule::Detection);
    crashed(N1).at(16).fail(N2, Outcome::Unknown).assert_violates(Property::Serves);
    crashed(N3).at(14).fail(N2, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn the_crash_of_an_owner_excuses_its_keys_although_no_epoch_lists_it_yet() {
    let crashed = |node| Story::of("nodes 5").with_epoch_of(&[N3, N4]).at(10).crash(&[node]);
    crashed(N1).at(11).fail(N3, Outcome::Unknown).assert_allowed_by(Rule::Detection);
    crashed(N2).at(11).fail(N3, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn the_crash_of_a_member_outside_the_ring_excuses_only_keys_whose_replicas_do_not_fit_on_the_ring() {
    let crashed = |copies| Story::of(&format!("nodes 3\noptions --copies {copies}")).at(10).crash(&[N3]);
    crashed(2).at(11).fail(N1, Outcome::Unknown).assert_allowed_by(Rule::Detection);
    crashed(1).at(11).fail(N1, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn a_single_partition_excuses_only_the_operations_that_cross_it_and_only_for_five_seconds() {
    let cut = |node| Story::of("nodes 4").at(10).cut(&[node, N4]);
    cut(N1).at(14).fail(N2, Outcome::Unknown).assert_allowed_by(Rule::Detection);
    cut(N1).at(16).fail(N2, Outcome::Unknown).assert_violates(Property::Serves);
    cut(N3).at(14).fail(N3, Outcome::Unknown).assert_allowed_by(Rule::Detection);
    cut(N3).at(14).fail(N2, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn faults_that_overlap_are_detected_within_ten_seconds() {
    let both = || Story::of("nodes 5").at(10).cut(&[N3, N4]).crash(&[N5]);
    both().at(19).fail(N3, Outcome::Unknown).assert_allowed_by(Rule::Detection);
    both().at(21).fail(N3, Outcome::Unknown).assert_violates(Property::Serves);
    both().at(19).fail(N2, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn a_stuck_member_is_ejected_within_fifteen_seconds() {
    let stuck = || Story::of(DEFAULT).at(10).change(&[N1], |node| node.process = Process::Stuck);
    stuck().at(24).fail(N2, Outcome::Unknown).assert_allowed_by(Rule::Detection);
    stuck().at(26).fail(N2, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn the_time_for_an_ejection_begins_when_the_cluster_serves() {
    let stuck = || {
        let waiting = Story::of(SAVING).change(ALL, |node| (node.awaits_nodes, node.is_ready) = (true, false));
        let stuck = waiting.at(10).change(&[N1], |node| node.process = Process::Stuck);
        stuck.at(30).change(ALL, |node| (node.awaits_nodes, node.is_ready) = (false, true))
    };
    stuck().at(44).fail(N2, Outcome::Unknown).assert_allowed_by(Rule::Detection);
    stuck().at(46).fail(N2, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn an_unready_node_fails_only_its_own_callers_and_keys() {
    let unready = |node| Story::of(DEFAULT).change(&[node], |node| node.is_ready = false);
    unready(N3).fail(N3, Outcome::NotExecuted).assert_allowed_by(Rule::NotReady);
    unready(N2).fail(N1, Outcome::NotExecuted).assert_allowed_by(Rule::NotReady);
    unready(N3).fail(N1, Outcome::NotExecuted).assert_violates(Property::Serves);
}

#[test]
fn only_an_isolated_node_may_wait_longer_and_not_for_ever() {
    let cut = || Story::of(DEFAULT).at(10).cut(&[N3]);
    cut().at(40).fail(N3, Outcome::Unknown).assert_allowed_by(Rule::Isolation);
    cut().at(40).fail(N1, Outcome::Unknown).assert_violates(Property::Serves);
    cut().at(90).fail(N3, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn a_blocked_member_may_stay_unless_two_others_can_accuse_it() {
    let blocked = |nodes, others| Story::of(nodes).change(others, |node| node.links.without_calls = [N1].into()).at(40);
    blocked("nodes 2", &[N2]).fail(N2, Outcome::Unknown).assert_allowed_by(Rule::EjectionLimit);
    blocked("nodes 3", &[N2, N3]).fail(N2, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn a_broken_link_fails_calls_only_while_all_its_relays_are_stuck() {
    let broken_link = |nodes| {
        Story::of(nodes).change(&[N1], |node| {
            node.links.without_gossip = [N3].into();
            node.links.without_calls = [N3].into();
        })
    };
    let with_stuck_relay = |nodes| broken_link(nodes).change(&[N2], |node| node.process = Process::Stuck);
    with_stuck_relay("nodes 3").at(40).fail(N1, Outcome::Unknown).assert_allowed_by(Rule::EjectionLimit);
    with_stuck_relay("nodes 4").at(40).fail(N1, Outcome::Unknown).assert_violates(Property::Serves);
    broken_link("nodes 3").at(40).fail(N1, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn a_poor_link_fails_no_call_between_other_nodes() {
    let lossy = || Story::of("nodes 4").change(&[N3], |node| node.links.poor = [N4].into()).at(40);
    lossy().fail(N3, Outcome::Unknown).assert_allowed_by(Rule::PoorLink);
    lossy().fail(N1, Outcome::Unknown).assert_violates(Property::Serves);
}

#[test]
fn a_key_is_absent_or_refused_only_in_a_reported_gap() {
    let absent = || Story::of(DEFAULT).update(N1, "a").at(10).partition(HOLDERS, &[N3]).read(N3, "");
    absent().in_gap().assert_allowed_by(Rule::Gap);
    absent().assert_violates(Property::ReadsAreFresh);

    let refused = || Story::of(MAJORITY).fail(N1, Outcome::MayBeMissing);
    refused().in_gap().assert_allowed_by(Rule::Gap);
    refused().assert_violates(Property::Serves);
}

#[test]
fn an_update_in_a_gap_loses_against_the_real_value_and_never_wins() {
    let apart = Story::of(DEFAULT).update(N1, "a").at(10).partition(HOLDERS, &[N3]);
    let merged = apart.update(N3, "b").in_gap().count_lost_writes(1).settle().at(20);
    merged.clone().read(N1, "a").assert_allowed_by(Rule::GapWrite);
    merged.read(N1, "b").assert_violates(Property::ValueSurvives);
}

#[test]
fn a_side_misses_only_what_was_written_during_the_partition() {
    let apart = |mode| Story::of(mode).update(N1, "a").at(10).partition(&[N1], &[N2, N3]).update(N1, "ab");
    apart(DEFAULT).read(N2, "a").assert_allowed_by(Rule::BothSides);
    apart(DEFAULT).read(N2, "").assert_violates(Property::ReadsAreFresh);
    apart(MAJORITY).read(N2, "a").assert_violates(Property::Linearizable);
}

fn both_sides_write() -> Story {
    Story::of(DEFAULT).at(10).partition(&[N1], &[N2, N3]).update(N1, "a").update(N2, "b")
}

#[test]
fn the_later_write_wins_a_merge() {
    let merged = || both_sides_write().count_lost_writes(1).settle().at(20);
    merged().read(N1, "b").assert_allowed_by(Rule::LaterWrite);
    merged().read(N1, "a").assert_violates(Property::ValueSurvives);
}

#[test]
fn an_overwrite_is_no_conflict_once_a_holder_has_changed_sides() {
    let apart = || Story::of(DEFAULT).at(10).partition(HOLDERS, &[N3]).put(N1, 'a').at(15);
    let overwrite = |story: Story| story.put(N3, 'b').at(18).settle().at(20).read(N1, "b");
    overwrite(apart()).assert_violates(Property::LossIsCounted);
    let findings = overwrite(apart().serve_alone(&[N1]).serve_alone(&[N2, N3])).findings();
    assert!(findings.violations.is_empty(), "{findings:?}");
}

#[test]
fn only_a_restart_lets_the_nodes_forget_a_conflict() {
    both_sides_write().restart(&[N1]).at(20).read(N1, "b").assert_allowed_by(Rule::Forgotten);
    both_sides_write().settle().at(20).read(N1, "b").assert_violates(Property::LossIsCounted);
}

#[test]
fn a_loss_that_shows_in_a_later_episode_is_forgotten_only_if_all_members_were_gone() {
    let lose = |nodes| {
        let restarted = Story::of(DEFAULT).update(N1, "a").at(10).restart(nodes);
        restarted.at(15).restart(&[N1]).at(20).read(N3, "").status(&[])
    };
    assert!(lose(ALL).findings().violations.is_empty());
    lose(HOLDERS).assert_violates(Property::StatusTells);
}

#[test]
fn a_value_is_lost_only_with_all_its_holders_at_once_and_the_status_says_so() {
    let written = || Story::of(DEFAULT).update(N1, "a").at(10);
    written().restart(HOLDERS).at(20).read(N3, "").status(&["values_lost"]).assert_allowed_by(Rule::HoldersLost);
    written().restart(HOLDERS).at(20).read(N3, "").status(&[]).assert_violates(Property::StatusTells);
    written().restart(&[N1]).at(15).restart(&[N2]).at(20).read(N3, "").assert_violates(Property::ValueSurvives);
}

#[test]
fn a_reported_loss_is_forgotten_only_when_all_its_reporters_have_ended() {
    let lose = |reporters| {
        let lost = Story::of(DEFAULT).update(N1, "a").at(10).crash(HOLDERS).start(HOLDERS);
        let reported = lost.at(12).change(reporters, |node| node.reports_lost_values = true);
        reported.at(14).restart(&[N1]).at(20).read(N3, "").status(&[])
    };
    lose(&[N1]).assert_allowed_by(Rule::Forgotten);
    lose(&[N1, N3]).assert_violates(Property::StatusTells);
    lose(&[]).assert_violates(Property::StatusTells);
}

#[test]
fn full_stores_excuse_no_silence_about_a_lost_merge() {
    let lost_after_counting = |keys| {
        let written = Story::of("nodes 3 ; options --memory 256KiB").fill(ALL).update(N1, "a").at(10);
        let merged = written.partition(&[N1], &[N2, N3]).update(N2, "ab").count_lost_writes(keys);
        merged.restart(HOLDERS).at(20).read(N3, "").status(&[])
    };
    lost_after_counting(1).assert_violates(Property::StatusTells);
    lost_after_counting(0).assert_violates(Property::StatusTells);
}

#[test]
fn a_write_just_after_a_failover_is_lost_only_if_all_other_nodes_crash_too() {
    let written = || Story::of(SAVING).at(9).crash(&[N2]).at(10).update(N1, "a");
    written().restart(ALL).at(20).read(N1, "").assert_allowed_by(Rule::LastSecond);
    written().restart(HOLDERS).at(20).read(N1, "").assert_violates(Property::ValueSurvives);
}

#[test]
fn a_gap_hides_a_value_from_a_restarted_holder_only_if_that_had_just_got_it() {
    let read_after_crash_at = |second| {
        let moved = Story::of(SAVING).crash(&[N1]).settle().at(5).update(N2, "a").at(10).start(&[N1]).settle();
        moved.at(second).crash(HOLDERS).start(&[N1]).settle().at(20).read(N1, "").in_gap().read(N1, "a")
    };
    read_after_crash_at(11).assert_allowed_by(Rule::Gap);
    read_after_crash_at(13).assert_violates(Property::ReadsAreFresh);
}

#[test]
fn a_crash_of_all_nodes_loses_only_the_last_second() {
    let restarted = || Story::of(SAVING).at(8).update(N1, "a").at(10).update(N1, "ab").restart(ALL).at(20);
    restarted().read(N1, "a").assert_allowed_by(Rule::LastSecond);
    restarted().read(N1, "").assert_violates(Property::ValueSurvives);
}

#[test]
fn a_majority_that_has_crashed_waits_for_the_holder_with_its_last_second() {
    let crashed = Story::of(&format!("{MAJORITY} --save /values")).at(10).update(N1, "a").crash(&[N1, N3]);
    let restarted = crashed.at(13).crash(&[N2]).start(&[N1, N3]).settle().at(20);
    restarted.clone().fail(N1, Outcome::MayBeMissing).in_gap().assert_allowed_by(Rule::Gap);
    restarted.read(N1, "").assert_violates(Property::Linearizable);
}

#[test]
fn old_files_bring_a_value_back_only_if_no_holder_has_its_tombstone() {
    let stopped = || Story::of(SAVING).update(N1, "a").delete(N1).at(10).crash(ALL);
    let restored = |nodes| stopped().spoil_files(nodes).start(ALL).settle().at(20);
    restored(HOLDERS).read(N1, "a").assert_allowed_by(Rule::OldFiles);
    restored(&[N1]).read(N1, "a").assert_violates(Property::DeletionSurvives);
}

#[test]
fn a_node_that_has_left_brings_a_value_back_only_into_a_gap_and_after_the_tombstone() {
    let returned = |options, node, second, has_gap| {
        let deleted = Story::of(options).update(N1, "a").leave(&[node]).settle().at(10).delete(N1);
        let started = deleted.at(second).start(&[node]).change(&[node], |state| state.has_gap = has_gap);
        started.change(&[node], |state| state.has_gap = false).settle().at(second + 10).read(N1, "a")
    };
    returned(SAVING, N2, 140, true).assert_allowed_by(Rule::OldFiles);
    returned(SAVING, N2, 140, false).assert_violates(Property::DeletionSurvives);
    returned(SAVING, N2, 120, true).assert_violates(Property::DeletionSurvives);
    returned(SAVING, N3, 140, true).assert_violates(Property::DeletionSurvives);
    returned(DEFAULT, N2, 140, true).assert_violates(Property::DeletionSurvives);
    returned(SYNCED, N2, 140, true).assert_violates(Property::Linearizable);
}

#[test]
fn a_lock_outlives_its_expiry_only_if_most_clocks_are_wrong_at_a_restart() {
    let behind = |nodes| Story::of(SAVING).kind(Kind::Lock).update(N1, "a").step("clock behind=1h", nodes).at(10);
    behind(&[N1, N2]).restart(ALL).at(40).read(N1, "a").assert_allowed_by(Rule::WrongClocks);
    behind(&[N1]).restart(ALL).at(40).read(N1, "a").assert_violates(Property::ExpiresOnTime);
    behind(&[N1, N2]).at(40).read(N1, "a").assert_violates(Property::ExpiresOnTime);
}

#[test]
fn an_operator_gives_up_only_earlier_writes() {
    let give_up = "run data give-up";
    Story::of(MAJORITY).update(N1, "a").step(give_up, &[N1]).read(N1, "").assert_allowed_by(Rule::GivenUp);
    Story::of(MAJORITY).step(give_up, &[N1]).update(N1, "a").read(N1, "").assert_violates(Property::Linearizable);
}

#[test]
fn a_cluster_stays_unsettled_only_without_its_majority() {
    Story::of(MAJORITY).at(10).crash(&[N1, N2]).at(100).assert_allowed_by(Rule::AwaitsMembers);
    Story::of(MAJORITY).at(10).crash(&[N1]).at(100).assert_violates(Property::Recovers);
}

#[test]
fn a_job_runs_again_only_if_a_fault_has_interrupted_it() {
    let job = || Task::Job { name: "report".into(), due_s: 0 };
    Story::of(DEFAULT).begin(N1, job()).restart(&[N1]).at(10).begin(N2, job()).assert_allowed_by(Rule::Interrupted);
    Story::of(DEFAULT).restart(&[N1]).at(10).begin(N1, job()).begin(N2, job()).assert_violates(Property::RunsOnce);
}

#[test]
fn a_key_that_is_refused_at_the_end_breaks_availability_and_not_safety() {
    let refused = || Story::of(MAJORITY).update(N1, "a").at(10).audit_fails(N1, Outcome::MayBeMissing).in_gap();
    refused().assert_violates(Property::Reachable);
    assert_eq!(refused().findings().broken_promises(), [Promise::Availability]);
}

#[test]
fn a_deletion_whose_client_has_given_up_takes_effect_only_while_its_node_works_on_it() {
    let absent = |second| {
        let deleting = Story::of(DEFAULT).at(10).crash(&[N2]).delete(N1).unanswered_until(second).settle();
        deleting.at(17).update(N1, "a").at(20).read(N1, "")
    };
    assert!(absent(18).findings().violations.is_empty());
    absent(16).assert_violates(Property::ValueSurvives);
}

#[test]
fn a_write_that_has_waited_for_the_end_of_a_partition_overwrites_no_other_side() {
    let is_lost_if_healed_at = |second| {
        let apart = Story::of(DEFAULT).kind(Kind::Register).at(10).partition(&[N1], &[N2, N3]).put(N1, 'a');
        let healed = apart.at(20).put(N2, 'b').unanswered_until(24).at(second).settle();
        healed.at(40).read(N1, "b").read(N1, "b").findings().rules.contains_key(&Rule::LaterWrite)
    };
    assert!(!is_lost_if_healed_at(23));
    assert!(is_lost_if_healed_at(30));
}

#[test]
fn a_client_of_the_minority_may_give_up_but_is_never_told_that_its_write_may_have_run() {
    let apart = Story::of(MAJORITY).at(10).cut(&[N3]).change(&[N3], |node| node.is_ready = false).serve_alone(HOLDERS);
    let failed = apart.at(20).fail(N3, Outcome::Unknown);
    assert!(failed.clone().unanswered_until(25).findings().violations.is_empty());
    failed.assert_violates(Property::MinorityRefuses);
}

#[test]
fn a_gap_refuses_the_push_of_any_job_and_a_rollback_may_take_its_data() {
    let with_gap = |kind| Story::of(SYNCED).kind(kind).change(&[N3], |node| node.has_gap = true);
    with_gap(Kind::Job).fail(N1, Outcome::NotExecuted).assert_allowed_by(Rule::Gap);
    with_gap(Kind::List).fail(N1, Outcome::NotExecuted).assert_violates(Property::Serves);

    let queued = || Story::of(SYNCED).kind(Kind::Job).update(N1, "a").at(10);
    queued().step("run data resume", &[N1]).read_half_of(N1, 'a').assert_allowed_by(Rule::SetAside);
    queued().restart(ALL).read_half_of(N1, 'a').assert_violates(Property::Atomic);
}

#[test]
fn a_drifting_clock_moves_an_expiry_only_by_its_share() {
    let locked = || Story::of(&format!("{MAJORITY} ; at 0s clock n1 drift=-10%")).kind(Kind::Lock).update(N1, "a");
    assert!(locked().at(23).read(N1, "a").findings().violations.is_empty());
    locked().at(24).read(N1, "a").assert_violates(Property::ExpiresOnTime);
    assert!(locked().at(17).read(N1, "").findings().violations.is_empty());
    locked().at(16).read(N1, "").assert_violates(Property::Linearizable);
}

#[test]
fn a_write_that_may_have_run_can_show_and_a_refused_one_never() {
    for kind in [Kind::List, Kind::Counter] {
        let found_after = |outcome| {
            let crashed = Story::of(DEFAULT).kind(kind).at(10).crash(&[N2]);
            crashed.update(N1, "a").but(outcome).settle().read(N1, "a")
        };
        found_after(Outcome::Unknown).assert_allowed_by(Rule::Detection);
        found_after(Outcome::NotExecuted).assert_violates(Property::RefusalIsFinal);
    }
}
