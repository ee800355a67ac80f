//! The rule by itself, under schedules that are much harsher than whole nodes can be given: cuts in the middle of each step of Paxos,
//! messages that are lost, late or doubled, slow disks, crashes, and views that change at random.

use std::collections::BTreeSet;

use super::*;
use crate::epochs::{List, Readiness};

const STEP: Duration = Duration::from_millis(25);

/// The other members, and this one. All of them own keys.
struct View(BTreeSet<NodeId>, NodeId);

impl Electorate for View {
    fn candidates(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().copied()
    }

    fn is_candidate(&self, node: NodeId) -> bool {
        self.0.contains(&node)
    }

    fn is_leaseholder(&self, _: NodeId) -> bool {
        false
    }

    fn has_weight(&self, _: NodeId) -> bool {
        true
    }

    fn has_earlier_release(&self) -> bool {
        false
    }

    fn allows_epochs(&self) -> bool {
        true
    }

    fn can_keep_epochs(&self) -> bool {
        true
    }

    fn can_prefill_copies(&self) -> bool {
        true
    }

    fn owners(&self) -> impl Iterator<Item = Owner> {
        let nodes = BTreeSet::from_iter(self.candidates().chain([self.1]));
        nodes.into_iter().map(|node| Owner {
            process: process(node),
            directory: 0,
            name: node.to_string(),
            weight: 1,
            zone: None,
        })
    }

    fn owns(&self, node: NodeId) -> bool {
        node == self.1 || self.is_candidate(node)
    }

    fn is_draining(&self, _: NodeId) -> bool {
        false
    }

    fn count_absent_seeds(&self) -> usize {
        0
    }

    fn count_joiners(&self) -> usize {
        0
    }

    fn count_members(&self) -> usize {
        self.0.len() + 1
    }

    fn is_overloaded(&self) -> bool {
        false
    }

    fn is_joined(&self) -> bool {
        true
    }

    fn is_mesh(&self) -> bool {
        true
    }

    fn digest(&self) -> u32 {
        0
    }
}

struct Node {
    rule: Majority,
    view: View,
    disk: Option<Remembered>,
    /// What is on its way to the disk.
    writing: Option<Remembered>,
    write_takes: Duration,
    written_at: Instant,
    /// Only nodes on the same side reach each other.
    side: usize,
}

/// A message between two nodes, given by their numbers.
struct Packet {
    from: usize,
    to: usize,
    message: Message,
}

struct Cluster {
    now: Instant,
    nodes: Vec<Node>,
    in_flight: Vec<Packet>,
    /// Each list that any node has adopted.
    chosen: BTreeMap<Edition, (Vec<Voter>, List)>,
    /// The share of messages that are lost, and of those that are doubled, in millionths.
    fault_rate: u32,
    rng: Rng,
}

fn id(number: usize) -> NodeId {
    NodeId::from_u128(number as u128)
}

fn process(node: NodeId) -> Instance {
    Instance { node, life: node.to_u128() as u64 }
}

fn rule_with_store(number: usize, seed: u64) -> Majority {
    let mut rule = Majority::new(process(id(number)), Rng::new(seed));
    rule.set_store_status(Instant::ORIGIN, StoreStatus { readiness: Readiness::Blank, ..StoreStatus::default() });
    rule
}

impl Cluster {
    fn start(count: usize, seed: u64) -> Self {
        let now = Instant::from_millis(10_000);
        let mut cluster = Self {
            now,
            nodes: Vec::new(),
            in_flight: Vec::new(),
            chosen: BTreeMap::new(),
            fault_rate: 0,
            rng: Rng::new(seed),
        };
        for number in 0..count {
            let mut rule = rule_with_store(number, cluster.rng.next_u64());
            rule.obey(count);
            cluster.nodes.push(Node {
                rule,
                view: View(BTreeSet::new(), id(number)),
                disk: None,
                writing: None,
                write_takes: Duration::ZERO,
                written_at: now,
                side: 0,
            });
        }
        cluster.notice_sides();
        cluster.run(Duration::from_secs(10));
        cluster
    }

    fn restart(&mut self, number: usize) {
        let mut rule = rule_with_store(number, self.rng.next_u64());
        rule.obey(self.nodes.len());
        let node = &mut self.nodes[number];
        rule.remember(self.now, node.disk.clone().expect("it has stored its voters"));
        node.rule = rule;
        node.writing = None;
    }

    /// Lets a node see exactly the members of its side.
    fn notice_side(&mut self, number: usize) {
        let side = self.nodes[number].side;
        let others = (0..self.nodes.len()).filter(|other| *other != number && self.nodes[*other].side == side);
        self.nodes[number].view = View(others.map(id).collect(), id(number));
    }

    fn notice_sides(&mut self) {
        for number in 0..self.nodes.len() {
            self.notice_side(number);
        }
    }

    fn cut(&mut self, sides: &[usize]) {
        for (node, side) in self.nodes.iter_mut().zip(sides) {
            node.side = *side;
        }
        self.notice_sides();
    }

    fn run(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            self.now = self.now + STEP;
            self.deliver();
            for number in 0..self.nodes.len() {
                self.step(number);
            }
        }
    }

    fn deliver(&mut self) {
        let mut messages = std::mem::take(&mut self.in_flight);
        self.rng.shuffle(&mut messages);
        for Packet { from, to, message } in messages {
            if self.rng.chance(self.fault_rate) {
                self.in_flight.push(Packet { from, to, message: message.clone() });
            }
            let arrives = self.nodes[from].side == self.nodes[to].side && !self.rng.chance(self.fault_rate);
            let node = &mut self.nodes[to];
            if arrives && node.view.is_candidate(id(from)) {
                node.rule.handle_message(self.now, &node.view, id(from), message);
            }
        }
    }

    fn step(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if let Some(written) =
            node.writing.take_if(|_| node.written_at <= self.now && !self.rng.chance(self.fault_rate))
        {
            node.disk = Some(written.clone());
            node.rule.handle_stored(written);
        }
        node.rule.handle_timeout(self.now, &node.view);
        if node.writing.is_none() {
            node.writing = node.rule.poll_unstored();
            node.written_at = self.now + node.write_takes;
        }
        while let Some((to, message)) = node.rule.poll_transmit() {
            self.in_flight.push(Packet { from: number, to: to.to_u128() as usize, message });
        }
        if let Some(voters) = &node.rule.state.voters {
            let owners = node.rule.state.lists.as_ref().expect("blank stores begin with epochs").present();
            let choice = (voters.members.clone(), owners);
            assert_eq!(
                *self.chosen.entry(voters.edition).or_insert(choice.clone()),
                choice,
                "two lists have one edition"
            );
        }
    }

    fn reset(&mut self, number: usize) -> bool {
        let node = &mut self.nodes[number];
        node.rule.reset(self.now, &node.view)
    }

    fn with_lease(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|number| self.nodes[*number].rule.has_lease(self.now)).collect()
    }

    fn count_voters(&self, number: usize) -> usize {
        self.nodes[number].rule.count_voters()
    }
}

/// Many quick cuts, so that they meet proposals, and then a lasting one.
fn run_schedule(seed: u64) {
    let mut cluster = Cluster::start(3 + seed as usize % 5, seed);
    let count = cluster.nodes.len();
    cluster.fault_rate = cluster.rng.below(300_000) as u32;
    for _ in 0..3 {
        for _ in 0..40 {
            let number = cluster.rng.index(count);
            match cluster.rng.below(8) {
                0 => cluster.restart(number),
                1 => cluster.nodes[number].view.0.retain(|_| cluster.rng.chance(500_000)),
                2 => cluster.nodes[number].side = cluster.rng.index(3),
                3 | 4 => cluster.nodes[number].side = 0,
                5 => cluster.notice_side(number),
                _ => cluster.notice_sides(),
            }
            let steps = cluster.rng.below(12) as u32;
            cluster.run(STEP * steps);
        }
        let sides: Vec<usize> = (0..count).map(|_| cluster.rng.index(2)).collect();
        cluster.cut(&sides);
        cluster.run(LEASE);
        for _ in 0..8 {
            let serving: BTreeSet<usize> = cluster.with_lease().into_iter().map(|number| sides[number]).collect();
            assert!(serving.len() <= 1, "seed {seed}: both sides have a majority");
            cluster.run(STEP * 16);
        }
    }
    cluster.fault_rate = 0;
    cluster.cut(&vec![0; count]);
    cluster.run(Duration::from_secs(10));
    assert_eq!(cluster.with_lease().len(), count, "seed {seed}");
    assert!((0..count).all(|number| cluster.count_voters(number) == count), "seed {seed}");
}

#[test]
fn at_most_one_side_has_a_majority_and_all_nodes_have_one_after_healing() {
    for seed in 0..60 {
        run_schedule(seed);
    }
}

#[test]
#[ignore = "it takes minutes"]
fn at_most_one_side_has_a_majority_in_five_thousand_schedules() {
    for seed in crate::testing::new_seeds(5_000) {
        run_schedule(seed);
    }
}

/// Five voters, of which the youngest two are gone. Returns the others too, the oldest first.
fn three_left_with_writes_of(seconds: [u64; 3]) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::start(5, 0);
    let voters = Vec::from_iter(cluster.nodes[0].rule.voters().map(|node| node.to_u128() as usize));
    let left = [voters[0], voters[1], voters[2]];
    for (number, seconds) in left.into_iter().zip(seconds) {
        cluster.nodes[number].write_takes = Duration::from_secs(seconds);
        cluster.nodes[number].side = 1;
    }
    cluster.notice_sides();
    (cluster, left)
}

#[test]
fn an_election_takes_two_writes_of_the_slowest_disk_that_it_needs() {
    for seconds in [[0, 0, 2], [6, 0, 0], [0, 30, 0], [10, 10, 10]] {
        let (mut cluster, [leader, ..]) = three_left_with_writes_of(seconds);
        cluster.run(LEASE + 2 * Duration::from_secs(seconds.into_iter().max().unwrap()));
        assert_eq!(cluster.count_voters(leader), 3, "{seconds:?}");
    }
}

#[test]
fn a_duel_of_two_leaders_ends_although_disks_are_slow() {
    let (mut cluster, [leader, rival, _]) = three_left_with_writes_of([0, 0, 5]);
    let before = cluster.chosen.len();
    cluster.nodes[rival].rule.store.silent = Some(id(leader));
    cluster.run(Duration::from_secs(120));
    assert!(cluster.chosen.len() > before);
}

#[test]
fn of_two_equal_sides_exactly_one_goes_on() {
    let mut cluster = Cluster::start(4, 0);
    cluster.cut(&[0, 0, 1, 1]);
    cluster.run(2 * LEASE);
    assert!(matches!(cluster.with_lease()[..], [0, 1] | [2, 3]));
}

#[test]
fn absent_voters_are_dropped_at_once_and_the_third_one_after_minutes() {
    let mut cluster = Cluster::start(5, 0);
    cluster.cut(&[0, 0, 0, 1, 2]);
    cluster.run(LEASE);
    assert_eq!(cluster.count_voters(0), 3);
    cluster.cut(&[0, 0, 3, 1, 2]);
    cluster.run(Duration::from_secs(100));
    assert_eq!(cluster.with_lease(), [0, 1]);
    assert_eq!(cluster.count_voters(0), 3);
    cluster.run(Duration::from_secs(40));
    assert_eq!(cluster.count_voters(0), 2);
}

#[test]
fn a_second_machine_with_the_name_of_a_voter_has_no_vote() {
    let mut cluster = Cluster::start(3, 0);
    cluster.cut(&[0, 0, 1]);
    cluster.nodes[1].disk = Some(Remembered::default());
    cluster.restart(1);
    cluster.run(2 * LEASE);
    assert_eq!(cluster.with_lease(), [0; 0]);
    cluster.cut(&[0, 0, 0]);
    cluster.run(LEASE);
    assert_eq!(cluster.with_lease(), [0, 1, 2]);
}

#[test]
fn an_operator_can_go_on_without_the_majority_and_late_voters_follow() {
    let mut cluster = Cluster::start(5, 0);
    assert!(!cluster.reset(0), "it has a majority");
    cluster.cut(&[0, 0, 1, 2, 3]);
    cluster.run(2 * LEASE);
    assert_eq!(cluster.with_lease(), [0; 0]);
    assert!(cluster.reset(0));
    cluster.run(2 * LEASE);
    assert_eq!(cluster.with_lease(), [0, 1]);
    cluster.cut(&[0; 5]);
    cluster.run(2 * LEASE);
    assert_eq!(cluster.with_lease().len(), 5);
    assert_eq!(cluster.count_voters(4), 5);
}
