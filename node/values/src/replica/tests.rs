//! Random trouble for a few stores: nodes join, leave, crash, stall, lose their connections, and disbelieve each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use State::*;
use swimring_membership::{Instance, NodeId, Rng};
use swimring_ring::{Placement, Ring, RingMember};

use super::compat::StoreView;
use super::stored::cells::{Cells, Layout};
use super::stored::entries::{KeyValue, StoreLimits};
use super::stored::view::ClusterView;
use super::*;

mod cases;
mod deaths;
mod edits;
mod many_peers;
mod siblings;

const NODES: usize = 6;
const PLACEMENT: Placement = Placement { arcs_log2: 8 };
const KEYS: [&[u8]; 4] = [b"a", b"b", b"c", b"d"];

fn id(node: usize) -> NodeId {
    NodeId::from_u128(node as u128 + 1)
}

fn key_hash(key: usize) -> KeyHash {
    KeyHash((key as u64) << 62 | 12_345)
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum State {
    Unknown,
    Joining,
    Ready,
    Draining,
    Down,
    Left,
}

/// What a node believes of another.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Record {
    incarnation: u32,
    state: State,
    life: u64,
}
type Members = [Record; NODES];
/// Most messages at one moment.
const MESSAGES_MAX: usize = 50_000;
const NOBODY: Members = [Record { incarnation: 0, state: Unknown, life: 0 }; NODES];

impl Record {
    fn next(self, state: State) -> Self {
        Self { incarnation: self.incarnation + 1, state, ..self }
    }

    fn is_present(self) -> bool {
        matches!(self.state, Joining | Ready | Draining)
    }
}

struct Node {
    store: Option<Replica<u64>>,
    is_paused: bool,
    phase: State,
    members: Members,
    life: u64,
}

enum Message {
    Request(u64, Vec<u8>),
    Response(u64, Option<Vec<u8>>),
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Trouble {
    Orderly,
    Crashes,
    Mistakes,
    Partitions,
}

/// A write without an answer.
struct Write {
    key: usize,
    version: u64,
    node: usize,
    life: u64,
}

struct Cluster {
    nodes: Vec<Node>,
    mail: Vec<(usize, usize, u64, Message)>,
    now: Instant,
    copies: u8,
    trouble: Trouble,
    /// The nodes on one side of a partition.
    side: [bool; NODES],
    rings: BTreeMap<Vec<usize>, Arc<Ring>>,
    writes: BTreeMap<u64, Write>,
    tokens: u64,
    /// The highest version of each key that was acknowledged.
    acknowledged: [u64; KEYS.len()],
    budget: u8,
    lives: u64,
    /// Whether nodes that are down do not come back any more.
    is_over: bool,
    /// Whether views do not list members that are down any more.
    forgets_the_dead: bool,
    /// Whether stores use manifests, and values are long enough for them.
    has_transfers: bool,
    shares_room: bool,
    log: Vec<String>,
    faults: Vec<String>,
}

impl Cluster {
    fn new(members: usize, copies: u8, trouble: Trouble) -> Self {
        let node = || Node { store: None, is_paused: false, phase: Joining, members: NOBODY, life: 0 };
        let mut cluster = Self {
            nodes: std::iter::repeat_with(node).take(NODES).collect(),
            mail: Vec::new(),
            now: Instant::from_millis(1_000),
            copies,
            trouble,
            side: [false; NODES],
            rings: BTreeMap::new(),
            writes: BTreeMap::new(),
            tokens: 0,
            acknowledged: [0; KEYS.len()],
            budget: copies.min(members as u8 - 1),
            lives: 0,
            is_over: false,
            forgets_the_dead: false,
            has_transfers: false,
            shares_room: false,
            log: Vec::new(),
            faults: Vec::new(),
        };
        for index in 0..members {
            cluster.start(index);
            if index > 0 {
                cluster.meet(0, index);
            }
            cluster.become_(index, Ready);
            cluster.settle(false);
        }
        cluster
    }

    fn start(&mut self, index: usize) {
        self.lives += 1 << 32;
        let layout = Layout::new(2, PLACEMENT.arcs_log2);
        let limits = StoreLimits { entries_max: 10_000, bytes_max: 10_000_000 };
        let message_bytes_max = 16 << 20;
        let allocate = KeyValue::new;
        let process_id = self.lives;
        let config = StoreConfig { me: id(index), process_id, layout, limits, message_bytes_max, seed: 1, allocate };
        let before = self.nodes[index].members[index];
        let mut members = NOBODY;
        members[index] = Record { life: self.lives, ..before.next(Joining) };
        let store = Some(Replica::new(config));
        self.nodes[index] = Node { store, is_paused: false, phase: Joining, members, life: self.lives };
        self.observe(index, false);
    }

    /// Two nodes tell each other what they know.
    fn meet(&mut self, one: usize, other: usize) {
        for (to, from) in [(one, other), (other, one)] {
            let members = self.nodes[from].members;
            self.learn(to, &members);
        }
    }

    fn ring(&mut self, members: &Members) -> Arc<Ring> {
        let owners: Vec<usize> = (0..NODES).filter(|node| members[*node].state == Ready).collect();
        let member = |node: &usize| RingMember { id: id(*node), weight: 1, zone: None };
        let build = || Arc::new(Ring::build(PLACEMENT, owners.iter().map(member)));
        Arc::clone(self.rings.entry(owners.clone()).or_insert_with(build))
    }

    fn observe(&mut self, index: usize, retaken: bool) {
        let members = self.nodes[index].members;
        let ring = self.ring(&members);
        let others = (0..NODES).filter(|other| *other != index && members[*other].is_present());
        let others = others
            .map(|other| (Instance { node: id(other), life: members[other].life }, members[other].state == Joining));
        let owned = Arc::new(Cells::owned(Layout::new(2, PLACEMENT.arcs_log2), &ring, id(index)));
        let down = (0..NODES).filter(|other| members[*other].state == Down && !self.forgets_the_dead);
        let down = down.map(|other| Instance { node: id(other), life: members[other].life }).collect();
        let mut view = ClusterView::from(StoreView { ring, owned, others: others.collect(), down, retaken });
        for other in view.others.values_mut() {
            other.has_transfers = self.has_transfers;
            other.shares_room = self.shares_room;
        }
        if let Some(store) = &mut self.nodes[index].store {
            store.follow(self.now, view);
        }
        self.pump(index);
    }

    fn learn(&mut self, index: usize, news: &Members) {
        let node = &mut self.nodes[index];
        let before = node.members;
        for (held, new) in node.members.iter_mut().zip(news) {
            *held = (*held).max(*new);
        }
        let own = &mut node.members[index];
        // It does not hear of it if it has just renewed its record, and the others learn that from another node.
        let retaken = matches!(own.state, Down | Left);
        if retaken || own.life != node.life {
            *own = Record { life: node.life, ..own.next(node.phase) };
        }
        if node.members != before {
            if retaken {
                self.log.push(format!("n{index} hears that it was given up"));
            }
            self.observe(index, retaken);
        }
    }

    /// A node says something new of itself.
    fn become_(&mut self, index: usize, phase: State) {
        let node = &mut self.nodes[index];
        node.phase = phase;
        node.members[index] = node.members[index].next(phase);
        self.log.push(format!("n{index} is {phase:?}"));
        if phase == Draining {
            // Only these can take its copies.
            let is_near = |node: &usize| self.side[*node] == self.side[index] && self.is_active(*node);
            let ready = (0..NODES).filter(|node| self.nodes[*node].phase == Ready && is_near(node)).count();
            self.budget = self.budget.min(ready.saturating_sub(1) as u8);
        }
        self.observe(index, false);
    }

    fn is_active(&self, index: usize) -> bool {
        self.nodes[index].store.is_some() && !self.nodes[index].is_paused
    }

    fn can_talk(&self, one: usize, other: usize) -> bool {
        self.is_active(one) && self.is_active(other) && self.side[one] == self.side[other]
    }

    /// Sends what a store has to say, and notes which callers have their answers.
    fn pump(&mut self, index: usize) {
        let now = self.now;
        while let Some(store) = &mut self.nodes[index].store {
            if let Some(token) = store.poll_released() {
                if let Some(write) = self.writes.remove(&token) {
                    let known = &mut self.acknowledged[write.key];
                    *known = write.version.max(*known);
                    self.limit_failures(index);
                    self.log.push(format!("write {} of key {} is acknowledged", write.version, write.key));
                }
            } else if let Some(request) = store.poll_request(now) {
                let to = (0..NODES).find(|to| id(*to) == request.to.node).unwrap();
                self.mail.push((index, to, request.to.life, Message::Request(request.id, request.body)));
            } else {
                return;
            }
        }
    }

    fn deliver(&mut self, at: usize) {
        let (from, to, life, message) = self.mail.remove(at);
        let arrives = self.can_talk(from, to) && self.nodes[to].life == life;
        let now = self.now;
        let sender = Instance { node: id(from), life: self.nodes[from].life };
        match message {
            Message::Request(id, body) => {
                if arrives && !self.nodes[to].members[from].is_present() {
                    // Gossip between two nodes is as fast as calls.
                    self.meet(to, from);
                }
                let store = self.nodes[to].store.as_mut().filter(|_| arrives);
                let answer = store.map(|store| store.handle_request(now, sender, &body));
                self.mail.push((to, from, sender.life, Message::Response(id, answer)));
                self.pump(to);
            }
            Message::Response(id, body) if self.nodes[to].life == life => {
                let answer =
                    body.as_ref().filter(|_| arrives).map_or(RequestOutcome::Failed, |body| RequestOutcome::Body(body));
                if let Some(store) = &mut self.nodes[to].store {
                    store.handle_answer(now, id, answer);
                }
                self.pump(to);
            }
            Message::Response(..) => {}
        }
    }

    fn tick(&mut self, index: usize) {
        if self.is_active(index) {
            let now = self.now;
            if let Some(store) = &mut self.nodes[index].store {
                while store.handle_timeout(now) {}
            }
            self.pump(index);
            let store = self.nodes[index].store.as_ref().expect("it is active");
            let is_empty = store.entries().is_empty() && store.entries().deleted() == 0;
            let members = self.nodes[index].members;
            // One that is down may come back, until the time for leaving is over.
            let awaited = |other: usize| {
                matches!(members[other].state, Joining | Ready) || members[other].state == Down && !self.is_over
            };
            let knows_others = (0..NODES).any(|other| other != index && awaited(other));
            if self.nodes[index].phase == Draining && (is_empty || !knows_others) {
                self.become_(index, Left);
                let members = self.nodes[index].members;
                self.nodes[index].store = None;
                if !is_empty {
                    // The last one takes its data along.
                    self.acknowledged = Default::default();
                }
                for other in (0..NODES).filter(|other| self.is_active(*other)).collect::<Vec<_>>() {
                    if self.side[other] == self.side[index] {
                        self.learn(other, &members);
                        self.limit_failures(other);
                    }
                }
            }
        }
    }

    fn write(&mut self, index: usize, key: usize, deletes: bool) {
        // No two nodes write in the same nanosecond.
        let now = self.now + Duration::from_nanos(index as u64);
        let copies = self.copies;
        let is_paused = self.nodes[index].is_paused;
        if is_paused {
            return;
        }
        let Some(store) = &mut self.nodes[index].store else { return };
        if store.access(key_hash(key)) != Access::Served {
            return;
        }
        let before = store.entries().find(key_hash(key), KEYS[key]).map_or(0, Entry::version);
        let options = WriteOptions { expires: None, copies, awaits_copies: true };
        let version = if deletes {
            if !store.delete(now, key_hash(key), KEYS[key], options) {
                return;
            }
            store.entries().find(key_hash(key), KEYS[key]).unwrap().version()
        } else {
            let value: &[u8] = if self.has_transfers { &[0; 600] } else { b"value" };
            store.put(now, key_hash(key), KeyValue::new(KEYS[key], value), options).unwrap()
        };
        self.tokens += 1;
        let token = self.tokens;
        let is_held = store.await_copies(KEYS[key], || token);
        let life = self.nodes[index].life;
        self.log.push(format!("n{index} {} key {key}: version {version}", if deletes { "deletes" } else { "writes" }));
        if before < self.acknowledged[key] && self.trouble < Trouble::Mistakes {
            self.faults.push(format!("n{index} writes key {key} without version {}", self.acknowledged[key]));
        }
        if is_held {
            self.writes.insert(token, Write { key, version, node: index, life });
        } else {
            self.acknowledged[key] = version.max(self.acknowledged[key]);
            self.limit_failures(index);
        }
        self.pump(index);
    }

    /// There are no more copies than other nodes that can hold them.
    fn limit_failures(&mut self, index: usize) {
        let members = &self.nodes[index].members;
        let others =
            (0..NODES).filter(|other| *other != index && matches!(members[*other].state, Joining | Ready)).count();
        self.budget = self.budget.min(others as u8);
    }

    /// Whether as many nodes may fail as there are copies: everything that was acknowledged is at enough nodes, and each node
    /// knows who is there.
    fn is_repaired(&self) -> bool {
        let active: Vec<usize> = (0..NODES).filter(|node| self.nodes[*node].store.is_some()).collect();
        let agree = active.iter().all(|node| {
            let members = &self.nodes[*node].members;
            (0..NODES).all(|other| members[other].is_present() == active.contains(&other))
                && members == &self.nodes[active[0]].members
        });
        let has = |node: usize, key: usize| {
            let store = self.nodes[node].store.as_ref().expect("it is active");
            store.entries().find(key_hash(key), KEYS[key]).map_or(0, Entry::version) >= self.acknowledged[key]
        };
        let copies = |key: usize| active.iter().filter(|node| has(**node, key)).count();
        agree
            && active.iter().all(|node| !self.nodes[*node].is_paused)
            && (0..KEYS.len()).all(|key| copies(key) > usize::from(self.copies).min(active.len() - 1))
    }

    /// Ends all trouble, lets all nodes hear of each other, and all requests arrive.
    fn settle(&mut self, is_last: bool) {
        self.side = [false; NODES];
        if !(0..NODES).any(|node| self.is_active(node)) {
            for node in &mut self.nodes {
                node.is_paused = false;
            }
        }
        for round in 0..60 {
            self.is_over = is_last && round > 10;
            self.now = self.now + Duration::from_millis(if is_last { 1_500 } else { 60 });
            for (one, other) in (0..NODES * NODES).map(|pair| (pair / NODES, pair % NODES)) {
                if is_last && self.is_active(other) && self.nodes[one].is_paused {
                    self.resume(one, other);
                }
                if self.nodes[other].store.is_none()
                    && self.nodes[one].members[other].is_present()
                    && self.is_active(one)
                {
                    self.give_up(one, other);
                }
                if self.can_talk(one, other) && one != other {
                    let members = self.nodes[other].members;
                    self.learn(one, &members);
                }
            }
            for index in 0..NODES {
                if self.is_active(index) && self.nodes[index].phase == Joining {
                    self.become_(index, Ready);
                }
                self.tick(index);
            }
            self.deliver_all();
        }
    }

    /// Delivers all messages, and what they cause.
    fn deliver_all(&mut self) {
        for _ in 0..MESSAGES_MAX {
            if self.mail.is_empty() {
                return;
            }
            self.deliver(0);
        }
        self.mail.clear();
        self.faults.push("the stores talk without an end".into());
    }

    /// Lets time pass, and delivers the messages that can arrive.
    fn exchange(&mut self) {
        for _ in 0..60 {
            self.now = self.now + Duration::from_millis(60);
            for index in 0..NODES {
                self.tick(index);
            }
            self.deliver_all();
        }
    }

    fn resume(&mut self, index: usize, asked: usize) {
        self.nodes[index].is_paused = false;
        self.log.push(format!("n{index} continues, and asks n{asked} first"));
        self.meet(asked, index);
        self.observe(index, true);
    }

    fn give_up(&mut self, index: usize, other: usize) {
        let mut news = NOBODY;
        let held = self.nodes[index].members[other];
        news[other] = Record { state: Down, ..held };
        self.log.push(format!("n{index} gives n{other} up"));
        self.learn(index, &news);
        self.limit_failures(index);
    }

    fn check(&mut self) {
        for (key, acknowledged) in self.acknowledged.into_iter().enumerate() {
            let serves =
                |node: &Node| node.store.as_ref().is_some_and(|store| store.access(key_hash(key)) == Access::Served);
            let serving: Vec<usize> = (0..NODES).filter(|node| serves(&self.nodes[*node])).collect();
            if serving.len() != usize::from(self.nodes.iter().any(|node| node.store.is_some())) {
                self.faults.push(format!("{serving:?} serve key {key}"));
                continue;
            }
            let Some(owner) = serving.first() else { continue };
            let version_at = |node: usize| {
                let entry = self.nodes[node].store.as_ref()?.entries().find(key_hash(key), KEYS[key])?;
                Some((entry.version(), entry.is_deleted()))
            };
            let held = version_at(*owner);
            if held.map_or(0, |(version, _)| version) < acknowledged {
                self.faults.push(format!("n{owner} has {held:?} of key {key}, and {acknowledged} was acknowledged"));
            }
            let others = (0..NODES).filter(|node| node != owner && self.nodes[*node].store.is_some());
            let others: Vec<_> = others.clone().filter(|node| version_at(*node).is_some()).collect();
            let present = self.nodes.iter().filter(|node| node.store.is_some()).count();
            let wanted = if held.is_some() { usize::from(self.copies).min(present - 1) } else { 0 };
            if others.len() != wanted || others.iter().any(|node| version_at(*node) != held) {
                let all: Vec<_> = (0..NODES).map(version_at).collect();
                self.faults.push(format!("there are {} copies of key {key}, not {wanted}: {all:?}", others.len()));
            }
        }
        let waiting = self.writes.values().filter(|write| self.nodes[write.node].life == write.life);
        let waiting = waiting.filter(|write| self.nodes[write.node].store.is_some()).count();
        if waiting > 0 {
            self.faults.push(format!("{waiting} callers have no answer"));
        }
    }

    fn step(&mut self, random: &mut Rng, calm: u64) {
        self.now = self.now + Duration::from_millis(random.below(12));
        let one = random.index(NODES);
        let other = random.index(NODES);
        let active = (0..NODES).filter(|node| self.is_active(*node)).count();
        let rare = random.below(calm) == 0;
        let loses = random.below(8) == 0;
        match random.below(if rare { 6 } else { 30 }) {
            0 if rare && self.nodes[one].store.is_none() && self.is_active(other) => {
                self.log.push(format!("n{one} joins through n{other}"));
                self.start(one);
                self.meet(other, one);
            }
            1 if rare && self.is_active(one) && self.nodes[one].phase == Ready && active > 1 => {
                self.become_(one, Draining)
            }
            2 | 3 if rare && self.is_active(one) && active > 1 && self.trouble != Trouble::Orderly => {
                if self.is_repaired() {
                    // Those that leave give their copies up.
                    let stays = |node: &usize| self.is_active(*node) && self.nodes[*node].phase != Draining;
                    self.budget = self.copies.min((0..NODES).filter(stays).count().saturating_sub(1) as u8);
                }
                // If one side of a partition ends, so does what only that side has.
                if self.budget == 0 || self.side.contains(&true) {
                    return;
                }
                self.budget -= 1;
                if self.trouble == Trouble::Mistakes && other != one && self.is_active(other) {
                    return self.give_up(other, one);
                }
                if random.below(2) == 0 {
                    self.nodes[one].store = None;
                    self.log.push(format!("n{one} crashes"));
                } else {
                    self.nodes[one].is_paused = true;
                    self.log.push(format!("n{one} is paused"));
                }
            }
            4 if rare && self.nodes[one].is_paused && self.is_active(other) && self.side[one] == self.side[other] => {
                self.resume(one, other);
            }
            5 if rare && self.trouble == Trouble::Partitions => {
                let cut = random.below(1 << NODES);
                let is_cut = self.side.contains(&true);
                self.side = std::array::from_fn(|node| !is_cut && cut >> node & 1 == 1);
                self.log.push(format!("one side: {:?}", self.side));
            }
            _ if rare => {}
            // A joining node takes keys once all present members that it knows have its record.
            0..3 if self.is_active(one) && self.nodes[one].phase == Joining => {
                let members = self.nodes[one].members;
                let knows = |node: usize| self.nodes[node].members[one].life == members[one].life;
                if (0..NODES).all(|node| !members[node].is_present() || knows(node)) {
                    self.become_(one, Ready);
                }
            }
            3 if self.is_active(one) && random.below(4) == 0 => self.become_(one, self.nodes[one].phase),
            3..5 if self.is_active(one)
                && self.nodes[one].members[other].is_present()
                && !self.can_talk(one, other) =>
            {
                self.give_up(one, other);
            }
            5..11 if one != other && self.can_talk(one, other) => {
                let members = self.nodes[other].members;
                self.learn(one, &members);
            }
            11..15 => self.write(one, random.index(KEYS.len()), random.below(4) == 0),
            15..19 => self.tick(one),
            _ => {
                self.deliver_next(one, other, loses);
            }
        }
    }

    /// Delivers the next message from `one` to `other`, or the first one that can arrive.
    fn deliver_next(&mut self, one: usize, other: usize, loses: bool) {
        // Where the network is cut, messages are lost or arrive once it is whole again.
        let is_kept = |from: usize, to: usize| self.side[from] != self.side[to] && !loses;
        let next = self.mail.iter().position(|(from, to, ..)| (*from, *to) == (one, other));
        let next = next.filter(|_| !is_kept(one, other));
        let able =
            |message: &(usize, usize, u64, Message)| !self.nodes[message.1].is_paused && !is_kept(message.0, message.1);
        let next = next.or_else(|| self.mail.iter().position(able));
        if let Some(at) = next {
            self.deliver(at);
        }
    }
}

/// Runs a random schedule, and returns what went wrong.
fn run(seed: u64, trouble: Trouble, has_transfers: bool) -> (Vec<String>, Vec<String>) {
    let mut random = Rng::new(seed);
    let copies = if trouble == Trouble::Orderly { random.below(3) } else { 1 + random.below(2) } as u8;
    let mut cluster = Cluster::new(1 + random.index(4), copies, trouble);
    cluster.has_transfers = has_transfers;
    let calm = 4 + random.below(40);
    for _ in 0..600 {
        cluster.step(&mut random, calm);
    }
    cluster.log.push("trouble ends".into());
    cluster.settle(true);
    cluster.check();
    (cluster.faults, cluster.log)
}

/// Runs schedules from `first` on with each kind of trouble, and prints the first one that goes wrong.
fn run_all(first: u64, count: u64, has_transfers: bool) {
    for trouble in [Trouble::Orderly, Trouble::Crashes, Trouble::Mistakes, Trouble::Partitions] {
        let wrong: Vec<u64> =
            (first..first + count).filter(|seed| !run(*seed, trouble, has_transfers).0.is_empty()).collect();
        if let Some(seed) = wrong.first() {
            let (_, log) = run(*seed, trouble, has_transfers);
            let faults: Vec<_> = wrong.iter().take(12).map(|seed| run(*seed, trouble, has_transfers).0).collect();
            panic!("{trouble:?}: {} of {count} went wrong. Seed {seed}:\n{}\n{faults:#?}", wrong.len(), log.join("\n"));
        }
    }
}

#[test]
fn acknowledged_writes_survive_as_many_failures_as_there_are_copies() {
    run_all(1, 100, false);
}

#[test]
fn acknowledged_writes_also_survive_if_they_move_by_manifests() {
    run_all(1, 100, true);
}

#[test]
#[ignore = "takes minutes"]
fn acknowledged_writes_survive_in_thousands_of_schedules() {
    // `.ci/long search` builds this test with a new seed each time.
    let first = option_env!("FIRST_SEED").map_or(1_000, |seed| seed.parse().expect("FIRST_SEED is a number"));
    run_all(first, 5_000, false);
    run_all(first, 5_000, true);
}
