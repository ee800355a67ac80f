//! The addresses of lost members, which are tried for ever at a low rate.
//!
//! Addresses outlive the members' rows, so that a partition of any length can heal. Their number is limited, and the
//! member lost first is dropped first.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::purpose::Purpose;
use super::{Destination, Membership, Outgoing, Timer};
use crate::wire::Message;
use crate::{Instant, Member, NodeId, Peer, Rng};

/// A node tries an absent seed at least once in this many rounds, however many other nodes do.
const SEED_EVERY: usize = 30;
/// After churn, a node tries a lost member at least once in this many rounds.
const LOST_EVERY_MAX: usize = 16;
/// After churn, so many of the latest losses get half of the tries. They may be the other side of a partition.
const LATEST_MAX: usize = 4;

/// The addresses of lost members, in the order in which they are tried.
#[derive(Debug)]
pub(super) struct Contacts {
    lost: VecDeque<Peer>,
    /// The members that were lost last, even if they have returned.
    latest: VecDeque<NodeId>,
    /// How many rounds have passed since a seed was tried, and since a lost member was.
    rounds: usize,
    rounds_since_lost: usize,
    /// The member found at each seed's address. While it is there, the seed is not absent.
    at_seeds: BTreeMap<SocketAddr, NodeId>,
    rng: Rng,
}

impl Contacts {
    pub(super) fn new(rng: Rng) -> Self {
        Self {
            lost: VecDeque::new(),
            latest: VecDeque::new(),
            rounds: 0,
            rounds_since_lost: 0,
            at_seeds: BTreeMap::new(),
            rng,
        }
    }

    /// Adds a lost member. It is tried next.
    pub(super) fn add_lost(&mut self, peer: Peer, max: usize) {
        self.lost.retain(|held| held.id != peer.id && held.address != peer.address);
        if self.lost.len() >= max {
            self.lost.pop_back();
        }
        self.lost.push_front(peer);
        self.latest.retain(|id| *id != peer.id);
        self.latest.truncate(LATEST_MAX - 1);
        self.latest.push_front(peer.id);
    }

    /// Removes a member that is present again, and any other one that was lost at its address.
    pub(super) fn remove_present(&mut self, peer: Peer) {
        self.lost.retain(|held| held.id != peer.id && held.address != peer.address);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Peer> {
        self.lost.iter().copied()
    }

    /// The next contacts to try, each once.
    pub(super) fn next_few(&mut self, count: usize) -> Vec<Peer> {
        let mut next: Vec<Peer> = (0..count).filter_map(|_| self.next()).collect();
        next.sort_unstable();
        next.dedup();
        next
    }

    /// The next contact to try: in turn half of the time, otherwise a random one, so that nodes do not all try the
    /// same.
    fn next(&mut self) -> Option<Peer> {
        if self.lost.len() > 1 && self.rng.chance(500_000) {
            let pick = self.rng.index(self.lost.len());
            self.lost.swap(0, pick);
        }
        let next = self.lost.pop_front()?;
        self.lost.push_back(next);
        Some(next)
    }

    /// Like [`next`](Self::next), but half of the time one of the latest losses.
    fn next_after_churn(&mut self) -> Option<Peer> {
        let latest = Vec::from_iter(self.iter().filter(|peer| self.latest.contains(&peer.id)));
        if latest.is_empty() || self.rng.chance(500_000) {
            return self.next();
        }
        Some(latest[self.rng.index(latest.len())])
    }
}

/// In how many rounds a node tries one lost member, at the most.
///
/// If far more members are lost than present, most are gone permanently. If they are the other side of a partition instead,
/// that side is the larger one, and tries at the full rate. A node that is alone may have only such nodes to find it.
fn rounds_per_try(lost: usize, present: usize) -> usize {
    if present <= 1 { 1 } else { (lost / (2 * present)).clamp(1, LOST_EVERY_MAX) }
}

impl Membership {
    /// Tries one lost member and one absent seed, or leaves that to other nodes. All nodes together try each lost
    /// member about once per round, whatever the size of the cluster, and [less often](rounds_per_try) after churn.
    pub(super) fn on_heal_round(&mut self, now: Instant) {
        self.confirm_if_alone();
        if self.me.stopped {
            return;
        }
        let present = self.roster.present_count();
        let lost = self.contacts.lost.len();
        let rounds = rounds_per_try(lost, present);
        self.contacts.rounds_since_lost += 1;
        let is_due = self.contacts.rounds_since_lost >= rounds;
        // A node that has not joined sends join requests to contacts instead, because another process may hold its
        // name.
        if self.joiner.joined && is_due && self.rng.index(present.max(1)) < lost {
            self.contacts.rounds_since_lost = 0;
            let contact = if rounds == 1 { self.contacts.next() } else { self.contacts.next_after_churn() };
            if let Some(contact) = contact {
                self.start_probe(now, contact, Purpose::Heal);
            }
        }
        self.contacts.rounds += 1;
        if self.joiner.joined
            && self.contacts.rounds >= present.clamp(1, SEED_EVERY)
            && let Some(seed) = self.absent_seed()
        {
            self.contacts.rounds = 0;
            self.try_seed(seed);
        }
        let wait = self.rng.jitter(self.config.heal_period);
        self.timers.set(Timer::Heal, now + wait);
    }

    /// Contacts a seed out of turn: to join its cluster, or to compare the views with it.
    #[doc(hidden)]
    pub fn try_seed(&mut self, seed: SocketAddr) {
        if self.me.stopped {
            return;
        }
        if !self.joiner.joined {
            return self.ask_seed(Destination::Seed(seed));
        }
        let ranges = self.summarise_all();
        self.outbox.push_back((Destination::Seed(seed), Outgoing::Stream(Message::Ranges { ranges })));
    }

    /// Stops trying these lost members, because their addresses are known to lead to another cluster.
    #[doc(hidden)]
    pub fn forget_contacts(&mut self, is_obsolete: impl Fn(Peer) -> bool) {
        self.contacts.lost.retain(|contact| !is_obsolete(*contact));
    }

    /// The next seed in turn, unless a present member has its address.
    fn absent_seed(&mut self) -> Option<SocketAddr> {
        let seed = self.joiner.next_seed()?;
        let is_there = |member: &Member| member.state.is_present() && member.record.profile().gossip == seed;
        let known = self.contacts.at_seeds.get(&seed);
        if known.is_some_and(|id| self.roster.get(*id).is_some_and(is_there)) {
            return None;
        }
        let found = self.roster.iter().find(|(_, member)| is_there(member)).map(|(id, _)| id);
        // Seeds may change. Keep only entries of current ones.
        self.contacts.at_seeds.retain(|held, _| *held != seed && self.joiner.seeds.contains(held));
        self.contacts.at_seeds.extend(found.map(|id| (seed, id)));
        found.is_none().then_some(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, node, profile};
    use crate::{Incarnation, Phase, Record, State};

    #[test]
    fn a_seed_is_absent_while_no_present_member_has_its_address() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        let record = |name| Record::mint(&cluster(), &profile(name, 2), Incarnation::new(1, 0), Phase::Ready, 1);
        let seed = record("b").profile().gossip;
        local.on_seeds(now, &[seed]);
        assert_eq!(local.absent_seed(), Some(seed));
        local.admit_and_spread(now, record("b"));
        assert_eq!(local.absent_seed(), None);
        assert_eq!(local.absent_seed(), None);
        local.declare_gone(now, record("b").id(), State::Down, Incarnation::new(1, 0));
        assert_eq!(local.absent_seed(), Some(seed));
        local.admit_and_spread(now, record("c"));
        assert_eq!(local.absent_seed(), None, "another member has the address now");
    }

    #[test]
    fn only_churn_slows_the_tries_and_never_without_a_bound() {
        let partitions = [(1, 2), (2, 1), (50, 50), (3, 80), (19, 1)];
        assert_eq!(partitions.map(|(lost, present)| rounds_per_try(lost, present)), [1; 5]);
        assert_eq!([80, 200, 1_024].map(|lost| rounds_per_try(lost, 3)), [13, 16, 16]);
    }

    #[test]
    fn after_churn_the_latest_loss_is_still_tried_often() {
        let peer = |number: u16| Peer { id: NodeId::from_u128(number.into()), address: profile("b", number).gossip };
        let mut contacts = Contacts::new(Rng::new(1));
        for number in 1..=1_000 {
            contacts.add_lost(peer(number), 1_024);
        }
        let tries = (0..800).filter(|_| contacts.next_after_churn() == Some(peer(1_000))).count();
        assert!((60..140).contains(&tries), "{tries}");
    }

    #[test]
    fn a_lost_member_is_not_tried_at_an_address_that_another_one_has() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        let record = |name| Record::mint(&cluster(), &profile(name, 2), Incarnation::new(1, 0), Phase::Ready, 1);
        local.admit_and_spread(now, record("b"));
        local.declare_gone(now, record("b").id(), State::Down, Incarnation::new(1, 0));
        assert!(local.contacts.iter().eq([record("b").peer()]));
        local.admit_and_spread(now, record("c"));
        assert_eq!(local.contacts.iter().count(), 0);
    }

    #[test]
    fn a_node_that_has_not_joined_sends_contacts_only_join_requests() {
        let mut local = node("a");
        let mut now = Instant::from_millis(1_000);
        local.on_seeds(now, &[profile("b", 2).gossip]);
        let contacts = [3, 4, 5].map(|number| Peer { id: NodeId::from_u128(number), address: profile("c", 3).gossip });
        let contacts =
            contacts.map(|peer| Peer { address: SocketAddr::from(([10, 0, 0, peer.id.to_u128() as u8], 1)), ..peer });
        for peer in contacts {
            local.contacts.add_lost(peer, 8);
        }
        let mut asked = Vec::new();
        for _ in 0..40 {
            now = now + local.config.heal_period;
            local.on_heal_round(now);
            local.on_join_due(now);
            for (to, outgoing) in local.outbox.drain(..) {
                assert!(matches!(outgoing, Outgoing::Stream(Message::JoinRequest { .. })), "{outgoing:?}");
                if matches!(to, Destination::Peer(_)) {
                    asked.push(to);
                }
            }
        }
        assert!(contacts.iter().all(|peer| asked.contains(&Destination::Peer(*peer))), "every contact is asked");
    }
}
