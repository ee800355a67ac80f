//! The handover by itself, under schedules that are harsher than whole nodes can be given: each record and each message arrives after
//! any delay, so that views differ in every way.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{
    Config, Instant, Membership, Name, NodeId, OfferId, Phase, Preset, Profile, Record, Rng, Start,
};
use swimring_proto::view::View;
use swimring_ring::Placement;

use super::{Answer, Command, Liveness, Progress, Question, Worker};

const NODES: usize = 4;
const STOP_WITHIN: Duration = Duration::from_secs(10);
pub(super) const ALIVE: Liveness = Liveness { term: Some(0), removals: 0 };

fn work() -> OfferId {
    OfferId::of("orders")
}

/// What is on its way, or has yet to happen.
enum Pending {
    Record { to: usize, record: Record },
    Question { from: usize, to: usize, question: Question },
    Answer { from: usize, to: usize, question: Question, answer: Option<Answer> },
    End { at: usize, shard: u32 },
}

#[derive(Copy, Clone, Debug)]
struct Run {
    at: usize,
    shard: u32,
    shards: u32,
    fence: u64,
}

impl Run {
    fn overlaps(self, other: Self) -> bool {
        self.shard == other.shard || self.shards != other.shards
    }
}

struct Node {
    membership: Membership,
    worker: Option<Worker>,
}

struct Cluster {
    now: Instant,
    rng: Rng,
    nodes: Vec<Node>,
    pending: Vec<Pending>,
    running: Vec<Run>,
    ended: Vec<Run>,
}

/// A ready member that knows no other one.
pub(super) fn member(number: usize, boot: u8, preset: Preset) -> Membership {
    let name = |text: &str| Name::new(text).unwrap();
    let address = ([127, 0, 0, 1], number as u16 + 1).into();
    let profile = Profile::new(name(&format!("n{number}")), address, address);
    let start = Start { cluster: name("test"), profile, boot: boot.into(), process_id: boot.into(), seed: 1 };
    let mut membership = Membership::new(Instant::ORIGIN, Config::preset(preset), start).unwrap();
    membership.set_phase(Instant::ORIGIN, Phase::Ready);
    membership
}

impl Node {
    fn new(number: usize, boot: u8) -> Self {
        Self { membership: member(number, boot, Preset::Lan), worker: None }
    }
}

impl Cluster {
    /// The first node offers the work throughout. The others may know nothing of each other, but all know that one.
    fn new(seed: u64) -> Self {
        let nodes = (0..NODES).map(|number| Node::new(number, 1)).collect();
        let mut cluster = Self {
            now: Instant::ORIGIN,
            rng: Rng::new(seed),
            nodes,
            pending: Vec::new(),
            running: Vec::new(),
            ended: Vec::new(),
        };
        cluster.nodes[0].worker = Some(Worker::new(work(), 6, STOP_WITHIN));
        cluster.settle();
        cluster
    }

    fn pick(&mut self, count: usize) -> usize {
        self.rng.index(count)
    }

    fn number_of(&self, id: NodeId) -> usize {
        self.nodes.iter().position(|node| node.membership.id() == id).unwrap()
    }

    /// Lets a node follow its view, and carries out what it wants.
    fn step(&mut self, at: usize) {
        let now = self.now;
        let Node { membership, worker } = &mut self.nodes[at];
        let Some(worker) = worker else { return };
        let view = View::of(membership, Placement { arcs_log2: 8 }, &Arc::default());
        worker.follow(now, Duration::ZERO, &view, ALIVE);
        let offer = worker.offer();
        let commands: Vec<Command> = std::iter::from_fn(|| worker.poll_command()).collect();
        self.publish(at, |membership| membership.update_offers(now, |offers| offers.work = Vec::from_iter(offer)));
        for command in commands {
            match command {
                Command::Start { shard, shards, fence } => self.start(Run { at, shard, shards, fence }),
                Command::Stop { shard } => self.pending.push(Pending::End { at, shard }),
                // Its end is pending already.
                Command::Abort { .. } => {}
                Command::Ask { peer, question } => {
                    self.pending.push(Pending::Question { from: at, to: self.number_of(peer), question });
                }
            }
        }
    }

    fn publish(&mut self, at: usize, change: impl FnOnce(&mut Membership)) {
        let membership = &mut self.nodes[at].membership;
        let before = membership.record().clone();
        change(membership);
        let record = membership.record();
        if *record != before {
            for to in (0..NODES).filter(|to| *to != at) {
                self.pending.push(Pending::Record { to, record: record.clone() });
            }
        }
    }

    fn start(&mut self, run: Run) {
        let rival = self.running.iter().find(|other| other.overlaps(run));
        assert!(rival.is_none(), "{run:?} starts beside {rival:?}");
        let higher = self.ended.iter().find(|other| other.overlaps(run) && other.fence >= run.fence);
        assert!(higher.is_none(), "{run:?} starts after {higher:?}");
        self.running.push(run);
    }

    fn deliver_any(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let index = self.pick(self.pending.len());
        let now = self.now;
        match self.pending.swap_remove(index) {
            Pending::Record { to, record } => {
                self.nodes[to].membership.merge_record(now, record.id(), record.bytes()).unwrap();
            }
            Pending::Question { from, to, question } => {
                self.step(to);
                let answer = self.nodes[to].worker.as_mut().map(|worker| worker.handle_question(&question));
                self.pending.push(Pending::Answer { from: to, to: from, question, answer });
            }
            Pending::Answer { from, to, question, answer } => {
                self.step(to);
                let peer = self.nodes[from].membership.id();
                self.nodes[to].worker.as_mut().unwrap().handle_answer(now, peer, &question, answer);
                self.step(to);
            }
            Pending::End { at, shard } => {
                self.step(at);
                let index = self.running.iter().position(|run| run.at == at && run.shard == shard).unwrap();
                self.ended.push(self.running.swap_remove(index));
                self.nodes[at].worker.as_mut().unwrap().handle_ended(now, shard, Progress::Unknown);
                self.step(at);
            }
        }
    }

    /// A node offers the work with one of two counts, is cordoned, takes keys again, or changes its weight.
    fn change_any(&mut self) {
        let at = self.pick(NODES);
        let now = self.now;
        if self.nodes[at].worker.is_none() {
            let shards = [6, 6, 4][self.pick(3)];
            self.nodes[at].worker = Some(Worker::new(work(), shards, STOP_WITHIN));
            return;
        }
        match self.pick(3) {
            0 => self.publish(at, |membership| membership.set_phase(now, Phase::Draining)),
            1 => self.publish(at, |membership| membership.set_phase(now, Phase::Ready)),
            _ => {
                let weight = 1 + self.pick(3) as u16;
                self.publish(at, |membership| membership.update_profile(now, |own| own.weight = weight).unwrap());
            }
        }
    }

    /// The first node learns of it at once.
    fn crash_and_restart(&mut self, at: usize) {
        self.running.retain(|run| run.at != at);
        self.nodes[at] = Node::new(at, 2);
        let record = self.nodes[at].membership.record().clone();
        self.nodes[0].membership.merge_record(self.now, record.id(), record.bytes()).unwrap();
    }

    fn settle(&mut self) {
        for _ in 0..20 {
            self.now = self.now + Duration::from_millis(500);
            for at in 0..NODES {
                self.step(at);
            }
            while !self.pending.is_empty() {
                self.deliver_any();
            }
        }
    }
}

fn run_schedule(seed: u64) {
    let mut cluster = Cluster::new(seed);
    for _ in 0..600 {
        match cluster.pick(40) {
            0 => cluster.change_any(),
            1..=4 => cluster.now = cluster.now + Duration::from_secs(1),
            5..=20 => {
                let at = cluster.pick(NODES);
                cluster.step(at);
            }
            _ => cluster.deliver_any(),
        }
    }
    let now = cluster.now;
    cluster.publish(0, |membership| membership.set_phase(now, Phase::Ready));
    cluster.settle();

    let mut by_count: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for run in &cluster.running {
        by_count.entry(run.shards).or_default().insert(run.shard);
    }
    let lowest = cluster.nodes.iter().filter_map(|node| node.worker.as_ref()?.offer()).map(|offer| offer.shards).min();
    let lowest = lowest.unwrap();
    assert_eq!(by_count, BTreeMap::from([(lowest, (0..lowest).collect())]), "seed {seed}");
}

#[test]
fn no_shard_runs_twice_and_fences_rise_however_views_differ() {
    for seed in 0..100 {
        run_schedule(seed);
    }
}

#[test]
fn the_first_two_offers_meet_before_either_takes_a_shard() {
    let mut cluster = Cluster::new(0);
    cluster.running.clear();
    for at in [0, 1] {
        cluster.nodes[at] = Node::new(at, 2);
        cluster.nodes[at].worker = Some(Worker::new(work(), 6, STOP_WITHIN));
    }
    // Their records take a second.
    for at in [0, 1].repeat(5) {
        cluster.step(at);
        cluster.now = cluster.now + Duration::from_millis(100);
    }
    cluster.settle();
    assert_eq!(cluster.running.len(), 6);
}

#[test]
fn only_external_work_waits_for_the_lease_of_a_crashed_peer() {
    for is_external in [false, true] {
        let mut cluster = Cluster::new(0);
        if is_external {
            cluster.nodes[0].worker.as_mut().unwrap().expect_orphans();
        }
        cluster.nodes[1].worker = Some(Worker::new(work(), 6, STOP_WITHIN));
        cluster.settle();
        cluster.crash_and_restart(1);

        cluster.step(0);
        cluster.now = cluster.now + cluster.nodes[0].membership.stall_limit();
        cluster.step(0);
        assert_eq!(cluster.running.len(), if is_external { 3 } else { 6 });
        cluster.settle();
        assert_eq!(cluster.running.len(), 6);
    }
}

#[test]
fn new_external_work_waits_for_the_lease_of_a_crash_that_it_has_not_seen() {
    let mut cluster = Cluster::new(0);
    cluster.running.clear();
    cluster.nodes[0] = Node::new(0, 2);
    let mut worker = Worker::new(work(), 6, STOP_WITHIN);
    worker.expect_orphans();
    cluster.nodes[0].worker = Some(worker);

    cluster.step(0);
    cluster.now = cluster.now + cluster.nodes[0].membership.stall_limit();
    // One step would publish that it takes shards, and the next one would start them.
    cluster.step(0);
    cluster.step(0);
    assert_eq!(cluster.running.len(), 0);
    cluster.settle();
    assert_eq!(cluster.running.len(), 6);
}

#[test]
#[ignore = "it takes a minute"]
fn the_same_holds_in_thousands_of_schedules() {
    // `.ci/long search` builds this with a new one each time.
    let first: u64 = option_env!("FIRST_SEED").map_or(0, |seed| seed.parse().expect("FIRST_SEED is a number"));
    for seed in first..first + 20_000 {
        run_schedule(seed);
    }
}
