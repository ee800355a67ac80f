//! One story for each rule. After each step, the cluster checks that no key has two owners.

use swimring_membership::{Formats, Incarnation};

use self::cluster::Cluster;
use super::message::{Holder, Recognition};
use super::poll::Poll;
use super::*;

mod cluster;

fn at(millis: u64) -> Instant {
    Instant::from_millis(millis)
}

fn named(cluster: &Cluster, numbers: &[usize]) -> Vec<Named> {
    let wish = Wish { boot: 1, lengths: Lengths::quick(3), awaits: None };
    let mut nodes = cluster.ids(numbers);
    nodes.sort();
    nodes.into_iter().map(|node| Named { node, wish }).collect()
}

fn answer(cluster: &Cluster, number: usize, promises: Report) -> Answer {
    let voice = Voice { seat: cluster.nodes[number].majority.seat(), wish: None };
    Answer { echo: at(0), sent: at(0), voice, promises, doubts_ms: 0, unknown: Vec::new() }
}

#[test]
fn the_keys_of_a_silent_member_move_within_a_second_and_its_tasks_after_two() {
    for silent in 0..3 {
        let mut cluster = Cluster::of(3);
        let taker = (silent + 1) % 3;
        cluster.cut_off(&[silent]);
        let for_keys = cluster.run_until(|cluster| cluster.scope(taker, silent) == Some(LeaseScope::Tasks));
        assert!((600..950).contains(&for_keys), "{for_keys}");
        assert!(cluster.serves(taker) && cluster.runs_tasks(silent));
        let for_tasks = for_keys + cluster.run_until(|cluster| cluster.scope(taker, silent).is_none());
        assert!((2_000..2_400).contains(&for_tasks), "{for_tasks}");
        assert!(!cluster.runs_tasks(silent));
        assert!(cluster.nodes[taker].support.fallback_left(cluster.now).is_zero(), "the poller is replaced in time");
    }
}

#[test]
fn a_removal_alone_ends_no_lease() {
    let mut cluster = Cluster::of(3);
    cluster.cuts = vec![(0, 2)];
    cluster.remove(0, 2);
    cluster.run(5_000);
    assert_eq!(cluster.scope(0, 2), Some(LeaseScope::KeysAndTasks), "the third node supports it");
    assert!((0..3).all(|number| cluster.serves(number)));
}

#[test]
fn a_member_that_reaches_no_quorum_gets_its_lease_from_one_that_does() {
    for bridged in 0..5 {
        let mut cluster = Cluster::of(5);
        cluster.cut_off(&[bridged]);
        cluster.cuts.pop();
        cluster.run(5_000);
        assert!((0..5).all(|number| cluster.serves(number) && !cluster.has_removed(number, bridged)));
    }
}

#[test]
fn a_failure_of_all_links_removes_no_member() {
    let mut cluster = Cluster::of(3);
    cluster.cuts = vec![(0, 1), (0, 2), (1, 2)];
    cluster.run(1_000);
    cluster.cut_off(&[2]);
    cluster.run(300);
    assert!(!cluster.has_removed(0, 2) && !cluster.has_removed(1, 2));
    cluster.cuts.clear();
    cluster.run(200);
    assert!((0..3).all(|number| cluster.serves(number) && cluster.runs_tasks(number)));
}

#[test]
fn after_a_hiccup_no_verdict_removes_a_member_for_ten_minutes() {
    let mut cluster = Cluster::of(3);
    let is_removed_in_cut = |cluster: &mut Cluster| {
        cluster.cut_off(&[2]);
        cluster.run(1_500);
        let is_removed = cluster.has_removed(0, 2);
        cluster.cuts.clear();
        cluster.announce(2, &[0, 1]);
        cluster.run(5_000);
        is_removed
    };
    assert!(is_removed_in_cut(&mut cluster));
    assert!(!is_removed_in_cut(&mut cluster));
    cluster.run(600_000);
    assert!(is_removed_in_cut(&mut cluster));
}

#[test]
fn a_member_that_answers_old_polls_after_a_pause_is_not_removed_again() {
    let mut cluster = Cluster::of(3);
    cluster.cut_off(&[2]);
    cluster.unconfirmed = vec![2];
    cluster.run(4_500);
    assert!(cluster.has_removed(0, 2) && cluster.has_removed(1, 2));

    let of_old_poll = named(&cluster, &[0, 1, 2]);
    cluster.nodes[2].support.promises.give(cluster.now, &of_old_poll);
    cluster.announce(2, &[0, 1]);
    // For a moment, each quorum has its answer.
    cluster.cuts = vec![(0, 1)];
    cluster.run(150);
    cluster.cuts.clear();
    cluster.run(1_500);
    assert!(!cluster.has_removed(0, 2) && !cluster.has_removed(1, 2));
}

#[test]
fn a_member_that_returns_waits_for_the_lease_of_one_that_has_not_heard_of_it() {
    let mut cluster = Cluster::of(3);
    cluster.cut_off(&[0]);
    cluster.run(3_000);
    cluster.cut_off(&[1]);
    cluster.announce(0, &[2]);
    let waited = cluster.run_until(|cluster| cluster.serves(0));
    assert!((500..1_200).contains(&waited), "{waited}");
}

#[test]
fn a_member_that_returns_serves_at_once_if_all_have_heard_of_it() {
    let mut cluster = Cluster::of(3);
    cluster.cut_off(&[0]);
    cluster.run(3_000);
    cluster.cuts.clear();
    cluster.announce(0, &[1, 2]);
    assert!(cluster.run_until(|cluster| cluster.serves(0)) < 300);
}

#[test]
fn a_node_serves_no_keys_while_a_holder_is_missing_from_its_view() {
    let mut cluster = Cluster::of(3);
    cluster.cut_off(&[0]);
    cluster.run(3_000);
    cluster.cuts = vec![(0, 1)];
    cluster.announce(0, &[2]);
    cluster.run(2_000);
    assert!(cluster.serves(0) && !cluster.serves(1));
    assert!(cluster.runs_tasks(1), "its term continues");
    cluster.announce(0, &[1]);
    assert!(cluster.run_until(|cluster| cluster.serves(1)) < 20);
}

#[test]
fn a_node_begins_no_term_for_tasks_while_a_holder_is_missing_from_its_view() {
    let mut cluster = Cluster::of(3);
    cluster.cut_off(&[0]);
    cluster.run(3_000);
    cluster.cut_off(&[1]);
    cluster.announce(0, &[2]);
    cluster.run(3_000);
    cluster.cuts = vec![(0, 1)];
    cluster.announce(1, &[2]);
    cluster.run(2_000);
    assert!(cluster.runs_tasks(0) && !cluster.runs_tasks(1));
}

#[test]
fn a_verdict_from_before_a_removal_frees_no_tasks() {
    let mut cluster = Cluster::of(3);
    cluster.cut_off(&[2]);
    cluster.run(3_000);
    cluster.announce(2, &[0]);
    cluster.cuts = vec![(0, 1), (0, 2), (1, 2)];
    cluster.run(10);
    cluster.remove(0, 2);
    assert_eq!(cluster.scope(0, 2), Some(LeaseScope::Tasks));
}

/// Only the second node supports the third one, and the first one has removed that.
fn with_one_supporter(count: u16) -> Cluster {
    let mut cluster = Cluster::of(count);
    cluster.cuts = (0..count.into()).filter(|other| *other != 1).map(|other| (other, 2)).collect();
    cluster.remove(0, 2);
    cluster.run(3_000);
    cluster
}

#[test]
fn a_restarted_voter_counts_as_having_supported_all_voters() {
    let mut cluster = with_one_supporter(3);
    cluster.cut_off(&[2]);
    cluster.restart(1);
    let waited = cluster.run_until(|cluster| cluster.scope(0, 2).is_none());
    assert!((4_400..4_600).contains(&waited), "{waited}");
}

#[test]
fn a_restarted_voter_delays_no_failover_if_the_others_are_a_quorum() {
    let mut cluster = Cluster::of(5);
    cluster.restart(1);
    cluster.run(1_000);
    cluster.cut_off(&[4]);
    assert!(cluster.run_until(|cluster| cluster.scope(0, 4) == Some(LeaseScope::Tasks)) < 950);
}

#[test]
fn new_voters_keep_the_promises_of_the_old_ones() {
    let mut cluster = with_one_supporter(3);
    cluster.cut_off(&[0]);
    cluster.run(200);
    let bequest = cluster.nodes[1].support.bequest(cluster.now, std::iter::empty());
    cluster.nodes[0].support.inherit(cluster.now, &bequest);
    cluster.choose(0, 1, &[0]);
    cluster.cuts.push((1, 2));
    cluster.run_until(|cluster| cluster.scope(0, 2).is_none());
    assert!(!cluster.runs_tasks(2));
}

#[test]
fn a_poll_needs_a_quorum_of_each_list_that_may_have_been_chosen() {
    let mut cluster = Cluster::of(3);
    let is_quorum = |cluster: &Cluster| {
        let seats = [0, 1].map(|number| (cluster.id(number), cluster.nodes[number].majority.seat()));
        cluster.nodes[0].majority.is_quorum_of(seats.iter().map(|(node, seat)| (*node, seat)))
    };
    cluster.choose(1, 1, &[0, 1, 2]);
    assert!(is_quorum(&cluster), "the later edition has the same voters");
    let third = cluster.ids(&[2]);
    cluster.nodes[1].majority.pretend_accepted(&third);
    assert!(!is_quorum(&cluster));
    cluster.choose(1, 2, &[2]);
    assert!(!is_quorum(&cluster));
}

#[test]
fn only_a_quorum_grants_and_only_to_the_named() {
    let cluster = Cluster::of(3);
    let mut poll = Poll::new(at(0), named(&cluster, &[0, 1]), true);
    let mut granted_after = |number| {
        let answer = answer(&cluster, number, Report::default());
        let grants = poll.handle_answer(at(1), cluster.id(number), answer, &cluster.nodes[0].majority);
        Vec::from_iter(grants.into_iter().map(|(node, _)| node))
    };
    assert_eq!(granted_after(0), []);
    assert_eq!(granted_after(2), cluster.ids(&[0]));
    assert_eq!(granted_after(1), cluster.ids(&[1]));
}

#[test]
fn a_verdict_is_about_the_beginning_of_its_poll() {
    let cluster = Cluster::of(3);
    let mut promises = Promises::default();
    promises.give(at(0), &named(&cluster, &[2]));
    let holders_at = |began| {
        let mut poll = Poll::new(at(began), named(&cluster, &[0, 1]), true);
        let mut grants = Vec::new();
        for number in [0, 1] {
            let answer = answer(&cluster, number, promises.report(at(3_000), |_, _| true));
            grants = poll.handle_answer(at(3_000), cluster.id(number), answer, &cluster.nodes[0].majority);
        }
        grants.remove(0).1.holders
    };
    assert_eq!(holders_at(2_100), [Holder { node: cluster.id(2), boot: 1, has_keys: false }]);
    assert_eq!(holders_at(2_400), []);
}

#[test]
fn a_promise_outlasts_its_lease_on_a_clock_that_is_a_tenth_slower() {
    let cluster = Cluster::of(3);
    let mut promises = Promises::default();
    promises.give(at(0), &named(&cluster, &[2]));
    let promise = promises.get(cluster.id(2)).unwrap();
    assert_eq!([promise.keys_until, promise.tasks_until], [at(770), at(2_200)]);
    assert_eq!(Lengths::quick(50).keys(), leases::KEYS);
}

#[test]
fn timers_end_the_leases_while_a_member_runs_an_earlier_release() {
    let mut cluster = with_timers();
    assert_eq!(cluster.nodes[0].support.for_keys(), Permission::UNLIMITED);
    assert!(!cluster.nodes[0].membership.trusts_voters());

    let earlier = cluster.id(2);
    cluster.nodes.pop();
    for node in &mut cluster.nodes {
        node.membership.remove_unsupported(cluster.now, earlier, 1);
    }
    let waited = cluster.run_until(|cluster| cluster.nodes[0].membership.trusts_voters());
    assert!(waited > 4_400, "its lease may have been passed on: {waited}");
    assert!(cluster.serves(0) && cluster.nodes[0].support.for_keys() != Permission::UNLIMITED);
}

fn with_timers() -> Cluster {
    Cluster::of_releases(&[Formats::OWN, Formats::OWN, Formats::OF_0_1_6])
}

#[test]
fn with_timers_a_node_that_takes_keys_waits_until_each_owner_has_heard_of_that() {
    let mut cluster = with_timers();
    cluster.retake_keys(0);
    cluster.answer(0, 1, true);
    cluster.answer(0, 2, false);
    cluster.run(300);
    assert!(!cluster.serves(0));
    cluster.answer(0, 2, false);
    assert!(cluster.serves(0), "gossip has had its time");
}

#[test]
fn with_timers_a_node_that_takes_keys_waits_for_the_lease_of_a_silent_owner() {
    let mut cluster = Cluster::of_releases(&[Formats::OWN, Formats::OF_0_1_6, Formats::OWN]);
    cluster.retake_keys(0);
    cluster.answer(0, 1, true);
    cluster.run(1_000);
    cluster.remove(0, 2);
    assert_eq!(cluster.scope(0, 2), Some(LeaseScope::KeysAndTasks));
    cluster.nodes.pop();
    assert_eq!(cluster.run_until(|cluster| cluster.serves(0)), 4_400);
}

/// Nodes of all later releases have to read these.
#[test]
fn the_bytes_of_the_messages_stay_the_same() {
    let node = NodeId::from_u128(3);
    let incarnation = Incarnation::new(4, 5);
    let lengths = Lengths::quick(3);
    let wish = Wish { boot: 4, lengths, awaits: Some(incarnation) };
    let named = vec![Named { node, wish }];
    let mut majority = Majority::new(swimring_membership::Instance { node, life: 1 }, Rng::new(1));
    majority.pretend_chosen(2, &[node]);
    let voice = Voice { seat: majority.seat(), wish: None };
    let mut promises = Promises::default();
    promises.give(at(0), &named);
    let [echo, sent] = [8, 9].map(Instant::from_nanos);
    let promises = promises.report(at(800), |_, _| true);
    let answer = Answer { echo, sent, voice: voice.clone(), promises, doubts_ms: 6, unknown: vec![node] };
    let holders = vec![Holder { node, boot: 4, has_keys: true }];
    let grant = Grant { echo, age_ms: 6, lengths, holders, recognition: Some(Recognition { incarnation, wait_ms: 7 }) };
    for (message, body) in [
        (Message::Poll { sent, named }, &[0, 9, 1, 3, 4, 7, 20, 1, 4, 5][..]),
        (Message::Answer(answer), &[1, 8, 9, 3, 1, 1, 2, 3, 0, 0, 1, 3, 4, 59, 251, 240, 10, 6, 1, 3]),
        (Message::Grant(grant), &[2, 8, 6, 7, 20, 1, 3, 4, 1, 1, 4, 5, 7]),
        (Message::Request(voice), &[3, 3, 1, 1, 2, 3, 0, 0]),
    ] {
        assert_eq!(message.encode(), [&[70, 1, body.len() as u8, 0], body].concat());
        assert_eq!(Message::decode(&message.encode()), Some(Ok(message)));
    }
}
