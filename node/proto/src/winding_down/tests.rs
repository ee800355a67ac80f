//! The order and the times of the steps, for one node.

use super::Step::{Depart, EndActors, EndEffects, EndWork, GiveUpKeys, GiveUpVote, Prefill, TakeKeysBack, WarnOfLoss};
use super::*;

const GRACE: Duration = Duration::from_secs(30);
const ONE_STAYS: Others = Others { own_keys: true, has_successor: true, are_busy: false };
const ALL_ARE_BUSY: Others = Others { own_keys: true, has_successor: false, are_busy: true };
const ALL_HAVE_FINISHED: Others = Others { own_keys: true, has_successor: false, are_busy: false };

struct Node {
    wind_down: WindDown,
    found: Situation,
    now: Instant,
}

impl Node {
    fn new(policy: StopPolicy, stage: StopStage) -> Self {
        let now = Instant::ORIGIN;
        Self { wind_down: WindDown::new(now, policy), found: Situation { stage, ..Situation::default() }, now }
    }

    fn leaving() -> Self {
        Self::new(StopPolicy::within(GRACE), StopStage::EndsTasks)
    }

    fn lingering() -> Self {
        let policy =
            StopPolicy { hands_over_early: true, awaits_successor_for: GRACE, ..StopPolicy::after_values(GRACE) };
        Self::new(policy, StopStage::ServesClients)
    }

    /// Its steps in the next milliseconds.
    fn beside(&mut self, others: Others, millis: u64) -> Vec<Step> {
        self.found.others = others;
        let until = self.now + Duration::from_millis(millis);
        let mut steps = Vec::new();
        while self.now < until && steps.last() != Some(&Depart) {
            let step = self.wind_down.next(self.now, &self.found);
            match step {
                Step::Wait => self.now = self.now + Duration::from_millis(10),
                Prefill => self.found.is_prefilled = true,
                GiveUpKeys => self.found.cordon = Some(Cordon { since: self.now, is_hand_over: true }),
                TakeKeysBack => self.found.cordon = None,
                _ => {}
            }
            steps.extend((step != Step::Wait).then_some(step));
        }
        steps
    }
}

#[test]
fn with_a_successor_the_values_move_first_and_the_actors_follow_their_keys() {
    assert_eq!(Node::leaving().beside(ONE_STAYS, 700), [EndWork, Prefill, EndEffects, GiveUpKeys, EndActors, Depart]);
}

#[test]
fn without_a_successor_a_node_keeps_its_keys_until_all_tasks_have_ended_and_no_longer() {
    let mut node = Node::leaving();
    assert_eq!(node.beside(ALL_HAVE_FINISHED, 2_000), [EndWork, EndEffects]);
    node.found.stage = StopStage::Finished;
    assert_eq!(node.beside(ALL_ARE_BUSY, 2_000), [EndActors]);
    assert_eq!(node.beside(ALL_HAVE_FINISHED, 1), [Depart]);
}

#[test]
fn a_node_whose_successors_stop_too_takes_its_keys_back_unless_it_was_cordoned() {
    let mut node = Node::leaving();
    assert!(node.beside(ONE_STAYS, 300).contains(&GiveUpKeys));
    assert_eq!(node.beside(ALL_ARE_BUSY, 2_000), [TakeKeysBack]);
    node.found.cordon = Some(Cordon { since: node.now, is_hand_over: false });
    assert_eq!(node.beside(ALL_ARE_BUSY, 2_000), []);
}

#[test]
fn tasks_that_hang_hold_no_node_beyond_its_grace_period() {
    for others in [ONE_STAYS, ALL_ARE_BUSY] {
        for grace in [Duration::ZERO, Duration::from_millis(200), GRACE] {
            let mut node = Node::new(StopPolicy::within(grace), StopStage::EndsTasks);
            node.found.has_ending_tasks = true;
            assert_eq!(node.beside(others, u32::MAX.into()).last(), Some(&Depart));
            assert!(node.now <= node.wind_down.departure(node.now).last());
        }
    }
}

#[test]
fn the_keys_go_at_once_and_the_vote_follows_the_values() {
    let mut node = Node::lingering();
    node.found.has_leftovers = true;
    assert_eq!(node.beside(ONE_STAYS, 2_000), [Prefill, GiveUpKeys]);
    node.found.has_leftovers = false;
    assert_eq!(node.beside(ONE_STAYS, 2_000), [GiveUpVote]);
    assert_eq!(node.beside(ALL_ARE_BUSY, 2_000), []);
}

#[test]
fn nodes_that_stop_together_serve_their_own_keys_until_a_new_member_takes_them() {
    let mut node = Node::lingering();
    node.found.has_unsaved_values = true;
    assert_eq!(node.beside(ALL_ARE_BUSY, 2_000), []);
    node.found.stage = StopStage::Finished;
    assert_eq!(node.beside(ALL_HAVE_FINISHED, 20_000), [EndWork, EndEffects, EndActors, WarnOfLoss]);
    assert_eq!(node.beside(ONE_STAYS, 2_000), [Prefill, GiveUpKeys, Depart]);
}

#[test]
fn the_only_node_keeps_its_keys() {
    assert_eq!(Node::lingering().beside(Others::default(), 60_000), []);
}
