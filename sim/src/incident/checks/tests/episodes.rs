//! A fault excuses nothing that goes wrong after the cluster has recovered from it.

use super::*;
use crate::incident::history::{Links, NodeState};
use crate::incident::script::Kind;

const RESET: &str = "run majority reset";

#[test]
fn a_partition_tears_only_its_own_transactions_and_only_in_a_merge() {
    let apart = || Story::of(DEFAULT).kind(Kind::Transfer).at(10).partition(&[N1], &[N2, N3]);
    let healed = || apart().update(N1, "a").settle().at(20);
    healed().read_half_of(N1, 'a').at(60).read_half_of(N1, 'a').assert_allowed_by(Rule::LaterWrite);
    healed().update(N1, "ab").restart(&[N3]).read_half_of(N1, 'b').assert_violates(Property::Atomic);
    healed().read(N1, "a").read_half_of(N1, 'a').assert_violates(Property::Atomic);
}

#[test]
fn lost_holders_tear_no_transaction_after_their_gap_has_closed() {
    let crashed = || Story::of(SAVING).kind(Kind::Transfer).at(10).crash(HOLDERS);
    let in_gap = crashed().change(&[N3], |node| node.has_gap = true).settle().at(20).update(N3, "a").in_gap();
    let closed = in_gap.start(HOLDERS).change(&[N3], |node| node.has_gap = false).settle().at(30);
    closed.clone().read_half_of(N1, 'a').assert_allowed_by(Rule::GapWrite);
    closed.update(N1, "ab").restart(&[N3]).read_half_of(N1, 'b').assert_violates(Property::Atomic);
}

#[test]
fn lost_holders_excuse_no_later_conflict_of_concurrent_updates() {
    let crashed = || Story::of(MAJORITY).at(10).crash(HOLDERS);
    let conflict = |story: Story| story.update(N3, "a").meanwhile().update(N3, "b");
    conflict(crashed()).assert_allowed_by(Rule::HoldersLost);
    conflict(crashed().start(HOLDERS).settle().at(20).read(N1, "")).assert_violates(Property::Linearizable);
}

#[test]
fn a_key_is_linearizable_again_after_an_excused_loss() {
    for (kind, property) in [
        (Kind::List, Property::Linearizable),
        (Kind::Counter, Property::Linearizable),
        (Kind::Lock, Property::LockIsExclusive),
    ] {
        let lost = || Story::of(MAJORITY).kind(kind).update(N1, "a").at(5).restart(HOLDERS).at(10).read(N1, "");
        lost().update(N1, "b").read(N2, "b").assert_allowed_by(Rule::HoldersLost);
        lost().update(N1, "b").meanwhile().update(N2, "c").assert_violates(property);
    }
}

#[test]
fn an_excused_loss_hides_no_earlier_conflict() {
    let lose = |story: Story| story.at(10).restart(HOLDERS).at(20).read(N1, "");
    let written = || Story::of(MAJORITY).update(N1, "a");
    lose(written().update(N2, "ab")).assert_allowed_by(Rule::HoldersLost);
    lose(written().meanwhile().update(N2, "b")).assert_violates(Property::Linearizable);
}

fn reset_behind_a_cut() -> Story {
    Story::of(MAJORITY).at(10).cut(&[N1]).step(RESET, &[N1]).serve_alone(&[N1]).serve_alone(&[N2, N3]).at(20)
}

#[test]
fn a_reset_lets_a_shard_run_twice_only_until_the_cluster_settles() {
    let shard = || Task::Shard { work: "queue".into(), number: 0 };
    let run_twice = |story: Story| story.begin(N1, shard()).begin(N2, shard());
    run_twice(reset_behind_a_cut()).assert_allowed_by(Rule::GivenUp);
    run_twice(reset_behind_a_cut().settle().at(30)).assert_violates(Property::RunsOnce);
}

#[test]
fn a_reset_lets_no_minority_of_a_later_partition_serve() {
    let both_serve = |story: Story| story.read(N1, "").read(N2, "");
    let reset = both_serve(reset_behind_a_cut());
    assert!(reset.clone().findings().violations.is_empty());
    both_serve(reset.settle().at(40).partition(&[N1], &[N2, N3]).at(50)).assert_violates(Property::OneSideServes);
}

#[test]
fn lost_holders_lose_no_later_message() {
    let sent = || Story::of(DEFAULT).kind(Kind::Order).order(N1, "a").at(10).restart(HOLDERS).at(20).order(N1, "b");
    sent().read(N1, "b").read_inbox(N1, "ab").assert_allowed_by(Rule::HoldersLost);
    sent().read(N1, "b").read_inbox(N1, "").assert_violates(Property::MessageArrives);
    sent().read(N1, "b").read_inbox(N1, "a").assert_violates(Property::MessageArrives);
}

#[test]
fn lost_holders_excuse_no_loss_of_a_write_that_has_outlived_them() {
    let restarted = || Story::of(DEFAULT).update(N1, "a").at(10).restart(HOLDERS).at(20);
    restarted().read(N1, "").assert_allowed_by(Rule::HoldersLost);
    restarted().read(N1, "a").at(30).read(N1, "").assert_violates(Property::ValueSurvives);
}

#[test]
fn clocks_that_are_right_again_excuse_no_late_expiry() {
    let locked = |step| Story::of(SAVING).kind(Kind::Lock).step(step, ALL).at(5).update(N1, "a");
    let late = |step| locked(step).at(10).restart(ALL).at(40).read(N1, "a");
    late("clock behind=1h").assert_allowed_by(Rule::WrongClocks);
    late("clock behind=1h for 1s").assert_violates(Property::ExpiresOnTime);
}

#[test]
fn old_files_bring_no_value_back_once_their_node_has_replaced_them() {
    let spoilt = || Story::of(SAVING).update(N1, "a").at(5).crash(&[N3]).spoil_files(&[N3]);
    let refill = |story: Story| story.settle().at(10).delete(N1).at(20).crash(HOLDERS).start(&[N3]).settle().at(30);
    refill(spoilt()).read(N3, "a").assert_allowed_by(Rule::OldFiles);
    refill(spoilt().start(&[N3])).read(N3, "a").assert_violates(Property::DeletionSurvives);
}

#[test]
fn the_vote_of_an_owner_without_the_rule_shows_in_the_count_of_the_others() {
    let mixed = || Story::of(MAJORITY).change(&[N3], |node| node.lacks_rule = true).settle();
    assert!(mixed().count_voters(&[N3], 0).at(20).findings().violations.is_empty());
    mixed().count_voters(ALL, 2).at(20).assert_violates(Property::VotersFollow);
}

#[test]
fn a_node_without_room_has_a_vote_and_one_without_weight_has_none() {
    let with_bystander = |reason: Option<&str>| {
        Story::of("nodes 5 ; options --expect 5 --majority").change(&[N5], |node| {
            node.is_bystander = true;
            node.is_ready = reason.is_none();
            node.reason = reason.map(Into::into);
        })
    };
    let all = &[N1, N2, N3, N4, N5];
    assert!(with_bystander(Some("no_room")).count_voters(all, 5).at(20).findings().violations.is_empty());
    with_bystander(Some("no_room")).count_voters(all, 4).at(20).assert_violates(Property::VotersFollow);
    assert!(with_bystander(None).count_voters(all, 4).at(20).findings().violations.is_empty());
    with_bystander(None).count_voters(all, 5).at(20).assert_violates(Property::VotersFollow);
}

#[test]
fn only_a_repeated_probation_delays_the_recovery() {
    let begin_probation = |node: &mut NodeState| {
        node.is_ready = false;
        node.reason = Some("flapping".into());
    };
    let flap = |story: Story| {
        story.cut(&[N3]).change(ALL, |node| node.links = Links::default()).change(&[N3], begin_probation)
    };
    let recovers_in_time = |story: Story, began: u64, length: u64| {
        let served = flap(story.at(began)).at(began + length).change(&[N3], |node| node.reason = None);
        !served.settle().findings().broken.contains_key(&Property::Recovers)
    };
    let after_one_of_50_s = || flap(Story::of(DEFAULT)).at(50).change(&[N3], |node| node.reason = None).settle();
    assert!(recovers_in_time(after_one_of_50_s(), 100, 100));
    assert!(!recovers_in_time(after_one_of_50_s(), 100, 200));
    assert!(!recovers_in_time(after_one_of_50_s(), 700, 100));
    assert!(!recovers_in_time(Story::of(DEFAULT), 100, 100));
}

#[test]
fn the_other_side_takes_no_write_away_that_its_own_side_may_have_deleted() {
    let merged = |story: Story| story.delete(N1).settle().at(30).read(N1, "");
    let written = || reset_behind_a_cut().update(N2, "a");
    assert!(!merged(written().meanwhile().delete(N3)).findings().broken.contains_key(&Property::Linearizable));
    merged(written()).assert_violates(Property::Linearizable);
}
