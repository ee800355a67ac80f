//! When a node may take keys, and when it gives them up, as other members succeed or fail to dial it.

use super::*;

const OTHERS: ClusterState = ClusterState { has_others: true, is_owned: true };
const YES: Ports = [Some(true); 2];
const NO: Ports = [Some(true), Some(false)];

fn node(number: u128) -> NodeId {
    NodeId::from_u128(number)
}

fn at(secs: u64) -> Instant {
    Instant::from_millis(1_000_000 + secs * 1_000)
}

/// Runs one round in which all asked members give this answer. Returns the events.
fn round(reach: &mut Reach, now: Instant, cluster: ClusterState, answer: Option<Ports>) -> Vec<ReachEvent> {
    let mut events = Vec::new();
    let count = reach.handle_timeout(now, cluster, &mut events);
    if count > 0 {
        let members: Vec<NodeId> = (0..count as u128).map(node).collect();
        let round = reach.ask(now, members.clone());
        for member in members {
            if let Some(ports) = answer {
                reach.handle_answer(now, member, round, ports, &mut events);
            }
        }
        let due = reach.poll_timeout().expect("the round is judged");
        reach.handle_timeout(due, cluster, &mut events);
    }
    events
}

#[test]
fn a_node_takes_keys_once_a_member_has_dialled_both_ports() {
    let mut reach = Reach::new(at(0));
    reach.begin(at(0));
    let failed = ReachEvent::Failed { by: node(0), class: Class::Calls };
    assert_eq!(round(&mut reach, at(0), OTHERS, Some(NO)), [failed]);
    assert!(!reach.may_own());
    assert_eq!(round(&mut reach, at(4), OTHERS, Some(YES)), [ReachEvent::Reached]);
    assert!(reach.may_own() && reach.poll_timeout().is_none(), "no further round is needed");
}

#[test]
fn a_node_that_joins_again_does_not_wait_as_long_as_after_its_earlier_failures() {
    let mut reach = Reach::new(at(0));
    let pause_after_failure = |reach: &mut Reach, now| {
        round(reach, now, OTHERS, Some(NO));
        reach.poll_timeout().expect("it tries again").since(now)
    };
    reach.begin(at(0));
    let first = pause_after_failure(&mut reach, at(0));
    let last = (1..9).map(|turn| pause_after_failure(&mut reach, at(turn * 60))).last();
    assert!(last > Some(first * 2), "the pauses grow");
    reach.begin(at(1_000));
    assert_eq!(pause_after_failure(&mut reach, at(1_000)), first);
}

#[test]
fn a_node_takes_keys_if_no_member_knows_the_question() {
    let mut reach = Reach::new(at(0));
    reach.begin(at(0));
    assert_eq!(round(&mut reach, at(0), OTHERS, None), []);
    assert_eq!(round(&mut reach, at(2), OTHERS, None), [ReachEvent::Reached]);
}

#[test]
fn a_node_that_no_member_can_dial_takes_keys_if_no_other_member_does() {
    let unowned = ClusterState { is_owned: false, ..OTHERS };
    let mut reach = Reach::new(at(0));
    reach.begin(at(0));
    assert!(!round(&mut reach, at(0), unowned, Some(NO)).contains(&ReachEvent::Reached));
    assert!(round(&mut reach, at(11), unowned, Some(NO)).contains(&ReachEvent::Reached));
    let mut alone = Reach::new(at(0));
    alone.begin(at(0));
    assert_eq!(
        round(&mut alone, at(0), ClusterState { has_others: false, is_owned: false }, None),
        [ReachEvent::Reached]
    );
}

#[test]
fn most_members_must_fail_for_half_a_minute_before_a_node_gives_up_its_keys() {
    for (cluster, loses) in [(OTHERS, true), (ClusterState { is_owned: false, ..OTHERS }, false)] {
        let mut reach = Reach::new(at(0));
        reach.trust();
        reach.complain(at(100));
        let lost = |reach: &mut Reach, secs| {
            let due = reach.poll_timeout().map_or(at(secs), |due| due.max(at(secs)));
            round(reach, due, cluster, Some(NO)).contains(&ReachEvent::Lost)
        };
        assert!(![100, 110, 120].into_iter().any(|secs| lost(&mut reach, secs)));
        assert_eq!(lost(&mut reach, 135), loses, "the last owner keeps them");
        assert_eq!(reach.may_own(), !loses);
    }
}

#[test]
fn a_node_keeps_its_keys_if_the_only_other_member_cannot_dial_it() {
    let mut reach = Reach::new(at(0));
    reach.trust();
    reach.complain(at(0));
    let mut events = Vec::new();
    while let Some(now) = reach.poll_timeout().filter(|now| *now < at(300)) {
        if reach.handle_timeout(now, OTHERS, &mut events) > 0 {
            let round = reach.ask(now, [node(1)]);
            reach.handle_answer(now, node(1), round, NO, &mut events);
        }
        assert!(reach.may_own());
    }
}

#[test]
fn an_overloaded_node_that_members_cannot_dial_keeps_its_keys_for_ten_minutes() {
    let mut reach = Reach::new(at(0));
    reach.trust();
    reach.complain(at(0));
    let mut now = at(0);
    while reach.may_own() {
        now = reach.poll_timeout().expect("its ports are tested again");
        assert!(now < at(700), "the overload may never end");
        reach.note_overload(now);
        round(&mut reach, now, OTHERS, Some(NO));
    }
    assert!(now > at(600));
}

#[test]
fn messages_round_trip_and_other_kinds_are_ignored() {
    for message in [
        ReachMessage::Ask { round: 3, calls: ([10, 0, 0, 1], 7_947).into() },
        ReachMessage::Answer { round: 3, ports: [Some(true), None] },
        ReachMessage::DialMe,
    ] {
        let mut bytes = message.encode();
        assert_eq!(ReachMessage::decode(&bytes), Some(Ok(message)));
        assert_eq!(swimring_membership::wire::Message::decode(&bytes), Ok(None), "earlier releases skip it");
        bytes[0] = 1;
        assert_eq!(ReachMessage::decode(&bytes), None);
    }
}

#[test]
fn complaints_cause_at_most_one_round_a_second() {
    let now = Instant::ORIGIN;
    let mut reach = Reach::new(now);
    reach.trust();
    let round = reach.ask(now, [NodeId::MAX]);
    reach.handle_answer(now, NodeId::MAX, round, [Some(true); 2], &mut Vec::new());
    reach.handle_timeout(now, ClusterState { has_others: true, is_owned: true }, &mut Vec::new());
    reach.complain(now);
    assert_eq!(reach.poll_timeout(), Some(now + RETEST_AFTER));
}
