//! Copies of entries at other nodes: who should have them, and who waits for them.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use smallvec::SmallVec;
use swimring_forwarder::wire::LANE_BODY_BYTES_MAX;
use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::KeyHash;

use super::conflicts::{Replaced, Source};
use super::lookup_table::LookupTable;
use super::message::{Appended, Items, RequestOptions, Response};
use super::outdated::continues;
use super::peer::{Kind, Peer};
use super::requests::{RETRY_AFTER, Sent};
use super::siblings::{Cause, siblings_of};
use super::vacancy::Vacancy;
use super::{MESSAGE_BYTES, Moving};
use crate::replica::stored::budget::Level;
use crate::replica::stored::encoding::{Item, bytes_of, encode};
use crate::replica::stored::entries::{Base, COPIES_MAX, Entry, KeyValue, Merged, PeerId, Room};
use crate::replica::stored::{Access, FRAME_BYTES, Stored, VersionRef, WriteOptions, patch};

/// If a copy takes this much longer than two round trips, the next node gets one as well. So callers do not notice that a node has died.
/// The second round trip is for repeating a lost packet.
const SPREAD_AFTER: Duration = Duration::from_millis(100);
/// A long copy gets as much more time as it takes at this rate. Each spare one takes its length in memory, here and twice there.
const LATE_BELOW_BYTES_PER_S: u64 = 5 << 20;
/// Most further nodes that get a copy.
const SPREAD_MAX: usize = 3;
/// Most bytes of small changes in one message. It then travels on a lane, ahead of large bodies.
const SMALL_BYTES_MAX: usize = LANE_BODY_BYTES_MAX - FRAME_BYTES;

#[derive(Copy, Clone)]
pub(super) struct Sender {
    pub(super) peer: PeerId,
    /// Whether what it says of its entries still counts. A message that a partition has held up arrives after others that contradict it.
    pub(super) counts: bool,
}

/// How far an owner is with the replicas of an entry.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum Replication {
    Complete,
    Pending,
    /// The holders that lack it have no room, and the node that waits for them is about to stop.
    GivenUp,
}

/// A request to keep entries.
pub(super) struct Copies<'a> {
    pub(super) time: u64,
    pub(super) items: &'a [Item<'a>],
    /// See [`Received::contents`](super::Received::contents).
    pub(super) contents: Vec<KeyValue>,
    pub(super) bases: &'a [(u32, Base)],
    pub(super) options: RequestOptions,
}

/// The copies that their receiver has not simply kept, by their positions in the request, in rising order.
pub(super) struct Exceptions<'a> {
    pub(super) refused: &'a [u32],
    pub(super) outdated: &'a [u32],
    /// See [`Appended::continued`].
    pub(super) continued: &'a [u32],
}

/// One item of [`Copies`].
struct Arrival<'a> {
    /// Its position in the request.
    number: u32,
    item: &'a Item<'a>,
    content: Option<KeyValue>,
    owner: Option<NodeId>,
}

/// The changes for whose copies callers wait.
#[derive(Debug)]
pub(super) struct AwaitedCopies<W> {
    /// By the number of the key.
    pending: LookupTable<u64, Pending<W>>,
}

impl<W> Default for AwaitedCopies<W> {
    fn default() -> Self {
        Self { pending: LookupTable::default() }
    }
}

impl<W> AwaitedCopies<W> {
    pub(super) fn has(&self, key: u64) -> bool {
        self.pending.contains_key(&key)
    }

    pub(super) fn into_callers(self) -> impl Iterator<Item = (KeyHash, W)> {
        self.pending.into_values().flat_map(|Pending { key_hash, waiting, .. }| {
            waiting.into_iter().map(move |(_, caller)| (key_hash, caller))
        })
    }

    /// When to look for copies that take too long.
    pub(super) fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        (!self.pending.is_empty()).then(|| now + SPREAD_AFTER / 4)
    }
}

/// A change for whose copies a caller waits.
#[derive(Debug)]
struct Pending<W> {
    key_hash: KeyHash,
    /// The latest version of the key.
    change: VersionRef,
    copies: u8,
    /// The highest version that each process has confirmed.
    confirmed: SmallVec<[(PeerId, u64); COPIES_MAX]>,
    /// How many processes have to confirm a version.
    needed: usize,
    /// The callers, and the version that each waits for, the lowest first.
    waiting: SmallVec<[(u64, W); 1]>,
    sent: Instant,
    /// How many more nodes than necessary have got a copy.
    spread: usize,
    /// The nodes that have had no room for it.
    full_nodes: Vec<NodeId>,
}

impl<W> Pending<W> {
    /// The highest version that enough of the processes which count have confirmed.
    fn copied_until(&self, counts: impl Fn(PeerId) -> bool) -> u64 {
        let Some(last) = self.needed.checked_sub(1) else { return u64::MAX };
        let counted = self.confirmed.iter().filter(|(by, _)| counts(*by));
        let mut versions: SmallVec<[u64; COPIES_MAX]> = counted.map(|(_, version)| *version).collect();
        versions.sort_unstable_by_key(|version| std::cmp::Reverse(*version));
        versions.get(last).copied().unwrap_or(0)
    }
}

impl<W> Moving<W> {
    /// Sends a change of this node to the nodes that should have copies.
    pub(crate) fn copy(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        key_hash: KeyHash,
        change: VersionRef,
        options: WriteOptions,
    ) {
        let WriteOptions { copies, awaits_copies: is_awaited, .. } = options;
        let mut holders = self.holders(key_hash, copies);
        if !holders.is_empty() {
            self.conflicts.note_own_write(change);
        }
        self.retain_with_room(now, stored, change, &mut holders);
        for node in &holders {
            self.queue_change(*node, change);
        }
        if is_awaited && !holders.is_empty() {
            let pending = self.awaited.pending.get_or_insert_with(change.key, || Pending {
                key_hash,
                change,
                copies,
                confirmed: SmallVec::new(),
                needed: 0,
                waiting: SmallVec::new(),
                sent: now,
                spread: 0,
                full_nodes: Vec::new(),
            });
            pending.change = change;
            pending.copies = copies;
            pending.needed = holders.len();
        }
    }

    fn queue_change(&mut self, node: NodeId, change: VersionRef) {
        if let Some(peer) = self.peers.get_mut(&node) {
            if !peer.changes.push(change) {
                peer.repairs.insert(change.group);
            }
            self.requests.note_ready(node);
        }
    }

    /// How many changes have callers that wait for their copies.
    pub(crate) fn awaited_changes(&self) -> usize {
        self.awaited.pending.len()
    }

    /// Lets a caller wait until the copies exist that its answer depends on. Returns false if they do.
    pub(crate) fn await_copies(&mut self, stored: &Stored<W>, key: &[u8], caller: impl FnOnce() -> W) -> bool {
        if self.awaited.pending.is_empty() {
            return false;
        }
        let key = stored.entries.key_number(key);
        let Some(pending) = self.awaited.pending.get_mut(&key) else { return false };
        pending.waiting.push((pending.change.version, caller()));
        true
    }

    /// Sends the changes for whose copies callers wait to the nodes that should have them by the present ring.
    pub(super) fn send_pending(&mut self, now: Instant, stored: &mut Stored<W>) {
        for key in self.awaited.pending.keys() {
            self.resend(now, key, None);
            self.count_anew(key);
            self.release_copied(now, stored, key);
        }
    }

    /// Counts how many copies of a change are needed, and how many exist, with the present members.
    fn count_anew(&mut self, key: u64) {
        let Some(&Pending { key_hash, copies, .. }) = self.awaited.pending.get(&key) else { return };
        let needed = match self.owner(key_hash) {
            Some(owner) if owner != self.config.me => self.heirs(owner, key_hash, copies).len(),
            _ => self.holders(key_hash, copies).len(),
        };
        let pending = self.awaited.pending.get_mut(&key).expect("it was just found");
        pending.needed = needed;
        // A copy at a process that is gone does not count.
        pending.confirmed.retain(|(by, _)| self.peers.values().any(|peer| peer.id == *by));
    }

    /// The nodes that need a write whose key has moved: the new owner, and its holders but one, for which this node stands in.
    /// Holders of 0.1.4 take copies only from the owner.
    fn heirs(&self, owner: NodeId, key_hash: KeyHash, copies: u8) -> Vec<NodeId> {
        let holders = self.holders(key_hash, copies);
        let takes_it = |node: &NodeId| self.peers.get(node).is_some_and(|peer| peer.has_transfers);
        let others = holders.iter().copied().filter(takes_it).take(holders.len().saturating_sub(1));
        [owner].into_iter().chain(others).collect()
    }

    /// The new owner has this version or a later one with all its copies, so its confirmation is enough.
    pub(super) fn note_replicated(&mut self, version: VersionRef) {
        if let Some(pending) = self.awaited.pending.get_mut(&version.key)
            && pending.change.version <= version.version
        {
            pending.needed = pending.needed.min(1);
        }
    }

    /// Sends the changes that take too long to further nodes.
    pub(super) fn spread_pending(&mut self, now: Instant, stored: &mut Stored<W>) {
        let is_overdue = |pending: &Pending<W>| now.since(pending.sent) >= SPREAD_AFTER;
        // The changes at one key hash are late together. Otherwise a spare copy would have a receipt without its write.
        let mut bytes: BTreeMap<KeyHash, usize> = BTreeMap::new();
        for key in self.awaited.pending.keys_where(is_overdue) {
            let pending = self.awaited.pending.get(&key).expect("it was just found");
            *bytes.entry(pending.key_hash).or_default() += self.bytes_to_holders(stored, pending);
        }
        let is_late =
            |pending: &Pending<W>| is_overdue(pending) && self.is_late(now, pending, bytes[&pending.key_hash]);
        for key in self.awaited.pending.keys_where(is_late) {
            // The majority may have been confirmed since a spare copy was.
            self.release_copied(now, stored, key);
            self.spread(now, key, None);
        }
    }

    /// The length of the longest message that a holder gets for a change.
    fn bytes_to_holders(&self, stored: &Stored<W>, &Pending { key_hash, change, copies, .. }: &Pending<W>) -> usize {
        let Some(entry) = stored.entries.get_by_number(change.group.into(), change.key) else { return 0 };
        let holders = self.holders(key_hash, copies);
        holders.iter().filter_map(|node| Some(self.peers.get(node)?.bytes_of(entry))).max().unwrap_or(0)
    }

    /// Whether a change takes longer than so many bytes, and the distance and the queues of its holders explain.
    fn is_late(&self, now: Instant, pending: &Pending<W>, bytes: usize) -> bool {
        let holders = self.holders(pending.key_hash, pending.copies);
        let mut peers = holders.iter().filter_map(|node| self.peers.get(node));
        let round_trip = peers.clone().map(Peer::round_trip).max().unwrap_or_default();
        let sending = Duration::from_millis(bytes as u64 * 1_000 / LATE_BELOW_BYTES_PER_S);
        let patience = SPREAD_AFTER + 2 * round_trip + sending;
        // If it only waits for its turn at nodes that answer, further copies would make the queues longer.
        let is_queued = pending.spread == 0
            && peers.clone().all(|peer| now.since(peer.answered) < patience)
            && peers.any(|peer| peer.changes.has(pending.change.group));
        now.since(pending.sent) >= patience && !is_queued
    }

    /// Sends an awaited change to one more node. After a refusal, it does so only a few times and skips the node that has refused.
    /// Otherwise the two would exchange messages without a pause.
    fn spread(&mut self, now: Instant, key: u64, refused_by: Option<NodeId>) {
        if let Some(pending) =
            self.awaited.pending.get_mut(&key).filter(|pending| refused_by.is_none() || pending.spread < SPREAD_MAX)
        {
            pending.spread = (pending.spread + 1).min(SPREAD_MAX);
            self.resend(now, key, refused_by);
        }
    }

    fn resend(&mut self, now: Instant, key: u64, refused_by: Option<NodeId>) {
        let Some(pending) = self.awaited.pending.get_mut(&key) else { return };
        pending.sent = now;
        let Pending { key_hash, change, copies, spread, .. } = *pending;
        let targets = match self.owner(key_hash) {
            Some(owner) if owner != self.config.me => self.heirs(owner, key_hash, copies),
            _ => self.next_nodes(key_hash, usize::from(copies) + spread),
        };
        let targets = targets.into_iter().filter(|node| Some(*node) != refused_by);
        for node in targets {
            self.queue_change(node, change);
        }
    }

    /// The nodes to which an awaited change goes at most.
    pub(super) fn holders_and_spares(&self, key_hash: KeyHash, copies: u8) -> Vec<NodeId> {
        match self.owner(key_hash) {
            Some(owner) if owner != self.config.me => self.heirs(owner, key_hash, copies),
            _ => self.next_nodes(key_hash, usize::from(copies) + SPREAD_MAX),
        }
    }

    /// Callers do not wait for copies that no node has room for. Under the majority rule they do, or a later owner could miss
    /// their writes.
    pub(super) fn note_unfitting(&mut self, now: Instant, stored: &mut Stored<W>, sent: &Sent, refused: &[u32]) {
        if self.majority_time(now, stored).is_some() {
            return;
        }
        for key in refused.iter().filter_map(|number| Some(sent.entries.get(*number as usize)?.key)) {
            let Some(&Pending { key_hash, copies, .. }) = self.awaited.pending.get(&key) else { continue };
            let possible = self.holders_and_spares(key_hash, copies);
            let pending = self.awaited.pending.get_mut(&key).expect("it was just found");
            if !pending.full_nodes.contains(&sent.to) {
                pending.full_nodes.push(sent.to);
            }
            let with_room = possible.iter().filter(|node| !pending.full_nodes.contains(node)).count();
            pending.needed = pending.needed.min(with_room);
            self.release_copied(now, stored, key);
        }
    }

    /// Lets those callers continue whose copies exist.
    fn release_copied(&mut self, now: Instant, stored: &mut Stored<W>, key: u64) {
        let Some(pending) = self.awaited.pending.get(&key) else { return };
        // Callers that wait for a version up to this one continue.
        let mut safe = pending.copied_until(|_| true);
        let is_in_doubt = pending.spread > 0 || self.majority.is_ring_unconfirmed();
        if is_in_doubt
            && let Some(majority_at) = self.majority_time(now, stored)
            && majority_at < safe
        {
            // The key may have moved, and this node may be a holder itself.
            let holders = self.holders(pending.key_hash, pending.copies);
            let nodes = holders.iter().copied().chain(self.owner(pending.key_hash));
            let is_holder =
                |by: PeerId| nodes.clone().any(|node| self.peers.get(&node).is_some_and(|peer| peer.id == by));
            let at_holders = if self.majority.is_ring_unconfirmed() { 0 } else { pending.copied_until(is_holder) };
            if at_holders < safe {
                self.majority.ask_for_confirmation();
            }
            safe = at_holders.max(majority_at);
        }
        let pending = self.awaited.pending.get_mut(&key).expect("it was just found");
        let done = pending.waiting.partition_point(|(version, _)| *version <= safe);
        stored.released.extend(pending.waiting.drain(..done).map(|(_, caller)| caller));
        if pending.change.version <= safe {
            self.awaited.pending.remove(&key);
        }
    }

    /// Notes that a process has this version of an entry, or a later one.
    pub(super) fn note_confirmed(&mut self, now: Instant, stored: &mut Stored<W>, version: VersionRef, peer: PeerId) {
        let entry = stored.entries.by_number(version.group.into(), version.key);
        if let Some(entry) = entry.filter(|entry| entry.version() == version.version) {
            entry.note_at(peer);
        }
        if let Some(pending) = self.awaited.pending.get_mut(&version.key) {
            match pending.confirmed.iter_mut().find(|(by, _)| *by == peer) {
                Some((_, held)) => *held = version.version.max(*held),
                None => pending.confirmed.push((peer, version.version)),
            }
            self.release_copied(now, stored, version.key);
        }
    }

    pub(super) fn change_request(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        node: NodeId,
        kind: Kind,
    ) -> Option<(Sent, Vec<u8>)> {
        let mut sent = self.sent(now, node, kind);
        let mut items = Items::default();
        let mut bytes = 0;
        let mut followed = Vec::new();
        let bytes_max = if kind == Kind::Change { SMALL_BYTES_MAX } else { MESSAGE_BYTES };
        let time = stored.time(now);
        let entries = &stored.entries;
        while bytes < bytes_max
            && let Some((group, changes)) = self.peers.get_mut(&node)?.changes.begin(kind)
        {
            let is_needless = changes.iter().all(|change| self.is_needless_spare(stored, node, change));
            let peer = self.peers.get_mut(&node)?;
            if is_needless {
                peer.changes.end(group);
                continue;
            }
            let first_of_group = sent.entries.len();
            // The latest version counts: earlier ones need not be sent.
            let latest: SmallVec<[Option<&Entry>; 4]> =
                changes.iter().map(|change| entries.get_by_number(group.into(), change.key)).collect();
            let length = latest.iter().flatten().map(|entry| peer.bytes_of(entry)).sum::<usize>();
            if kind == Kind::Change && length > SMALL_BYTES_MAX {
                peer.changes.put_back(group, &changes);
                peer.changes.set_aside(group);
                continue;
            }
            let is_too_long = !items.is_empty() && bytes + length > bytes_max;
            let mut next = 0;
            while !is_too_long && let Some(change) = changes.get(next) {
                let is_sent = |version| peer.sent.get(&change.key) == Some(&version);
                if let Some(entry) = latest[next].filter(|entry| !entry.is_at(peer.id) && !is_sent(entry.version())) {
                    if !items.is_empty() && bytes + peer.bytes_of(entry) > self.config.message_bytes_max {
                        break;
                    }
                    peer.sent.insert(change.key, entry.version());
                    sent.entries.push(VersionRef { version: entry.version(), ..*change });
                    bytes += peer.bytes_of(entry);
                    items.push(entry, peer.lacks(entry));
                    if entry.has_followers() {
                        followed.push(*change);
                    }
                }
                next += 1;
            }
            if next < changes.len() {
                peer.changes.put_back(group, &changes[next..]);
            }
            if sent.entries.last().is_some_and(|last| last.group == group) {
                sent.groups.push(group);
            } else {
                peer.changes.end(group);
            }
            if is_too_long {
                break;
            }
            let room = self.config.message_bytes_max.saturating_sub(bytes);
            bytes += self.add_siblings(stored, &mut sent, &mut items, first_of_group, room);
        }
        let has_third_owner = |entry: &Entry| {
            entry.copies() > 1
                && self.owner(entry.key_hash()).is_some_and(|owner| owner != self.config.me && owner != node)
        };
        let is_handover = self.peers[&node].has_transfers && items.entries_from(0).any(has_third_owner);
        let ring = self.view.as_ref().filter(|_| is_handover).map(|view| view.ring.digest());
        let peer = &self.peers[&node];
        let may_refuse =
            peer.shares_room && sent.entries.iter().all(|entry| peer.shortage.may_refuse(entry.version, bytes));
        let request = items.request(now, time, bytes, RequestOptions { ring, may_refuse, ..self.options_for(node) })?;
        for change in &followed {
            self.set_follows(stored, change, sent.peer, true);
        }
        let keys = LazyCell::new(|| sent.entries.iter().map(|entry| entry.key).collect::<BTreeSet<u64>>());
        self.requests.void_offers(move |offered| keys.contains(&offered.key));
        Some((sent, request))
    }

    /// Whether the holders have confirmed a change while its spare copy was queued. With its siblings, that could fill a busy link.
    fn is_needless_spare(&self, stored: &Stored<W>, node: NodeId, change: &VersionRef) -> bool {
        let is_spare = |entry: &Entry| {
            stored.access(entry.key_hash()) == Access::Served
                && !self.holders(entry.key_hash(), entry.copies()).contains(&node)
        };
        !self.awaited.has(change.key)
            && stored.entries.get_by_number(change.group.into(), change.key).is_some_and(is_spare)
    }

    /// Adds the siblings that the receiver lacks of the items from `first` on. Returns their bytes, at most `room`.
    fn add_siblings<'a>(
        &mut self,
        stored: &'a Stored<W>,
        sent: &mut Sent,
        items: &mut Items<'a>,
        first: usize,
        room: usize,
    ) -> usize {
        let changed: SmallVec<[&Entry; 16]> = items.entries_from(first).collect();
        let siblings = self.lacked_siblings(stored, sent.to, &changed, room);
        if siblings.is_empty() {
            return 0;
        }
        let peer = self.peers.get_mut(&sent.to).expect("requests go to peers");
        for entry in siblings.iter().copied() {
            let key = stored.entries.key_number(entry.content().key());
            peer.sent.insert(key, entry.version());
            sent.entries.push(VersionRef { group: stored.group(entry.key_hash()), key, version: entry.version() });
            items.push(entry, None);
        }
        siblings.into_iter().map(bytes_of).sum()
    }

    /// Sets whether the next edits of an entry are remembered for a process. If not, it gets the whole value next.
    fn set_follows(&mut self, stored: &mut Stored<W>, of: &VersionRef, peer: PeerId, follows: bool) {
        if let Some(entry) = stored.entries.by_number(of.group.into(), of.key) {
            entry.set_follows(peer, follows);
        }
    }

    pub(super) fn repair_request(&mut self, now: Instant, stored: &Stored<W>, node: NodeId) -> Option<(Sent, Vec<u8>)> {
        let mut sent = self.sent(now, node, Kind::Repair);
        let mut items = Items::default();
        let mut bytes = 0;
        let time = stored.time(now);
        'message: while bytes < MESSAGE_BYTES
            && let Some(group) = self.peers.get_mut(&node)?.pop_repair()
        {
            let mut lacked = self.entries_to_repair(stored, &self.peers[&node], group);
            lacked.retain(|entry| !self.peers[&node].has_no_room_for(stored, entry));
            for entry in lacked {
                if !items.is_empty() && bytes + bytes_of(entry) > self.config.message_bytes_max {
                    self.peers.get_mut(&node)?.push_compared(group);
                    break 'message;
                }
                let key = stored.entries.key_number(entry.content().key());
                sent.entries.push(VersionRef { group, key, version: entry.version() });
                bytes += bytes_of(entry);
                items.push(entry, None);
            }
            sent.groups.push(group);
        }
        let peer = self.peers.get_mut(&node)?;
        for entry in &sent.entries {
            peer.sent.insert(entry.key, entry.version);
        }
        let may_refuse = peer.shares_room;
        Some((sent, items.request(now, time, bytes, RequestOptions { may_refuse, ..self.options_for(node) })?))
    }

    /// The entries of a group that a holder lacks, and that are not on their way to it.
    pub(super) fn entries_to_repair<'a>(&self, stored: &'a Stored<W>, peer: &Peer, group: u16) -> Vec<&'a Entry> {
        let is_lacked = |entry: &&Entry| {
            let lacks =
                entry.copies() > 0 && !entry.is_at(peer.id) && stored.access(entry.key_hash()) == Access::Served;
            lacks && self.holders(entry.key_hash(), entry.copies()).contains(&peer.process.node)
        };
        let is_in_flight =
            |entry: &&Entry| peer.sent.get(&stored.entries.key_number(entry.content().key())) == Some(&entry.version());
        let lacked = stored.entries.group(group.into()).iter().filter(is_lacked);
        let (in_flight, mut entries): (Vec<&Entry>, Vec<&Entry>) = lacked.partition(is_in_flight);
        if !in_flight.is_empty() {
            // This message may overtake the one with their siblings.
            entries.extend(siblings_of(&entries, in_flight.into_iter(), usize::MAX));
        }
        entries
    }

    /// The peer that has sent a message at this HLC time.
    pub(super) fn sender(&self, from: Instance, time: u64) -> Option<Sender> {
        let peer = self.peers.of_process(from)?;
        Some(Sender { peer: peer.id, counts: time >= peer.counts_since })
    }

    /// Keeps copies that another process sends, and takes over entries that it gives up.
    pub(super) fn handle_copies(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        Copies { time, items, contents, bases, options }: Copies<'_>,
    ) -> Vec<u8> {
        let is_handover = options.ring.is_some() && options.ring == self.view.as_ref().map(|view| view.ring.digest());
        let sender = self.sender(from, time);
        stored.clock.hear(now, time);
        let apart_since = self.outages.apart_since(from.node);
        let has_admitted = !options.may_refuse && self.peers.of_process(from).is_some_and(|peer| peer.shares_room);
        let mut refused = Vec::new();
        let mut outdated = Vec::new();
        let mut continued = Vec::new();
        let mut conflicts = Vec::new();
        let mut lacks_room = false;
        stored.entries.prefetch(items.iter().map(|item| (KeyHash(item.place), item.key.0)));
        self.prefetch_holders(items.iter().map(Item::key_hash));
        let mut refused_hashes = BTreeSet::new();
        // The sender may not know yet that this node gives up its keys. What it sends now has to move on.
        let me = self.config.me;
        let is_leaving =
            self.view.as_ref().is_some_and(|view| view.ring.members().iter().all(|member| member.id != me));
        for Arrival { number, item, content, owner } in self.receipts_last(items, contents) {
            let key_hash = item.key_hash();
            // After a failover, this node would answer a retry from the receipt of a write that it does not have.
            if item.is_receipt() && refused_hashes.contains(&key_hash) {
                refused.push(number);
                continue;
            }
            let is_mine = owner == Some(self.config.me);
            // Copies come from the owner, and entries that have moved go to it. Otherwise one of the two nodes has an outdated ring.
            let is_expected = is_mine || owner == Some(from.node);
            let Sender { peer, counts } = match sender {
                Some(sender) if is_expected || is_handover && self.is_holder(key_hash, item.copies) => sender,
                _ => {
                    refused.push(number);
                    continue;
                }
            };
            if is_mine && !counts || !is_expected {
                self.checks.add(now, stored.group(key_hash));
            }
            let is_holder = self.is_holder(key_hash, item.copies);
            let is_admitted = has_admitted && is_holder && owner == Some(from.node);
            let source = Source { holder: counts.then_some(peer), apart_since, is_admitted };
            let base = bases.binary_search_by_key(&number, |(of, _)| *of).ok().map(|at| bases[at].1);
            let is_patch = base.is_some() && patch::is_patch(item.value.0);
            // A patch builds on what this node has.
            let rival = if is_mine || is_patch { None } else { self.rival_of(stored, item, source) };
            let merged = match base {
                Some(base) if is_patch => self.merge_patch(now, stored, item, base, source),
                Some(base) => self.merge_edits(now, stored, item, base, source),
                None => self.merge_with_content(now, stored, item, content, source),
            };
            if merged == Ok(Merged::Newer)
                && let Some(version) = rival
            {
                conflicts.push(Replaced { number, version });
            }
            match merged {
                Ok(Merged::Newer) if is_mine || is_leaving => self.checks.add(now, stored.group(key_hash)),
                // A spare copy gets no later versions, so it has to go as soon as the holder has caught up.
                Ok(Merged::Newer) if !is_holder => {
                    self.checks.add(now + SPREAD_AFTER, stored.group(key_hash));
                }
                Ok(Merged::Newer) => {}
                Ok(Merged::Same) => {
                    let key = stored.entries.key_number(item.key.0);
                    self.requests.void_offers(|offered| offered.key == key);
                }
                // Until the later version has its copies, the earlier one is not dropped.
                Ok(Merged::Older)
                    if !is_mine
                        || stored.entries.find(key_hash, item.key.0).is_none_or(|later| {
                            self.replication_for(stored, from.node, later) != Replication::Pending
                        }) =>
                {
                    // The sender may drop the version that further edits would apply to.
                    let key = stored.entries.key_number(item.key.0);
                    let sent = VersionRef { group: stored.group(key_hash), key, version: item.version };
                    self.set_follows(stored, &sent, peer, false);
                    outdated.push(number);
                    let later = stored.entries.find(key_hash, item.key.0);
                    if is_mine && later.is_some_and(|later| continues(item.version, later.version())) {
                        continued.push(number);
                    }
                }
                Ok(Merged::Older) => {
                    // The sender tries again until those copies exist.
                    self.checks.add(now, stored.group(key_hash));
                    refused.push(number);
                }
                Err(_) => {
                    let room = Room { entries: 1, bytes: item.key.0.len() + item.value.0.len() };
                    lacks_room |= !is_admitted && !stored.entries.fits(room, Level::WholeReserve);
                    refused.push(number);
                    refused_hashes.insert(key_hash);
                }
            }
        }
        refused.sort_unstable();
        outdated.sort_unstable();
        continued.sort_unstable();
        let mut response = encode(&Response::Copied { time: stored.time(now), refused, outdated });
        let vacancy = match lacks_room {
            true if stored.makes_room() => Vacancy::Scarce,
            true => Vacancy::Exhausted,
            false => Vacancy::of(&stored.entries),
        };
        Appended::encode_for_copies(conflicts, vacancy, &continued, &mut response);
        response
    }

    fn receipts_last<'a>(&self, items: &'a [Item<'a>], contents: Vec<KeyValue>) -> SmallVec<[Arrival<'a>; 16]> {
        let mut contents = contents.into_iter();
        // Each lookup of an owner misses the cache. In a loop of their own, the lookups wait for the memory at the same time.
        let arrival = |(item, number): (&'a Item<'a>, u32)| Arrival {
            number,
            item,
            content: contents.next(),
            owner: self.owner(item.key_hash()),
        };
        let mut arrivals: SmallVec<[Arrival<'a>; 16]> = items.iter().zip(0..).map(arrival).collect();
        arrivals.sort_by_key(|arrival| arrival.item.is_receipt());
        arrivals
    }

    /// Whether a node that has an entry of this owner, and is no holder, still has to keep it.
    pub(super) fn replication_for(&self, stored: &Stored<W>, keeper: NodeId, entry: &Entry) -> Replication {
        let holders = self.holders(entry.key_hash(), entry.copies());
        let holders = holders.iter().map(|node| &self.peers[node]);
        let mut lacking = holders.filter(|holder| !entry.is_at(holder.id)).peekable();
        if lacking.peek().is_none() {
            return Replication::Complete;
        }
        let stops = self.peers.get(&keeper).is_some_and(|keeper| keeper.stops);
        let is_full = |holder: &Peer| holder.shortage.lacks_replicas() || holder.has_no_room_for(stored, entry);
        let is_hopeless = stops && lacking.all(is_full);
        if is_hopeless { Replication::GivenUp } else { Replication::Pending }
    }

    pub(super) fn note_copied(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        sent: &Sent,
        Exceptions { refused, outdated, continued }: Exceptions<'_>,
    ) {
        if sent.kind == Kind::Repair && refused.is_empty() {
            let held =
                sent.entries.iter().filter_map(|entry| stored.entries.get_by_number(entry.group.into(), entry.key));
            stored.note_moved(held.map(bytes_of).sum());
        }
        stored.entries.prefetch_by_number(sent.entries.iter().map(|entry| (entry.group.into(), entry.key)));
        self.note_taken(sent, refused);
        let mut unneeded = Vec::new();
        for (entry, number) in sent.entries.iter().zip(0..) {
            if refused.binary_search(&number).is_ok() {
                self.checks.add(now + RETRY_AFTER, entry.group);
                self.set_follows(stored, entry, sent.peer, false);
                // It has another ring, is full, or lacks the version that edits apply to. The next node may take the copy.
                self.spread(now, entry.key, Some(sent.to));
                continue;
            }
            let held = stored.entries.get_by_number(entry.group.into(), entry.key).map(|held| held.key_hash());
            if held.is_some_and(|key_hash| {
                stored.access(key_hash) == Access::Elsewhere && self.owner(key_hash) == Some(sent.to)
            }) {
                if outdated.binary_search(&number).is_ok() {
                    if continued.binary_search(&number).is_err() {
                        self.note_superseded(now, stored, entry.group, entry.key, None);
                    }
                    self.note_replicated(*entry);
                    unneeded.push((*entry, Cause::Outdated));
                }
                // Perhaps this node need not keep it any longer.
                self.checks.add(now, entry.group);
            }
            self.note_confirmed(now, stored, *entry, sent.peer);
        }
        self.drop_together(now, stored, sent.to, unneeded);
    }
}
