//! The hosts, the network between them, and the invariants.

use swimring_membership::Rng;

use crate::members::{Member, Members, NODES, Voters};
use crate::message::Message;
use crate::node::{Directory, Node, Release};
use crate::promises::Promises;
use crate::random::Draw;
use crate::rules::{Rules, Seconds};
use crate::task::Task;

const TICK: Seconds = 0.01;

#[derive(Copy, Clone, PartialEq, Debug)]
pub(crate) enum Violation {
    /// The taker holds a verdict on a member that serves.
    TwoOwners {
        taker: Member,
        holder: Member,
    },
    TwoTasks,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Host {
    /// How many seconds its clock counts in a real one.
    pub(crate) clock_rate: f64,
    /// `None` until it first starts.
    pub(crate) node: Option<Node>,
    pub(crate) paused_until: Seconds,
    /// The members that its messages do not reach.
    pub(crate) cannot_reach: Members,
    /// By receiver: the delay of all its messages.
    pub(crate) lag: [Seconds; NODES],
}

#[derive(Debug)]
struct Packet {
    arrives: Seconds,
    from: Member,
    to: Member,
    message: Message,
}

#[derive(Debug)]
pub(crate) struct World {
    rules: Rules,
    pub(crate) time: Seconds,
    pub(crate) hosts: [Host; NODES],
    /// The part of all messages that is lost, and the part that is delayed.
    pub(crate) loss: f64,
    pub(crate) delays: f64,
    in_flight: Vec<Packet>,
    /// By edition: the list that follows it. Paxos allows only one.
    successors: Vec<Members>,
    pub(crate) rng: Rng,
}

impl World {
    /// The founders are the first members, and the first voters.
    pub(crate) fn found(rules: Rules, seed: u64, founders: &[Release]) -> Self {
        let mut rng = Rng::new(seed);
        let hosts = std::array::from_fn(|_| Host { clock_rate: rng.one_of(&[1.0, 1.099]), ..Host::default() });
        let mut world = Self {
            rules,
            time: 0.0,
            hosts,
            loss: 0.0,
            delays: 0.0,
            in_flight: Vec::new(),
            successors: Vec::new(),
            rng,
        };
        let members = Members::those(|member| member < founders.len());
        for (member, release) in founders.iter().enumerate() {
            world.start(member, *release).directory.voters =
                Some(Voters { edition: 0, members, inherited: Promises::NONE });
        }
        world
    }

    pub(crate) fn clock(&self, member: Member) -> Seconds {
        self.time * self.hosts[member].clock_rate
    }

    /// Starts a process, and kills the one before it.
    pub(crate) fn start(&mut self, member: Member, release: Release) -> &mut Node {
        let directory = self.hosts[member].node.as_ref().map_or_else(Directory::default, |node| node.directory);
        let rng = Rng::new(self.rng.next_u64());
        let node = Node::start(self.clock(member), member, release, directory, self.rules, rng);
        self.in_flight.retain(|packet| packet.to != member);
        self.hosts[member].node.insert(node)
    }

    /// Makes a node accept a successor of its voters: the given one, unless another was proposed before.
    pub(crate) fn propose(&mut self, member: Member, wanted: Members) {
        let Some(node) = &mut self.hosts[member].node else { return };
        let Some(voters) = node.directory.voters else { return };
        if voters.edition == self.successors.len() {
            self.successors.push(wanted);
        }
        node.directory.accepted = Some(self.successors[voters.edition]);
    }

    pub(crate) fn has_open_proposal(&self, member: Member) -> bool {
        self.hosts[member].node.as_ref().is_some_and(|node| node.directory.accepted.is_some())
    }

    /// The nodes, each with its clock.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (&Node, Seconds)> {
        self.hosts.iter().filter_map(|host| host.node.as_ref()).map(|node| (node, self.clock(node.me)))
    }

    pub(crate) fn run(&mut self, span: Seconds) -> Result<(), Violation> {
        let end = self.time + span;
        while self.time < end {
            self.tick()?;
        }
        Ok(())
    }

    pub(crate) fn tick(&mut self) -> Result<(), Violation> {
        self.time += TICK;
        for member in 0..NODES {
            if self.hosts[member].paused_until <= self.time {
                self.step(member);
            }
        }
        self.check()
    }

    fn step(&mut self, member: Member) {
        let now = self.clock(member);
        let Some(node) = &mut self.hosts[member].node else { return };
        for packet in self.in_flight.extract_if(.., |packet| packet.to == member && packet.arrives <= self.time) {
            node.handle_message(now, packet.from, &packet.message);
        }
        node.handle_timeout(now);
        while let Some(index) = node.outbox.iter().position(|(to, _)| *to == member) {
            let (_, message) = node.outbox.remove(index);
            node.handle_message(now, member, &message);
        }
        for (to, message) in std::mem::take(&mut node.outbox) {
            self.transmit(member, to, message);
        }
    }

    fn transmit(&mut self, from: Member, to: Member, message: Message) {
        let is_blocked = self.hosts[to].node.is_none() || self.hosts[from].cannot_reach.has(to);
        if is_blocked || self.rng.happens(self.loss) {
            return;
        }
        let delay = if self.rng.happens(self.delays) { self.rng.between(0.0, 1.5) } else { 0.0 };
        self.in_flight.push(Packet { arrives: self.time + self.hosts[from].lag[to] + delay, from, to, message });
    }

    /// The model lacks the timers of earlier releases. In their place, a node that relies on them asks all others at
    /// once, whatever the network does. So it becomes a holder that no verdict may overlook.
    pub(crate) fn start_task_by_timers(&mut self, member: Member) {
        let now = self.clock(member);
        let Some(node) = self.hosts[member].node.as_ref().filter(|node| node.holder.relies_on_timers(now)) else {
            return;
        };
        let Some(term) = node.holder.term(now) else { return };
        for host in &mut self.hosts {
            let Some(node) = &mut host.node else { continue };
            node.holder.note_contact(self.time * host.clock_rate, member);
            node.task = if node.me == member { Task::Running { term: term.began } } else { Task::Idle };
        }
    }

    fn check(&self) -> Result<(), Violation> {
        if self.nodes().filter(|(node, now)| node.runs_task(*now)).count() > 1 {
            return Err(Violation::TwoTasks);
        }
        for (holder, _) in self.nodes().filter(|(node, now)| node.holder.serves(*now)) {
            if let Some((taker, _)) = self.nodes().find(|(taker, _)| self.overlooks(taker, holder)) {
                return Err(Violation::TwoOwners { taker: taker.me, holder: holder.me });
            }
        }
        Ok(())
    }

    /// A term that begins by timers waits for no member, so a verdict from before it cannot hold it back.
    fn overlooks(&self, taker: &Node, holder: &Node) -> bool {
        let Some(clearance) = taker.holder.clearance(self.clock(taker.me), holder.me) else { return false };
        let Some(term) = holder.holder.term(self.clock(holder.me)) else { return false };
        let judged_at = clearance.from / self.hosts[taker.me].clock_rate;
        let began_at = term.began / self.hosts[holder.me].clock_rate;
        !(term.began_by_timers && judged_at <= began_at)
    }
}
