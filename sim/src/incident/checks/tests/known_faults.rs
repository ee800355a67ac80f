//! A known fault explains a violation only under the circumstances of its cause. `disks` has those of late volumes.

use super::*;
use crate::incident::history::{NodeState, Process};

#[test]
fn a_timeout_beside_a_returning_member_is_known_only_in_a_gap() {
    let wait = |has_gap| {
        let returned = Story::of(MAJORITY).at(10).change(&[N3], |node| node.reason = Some("no_majority".into()));
        returned.change(&[N1], |node| node.has_gap = has_gap).time_out(N1).change(&[N1], |node| node.has_gap = false)
    };
    wait(true).assert_shows(KnownFault::ReturningHolderDelaysKeysInAGap);
    wait(false).assert_is_new(Property::Serves);
}

#[test]
fn a_timeout_beside_a_relay_is_known_only_if_the_links_reorder_packets() {
    let wait = |latency, blocked: &[usize]| {
        let story = Story::of(&format!("{MAJORITY} ; data deadline=2s ; link latency={latency}")).at(10);
        story.change(&[N1], |node| node.links.without_calls.extend(blocked)).at(60).time_out(N1).at(63).settle()
    };
    wait("2ms..20ms", &[N2]).assert_shows(KnownFault::ReorderingRelayDelaysCalls);
    wait("20ms", &[N2]).assert_is_new(Property::Serves);
    wait("2ms..20ms", &[]).assert_is_new(Property::Serves);
}

#[test]
fn a_refused_call_is_known_only_if_a_clock_has_drifted_by_its_deadline() {
    let refused_at = |second, drifting| {
        let story = Story::of(&format!("{MAJORITY} ; data deadline=2s ; at 0s clock n1 drift=-9%"));
        story.step("clock drift=-9%", &[drifting]).at(second).fail(N1, Outcome::NotExecuted)
    };
    refused_at(30, N1).assert_shows(KnownFault::DriftingClockExpiresCalls);
    refused_at(10, N1).assert_is_new(Property::Serves);
    refused_at(30, N3).assert_is_new(Property::Serves);
}

#[test]
fn a_timeout_beside_a_starting_node_is_known_only_if_that_has_files_and_awaits_its_seeds() {
    let wait = |plan, reason: &'static str| {
        let starts = |node: &mut NodeState| {
            node.has_vote = true;
            node.reason = Some(reason.into());
        };
        Story::of(plan).at(10).change(&[N3], starts).time_out(N1)
    };
    wait(SYNCED, "seeds_silent").assert_shows(KnownFault::HolderStartsBesideSilentSeeds);
    wait(SYNCED, "loading").assert_is_new(Property::Serves);
    wait(MAJORITY, "seeds_silent").assert_is_new(Property::Serves);
}

#[test]
fn an_unreported_loss_is_known_only_if_a_node_was_leaving_in_a_partition_during_the_write() {
    let lose = |story: Story| {
        let down = story.at(11).update(N1, "a").at(15).crash(HOLDERS).spoil_files(HOLDERS);
        down.start(HOLDERS).settle().at(20).read(N3, "").status(&[])
    };
    let cut = || Story::of(SAVING).at(10).cut(&[N3]);
    lose(cut().change(&[N2], |node| node.process = Process::Leaving))
        .assert_shows(KnownFault::ReturningLeaverHidesALoss);
    lose(cut()).assert_is_new(Property::StatusTells);
}

#[test]
fn a_low_count_is_known_only_after_two_partitions_of_a_full_cluster() {
    let small = || Story::of("nodes 3 ; options --memory 256KiB");
    let apart = |story: Story| story.at(10).partition(&[N1], &[N2, N3]).update(N1, "a").update(N2, "b");
    let again = |story: Story| story.at(15).partition(&[N1, N3], &[N2]);
    let merged = |story: Story| story.at(18).settle().at(20).read(N1, "b");
    merged(again(apart(small().fill(ALL)))).assert_shows(KnownFault::SecondPartitionHidesAConflict);
    merged(again(apart(small()))).assert_is_new(Property::LossIsCounted);
    merged(apart(small().fill(ALL))).assert_is_new(Property::LossIsCounted);
}
