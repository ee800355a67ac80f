//! The limits that the guarantees name, and their neighbours, which a node can detect.

use super::*;
use crate::incident::history::Process;

const NEW: &[usize] = &[N4, N5];

fn write_behind_a_cut(side: &[usize], others: &[usize]) -> Story {
    Story::of(SAVING).update(N1, "a").at(10).partition(side, others).update(N1, "ab").at(15)
}

fn crash_behind_a_cut() -> Story {
    write_behind_a_cut(&[N1], &[N2, N3]).crash(&[N1]).settle().at(20)
}

#[test]
fn a_side_that_crashes_behind_a_cut_takes_only_its_own_writes_with_it() {
    crash_behind_a_cut().read(N2, "a").assert_allowed_by(Rule::CrashedSide);
    crash_behind_a_cut().read(N2, "").assert_violates(Property::ValueSurvives);
}

#[test]
fn a_crash_after_the_cut_has_healed_hides_no_write() {
    let healed = write_behind_a_cut(&[N1], &[N2, N3]).settle().at(20);
    healed.crash(&[N1]).settle().at(30).read(N2, "a").assert_violates(Property::ValueSurvives);
}

#[test]
fn a_crashed_side_with_all_holders_leaves_a_gap() {
    let read = || write_behind_a_cut(HOLDERS, &[N3]).crash(HOLDERS).settle().at(20).read(N3, "a");
    read().in_gap().assert_allowed_by(Rule::Gap);
    read().assert_violates(Property::ValueSurvives);
}

#[test]
fn the_writes_of_a_crashed_side_return_with_it_unless_later_ones_have_replaced_them() {
    let come_back = |story: Story| story.start(&[N1]).settle().at(30);
    come_back(crash_behind_a_cut().read(N2, "a")).read(N2, "ab").assert_allowed_by(Rule::CrashedSide);
    come_back(crash_behind_a_cut().update(N2, "ac")).read(N2, "ac").assert_allowed_by(Rule::CrashedSide);
    come_back(crash_behind_a_cut().read(N2, "a")).read(N2, "a").assert_violates(Property::ValueSurvives);
}

fn new_nodes_behind_a_cut(seeds: &str, down: &[usize]) -> Story {
    let written = Story::of(&format!("{MAJORITY} ; nodes 2 spare ; {seeds}")).update(N1, "a").at(10);
    written.crash(down).change(ALL, |node| node.is_ready = false).cut(NEW).start(NEW)
}

#[test]
fn new_nodes_found_a_second_cluster_only_after_a_wait_in_which_discovery_has_hidden_most_members() {
    let found = |story: Story| story.serve_alone(NEW).read(N4, "");
    let discovering = |down| new_nodes_behind_a_cut("seeds discovered", down);
    found(discovering(&[N2, N3]).at(41)).assert_allowed_by(Rule::NewSeeds);
    found(discovering(&[N2, N3]).at(30)).assert_violates(Property::OneCluster);
    found(discovering(&[N3]).at(41)).assert_violates(Property::OneCluster);
    found(discovering(&[N3]).at(15).crash(&[N2]).at(50)).assert_violates(Property::OneCluster);
    found(new_nodes_behind_a_cut("", &[N2, N3]).at(41)).assert_violates(Property::OneCluster);
}

#[test]
fn a_second_cluster_excuses_nothing_after_the_merge() {
    let founded = new_nodes_behind_a_cut("seeds discovered", &[N2, N3]).at(41).serve_alone(NEW).update(N4, "b");
    let merged = founded.start(&[N2, N3]).settle().at(50).read(N1, "a");
    merged.clone().assert_allowed_by(Rule::NewSeeds);
    merged.read(N1, "").assert_violates(Property::Linearizable);
}

#[test]
fn with_joiners_on_both_sides_the_count_may_be_low_but_the_loss_is_reported() {
    let merged = |joiners, counted| {
        let apart = Story::of("nodes 2 ; nodes 2 spare").at(10).cut(&[N1, N3]).start(joiners);
        let written = apart.update(N1, "a").update(N2, "b").count_lost_writes(counted);
        written.settle().at(20).read(N1, "b").likewise_on_a_second_key()
    };
    merged(&[N3, N4], 1).status(&["lost_writes"]).assert_allowed_by(Rule::EstimatedCount);
    merged(&[N3, N4], 1).status(&[]).assert_violates(Property::StatusTells);
    merged(&[N3, N4], 0).assert_violates(Property::LossIsCounted);
    merged(&[N3], 1).assert_violates(Property::LossIsCounted);
}

#[test]
fn only_a_node_that_has_left_during_a_partition_has_its_conflicts_counted_again() {
    let conflict = || write_behind_a_cut(&[N1], &[N2, N3]).update(N2, "ac").count_lost_writes(1);
    let leave_and_return = |story: Story| story.leave(&[N1]).settle().at(30).read(N2, "ac").start(&[N1]);
    leave_and_return(conflict()).count_lost_writes(1).settle().assert_allowed_by(Rule::EstimatedCount);
    leave_and_return(conflict()).count_lost_writes(2).settle().assert_violates(Property::NoFalseLoss);
    leave_and_return(conflict().settle().at(20)).count_lost_writes(1).settle().assert_violates(Property::NoFalseLoss);
}

#[test]
fn a_replaced_write_may_count_only_if_it_was_made_just_before_a_pause() {
    let count_after_write_at = |second| {
        let written = Story::of(DEFAULT).at(second).update(N1, "a").at(10);
        let paused = written.change(&[N2], |node| node.process = Process::Paused).at(15).update(N1, "ab").at(20);
        let resumed = paused.change(&[N2], |node| node.process = Process::Running);
        resumed.count_lost_writes(1).settle().at(25).read(N1, "ab")
    };
    count_after_write_at(9).assert_allowed_by(Rule::EstimatedCount);
    count_after_write_at(5).assert_violates(Property::NoFalseLoss);
}

#[test]
fn a_snapshot_goes_unseen_only_if_it_lacks_the_last_writes_and_the_other_holder_is_late() {
    let written = || Story::of(SYNCED).update(N1, "a");
    let lose = |story: Story, first: &[usize]| {
        let restored = story.crash(ALL).spoil_files(&[N1]).step("disk n1 restored", &[N1]);
        restored.start(first).settle().at(20).read(N1, "").at(60).start(&[N2]).settle()
    };
    lose(written(), &[N1, N3]).assert_allowed_by(Rule::UnseenSnapshot);
    lose(written().at(1), &[N1, N3]).assert_violates(Property::Linearizable);
    lose(written(), ALL).assert_violates(Property::Linearizable);
}

#[test]
fn replaced_voters_serve_behind_a_cut_only_as_a_majority_that_has_not_met_the_reset_node() {
    const REPLACED: &[usize] = &[N2, N3];
    let reset = || Story::of(MAJORITY).at(10).crash(REPLACED).step("run majority reset", &[N1]).settle().at(30);
    let shard = || Task::Shard { work: "queue".into(), number: 0 };
    let run_twice = |story: Story, returning: &[usize]| {
        story.cut(&[N1]).start(returning).serve_alone(returning).at(50).begin(N1, shard()).begin(N2, shard())
    };
    run_twice(reset(), REPLACED).assert_allowed_by(Rule::GivenUp);
    run_twice(reset(), &[N2]).assert_violates(Property::RunsOnce);
    run_twice(reset().start(REPLACED).settle().crash(REPLACED), REPLACED).assert_violates(Property::RunsOnce);
}

#[test]
fn replaced_voters_that_have_settled_alone_lack_the_writes_of_the_reset_node_until_it_is_back() {
    const REPLACED: &[usize] = &[N2, N3];
    let reset = Story::of(SYNCED).at(10).crash(REPLACED).step("run majority reset", &[N1]).settle();
    let alone = reset.at(20).update(N1, "a").at(30).crash(&[N1]).start(REPLACED).settle();
    let back = |story: Story| story.at(50).start(&[N1]).settle().at(60);
    back(alone.clone().at(40).read(N2, "")).read(N2, "a").assert_allowed_by(Rule::SetAside);
    back(alone).read(N2, "").read(N2, "a").assert_violates(Property::Linearizable);
}

#[test]
fn a_slow_link_excuses_only_timeouts_while_data_moves() {
    let joining = |link: &str| {
        let story = Story::of(&format!("nodes 3 ; nodes 1 spare ; bandwidth link={link}"));
        story.update(N1, "a").at(10).start(&[N4]).at(30)
    };
    joining("9MiB/s").time_out(N1).assert_allowed_by(Rule::SlowLink);
    joining("10MiB/s disk=9MiB/s").time_out(N1).assert_allowed_by(Rule::SlowLink);
    joining("10MiB/s disk=10MiB/s").time_out(N1).assert_violates(Property::PlannedChange);
    joining("10MiB/s").time_out(N1).assert_violates(Property::PlannedChange);
    joining("9MiB/s").fail(N1, Outcome::NotExecuted).assert_violates(Property::PlannedChange);
    joining("9MiB/s").settle().at(40).time_out(N1).assert_violates(Property::PlannedChange);
    joining("9MiB/s").settle().at(40).read(N1, "").assert_violates(Property::ValueSurvives);
}

#[test]
fn a_loss_goes_unreported_only_if_most_nodes_were_restored_and_the_others_are_down() {
    let silent = |step: &str, first: &[usize]| {
        let restored = Story::of(SYNCED).update(N1, "a").at(10).crash(ALL).spoil_files(HOLDERS).step(step, HOLDERS);
        restored.start(first).settle().at(20).read(N1, "").status(&[])
    };
    silent("disk nodes(n1 n2) restored", HOLDERS).assert_allowed_by(Rule::RestoredMajority);
    silent("disk nodes(n1 n2) restored", ALL).assert_violates(Property::StatusTells);
    silent("disk nodes(n1 n2) empty", HOLDERS).assert_violates(Property::StatusTells);
}
