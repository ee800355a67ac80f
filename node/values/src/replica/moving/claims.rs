//! How a node claims the arcs that it owns, and what it answers to the claims of others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use swimring_membership::{Instance, Instant, NodeId, codec};
use swimring_ring::{KeyHash, Ring};

use super::group_map::GroupMap;
use super::group_set::GroupSet;
use super::message::{self, Appended, Cursor, HeldGroup, Items, RequestOptions, Response, Separation};
use super::peer::{Kind, Peer};
use super::pulling::prepend_manifests;
use super::requests::Sent;
use super::{MESSAGE_BYTES, Moving, NAMED_BYTES, NAMED_ENTRIES};
use crate::replica::stored::Stored;
use crate::replica::stored::cells::{Cells, numbers};
use crate::replica::stored::encoding::{bytes_of, encode, encode_long};
use crate::replica::stored::entries::Entry;
use crate::replica::transfer::INLINE_BYTES_MAX;

mod asking;

pub(super) use asking::Seniority;

/// Most groups in one claim. The answer covers as many of them as fit into a message.
const GROUPS_MAX: usize = 4_096;
const GROUPS_MIN: usize = 4;
/// Most groups in one claim for which calls wait.
const URGENT_GROUPS_MAX: usize = 16;

/// About how long the answer to a claim is on its way.
const CLAIM_TAKES: Duration = Duration::from_millis(20);

/// How long a node waits for the claims of new owners before it offers them what it has.
const CLAIMED_WITHIN: Duration = Duration::from_secs(5);

/// Which cells a store is claiming, and which it has given to claimants.
#[derive(Debug)]
pub(super) struct Claims<W> {
    /// This node's claims that have not ended yet, by group.
    open: GroupMap<Claim<W>>,
    last_number: u64,
    /// Whether the store has stopped serving cells, and has not claimed them yet.
    needs_renewal: bool,
    /// What was given up under this ring and before the barrier, by group, in case the claimant has to ask again.
    given: GroupMap<Given>,
    /// Whether this node's share of the ring has changed since the last barrier. It may then win back cells that it has told another
    /// claimant it does not serve, and must not get them from a store whose ring is older than that answer.
    may_win_back: bool,
    /// Whether this node owned keys at the last barrier, and members have only joined since.
    is_established: bool,
    /// When a member has last gone, or has given up keys.
    shrunk_at: Option<Instant>,
    /// Until when other nodes are expected to claim what this one has served.
    expected_until: Instant,
}

/// The cells of a group that this node has given to a claimant.
#[derive(Debug)]
struct Given {
    /// The next process of that node lacks the entries, so it has to ask the nodes with the copies.
    to: Instance,
    cells: Vec<u16>,
}

/// A group in a request of this node.
#[derive(Copy, Clone, Debug)]
pub(super) struct AskedGroup {
    pub(super) group: u16,
    /// See [`Claim::number`].
    number: u64,
    pub(super) cursor: Option<Cursor>,
}

/// The claim of the cells of a group that this node owns and does not serve yet.
#[derive(Debug)]
struct Claim<W> {
    /// Answers count only for the claim that they were asked for.
    number: u64,
    /// The cells, as words. Empty: they have to be claimed again.
    cells: Vec<u64>,
    /// Who owned the cells before, and is asked first. `None`: it is not known.
    last: Option<BTreeSet<NodeId>>,
    /// The next nodes of the ring, once they are needed because the last owners are gone or do not serve the cells.
    next: Option<BTreeSet<NodeId>>,
    /// How many answers are still needed.
    unanswered: usize,
    waiting: Vec<W>,
}

impl<W> Claim<W> {
    fn new() -> Self {
        Self { number: 0, cells: Vec::new(), last: None, next: None, unanswered: 0, waiting: Vec::new() }
    }
}

impl<W> Claims<W> {
    pub(super) fn new() -> Self {
        Self {
            open: GroupMap::default(),
            last_number: 0,
            needs_renewal: false,
            given: GroupMap::default(),
            may_win_back: false,
            is_established: false,
            shrunk_at: None,
            expected_until: Instant::ORIGIN,
        }
    }

    /// How many groups are being claimed.
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn is_claiming(&self, group: u16) -> bool {
        self.open.get(group).is_some()
    }

    /// Whether calls wait for the claim of a group.
    pub(super) fn is_urgent(&self, group: u16) -> bool {
        self.open.get(group).is_some_and(|claim| !claim.waiting.is_empty())
    }

    /// Lets a peer be asked for a group again, unless its claim has ended or begun again.
    pub(super) fn queue_again(&self, asked: AskedGroup, peer: &mut Peer) {
        if let Some(claim) = self.open.get(asked.group).filter(|claim| claim.number == asked.number) {
            peer.claims.queue(asked.group, asked.cursor, !claim.waiting.is_empty());
        }
    }

    pub(super) fn into_callers(mut self) -> Vec<W> {
        self.open.values_mut().flat_map(|claim| claim.waiting.drain(..)).collect()
    }

    pub(super) fn expected_until(&self) -> Instant {
        self.expected_until
    }

    /// Forgets what the store serves, and all answers to its claims: other nodes may have owned the keys in the meantime.
    pub(super) fn stop_serving(&mut self, serving: &mut Cells) {
        self.needs_renewal = true;
        self.is_established = false;
        serving.clear();
        for claim in self.open.values_mut() {
            claim.cells.clear();
        }
    }

    pub(super) fn needs_renewal(&self) -> bool {
        self.needs_renewal
    }

    pub(super) fn forget_given(&mut self) {
        self.given = GroupMap::default();
    }

    pub(super) fn note_barrier_passed(&mut self, owns_keys: bool) {
        self.forget_given();
        self.may_win_back = false;
        self.is_established = owns_keys;
    }

    pub(super) fn note_new_ring(&mut self, now: Instant) {
        self.forget_given();
        self.expected_until = now + CLAIMED_WITHIN;
    }

    /// Adds to the cells of a group that were given to this claimant under the present ring, and returns them all.
    fn note_given(&mut self, claimant: Instance, group: u16, cells: &[u16]) -> &[u16] {
        if cells.is_empty() && self.given.get(group).is_none_or(|given| given.to != claimant) {
            return &[];
        }
        let given = self.given.get_or_insert_with(group, || Given { to: claimant, cells: Vec::new() });
        if given.to != claimant {
            *given = Given { to: claimant, cells: Vec::new() };
        }
        given.cells.extend(cells);
        &given.cells
    }
}

impl<W> Moving<W> {
    /// Claims what this node owns and does not serve. `before`: the last ring, whose owners are asked first.
    pub(super) fn renew_claims(&mut self, now: Instant, stored: &mut Stored<W>, before: Option<&Ring>) {
        let Some(view) = &self.view else { return };
        let owned = Arc::clone(&view.owned);
        self.claims.needs_renewal = false;
        let weight_in =
            |ring: &Ring| ring.members().iter().find(|member| member.id == self.config.me).map(|me| me.weight);
        self.claims.may_win_back |= match before {
            Some(before) => weight_in(before).is_some_and(|weight| Some(weight) != weight_in(&view.ring)),
            None => self.claims.last_number > 0,
        };
        let mut renewed = GroupSet::default();
        for group in 0..self.config.layout.groups() {
            let lacking =
                || owned.group(group).iter().zip(stored.serving.group(group)).map(|(owned, held)| owned & !held);
            let number = group as u16;
            if lacking().all(|word| word == 0) {
                stored.released.extend(self.claims.open.remove(number).into_iter().flat_map(|claim| claim.waiting));
                continue;
            }
            let cells: Vec<u64> = lacking().collect();
            let claim = self.claims.open.get_or_insert_with(number, Claim::new);
            claim.next = None;
            let is_new = claim.cells.is_empty() || cells.iter().zip(&claim.cells).any(|(new, held)| new & !held != 0);
            claim.cells = cells;
            if is_new {
                renewed.insert(number);
                self.claims.last_number += 1;
                claim.number = self.claims.last_number;
                // Other owners may have told the holders to drop their copies.
                for entry in stored.entries.group_mut(group).iter_mut().filter(|entry| owned.has(entry.key_hash())) {
                    entry.forget_all();
                }
                let key_hashes = || numbers(&claim.cells).map(|cell| self.config.layout.start_of_cell(group, cell));
                claim.last =
                    before.map(|before| key_hashes().filter_map(|key_hash| before.owner(key_hash).ok()).collect());
            }
        }
        for peer in self.peers.values_mut() {
            peer.claims.forget(&renewed);
        }
        for group in self.claims.open.groups() {
            self.finish_claim(now, stored, group);
        }
    }

    /// Serves the cells of a claim once it has all the answers that it needs.
    fn finish_claim(&mut self, now: Instant, stored: &mut Stored<W>, group: u16) {
        let Some(claim) = self.claims.open.get(group) else { return };
        if claim.cells.iter().any(|word| *word != 0) && self.ask(group) {
            return;
        }
        let Some(claim) = self.claims.open.remove(group) else { return };
        stored.clock.begin();
        if stored.past.history.since == 0 {
            self.lose_absent_voters(now, stored);
        }
        stored.begin_history(now);
        self.outages.silent_seeds().begin();
        let serving = stored.serving.group_mut(group.into());
        for (held, won) in serving.iter_mut().zip(&claim.cells) {
            *held |= won;
        }
        stored.released.extend(claim.waiting);
        self.checks.add(now, group);
    }

    /// Lets a caller wait until this node may serve its key, or no longer owns it.
    pub(crate) fn await_claim(&mut self, stored: &mut Stored<W>, key_hash: KeyHash, caller: W) {
        let group = stored.group(key_hash);
        let Some(claim) = self.claims.open.get_mut(group) else { return stored.released.push(caller) };
        claim.waiting.push(caller);
        let is_first = claim.waiting.len() == 1;
        if is_first {
            self.hurry_pulls(group);
        }
        for (node, peer) in self.peers.iter_mut() {
            if peer.claims.hurry(group) {
                if is_first {
                    peer.other_ring.end_wait();
                }
                self.requests.note_ready(*node);
            }
        }
    }

    /// Whether this node serves all of a group that it owns. `None` if its ring has another digest than `ring`.
    pub(crate) fn serves_group(&self, ring: u128, group: u16) -> Option<bool> {
        (self.view.as_ref()?.ring.digest() == ring).then(|| !self.claims.is_claiming(group))
    }

    pub(super) fn claim_request(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        node: NodeId,
        kind: Kind,
    ) -> Option<(Sent, Vec<u8>)> {
        let ring = self.view.as_ref()?.ring.digest();
        let time = stored.time(now);
        let mut sent = self.sent(now, node, kind);
        let peer = self.peers.get_mut(&node)?;
        let mut groups: Vec<(u16, Option<Cursor>)> = Vec::new();
        // A claim that will probably fail again should cost little.
        let max = if kind == Kind::UrgentClaim || peer.failed.has_failed() || peer.other_ring.has_failed() {
            URGENT_GROUPS_MAX
        } else {
            peer.groups_per_claim.clamp(GROUPS_MIN, GROUPS_MAX)
        };
        while groups.len() < max
            && let Some((group, cursor)) = peer.claims.pop(kind)
        {
            if let Some(claim) = self.claims.open.get(group) {
                sent.claims.push(AskedGroup { group, number: claim.number, cursor });
                groups.push((group, cursor));
            }
        }
        if groups.is_empty() {
            return None;
        }
        let request = message::Request::Claim { ring, time, groups };
        let options = RequestOptions { takes_other_ring: !self.claims.may_win_back, ..self.options_for(node) };
        Some((sent, encode(&(request, options))))
    }

    /// Answers another process that claims arcs in these groups.
    ///
    /// Under another ring, it only hands over the cells that it has served and that are the claimant's by its own ring. While many
    /// nodes join, two rings are rarely equal, but they agree about most cells.
    pub(super) fn handle_claim(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        ring: u128,
        groups: &[(u16, Option<Cursor>)],
        options: RequestOptions,
    ) -> Vec<u8> {
        let mut asked = GroupSet::default();
        for (group, _) in groups {
            asked.insert(*group);
        }
        self.requests.void_offers(|offered| asked.contains(offered.group));
        let time = stored.time(now);
        // A store that has not taken its saved values yet cannot say what it has.
        let can_answer = self.peers.of_process(from).is_some() && !stored.past.has_files;
        let has_other_ring = self.view.as_ref().is_none_or(|view| view.ring.digest() != ring);
        let Some(view) = self.view.as_ref().filter(|_| can_answer && (!has_other_ring || options.takes_other_ring))
        else {
            return encode(&Response::OtherRing);
        };
        // The claimant has this node's ring, so it can answer this node's claims as well.
        if !has_other_ring && self.peers.get_mut(&from.node).is_some_and(|peer| peer.other_ring.cut_short(now)) {
            self.requests.note_ready(from.node);
        }
        let is_theirs = |key_hash| view.ring.owner(key_hash) == Ok(from.node);
        let mut held = Vec::new();
        let mut items = Items::default();
        let mut bytes = 0;
        let mut manifests = Vec::new();
        let mut named_bytes = 0;
        let mut named_entries = 0;
        for (group, after) in groups.iter().filter(|(group, _)| usize::from(*group) < self.config.layout.groups()) {
            if bytes >= MESSAGE_BYTES || named_bytes >= NAMED_BYTES || named_entries >= NAMED_ENTRIES {
                break;
            }
            // The earlier parts of a group may lack cells that are the claimant's only by this ring.
            if has_other_ring && after.is_some() {
                held.push(HeldGroup::empty(*group));
                continue;
            }
            let index = usize::from(*group);
            let served = give_up(&mut stored.serving, index, &view.owned, |cell| {
                is_theirs(self.config.layout.start_of_cell(index, cell))
            });
            if !served.is_empty() {
                // Once the claimant has them, this node may drop them.
                self.checks.add(now + CLAIM_TAKES, *group);
                // Claims of many entries take a while. An owner that is still busy with them can use no offers.
                self.claims.expected_until = now + CLAIMED_WITHIN;
            }
            let all_given = self.claims.note_given(from, *group, &served);
            // The claimant may have passed on what it was given earlier, and have won it back under a later ring.
            let given = if has_other_ring { &served } else { all_given };
            if has_other_ring && given.is_empty() {
                held.push(HeldGroup::empty(*group));
                continue;
            }
            let entries = stored.entries.group(index).iter().filter(|entry| is_theirs(entry.key_hash()));
            let mut entries: Vec<&Entry> =
                entries.filter(|entry| after.is_none_or(|after| position(entry) > after)).collect();
            if view.has_transfers(from) && entries.iter().map(|entry| bytes_of(entry)).sum::<usize>() > INLINE_BYTES_MAX
            {
                named_entries += entries.len();
                let cells = entries.drain(..).map(|entry| stored.cell(entry.key_hash())).collect();
                let manifest = self.transfers.manifest(stored, *group, cells);
                named_bytes += manifest.bytes;
                manifests.push(manifest);
            }
            entries.sort_unstable_by_key(|entry| position(entry));
            let mut more = None;
            for entry in entries {
                if !items.is_empty() && bytes + bytes_of(entry) > self.config.message_bytes_max {
                    more = items.last().map(position);
                    break;
                }
                bytes += bytes_of(entry);
                items.push(entry, None);
            }
            let served = if more.is_none() { given.to_vec() } else { Vec::new() };
            bytes += message::HELD_GROUP_BYTES + size_of::<u32>() * served.len();
            held.push(HeldGroup { group: *group, more, served });
        }
        if has_other_ring && items.is_empty() && held.iter().all(|group| group.served.is_empty()) {
            return encode(&Response::OtherRing);
        }
        let mut response = encode_long(&Response::Have { time, groups: held, items: items.list(now) }, 0, bytes);
        let appended = Appended {
            missing: self.outages.missing().told(now),
            history: stored.history(now),
            outages: self.outages.gaps().told_to_claimant(now, from),
            has_other_ring,
            is_established: Some(self.claims.is_established && !has_other_ring),
            separation: Separation {
                silent_seeds: self.outages.gaps().silent_seeds.awaited().clone(),
                apart_since: self.outages.apart_since(from.node),
            },
            ..Appended::default()
        };
        codec::encode(&appended, &mut response);
        self.pause_offers_if_busy(now, from.node, &manifests);
        prepend_manifests(&manifests, response)
    }

    /// Stops serving what now belongs to these nodes, which have returned after a partition. They serve it already, and do not claim it.
    pub(super) fn give_up_to(&mut self, stored: &mut Stored<W>, nodes: &BTreeSet<NodeId>) {
        let Some(view) = &self.view else { return };
        if nodes.is_empty() {
            return;
        }
        let layout = self.config.layout;
        for group in 0..layout.groups() {
            let is_theirs =
                |cell| view.ring.owner(layout.start_of_cell(group, cell)).is_ok_and(|owner| nodes.contains(&owner));
            give_up(&mut stored.serving, group, &view.owned, is_theirs);
        }
    }

    /// Serves the cells that another process has given up, once their entries are merged.
    pub(super) fn take_claimed(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        sent: &Sent,
        held: Vec<HeldGroup>,
        has_same_ring: bool,
    ) {
        let Some(peer) = self.peers.get_mut(&sent.to) else { return };
        let mut unanswered = sent.claims.iter().copied();
        let mut left = Vec::new();
        let mut finished = Vec::new();
        let answered = held.len();
        for HeldGroup { group, more, served } in held {
            // An answer has the first groups of its request, in their order.
            let Some(asked) = unanswered.next() else { break };
            if asked.group != group {
                left.push(asked);
                continue;
            }
            let claim = self.claims.open.get_mut(group).filter(|claim| claim.number == asked.number);
            let Some(claim) = claim else { continue };
            if more.is_some() {
                left.push(if has_same_ring { AskedGroup { cursor: more, ..asked } } else { asked });
                continue;
            }
            let serving = stored.serving.group_mut(group.into());
            for (word, bit) in served.iter().map(|cell| (usize::from(cell / 64), 1 << (cell % 64))) {
                if let Some(cells) = claim.cells.get_mut(word) {
                    serving[word] |= *cells & bit;
                    *cells &= !bit;
                }
            }
            if !has_same_ring {
                // It may serve further cells, which are this node's by a ring that it does not have yet.
                left.push(asked);
            } else if peer.claims.heard.insert(group) {
                claim.unanswered = claim.unanswered.saturating_sub(1);
            }
            if !served.is_empty() {
                stored.released.append(&mut claim.waiting);
                self.checks.add(now, group);
            }
            if claim.unanswered == 0 || claim.cells.iter().all(|word| *word == 0) {
                finished.push(group);
            }
        }
        left.extend(unanswered);
        peer.groups_per_claim = if left.is_empty() { peer.groups_per_claim.max(2 * answered) } else { 2 * answered };
        // The rest did not fit into the message.
        for asked in left {
            self.claims.queue_again(asked, peer);
        }
        for group in finished {
            self.finish_claim(now, stored, group);
        }
    }
}

fn position(entry: &Entry) -> Cursor {
    (entry.key_hash().0, entry.version())
}

/// Stops serving the cells of a group that this node no longer owns and for which `is_theirs` holds. Returns their numbers.
///
/// That is permanent: if a later ring gives them back, the node has to claim them.
fn give_up(serving: &mut Cells, group: usize, owned: &Cells, is_theirs: impl Fn(u16) -> bool) -> Vec<u16> {
    let serving = serving.group_mut(group);
    let lost = owned.group(group).iter().zip(&*serving).map(|(owned, held)| held & !owned);
    if lost.clone().all(|word| word == 0) {
        return Vec::new();
    }
    let lost: SmallVec<[u64; 4]> = lost.collect();
    let cells: Vec<u16> = numbers(&lost).filter(|cell| is_theirs(*cell)).collect();
    for cell in &cells {
        serving[usize::from(cell / 64)] &= !(1 << (cell % 64));
    }
    cells
}
