//! No write that an intact disk has is lost, unless a node reports that and keeps the files.

use std::time::Duration;

use super::*;
use crate::incident::history::Volume;
use crate::incident::script::Kind;

fn stopped() -> Story {
    Story::of(SYNCED).update(N1, "a").at(10).crash(ALL)
}

/// The cluster has lost the write after this step, and the intact holder is still down.
fn rolled_back_by(step: &str) -> Story {
    stopped().spoil_files(&[N1]).step(step, &[N1]).start(&[N1, N3]).settle().at(20).read(N1, "")
}

#[test]
fn a_snapshot_or_a_command_loses_a_write_only_if_the_returning_holder_keeps_and_reports_it() {
    for step in ["disk n1 restored", "run data resume", "run data give-up", "run majority reset"] {
        rolled_back_by(step).assert_allowed_by(Rule::GivenUp);
        let back = || rolled_back_by(step).at(60).start(&[N2]).settle();
        back().set_aside(N2, "a").status(&["files_set_aside"]).assert_allowed_by(Rule::SetAside);
        back().set_aside(N2, "a").status(&[]).assert_violates(Property::StatusTells);
        back().assert_violates(Property::Linearizable);
        back().set_aside(N2, "").assert_violates(Property::Linearizable);
        back().set_aside(N2, "a").remove_those_files().assert_violates(Property::Linearizable);
    }
}

#[test]
fn a_snapshot_excuses_no_loss_and_no_alarm_after_its_episode() {
    let later = || rolled_back_by("disk n1 restored").start(&[N2]).settle().set_aside(N2, "a").at(60);
    later().update(N1, "b").restart(ALL).set_aside(N2, "b").at(70).read(N1, "").assert_violates(Property::Linearizable);
    later().restart(ALL).set_aside(N2, "").assert_violates(Property::NoFalseAlarm);
}

#[test]
fn an_ordinary_crash_raises_no_alarm() {
    stopped().start(ALL).settle().set_aside(N2, "a").assert_violates(Property::NoFalseAlarm);
}

fn started_with(volume: Volume, nodes: &[usize]) -> Story {
    stopped().change(nodes, |node| node.volume = volume).start(ALL)
}

fn founded_with(volume: Volume, nodes: &[usize]) -> Story {
    started_with(volume, nodes).change(ALL, |node| node.era = Some(1)).serve_alone(ALL)
}

fn mounted(story: Story) -> Story {
    story.crash(ALL).change(ALL, |node| node.volume = Volume::Mounted).start(ALL).settle().at(20)
}

#[test]
fn an_empty_cluster_may_serve_only_without_the_majority_rule_and_while_most_volumes_are_absent() {
    let absent = |late| {
        let stopped = Story::of(SAVING).update(N1, "a").at(10).crash(ALL);
        stopped.change(late, |node| node.volume = Volume::Absent).start(ALL).serve_alone(ALL).read(N1, "")
    };
    absent(HOLDERS).assert_allowed_by(Rule::LateVolumes);
    absent(&[N1]).assert_violates(Property::ReadsAreFresh);

    founded_with(Volume::Absent, HOLDERS).read(N1, "").assert_shows(KnownFault::EmptyVolumesFoundASecondCluster);
    founded_with(Volume::Absent, &[N1]).read(N1, "").assert_is_new(Property::Linearizable);
    founded_with(Volume::ValuesAbsent, ALL).read(N1, "").assert_is_new(Property::Linearizable);
}

#[test]
fn late_volumes_excuse_no_second_grant_of_a_lock() {
    founded_with(Volume::Absent, ALL).kind(Kind::Lock).update(N1, "b").assert_violates(Property::LockIsExclusive);
}

#[test]
fn the_empty_cluster_gives_way_and_the_real_one_never() {
    let merged = |late| mounted(founded_with(Volume::Absent, late).update(N1, "b"));
    merged(ALL).read(N1, "a").assert_shows(KnownFault::EmptyVolumesFoundASecondCluster);
    merged(ALL).set_aside(N1, "a").read(N1, "b").assert_is_new(Property::Linearizable);
    merged(&[N1, N3]).set_aside(N2, "b").read(N1, "a").assert_shows(KnownFault::EmptyVolumesFoundASecondCluster);
    merged(&[N1, N3]).read(N1, "a").assert_is_new(Property::Linearizable);
}

#[test]
fn a_cluster_that_has_all_its_disks_has_to_serve_again() {
    let voted = started_with(Volume::Absent, HOLDERS).serve_alone(ALL).crash(HOLDERS);
    let back = voted.change(HOLDERS, |node| node.volume = Volume::Mounted).start(HOLDERS);
    let without_majority = back.change(ALL, |node| node.is_ready = false).at(100);
    without_majority.clone().assert_violates(Property::Recovers);
    without_majority.assert_shows(KnownFault::StandInsTakeTheMajorityWithThem);
}

#[test]
fn a_mounted_volume_hides_only_what_was_written_in_its_place() {
    let written = |late| mounted(started_with(Volume::ValuesAbsent, late).serve_alone(ALL).update(N1, "ab"));
    written(HOLDERS).read(N1, "a").assert_allowed_by(Rule::HoldersLost);
    written(HOLDERS).read(N1, "").assert_violates(Property::Linearizable);
    written(&[N1]).read(N1, "a").assert_violates(Property::Linearizable);
}

#[test]
fn a_cluster_may_wait_for_a_volume() {
    started_with(Volume::ValuesAbsent, HOLDERS).at(100).assert_allowed_by(Rule::AwaitsMembers);
    started_with(Volume::Mounted, HOLDERS).at(100).assert_violates(Property::Recovers);
}

fn slow(statements: &str, sync_ms: u64) -> Story {
    Story::of(statements).change(&[N1], |node| node.sync_time = Duration::from_millis(sync_ms)).settle().at(10)
}

#[test]
fn a_slow_disk_costs_time_in_proportion() {
    slow(SYNCED, 3_000).fail(N1, Outcome::Unknown).assert_allowed_by(Rule::SlowDisk);
    slow(SYNCED, 900).fail(N1, Outcome::Unknown).assert_violates(Property::Serves);
    let crashed = |sync_ms| slow(SYNCED, sync_ms).crash(&[N2]);
    crashed(900).at(35).fail(N1, Outcome::Unknown).assert_allowed_by(Rule::SlowDisk);
    crashed(900).at(45).fail(N1, Outcome::Unknown).assert_violates(Property::Serves);
    crashed(5_000).at(200).assert_allowed_by(Rule::SlowDisk);
    crashed(3_000).at(200).assert_violates(Property::Recovers);
}

#[test]
fn a_slow_disk_loses_only_what_has_not_reached_it() {
    let lost = |mode, second| slow(mode, 2_000).update(N1, "a").at(second).restart(ALL).at(30).read(N1, "");
    lost(SAVING, 13).assert_allowed_by(Rule::LastSecond);
    lost(SAVING, 16).assert_violates(Property::ValueSurvives);
    lost(SYNCED, 11).assert_violates(Property::Linearizable);
}

#[test]
fn status_names_a_disk_that_has_been_slow_for_a_while() {
    let silent = |second| {
        let slowed = Story::of(SYNCED).at(20).change(&[N1], |node| node.sync_time = Duration::from_secs(3));
        slowed.at(second).fail(N1, Outcome::Unknown).status(&[])
    };
    silent(21).fail(N1, Outcome::Unknown).at(60).assert_allowed_by(Rule::SlowDisk);
    silent(40).fail(N1, Outcome::Unknown).at(60).assert_violates(Property::StatusTells);
}
