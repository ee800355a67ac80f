//! Which peers a claim has to ask: the last owners, then the next nodes of the ring, and only then all.

use std::collections::BTreeSet;

use swimring_membership::{Instant, NodeId};
use swimring_ring::{KeyHash, Ring, ZonedOwner};

use super::Claim;
use crate::replica::moving::Moving;
use crate::replica::moving::peer::Peer;
use crate::replica::stored::cells::numbers;
use crate::replica::stored::view::ClusterView;

/// How many nodes may have copies of a key whose owner has died: the next ones of the ring. Copies are with the first of them, unless
/// nodes were slow or have just joined.
const NEXT_MAX: usize = 16;

/// How many nodes may have owned a key before the joiners that now come first on the ring.
const EARLIER_MAX: usize = 4;

/// What a peer has said of itself in its last answer to a claim.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Seniority {
    /// It has not answered, or runs 0.1.2 or earlier. The barrier does not wait for the claims of those releases.
    Unknown,
    /// It has begun to own keys since the last barrier, or a member has given up keys since then.
    Recent,
    /// It owned keys at the last barrier, and members have only joined since. The claim was sent at this time.
    Established(Instant),
}

/// Whether every member of the ring `before` is still there, with the same weight and zone.
fn has_only_grown(before: &Ring, now: &Ring) -> bool {
    // Both lists are sorted by id.
    let mut present = now.members().iter();
    before.members().iter().all(|member| present.any(|other| other == member))
}

fn count_zones(ring: &Ring) -> usize {
    ring.members().iter().map(|member| &member.zone).collect::<BTreeSet<_>>().len()
}

impl<W> Moving<W> {
    /// Notes whether a member has gone or has given up keys. Any node may then have owned a cell. Called before the store follows a view.
    pub(crate) fn note_shrinking(&mut self, now: Instant, view: &ClusterView) {
        let Some(before) = &self.view else { return };
        let is_one_gone = self.peers.values().any(|peer| !view.has_other(peer.process));
        if is_one_gone || !has_only_grown(&before.ring, &view.ring) {
            self.claims.is_established = false;
            self.claims.shrunk_at = Some(now);
        }
    }

    /// Asks the peers whose answers a claim needs now. Returns whether there are any.
    pub(super) fn ask(&mut self, group: u16) -> bool {
        let needed = self.needed_peers(group);
        let Some(claim) = self.claims.open.get_mut(group) else { return false };
        claim.unanswered = 0;
        let mut ask = |peer: &mut Peer| {
            claim.unanswered += 1;
            if peer.claims.asked.insert(group) {
                if !peer.claims.has_unsent() || !claim.waiting.is_empty() {
                    self.requests.note_ready(peer.process.node);
                }
                peer.claims.queue(group, None, !claim.waiting.is_empty());
            }
        };
        if let Some(nodes) = needed {
            for node in nodes {
                ask(self.peers.get_mut(&node).expect("only peers have to answer"));
            }
        } else {
            for peer in self.peers.values_mut().filter(|peer| peer.has_to_answer(group)) {
                ask(peer);
            }
        }
        claim.unanswered > 0
    }

    /// The peers whose answers a claim needs now. `None`: all that have not answered.
    fn needed_peers(&mut self, group: u16) -> Option<Vec<NodeId>> {
        let claim = self.claims.open.get(group)?;
        let last = claim.last.as_ref().filter(|last| !last.is_empty())?;
        let of_last = self.unheard_among(last, group);
        if !of_last.is_empty() {
            return Some(of_last);
        }
        let are_gone = last.iter().all(|node| *node != self.config.me && !self.peers.contains(node));
        // The last owners were still claiming the cells themselves. With many such claims, their predecessors are all members.
        if !are_gone && self.claims.len() >= self.peers.len() {
            return None;
        }
        let next = match &claim.next {
            Some(next) => next.clone(),
            None if are_gone => self.possible_holders(group, claim),
            None => self.earlier_owners(group, claim),
        };
        let of_next = self.unheard_among(&next, group);
        let are_enough = are_gone || !of_next.is_empty() || self.has_heard_established_owners(group, claim);
        self.claims.open.get_mut(group)?.next = Some(next);
        are_enough.then_some(of_next)
    }

    fn unheard_among(&self, nodes: &BTreeSet<NodeId>, group: u16) -> Vec<NodeId> {
        let has_to_answer = |node: &NodeId| self.peers.get(node).is_some_and(|peer| peer.has_to_answer(group));
        nodes.iter().copied().filter(has_to_answer).collect()
    }

    /// The next nodes of the ring for the cells of a claim, and all that own no keys: they may just have given them up.
    fn possible_holders(&self, group: u16, claim: &Claim<W>) -> BTreeSet<NodeId> {
        let mut holders = self.first_owners(group, claim, NEXT_MAX + self.peers.count_unable());
        holders.extend(self.peers_without_keys());
        holders
    }

    /// The nodes that may have owned the cells of a claim before its last owners. A draining one may have, between two views of this node.
    fn earlier_owners(&self, group: u16, claim: &Claim<W>) -> BTreeSet<NodeId> {
        let mut owners = self.first_owners(group, claim, EARLIER_MAX);
        owners.extend(self.peers_without_keys().filter(|node| !self.peers[node].joins));
        owners
    }

    fn peers_without_keys(&self) -> impl Iterator<Item = NodeId> {
        let owners = self.view.as_ref().map_or(&[][..], |view| view.ring.members());
        self.peers.nodes().filter(|node| owners.binary_search_by_key(node, |member| member.id).is_err())
    }

    /// At least the first `count` nodes of the ring for each cell of a claim.
    fn first_owners(&self, group: u16, claim: &Claim<W>, count: usize) -> BTreeSet<NodeId> {
        let Some(view) = &self.view else { return BTreeSet::new() };
        // The first owner of each zone comes before all others.
        let zones = count_zones(&view.ring);
        let mut owners = BTreeSet::new();
        for key_hash in self.arcs_of(group, claim, &view.ring) {
            if owners.len() >= view.ring.members().len() {
                break;
            }
            owners.extend(view.ring.owners(key_hash, count + zones).into_iter().map(|owner| owner.id));
        }
        owners
    }

    /// Whether an [established](Seniority::Established) node is among the earlier owners of each cell. They have all answered.
    ///
    /// No node that comes after it on the ring can have owned the cell since the last barrier.
    fn has_heard_established_owners(&self, group: u16, claim: &Claim<W>) -> bool {
        let Some(view) = &self.view else { return false };
        let zones = count_zones(&view.ring);
        let seniority_of = |owner: &ZonedOwner<'_>| self.peers.get(&owner.id).map(|peer| peer.seniority);
        let is_unknown = |owner: &ZonedOwner<'_>| seniority_of(owner) == Some(Seniority::Unknown);
        let is_established = |owner: &ZonedOwner<'_>| match seniority_of(owner) {
            Some(Seniority::Established(at)) => Some(at) > self.claims.shrunk_at,
            _ => false,
        };
        self.arcs_of(group, claim, &view.ring).into_iter().all(|key_hash| {
            let owners = view.ring.owners(key_hash, EARLIER_MAX + zones);
            // The first owner of a zone may be far behind, after nodes that were not asked.
            owners.iter().skip(zones).any(is_established) && !owners.iter().any(is_unknown)
        })
    }

    /// One key hash of each arc that a claim still lacks.
    fn arcs_of(&self, group: u16, claim: &Claim<W>, ring: &Ring) -> Vec<KeyHash> {
        let key_hashes = numbers(&claim.cells).map(|cell| self.config.layout.start_of_cell(group.into(), cell));
        let mut key_hashes: Vec<KeyHash> = key_hashes.collect();
        key_hashes.dedup_by_key(|key_hash| ring.arc(*key_hash));
        key_hashes
    }
}
