//! How a node claims the arcs that it owns, and what it answers to the claims of others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId, codec};
use swimring_ring::{KeyHash, Ring};

use super::cells::numbers;
use super::conflicts::Source;
use super::entries::{Entry, PeerId};
use super::message::{self, Appended, Cursor, HeldGroup, Item, Items, Response};
use super::peer::{Kind, Peer};
use super::{MESSAGE_BYTES, Replica, Sent};

/// Most groups in one claim. The answer covers as many of them as fit into a message.
const GROUPS_MAX: usize = 1_024;
const GROUPS_MIN: usize = 4;
/// Most groups in one claim for which calls wait.
const URGENT_GROUPS_MAX: usize = 16;

/// How many nodes may have copies of a key whose owner has died: the next ones of the ring. Copies are with the first of them, unless
/// nodes were slow or have just joined.
const NEXT_MAX: usize = 16;

/// About how long the answer to a claim is on its way.
const CLAIM_TAKES: Duration = Duration::from_millis(20);

/// The claim of the cells of a group that this node owns and does not serve yet.
#[derive(Debug)]
pub(super) struct Claim<W> {
    /// Answers count only for the claim that they were asked for.
    pub(super) number: u64,
    /// The cells, as words. Empty: they have to be claimed anew.
    cells: Vec<u64>,
    /// Who owned the cells before, and is asked first. `None`: it is not known.
    last: Option<BTreeSet<NodeId>>,
    /// The next nodes of the ring, once they are needed because the last owners are gone.
    next: Option<BTreeSet<NodeId>>,
    /// The processes that were asked, and those that have answered everything.
    asked: BTreeSet<PeerId>,
    heard: BTreeSet<PeerId>,
    /// How many of those that have to answer now have not.
    open: usize,
    waiting: Vec<W>,
}

impl<W> Replica<W> {
    /// Forgets what it serves, and all answers to its claims: other nodes may have owned the keys in the meantime.
    pub(super) fn stop_serving(&mut self) {
        self.serving.clear();
        for claim in self.claims.values_mut() {
            claim.cells.clear();
        }
    }

    /// Claims what this node owns and does not serve. `before`: the last ring, whose owners are asked first.
    pub(super) fn renew_claims(&mut self, now: Instant, before: Option<&Ring>) {
        let Some(seen) = &self.surroundings else { return };
        let owned = Arc::clone(&seen.owned);
        for group in 0..self.config.layout.groups() {
            let lacking =
                || owned.group(group).iter().zip(self.serving.group(group)).map(|(owned, held)| owned & !held);
            let number = group as u16;
            if lacking().all(|word| word == 0) {
                self.released.extend(self.claims.remove(&number).into_iter().flat_map(|claim| claim.waiting));
                continue;
            }
            let cells: Vec<u64> = lacking().collect();
            let claim = self.claims.entry(number).or_insert_with(|| Claim {
                number: 0,
                cells: Vec::new(),
                last: None,
                next: None,
                asked: BTreeSet::new(),
                heard: BTreeSet::new(),
                open: 0,
                waiting: Vec::new(),
            });
            claim.next = None;
            let is_new = claim.cells.is_empty() || cells.iter().zip(&claim.cells).any(|(new, held)| new & !held != 0);
            claim.cells = cells;
            if is_new {
                // Nobody goes on where the earlier claim was.
                let is_known = claim.number > 0;
                for peer in self.peers.values_mut().filter(|_| is_known) {
                    peer.forget_claim(number);
                }
                self.claims_so_far += 1;
                claim.number = self.claims_so_far;
                claim.asked.clear();
                claim.heard.clear();
                // Others may have told them to drop their copies.
                self.entries
                    .group_mut(group)
                    .iter_mut()
                    .filter(|entry| owned.has(entry.place()))
                    .for_each(Entry::forget_all);
            }
            if is_new {
                let places = || numbers(&claim.cells).map(|cell| self.config.layout.place_of(group, cell));
                claim.last = before.map(|before| places().filter_map(|place| before.owner(place).ok()).collect());
            }
            self.finish_claim(now, number);
        }
    }

    /// Asks those who have to answer for a claim now. Returns whether there are any.
    fn ask(&mut self, group: u16) -> bool {
        let Some(claim) = self.claims.get(&group) else { return false };
        let has_to_answer = |node: &NodeId| {
            let peer = self.peers.get(node).filter(|peer| peer.is_able && !claim.heard.contains(&peer.id));
            peer.is_some()
        };
        let is_gone = |node: &NodeId| *node != self.config.me && !self.peers.contains_key(node);
        let open: Vec<NodeId> = match &claim.last {
            Some(last) if last.iter().any(has_to_answer) => last.iter().copied().filter(has_to_answer).collect(),
            Some(last) if !last.is_empty() && last.iter().all(is_gone) => {
                let next = claim.next.clone().unwrap_or_else(|| self.next_owners(group, &claim.cells));
                let open = next.iter().copied().filter(has_to_answer).collect();
                if let Some(claim) = self.claims.get_mut(&group) {
                    claim.next = Some(next.clone());
                }
                open
            }
            // The last owners are not known, or were still claiming the cells themselves.
            _ => self.peers.keys().copied().filter(has_to_answer).collect(),
        };
        let Some(claim) = self.claims.get_mut(&group) else { return false };
        claim.open = open.len();
        for node in open {
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            if claim.asked.insert(peer.id) {
                peer.claims.insert(group, None);
                if !claim.waiting.is_empty() {
                    peer.urgent.insert(group);
                }
                self.ready.insert(node);
            }
        }
        claim.open > 0
    }

    /// The next nodes of the ring for these cells of a group, and all that own no keys: they may just have given them up.
    fn next_owners(&self, group: u16, cells: &[u64]) -> BTreeSet<NodeId> {
        let Some(seen) = &self.surroundings else { return BTreeSet::new() };
        let owns_keys = |node: &NodeId| seen.ring.members().binary_search_by_key(node, |member| member.id).is_ok();
        // The first owner of each zone comes before all others.
        let zones: BTreeSet<_> = seen.ring.members().iter().map(|member| &member.zone).collect();
        let unable = self.peers.values().filter(|peer| !peer.is_able).count();
        let count = NEXT_MAX + zones.len() + unable;
        let mut next = BTreeSet::new();
        for cell in numbers(cells) {
            if next.len() >= seen.ring.members().len() {
                break;
            }
            let place = self.config.layout.place_of(group.into(), cell);
            next.extend(seen.ring.owners(place, count).into_iter().map(|owner| owner.id));
        }
        next.extend(self.peers.keys().copied().filter(|node| !owns_keys(node)));
        next
    }

    /// Serves the cells of a claim once all who have to have answered.
    fn finish_claim(&mut self, now: Instant, group: u16) {
        let Some(claim) = self.claims.get(&group) else { return };
        if claim.cells.iter().any(|word| *word != 0) && self.ask(group) {
            return;
        }
        let Some(claim) = self.claims.remove(&group) else { return };
        self.time.begin();
        self.begin_history(now);
        let serving = self.serving.group_mut(group.into());
        for (held, won) in serving.iter_mut().zip(&claim.cells) {
            *held |= won;
        }
        self.released.extend(claim.waiting);
        self.checks.add(now, group);
    }

    /// Lets a caller wait until this node may serve its key, or no longer owns it.
    pub fn await_claim(&mut self, place: KeyHash, caller: W) {
        let group = self.group(place);
        let Some(claim) = self.claims.get_mut(&group) else { return self.released.push(caller) };
        claim.waiting.push(caller);
        for (node, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.claims.contains_key(&group)) {
            peer.urgent.insert(group);
            self.ready.insert(*node);
        }
    }

    /// Whether this node serves all of a group that it owns. `None` if its ring has another digest than `ring`.
    pub fn serves_group(&self, ring: u128, group: u16) -> Option<bool> {
        (self.surroundings.as_ref()?.ring.digest() == ring).then(|| !self.claims.contains_key(&group))
    }

    pub(super) fn claim_request(&mut self, now: Instant, node: NodeId, kind: Kind) -> Option<(Sent, Vec<u8>)> {
        let ring = self.surroundings.as_ref()?.ring.digest();
        let time = self.time(now);
        let mut sent = self.sent(node, kind);
        let peer = self.peers.get_mut(&node)?;
        let mut groups: Vec<(u16, Option<Cursor>)> = Vec::new();
        let max = if kind == Kind::UrgentClaim {
            URGENT_GROUPS_MAX
        } else {
            peer.groups_per_claim.clamp(GROUPS_MIN, GROUPS_MAX)
        };
        while groups.len() < max
            && let Some((group, cursor)) = next_claim(peer, kind)
        {
            if let Some(claim) = self.claims.get(&group) {
                sent.claims.push((group, claim.number, cursor));
                groups.push((group, cursor));
            }
        }
        (!groups.is_empty()).then(|| (sent, message::encode(&message::Request::Claim { ring, time, groups })))
    }

    /// Answers another process that claims arcs in these groups.
    pub(super) fn handle_claim(
        &mut self,
        now: Instant,
        from: Instance,
        (ring, time): (u128, u64),
        groups: &[(u16, Option<Cursor>)],
    ) -> Vec<u8> {
        self.time.hear(now, time);
        let asked: BTreeSet<u16> = groups.iter().map(|(group, _)| *group).collect();
        self.void_offers(|offered| asked.contains(&offered.group));
        let time = self.time(now);
        // A store that has not taken its saved values yet cannot say what it has.
        let answers = self.peers.get(&from.node).is_some_and(|peer| peer.process == from) && !self.saving.has_files;
        let Some(seen) = self.surroundings.as_ref().filter(|seen| seen.ring.digest() == ring && answers) else {
            return message::encode(&Response::OtherRing);
        };
        let is_theirs = |place| seen.ring.owner(place) == Ok(from.node);
        let mut held = Vec::new();
        let mut items = Items::default();
        let mut bytes = 0;
        for (group, after) in groups.iter().filter(|(group, _)| usize::from(*group) < self.config.layout.groups()) {
            if bytes >= MESSAGE_BYTES {
                break;
            }
            // What this process served of them, it gives up for good, whatever its ring says later.
            let given = self.given.entry(*group).or_insert((from.node, Vec::new()));
            if given.0 != from.node {
                *given = (from.node, Vec::new());
            }
            let index = usize::from(*group);
            let lost: Vec<u64> =
                seen.owned.group(index).iter().zip(self.serving.group(index)).map(|(own, held)| held & !own).collect();
            let served = numbers(&lost).filter(|cell| is_theirs(self.config.layout.place_of(index, *cell)));
            let served: Vec<u16> = served.collect();
            let words = self.serving.group_mut(index);
            for cell in &served {
                words[usize::from(cell / 64)] &= !(1 << (cell % 64));
            }
            if !served.is_empty() {
                // Once the claimant has them, this node may drop them.
                self.checks.add(now + CLAIM_TAKES, *group);
                // Claims of many entries take a while. An owner that is still busy with them can use no offers.
                self.expects_claims_until = now + super::CLAIMED_WITHIN;
            }
            given.1.extend(served);
            let entries = self.entries.group(index).iter().filter(|entry| is_theirs(entry.place()));
            let mut entries: Vec<&Entry> =
                entries.filter(|entry| after.is_none_or(|after| position(entry) > after)).collect();
            entries.sort_unstable_by_key(|entry| position(entry));
            let mut more = None;
            for entry in entries {
                if !items.is_empty() && bytes + message::bytes_of(entry) > self.config.message_bytes_max {
                    more = items.last().map(position);
                    break;
                }
                bytes += message::bytes_of(entry);
                items.push(entry, None);
            }
            let served = if more.is_none() { given.1.clone() } else { Vec::new() };
            bytes += message::HELD_GROUP_BYTES + size_of::<u32>() * served.len();
            held.push(HeldGroup { group: *group, more, served });
        }
        let mut response =
            message::encode_long(&Response::Have { time, groups: held, items: items.list(now) }, 0, bytes);
        let appended = Appended {
            missing: self.missing.told(now),
            history: self.history(now),
            outages: self.gaps.told(now),
            conflicts: Vec::new(),
        };
        codec::encode(&appended, &mut response);
        response
    }

    /// Stops serving what now belongs to nodes that were no members before, and did not join: after a partition, they serve it
    /// already, and do not claim it. If this node owns it again later, it has to claim it as well.
    pub(super) fn give_up_to(&mut self, nodes: &BTreeSet<NodeId>) {
        let Some(seen) = self.surroundings.as_ref().filter(|_| !nodes.is_empty()) else { return };
        for group in 0..self.config.layout.groups() {
            let words = self.serving.group_mut(group);
            let lost: Vec<u64> = seen.owned.group(group).iter().zip(&*words).map(|(own, held)| held & !own).collect();
            let is_theirs = |cell: &u16| {
                seen.ring.owner(self.config.layout.place_of(group, *cell)).is_ok_and(|owner| nodes.contains(&owner))
            };
            for cell in numbers(&lost).filter(is_theirs) {
                words[usize::from(cell / 64)] &= !(1 << (cell % 64));
            }
        }
    }

    /// Takes what another process had of groups that this node claims.
    pub(super) fn take(&mut self, now: Instant, sent: &Sent, source: Source, held: Vec<HeldGroup>, items: &[Item<'_>]) {
        for item in items {
            // What does not fit stays with the other process, which offers it again.
            _ = self.merge(now, item, source);
        }
        let mut left = sent.claims.clone();
        let answered = held.len();
        for HeldGroup { group, more, served } in held {
            let Some(at) = left.iter().position(|(asked, ..)| *asked == group) else { continue };
            let (_, number, _) = left.swap_remove(at);
            let Some(claim) = self.claims.get_mut(&group).filter(|claim| claim.number == number) else { continue };
            if more.is_some() {
                left.push((group, number, more));
                continue;
            }
            let serving = self.serving.group_mut(group.into());
            for (word, bit) in served.iter().map(|cell| (usize::from(cell / 64), 1 << (cell % 64))) {
                if let Some(cells) = claim.cells.get_mut(word) {
                    serving[word] |= *cells & bit;
                    *cells &= !bit;
                }
            }
            claim.open -= usize::from(claim.heard.insert(sent.peer) && claim.open > 0);
            if !served.is_empty() {
                self.released.append(&mut claim.waiting);
                self.checks.add(now, group);
            }
            if claim.open == 0 || claim.cells.iter().all(|word| *word == 0) {
                self.finish_claim(now, group);
            }
        }
        let Some(peer) = self.peers.get_mut(&sent.to) else { return };
        peer.groups_per_claim = if left.is_empty() { peer.groups_per_claim.max(2 * answered) } else { 2 * answered };
        // The rest did not fit into the message.
        for (group, number, cursor) in left {
            if let Some(claim) = self.claims.get(&group).filter(|claim| claim.number == number) {
                peer.claims.insert(group, cursor);
                if !claim.waiting.is_empty() {
                    peer.urgent.insert(group);
                }
            }
        }
    }
}

/// The next group that a process has to answer for.
fn next_claim(peer: &mut Peer, kind: Kind) -> Option<(u16, Option<Cursor>)> {
    if kind == Kind::Claim {
        let next = peer.claims.pop_first();
        if let Some((group, _)) = &next {
            _ = peer.urgent.remove(group);
        }
        return next;
    }
    while let Some(group) = peer.urgent.pop_first() {
        if let Some(cursor) = peer.claims.remove(&group) {
            return Some((group, cursor));
        }
    }
    None
}

fn position(entry: &Entry) -> Cursor {
    (entry.place().0, entry.version())
}
