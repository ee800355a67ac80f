//! Nodes with support and nothing else: no probes, and a majority lease that ends only if a story says so.

use std::time::Duration;

use swimring_membership::{Config, Formats, Instant, LeaseScope, Membership, Name, NodeId, Phase, Preset, Profile};
use swimring_membership::{Rng, Start, State};

use crate::majority::Majority;
use crate::support::{Context, Message, Support};

const STEP: Duration = Duration::from_millis(5);

pub(super) struct Node {
    pub(super) membership: Membership,
    pub(super) majority: Majority,
    pub(super) support: Support,
}

impl Node {
    fn new(number: u16) -> Self {
        let name = |text: &str| Name::new(text).unwrap();
        let address = ([127, 0, 0, 1], number + 1).into();
        let profile = Profile::new(name(&format!("n{number}")), address, address);
        let start = Start { cluster: name("test"), profile, boot: 1, process_id: 1, seed: 1 };
        let mut membership = Membership::new(Instant::ORIGIN, Config::preset(Preset::Lan), start).unwrap();
        membership.set_phase(Instant::ORIGIN, Phase::Ready);
        let mut majority = Majority::new(membership.record().instance(), Rng::new(1));
        majority.obey(3);
        let support = Support::new(membership.id(), Rng::new(number.into()));
        Self { membership, majority, support }
    }

    fn with_support(&mut self, run: impl FnOnce(&mut Support, Context<'_>)) {
        run(&mut self.support, Context { membership: &self.membership, majority: &self.majority });
    }

    /// What `Control` does after each input.
    fn follow(&mut self, now: Instant) {
        while let Some(member) = self.support.poll_unsupported() {
            self.remove(now, member.node);
        }
        self.with_support(|support, context| support.follow_members(now, context));
        self.membership.follow_voters(self.support.leaseholders(&self.membership), self.support.is_trusted(now));
        self.with_support(|support, context| support.follow_own(now, context));
    }

    fn remove(&mut self, now: Instant, node: NodeId) {
        if self.membership.roster().present(node).is_some() {
            self.membership.remove_unsupported(now, node, 1);
            self.support.note_suspicion(now, node);
            self.support.note_removal(now, node);
        }
    }
}

pub(super) struct Cluster {
    pub(super) now: Instant,
    pub(super) nodes: Vec<Node>,
    /// Pairs of nodes between which nothing passes.
    pub(super) cuts: Vec<(usize, usize)>,
    /// The nodes whose majority leases are not renewed.
    pub(super) unconfirmed: Vec<usize>,
}

impl Cluster {
    /// All nodes vote, and trust verdicts.
    pub(super) fn of(count: u16) -> Self {
        Self::of_releases(&vec![Formats::OWN; count.into()])
    }

    pub(super) fn of_releases(releases: &[Formats]) -> Self {
        let nodes = (0..releases.len() as u16).map(Node::new).collect();
        let mut cluster = Self { now: Instant::ORIGIN, nodes, cuts: Vec::new(), unconfirmed: Vec::new() };
        let all = Vec::from_iter(0..releases.len());
        for (number, formats) in releases.iter().enumerate() {
            cluster.nodes[number].membership.limit_formats(Instant::ORIGIN, *formats);
            cluster.announce(number, &all);
            cluster.choose(number, 0, &all);
        }
        cluster.run(6_000);
        cluster
    }

    pub(super) fn id(&self, number: usize) -> NodeId {
        self.nodes[number].membership.id()
    }

    pub(super) fn ids(&self, numbers: &[usize]) -> Vec<NodeId> {
        numbers.iter().map(|number| self.id(*number)).collect()
    }

    /// One node adopts an edition of the voters.
    pub(super) fn choose(&mut self, at: usize, edition: u64, voters: &[usize]) {
        let voters = self.ids(voters);
        self.nodes[at].majority.pretend_chosen(edition, &voters);
    }

    /// Some members get a new record of a node.
    pub(super) fn announce(&mut self, number: usize, to: &[usize]) {
        let now = self.now;
        let own = &mut self.nodes[number].membership;
        own.update_profile(now, |profile| profile.tags = vec![("at".into(), now.as_nanos().to_string())]).unwrap();
        let record = own.record().clone();
        for other in to.iter().filter(|other| **other != number) {
            self.nodes[*other].membership.merge_record(now, record.id(), record.bytes()).unwrap();
        }
    }

    /// A removal without a verdict, as by SWIM.
    pub(super) fn remove(&mut self, at: usize, number: usize) {
        let id = self.id(number);
        self.nodes[at].remove(self.now, id);
        self.nodes[at].follow(self.now);
    }

    /// A node gives up its keys, and takes them again.
    pub(super) fn retake_keys(&mut self, number: usize) {
        for phase in [Phase::Joining, Phase::Ready] {
            self.nodes[number].membership.set_phase(self.now, phase);
            self.nodes[number].follow(self.now);
        }
    }

    /// A member answers a poll of the majority rule, with the same view or with another one.
    pub(super) fn answer(&mut self, at: usize, number: usize, agrees: bool) {
        let id = self.id(number);
        self.nodes[at].majority.pretend_answered(self.now, id, agrees);
        self.nodes[at].follow(self.now);
    }

    /// A node forgets its promises.
    pub(super) fn restart(&mut self, number: usize) {
        let mut support = Support::new(self.id(number), Rng::new(7));
        support.note_restart(self.now);
        self.nodes[number].support = support;
    }

    /// Replaces all cuts.
    pub(super) fn cut_off(&mut self, side: &[usize]) {
        let others = Vec::from_iter((0..self.nodes.len()).filter(|other| !side.contains(other)));
        self.cuts = side.iter().flat_map(|one| others.iter().map(|other| (*one, *other))).collect();
    }

    pub(super) fn serves(&self, number: usize) -> bool {
        let support = &self.nodes[number].support;
        support.regime.has_lease() && self.now < support.for_keys().until
    }

    pub(super) fn runs_tasks(&self, number: usize) -> bool {
        self.now < self.nodes[number].support.for_tasks().until
    }

    pub(super) fn has_removed(&self, at: usize, number: usize) -> bool {
        self.nodes[at].membership.member(self.id(number)).is_some_and(|member| member.state == State::Down)
    }

    /// What one node leaves to another.
    pub(super) fn scope(&self, at: usize, number: usize) -> Option<LeaseScope> {
        let of_removed = self.nodes[at].membership.lease_scope(self.id(number));
        if self.has_removed(at, number) { of_removed } else { Some(LeaseScope::KeysAndTasks) }
    }

    pub(super) fn run(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        while self.now < end {
            self.step();
        }
    }

    /// Returns how many milliseconds that has taken.
    pub(super) fn run_until(&mut self, holds: impl Fn(&Self) -> bool) -> u128 {
        let began = self.now;
        while !holds(self) {
            assert!(self.now.since(began) < Duration::from_secs(20), "it never happens");
            self.step();
        }
        self.now.since(began).as_millis()
    }

    fn step(&mut self) {
        self.now = self.now + STEP;
        let now = self.now;
        for (number, node) in self.nodes.iter_mut().enumerate() {
            if !self.unconfirmed.contains(&number) {
                node.majority.pretend_confirmed(now);
            }
            node.with_support(|support, context| support.handle_timeout(now, context));
            node.follow(now);
        }
        while let Some((from, to, message)) = self.next_message() {
            let sender = self.id(from);
            let is_cut = self.cuts.contains(&(from, to)) || self.cuts.contains(&(to, from));
            if !is_cut && !self.has_removed(to, from) {
                self.nodes[to].with_support(|support, context| support.handle_message(now, context, sender, message));
                self.nodes[to].follow(now);
            }
        }
        self.assert_no_key_has_two_owners();
    }

    fn next_message(&mut self) -> Option<(usize, usize, Message)> {
        let mut nodes = self.nodes.iter_mut().enumerate();
        let (from, (to, message)) = nodes.find_map(|(from, node)| Some((from, node.support.poll_transmit()?)))?;
        let to = self.nodes.iter().position(|node| node.membership.id() == to)?;
        Some((from, to, Message::decode(&message.encode())?.unwrap()))
    }

    fn assert_no_key_has_two_owners(&self) {
        let serving = Vec::from_iter((0..self.nodes.len()).filter(|number| self.serves(*number)));
        for taker in &serving {
            for owner in &serving {
                let scope = self.scope(*taker, *owner);
                assert_eq!(scope, Some(LeaseScope::KeysAndTasks), "n{taker} serves the keys of n{owner}");
            }
        }
    }
}
