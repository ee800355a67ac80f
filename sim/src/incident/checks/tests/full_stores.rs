//! What a full store may cost, and what it may not.

use super::*;
use crate::incident::history::Process;
use crate::incident::script::Kind;

const SMALL: &str = "nodes 3 ; options --memory 256KiB";

fn cache(policy: &str, kind: Kind) -> Story {
    Story::of(&format!("{SMALL} --eviction {policy}")).kind(kind)
}

#[test]
fn only_a_full_holder_refuses_a_write() {
    Story::of(SMALL).fill(&[N2]).fail(N1, Outcome::Full).assert_allowed_by(Rule::StoreFull);
    Story::of(SMALL).fill(&[N3]).fail(N1, Outcome::Full).assert_violates(Property::Serves);
    Story::of(SMALL).fail(N1, Outcome::Full).assert_violates(Property::Serves);
}

#[test]
fn a_joiner_refuses_a_write_only_if_it_is_full() {
    let joining = || Story::of(SMALL).change(&[N3], |node| node.is_ready = false);
    joining().fill(&[N3]).fail(N1, Outcome::Full).assert_allowed_by(Rule::StoreFull);
    joining().fail(N1, Outcome::Full).assert_violates(Property::Serves);
}

#[test]
fn a_crashed_holder_refuses_a_write_only_if_it_was_full() {
    let refused = |story: Story| {
        let crashed = story.at(10).crash(&[N2]).change(&[N2], |node| node.is_nearly_full = false);
        crashed.at(13).fail(N1, Outcome::Full).start(&[N2]).settle()
    };
    refused(Story::of(SMALL).fill(&[N2])).assert_allowed_by(Rule::StoreFull);
    refused(Story::of(SMALL)).assert_violates(Property::Serves);
}

#[test]
fn a_cluster_that_lacks_replicas_stays_unsettled_only_while_it_is_full_and_serves() {
    let crashed = |story: Story| story.at(10).crash(&[N3]).serve_alone(HOLDERS).at(100);
    crashed(Story::of(SMALL).fill(ALL)).assert_allowed_by(Rule::StoreFull);
    crashed(Story::of(SMALL)).assert_violates(Property::Recovers);
    crashed(Story::of(&format!("{SMALL} --majority --expect 3")).fill(ALL)).assert_violates(Property::Recovers);
}

#[test]
fn a_full_cluster_lets_a_node_leave() {
    let leaving = || Story::of(SMALL).fill(ALL).at(10).change(&[N3], |node| node.process = Process::Leaving);
    assert!(leaving().at(40).leave(&[N3]).settle().findings().violations.is_empty());
    leaving().at(739).leave(&[N3]).settle().assert_violates(Property::ShutdownEnds);
}

#[test]
fn a_write_may_lack_its_replica_only_after_an_earlier_loss_and_only_the_loss_of_a_holder_loses_it() {
    let unsettled = || Story::of(SMALL).kind(Kind::Register).fill(ALL).put(N1, 'a').change(&[], |_| {});
    let read_after = |story: Story, node| story.at(10).restart(&[node]).at(20).read(N2, "a");
    read_after(unsettled().crash(&[N3]).put(N1, 'b'), N1).assert_allowed_by(Rule::StoreFull);
    read_after(unsettled().put(N1, 'b'), N1).assert_violates(Property::ValueSurvives);
    read_after(unsettled().put(N1, 'b'), N3).assert_violates(Property::ValueSurvives);
    read_after(unsettled().update(N1, "ab"), N1).assert_violates(Property::ValueSurvives);
    let left = unsettled().put(N1, 'b').at(10).leave(&[N1]).settle().at(20);
    left.read(N2, "a").assert_violates(Property::ValueSurvives);
}

#[test]
fn a_write_may_lose_its_replica_again_after_the_cluster_has_settled() {
    let settled = || Story::of(SMALL).fill(ALL).update(N1, "a").at(5).restart(&[N3]).at(10);
    let read_after_crash = |story: Story| story.at(15).restart(&[N1]).at(20).read(N1, "");
    let leaving = settled().change(&[N3], |node| node.process = Process::Leaving);
    read_after_crash(leaving.leave(&[N3])).assert_allowed_by(Rule::StoreFull);
    read_after_crash(settled()).assert_violates(Property::ValueSurvives);
}

#[test]
fn a_cache_forgets_only_what_its_policy_may_evict_and_only_when_it_is_full() {
    let forgotten = |story: Story| story.put(N1, 'a').read(N1, "");
    forgotten(cache("volatile-lru", Kind::Page).fill(ALL)).assert_allowed_by(Rule::Evicted);
    forgotten(cache("allkeys-lru", Kind::Register).fill(ALL)).assert_allowed_by(Rule::Evicted);
    forgotten(cache("volatile-lru", Kind::Register).fill(ALL)).assert_violates(Property::ValueSurvives);
    forgotten(cache("volatile-lru", Kind::Page)).assert_violates(Property::ValueSurvives);
}

#[test]
fn a_cache_returns_an_overwritten_value_only_from_a_node_that_has_missed_its_eviction() {
    let overwritten = || cache("allkeys-lru", Kind::Page).fill(ALL).put(N1, 'a').put(N1, 'b').at(10);
    overwritten().read(N1, "a").assert_violates(Property::NoOverwrittenValue);
    overwritten().leave(&[N1]).settle().at(20).read(N2, "a").assert_violates(Property::NoOverwrittenValue);
    overwritten().crash(&[N1]).settle().at(20).read(N2, "a").assert_violates(Property::NoOverwrittenValue);

    let apart = cache("allkeys-lru", Kind::Page).fill(ALL).put(N1, 'a').at(10).cut(&[N2]).put(N1, 'b');
    apart.settle().at(20).read(N1, "a").assert_allowed_by(Rule::EvictedReturns);
}

#[test]
fn a_full_store_tears_no_transaction_but_a_cache_evicts_its_keys_one_by_one() {
    let half_seen = |story: Story| story.fill(ALL).update(N1, "a").fail(N1, Outcome::Full).read_half_of(N1, 'a');
    half_seen(cache("allkeys-lru", Kind::Transfer)).assert_allowed_by(Rule::Evicted);
    half_seen(Story::of(SMALL).kind(Kind::Transfer)).assert_violates(Property::Atomic);
    cache("allkeys-lru", Kind::Transfer).fill(ALL).tear(N1).assert_violates(Property::Atomic);
}

#[test]
fn a_full_store_lets_a_message_wait_and_loses_none() {
    let lost = |story: Story| story.fill(ALL).order(N1, "a").read(N1, "a").read_inbox(N1, "");
    lost(cache("allkeys-lru", Kind::Order)).assert_allowed_by(Rule::Evicted);
    lost(Story::of(SMALL).kind(Kind::Order)).with_waiting_messages().assert_allowed_by(Rule::StoreFull);
    lost(Story::of(SMALL).kind(Kind::Order)).assert_violates(Property::MessageArrives);
}

#[test]
fn a_message_may_wait_after_an_earlier_one_has_lost_its_sender() {
    let sent = || Story::of(SMALL).kind(Kind::Order).order(N1, "a").at(10).restart(HOLDERS).at(20).order(N1, "b");
    let missing = |story: Story| story.fill(ALL).settle().read(N1, "b").read_inbox(N1, "a");
    assert!(missing(sent()).with_waiting_messages().findings().violations.is_empty());
    missing(sent()).assert_violates(Property::MessageArrives);
}

#[test]
fn a_message_is_lost_with_its_only_holder_like_any_write() {
    let unsettled = || Story::of(SMALL).kind(Kind::Order).fill(ALL).change(&[], |_| {});
    let lose = |story: Story| story.order(N1, "a").at(10).restart(&[N1]).at(20).read(N2, "a").read_inbox(N2, "");
    lose(unsettled().crash(&[N3])).assert_allowed_by(Rule::StoreFull);
    lose(unsettled()).assert_violates(Property::MessageArrives);
}

#[test]
fn a_side_has_each_earlier_write_although_its_holder_was_full() {
    let written = Story::of(SMALL).fill(&[N2]).update(N1, "a");
    written.at(10).partition(&[N2], &[N1, N3]).read(N2, "").assert_violates(Property::ReadsAreFresh);
}

#[test]
fn a_crash_delays_no_key_of_other_nodes_although_its_holder_is_full() {
    Story::of(SMALL)
        .fill(&[N2])
        .at(10)
        .crash(&[N3])
        .at(11)
        .fail(N1, Outcome::Unknown)
        .assert_violates(Property::Serves);
}

#[test]
fn a_write_is_lost_if_the_last_read_misses_it_although_the_cluster_has_never_settled() {
    let unsettled = || Story::of(SMALL).fill(ALL).change(&[], |_| {}).update(N1, "a").at(10);
    unsettled().audit(N1, "").assert_violates(Property::ValueSurvives);
    unsettled().read(N1, "").assert_violates(Property::ReadsAreFresh);
}
