//! Checks which entries are where they should be, and offers those of other owners to them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::KeyHash;

use super::Moving;
use super::copies::Replication;
use super::message::{Appended, Request, Response, Verdict};
use super::peer::Kind;
use super::requests::Sent;
use super::siblings::{Cause, Family};
use crate::replica::stored::encoding::encode;
use crate::replica::stored::{Access, Stored, VersionRef};
use crate::replica::transfer::{Manifest, PREFILL_BYTES_MIN};

/// About how many entries one offer names.
const OFFERED_MAX: usize = 2_048;
/// How long to wait after an owner has said "later".
const LATER: Duration = Duration::from_millis(50);
/// After a new ring, almost each node has offers for each other one. They wait for so long for each peer, up to a limit, and again after
/// a "later". Then they leave in one message, and the owner has usually made its copies.
const PAUSE_PER_PEER: Duration = Duration::from_millis(15);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// How soon after it has taken its files a joiner usually begins to prefill, and takes keys after that.
const PREFILL_EXPECTED_WITHIN: Duration = Duration::from_secs(2);
/// After a message whose manifests have so many units, the next one usually follows within this time.
const BUSY_FROM_UNITS: usize = 64;
const BUSY_FOR: Duration = Duration::from_millis(250);

impl<W> Moving<W> {
    /// An owner that still claims or compares many entries would answer "later", and its comparisons make many offers needless.
    pub(super) fn pause_offers_if_busy(&mut self, now: Instant, owner: NodeId, manifests: &[Manifest]) {
        let units: usize = manifests.iter().map(|manifest| manifest.units.len()).sum();
        if units >= BUSY_FROM_UNITS
            && let Some(peer) = self.peers.get_mut(&owner)
        {
            peer.offers_paused_at = now + BUSY_FOR;
        }
    }

    pub(crate) fn expect_prefill(&mut self, now: Instant) {
        self.prefill_expected_until = now + PREFILL_EXPECTED_WITHIN;
    }

    /// The owners would tell a joiner to drop the very entries that it is about to need.
    fn postpones_offers(&mut self, now: Instant, stored: &Stored<W>) -> bool {
        let joins = self.view.as_ref().and_then(|view| view.own.as_ref()).is_some_and(|own| own.joins);
        if joins && self.transfers.prefill_progress().is_some() {
            self.expect_prefill(now);
        }
        joins && now < self.prefill_expected_until && stored.entries.bytes() >= PREFILL_BYTES_MIN
    }

    pub(super) fn offer_pause(&self) -> Duration {
        (PAUSE_PER_PEER * self.peers.len() as u32).min(PAUSE_MAX)
    }

    /// When a pause of offers ends. It is longer while answers are slow, because offers would delay the moves that owners wait for.
    fn end_of_pause(&self, stored: &Stored<W>, began: Instant) -> Instant {
        let usual_end = began + self.offer_pause();
        // A node that drains cannot end before its offers are answered.
        if !stored.owns_keys() {
            return usual_end;
        }
        usual_end.max(self.requests.window.end_of_round(began, self.peers.len()))
    }

    /// Finds out which entries of a group other nodes should have, and to whom this node has to offer what it has.
    pub(super) fn check(&mut self, now: Instant, stored: &mut Stored<W>, group: u16) {
        self.confirm_guesses(stored, group);
        let mut is_expected = false;
        let mut repairs = BTreeSet::new();
        let mut offers = BTreeSet::new();
        let mut has_unable_owner = false;
        for entry in stored.entries.group(group.into()) {
            let key_hash = entry.key_hash();
            let copies = entry.copies();
            let access = stored.access(key_hash);
            if access == Access::Served {
                let holders = self.holders(key_hash, copies);
                repairs.extend(holders.into_iter().filter(|node| !entry.is_at(self.peers[node].id)));
            } else if access == Access::Elsewhere {
                let owner = self.owner(key_hash).and_then(|owner| Some((owner, self.peers.get(&owner)?)));
                match owner {
                    Some((_, peer)) if !peer.is_able => has_unable_owner = true,
                    // The owner is about to claim it.
                    Some(_) if stored.serving.has(key_hash) && now < self.claims.expected_until() => is_expected = true,
                    Some((owner, peer)) => {
                        let is_holder = self.is_holder(key_hash, copies);
                        if !entry.is_at(peer.id) || !is_holder {
                            offers.insert(owner);
                        }
                    }
                    // No member owns keys. The next view has all groups checked.
                    None => {}
                }
            }
        }
        stored.plan_served(now, group);
        for node in repairs {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.repairs.insert(group);
            }
            self.requests.note_ready(node);
        }
        for node in offers {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.offers.insert(group);
            }
            self.requests.note_ready(node);
        }
        if is_expected {
            self.checks.add(self.claims.expected_until(), group);
        }
        if has_unable_owner {
            self.drop_unable(stored, group);
        }
    }

    /// Drops entries whose owner runs 0.1.0, which does not take them over. It begins without them, and would get
    /// outdated ones back later.
    fn drop_unable(&mut self, stored: &mut Stored<W>, group: u16) {
        let Some(view) = &self.view else { return };
        let peers = &self.peers;
        let is_unable = |owner: NodeId| peers.get(&owner).is_some_and(|peer| !peer.is_able);
        stored.entries.retain(group.into(), |entry| !view.ring.owner(entry.key_hash()).is_ok_and(is_unable));
    }

    pub(super) fn offer_request(&mut self, now: Instant, stored: &Stored<W>, node: NodeId) -> Option<(Sent, Vec<u8>)> {
        let peer = self.peers.get(&node).filter(|peer| !peer.offers.is_empty())?;
        let end_of_pause = self.end_of_pause(stored, peer.offers_paused_at);
        if now < end_of_pause {
            self.requests.note_ready_at(end_of_pause, node);
            return None;
        }
        if self.postpones_offers(now, stored) {
            self.requests.note_ready_at(now + LATER, node);
            return None;
        }
        let mut sent = self.sent(now, node, Kind::Offer);
        let mut entries = Vec::new();
        let mut groups = std::mem::take(&mut self.peers.get_mut(&node)?.offers);
        let owner = self.peers[&node].id;
        while entries.len() < OFFERED_MAX
            && let Some(group) = groups.pop_first()
        {
            for entry in
                stored.entries.group(group.into()).iter().filter(|entry| self.owner(entry.key_hash()) == Some(node))
            {
                let key_hash = entry.key_hash();
                let version = entry.version();
                let holders = self.holders(key_hash, entry.copies());
                let key = stored.entries.key_number(entry.content().key());
                // After the answer to a copy on its way, the group is checked again.
                let is_sent = self.peers[&node].sent.contains_key(&key);
                if !is_sent && (!entry.is_at(owner) || !holders.contains(&self.config.me)) {
                    entries.push((key_hash.0, version));
                    sent.entries.push(VersionRef { group, key, version });
                }
            }
            sent.groups.push(group);
        }
        self.peers.get_mut(&node)?.offers = groups;
        let time = stored.time(now);
        let options = self.options_for(node);
        (!entries.is_empty()).then(|| (sent, encode(&(Request::Offer { time, entries }, options))))
    }

    /// Tells another process what to do with entries that this node owns.
    pub(super) fn handle_offers(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        time: u64,
        entries: &[(u64, u64)],
    ) -> Vec<u8> {
        let peer = self.sender(from, time).filter(|sender| sender.counts).map(|sender| sender.peer);
        stored.clock.hear(now, time);
        let mut verdicts = Vec::with_capacity(entries.len());
        let mut unreplicated = 0;
        let mut last_group = None;
        // The numbers of the keys in that group, by key hash and version.
        let mut held: BTreeMap<(KeyHash, u64), u64> = BTreeMap::new();
        let mut in_flight = BTreeSet::new();
        // The answer to a claim or a comparison may say that the process has an entry, after it was told to drop it.
        let claims = self.requests.in_flight().filter(|sent| sent.to == from.node).flat_map(|sent| &sent.claims);
        let compared = self.peers.get(&from.node).into_iter().flat_map(|peer| &peer.comparisons.in_flight);
        let claimed: BTreeSet<u16> = claims.map(|asked| asked.group).chain(compared.copied()).collect();
        for (key_hash, version) in entries {
            let key_hash = KeyHash(*key_hash);
            let group = stored.group(key_hash);
            let is_clear = stored.access(key_hash) == Access::Served && !claimed.contains(&group);
            let peer = match peer {
                Some(peer) if is_clear => peer,
                _ => {
                    verdicts.push(Verdict::Later);
                    continue;
                }
            };
            if last_group.replace(group) != Some(group) {
                let entries = stored.entries.group(group.into()).iter();
                let number = |key: &[u8]| stored.entries.key_number(key);
                held =
                    entries.map(|entry| ((entry.key_hash(), entry.version()), number(entry.content().key()))).collect();
                let sent = &self.peers[&from.node].sent;
                let keys = held.values().filter(|key| sent.contains_key(*key));
                in_flight =
                    keys.filter_map(|key| stored.entries.get_by_number(group.into(), *key)).map(Family::of).collect();
            }
            let Some(key) = held.get(&(key_hash, *version)).copied() else {
                verdicts.push(Verdict::Want);
                continue;
            };
            let Some(entry) = stored.entries.get_by_number(group.into(), key) else { continue };
            let holders = self.holders(key_hash, entry.copies());
            let replication = self.replication_for(stored, from.node, entry);
            // The answer to a copy that is on its way would say that the process has the entry, after it was told to drop it.
            // The copy of a sibling would arrive alone.
            let is_sent = in_flight.contains(&Family::of(entry));
            let is_only_owner = holders.is_empty() && entry.copies() > 0;
            let awaits_disk = is_only_owner && self.intake.awaits_disk(now, stored);
            if holders.contains(&from.node) {
                verdicts.push(Verdict::Keep);
                self.note_confirmed(now, stored, VersionRef { group, key, version: *version }, peer);
            } else if replication != Replication::Pending && !is_sent && !awaits_disk {
                unreplicated += u64::from(replication == Replication::GivenUp && !entry.is_deleted());
                verdicts.push(Verdict::Drop);
                if let Some(entry) = stored.entries.by_number(group.into(), key) {
                    entry.forget_at(peer);
                    entry.set_follows(peer, false);
                }
            } else {
                verdicts.push(Verdict::Later);
                self.checks.add(now, group);
            }
        }
        let mut response = encode(&Response::Offered { time: stored.time(now), verdicts });
        Appended::encode_for_offers(unreplicated, &mut response);
        response
    }

    pub(super) fn note_verdicts(&mut self, now: Instant, stored: &mut Stored<W>, sent: &Sent, verdicts: &[Verdict]) {
        // A few of a full message say little about the next one.
        let postponed = verdicts.iter().filter(|verdict| **verdict == Verdict::Later).count();
        if postponed > 0 && verdicts.len() < OFFERED_MAX || postponed > OFFERED_MAX / 2 {
            self.peers.get_mut(&sent.to).expect("answers of former peers are dropped").offers_paused_at = now;
        }
        let mut unneeded = Vec::new();
        for (offered, verdict) in sent.entries.iter().zip(verdicts) {
            match verdict {
                // See `Requests::void_offers`.
                _ if offered.version == 0 => self.checks.add(now + LATER, offered.group),
                Verdict::Later => self.checks.add(now + LATER, offered.group),
                // The owner has had this version, and has replaced it.
                Verdict::Want
                    if self.peers[&sent.to]
                        .unneeded
                        .get(&offered.key)
                        .is_some_and(|kept| kept.version == offered.version) =>
                {
                    unneeded.push((*offered, Cause::Outdated));
                }
                Verdict::Want => {
                    let entry = stored.entries.by_number(offered.group.into(), offered.key);
                    if let Some(entry) = entry {
                        entry.forget_at(sent.peer);
                    }
                    let peer = self.peers.get_mut(&sent.to).expect("answers of former peers are dropped");
                    peer.wanted.insert(offered.group);
                    if !peer.changes.push(*offered) {
                        self.checks.add(now + LATER, offered.group);
                    }
                }
                Verdict::Keep | Verdict::Drop => {
                    let entry = stored.entries.by_number(offered.group.into(), offered.key);
                    let entry = entry.filter(|entry| entry.version() == offered.version);
                    let kept = entry.map(|entry| {
                        entry.forget_all();
                        (entry.key_hash(), entry.copies())
                    });
                    if *verdict == Verdict::Drop {
                        self.note_replicated(*offered);
                        unneeded.push((*offered, Cause::Replicated));
                    } else if kept.is_some_and(|(key_hash, copies)| !self.is_holder(key_hash, copies)) {
                        // The owner does not know the latest ring yet.
                        self.checks.add(now + LATER, offered.group);
                    }
                    self.note_confirmed(now, stored, *offered, sent.peer);
                }
            }
        }
        for group in self.drop_together(now, stored, sent.to, unneeded) {
            self.checks.add(now + LATER, group);
        }
    }

    pub(super) fn is_holder(&self, key_hash: KeyHash, copies: u8) -> bool {
        self.holders(key_hash, copies).contains(&self.config.me)
    }
}
