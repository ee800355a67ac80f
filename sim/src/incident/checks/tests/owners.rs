//! Who may serve a key of a service, a router or the front door.

use super::*;

/// The first node still claims the key, and so does the second.
fn two_claims(mode: &str) -> Story {
    Story::of(mode).at(10).serve_alone(&[N2, N3])
}

#[test]
fn two_nodes_take_turns_at_a_key_only_while_the_news_of_a_change_spreads() {
    two_claims(MAJORITY).serve(&[N1, N2].repeat(3)).assert_allowed_by(Rule::Handover);
    two_claims(MAJORITY).serve(&[N1, N2].repeat(6)).assert_violates(Property::OneOwner);
    assert!(two_claims(DEFAULT).serve(&[N1, N2].repeat(6)).findings().violations.is_empty());
}

#[test]
fn a_key_may_move_away_and_back() {
    let away = |story: Story| story.serve(&[N2; 10]).settle().serve(&[N1]);
    let served = || two_claims(MAJORITY).serve(&[N1]);
    assert!(away(served().change(&[N1], |node| node.is_ready = false)).findings().violations.is_empty());
    away(served()).assert_violates(Property::OneOwner);
}

#[test]
fn a_key_may_move_away_from_a_node_that_holds_its_requests() {
    let holding = || two_claims(MAJORITY).serve(&[N1]).change(&[N1], |node| node.holds_requests = true);
    let back = |story: Story| story.change(&[N1], |node| node.holds_requests = false).serve(&[N1]);
    assert!(back(holding().serve(&[N2; 10])).findings().violations.is_empty());
    back(holding().serve(&[N2, N1].repeat(6))).assert_violates(Property::OneOwner);
}

#[test]
fn a_minority_serves_no_key_after_its_lease() {
    let cut = || Story::of(MAJORITY).at(10).cut(&[N3]).serve_alone(HOLDERS);
    let stop = |story: Story| story.change(&[N3], |node| node.is_ready = false);
    assert!(stop(cut().at(13).serve(&[N3])).at(20).findings().violations.is_empty());
    stop(cut()).at(15).serve(&[N3]).at(20).assert_violates(Property::MinorityRefuses);
}

#[test]
fn a_node_of_the_majority_may_have_a_failing_disk_only_as_its_power_is_cut() {
    let cut = || Story::of(SYNCED).at(10).cut(&[N3]).change(&[N3], |node| node.is_ready = false).at(40);
    let fail_disk = |story: Story| {
        let failing = story.change(&[N1], |node| {
            node.is_ready = false;
            node.reason = Some("disk_fails".into());
        });
        failing.at(41).crash(&[N1]).at(42)
    };
    fail_disk(cut()).assert_violates(Property::MajorityServes);
    assert!(fail_disk(cut().step("power-cut n1", &[N1])).findings().violations.is_empty());
}
