//! When joiners that have met only each other may found a cluster, although their other seeds could be one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::Membership;
use crate::{Instant, Member, NodeId};

/// How long joiners wait for silent seeds. A network policy or a route can take some seconds to admit a new machine.
const SEEDS_AWAITED_FOR: Duration = Duration::from_secs(30);

/// For how many attempts to join a refusal counts: about as long as silent seeds are awaited. A time would run out in a pause.
const REFUSAL_COUNTS_FOR_ATTEMPTS: u32 = 10;

/// Most silent seeds that a joiner remembers.
const ONCE_SILENT_MAX: usize = 1_024;

/// What silent seeds mean for a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Founding {
    /// Nothing: it has no reason to assume another cluster.
    #[default]
    Undoubted,
    /// It has met other joiners, and waits for these seeds.
    Awaits(BTreeSet<SocketAddr>),
    /// It has waited in vain, and has founded a cluster without these seeds.
    Without(BTreeSet<SocketAddr>),
}

#[derive(Debug, Default)]
pub(super) struct Founder {
    /// `None`: the node waits for no seed.
    waits_until: Option<Instant>,
    /// 0: the node waits for each silent seed.
    expected: usize,
    /// The node that has answered at each seed's address, which may not be the one that it advertises.
    at_seeds: BTreeMap<SocketAddr, NodeId>,
    founded_without: BTreeSet<SocketAddr>,
    /// The seeds that were silent while this node joined. Discovery drops a member of their cluster while it restarts.
    once_silent: BTreeSet<SocketAddr>,
    /// The attempt to join in which each seed has last refused this node.
    refusals: BTreeMap<SocketAddr, u32>,
    /// When the last member of a cluster stops waiting for its seeds.
    continues_at: Option<Instant>,
}

impl Membership {
    /// Makes this node wait 30 s for silent seeds before it founds a cluster with other joiners. It does not wait if
    /// more than half of the `expected` members are there, and the silent seeds are fewer than half of them.
    pub fn await_silent_seeds(&mut self, now: Instant, expected: usize) {
        self.joiner.founder.waits_until = Some(now + SEEDS_AWAITED_FOR);
        self.joiner.founder.expected = expected;
    }

    /// Makes [that wait](Self::await_silent_seeds) apply however few seeds are silent. For seeds that may leave out members of their
    /// cluster, as a list of running machines does.
    pub fn await_each_silent_seed(&mut self) {
        self.joiner.founder.expected = 0;
    }

    /// Notes which node has answered at the address of a seed. It may be this one.
    pub fn note_seed(&mut self, address: SocketAddr, node: NodeId) {
        self.joiner.founder.at_seeds.retain(|seed, _| self.joiner.seeds.contains(seed));
        self.joiner.founder.at_seeds.insert(address, node);
    }

    /// Notes that a seed has answered, and that one of the two does not accept the other as a node of its cluster.
    pub fn note_refusing_seed(&mut self, address: SocketAddr) {
        self.joiner.founder.refusals.retain(|seed, _| self.joiner.seeds.contains(seed));
        self.joiner.founder.refusals.insert(address, self.joiner.attempts);
    }

    /// The seeds whose refusals keep this node from founding a cluster, however long it waits. Empty unless the node
    /// [waits for seeds](Self::await_silent_seeds).
    pub fn refusing_seeds(&self) -> Vec<SocketAddr> {
        let Founder { waits_until, refusals, .. } = &self.joiner.founder;
        if self.joiner.joined || waits_until.is_none() {
            return Vec::new();
        }
        let is_member = |seed| self.roster.iter().any(|(_, member)| member.record.profile().gossip == seed);
        let recent =
            refusals.iter().filter(|(_, attempt)| self.joiner.attempts - **attempt <= REFUSAL_COUNTS_FOR_ATTEMPTS);
        recent.map(|(seed, _)| *seed).filter(|seed| self.joiner.seeds.contains(seed) && !is_member(*seed)).collect()
    }

    /// Lets the last member of a cluster continue it without meeting another node. Call it repeatedly. The node first asks its
    /// seeds, and waits 30 s for silent ones, because it may have been restored from a time before its cluster grew.
    pub fn continue_alone_if_due(&mut self, now: Instant) {
        if self.joiner.joined || self.me.stopped {
            return;
        }
        let continues_at = *self.joiner.founder.continues_at.get_or_insert(now + SEEDS_AWAITED_FOR);
        let has_asked = self.joiner.may_settle_for_joiners(now, &self.config);
        if now >= continues_at || has_asked && self.seeds_without(|_| true).is_empty() {
            self.on_joined(now);
        }
    }

    /// What silent seeds mean for this node now.
    pub fn founding(&self) -> Founding {
        let without = &self.joiner.founder.founded_without;
        if !without.is_empty() {
            return Founding::Without(without.clone());
        }
        let awaited = self.awaited_seeds();
        if awaited.is_empty() || self.roster.present_count() == 1 {
            Founding::Undoubted
        } else {
            Founding::Awaits(awaited)
        }
    }

    /// How many seeds are not present members. Addresses of the other IP version do not count: a name often has both.
    pub fn count_absent_seeds(&self) -> usize {
        let is_ipv4 = self.record().profile().gossip.is_ipv4();
        let absent = self.with_vanished(self.seeds_without(|member| member.state.is_present()));
        absent.iter().filter(|seed| seed.is_ipv4() == is_ipv4).count()
    }

    /// Called before the seeds change.
    pub(super) fn note_silent_seeds(&mut self) {
        if !self.joiner.joined && self.joiner.founder.once_silent.len() < ONCE_SILENT_MAX {
            self.joiner.founder.once_silent = self.with_vanished(self.seeds_without(|_| true));
        }
    }

    /// Adds the silent seeds that discovery no longer lists, while one that was silent beside them still is.
    fn with_vanished(&self, mut silent: BTreeSet<SocketAddr>) -> BTreeSet<SocketAddr> {
        let once_silent = &self.joiner.founder.once_silent;
        if !silent.is_disjoint(once_silent) {
            silent.extend(once_silent.iter().filter(|seed| !self.joiner.seeds.contains(seed)));
        }
        silent
    }

    /// The seeds at which there is no member that `counts`.
    fn seeds_without(&self, counts: fn(&Member) -> bool) -> BTreeSet<SocketAddr> {
        let member_at = |seed: &SocketAddr| self.roster.get(*self.joiner.founder.at_seeds.get(seed)?);
        let mut silent: BTreeSet<SocketAddr> =
            self.joiner.seeds.iter().copied().filter(|seed| !member_at(seed).is_some_and(counts)).collect();
        for (_, member) in self.roster.iter().filter(|(_, member)| counts(member)) {
            silent.remove(&member.record.profile().gossip);
        }
        silent
    }

    /// The silent seeds, if they could be a cluster.
    fn awaited_seeds(&self) -> BTreeSet<SocketAddr> {
        let Founder { waits_until, expected, .. } = &self.joiner.founder;
        if self.joiner.joined || waits_until.is_none() {
            return BTreeSet::new();
        }
        let silent = self.seeds_without(|_| true);
        let of_other_cluster = self.with_vanished(silent.clone()).len();
        let is_most_of_cluster = 2 * self.roster.present_count() > *expected && 2 * of_other_cluster < *expected;
        if is_most_of_cluster { BTreeSet::new() } else { silent }
    }

    /// Founds a cluster with the joiners that this node has met, unless it has to wait for seeds.
    pub(super) fn found_if_due(&mut self, now: Instant) {
        if self.joiner.joined || !self.joiner.may_settle_for_joiners(now, &self.config) {
            return;
        }
        if !self.refusing_seeds().is_empty() {
            return;
        }
        let awaited = self.awaited_seeds();
        if awaited.is_empty() || self.joiner.founder.waits_until <= Some(now) {
            self.joiner.founder.founded_without = awaited;
            self.on_joined(now);
        }
    }
}
