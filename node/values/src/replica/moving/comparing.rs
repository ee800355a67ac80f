//! Before an owner repairs the copies of a group, it asks the holder which of them it has, stored or staged.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instance, Instant, NodeId};

use super::conflicts::Source;
use super::message::Request;
use super::peer::{Kind, Peer};
use super::requests::{RETRY_AFTER, Sent};
use super::siblings::Family;
use super::{MESSAGE_BYTES, Moving, NAMED_BYTES, NAMED_ENTRIES};
use crate::replica::stored::budget::Level;
use crate::replica::stored::encoding::{bytes_of, encode};
use crate::replica::stored::entries::Entry;
use crate::replica::stored::{Stored, VersionRef};
use crate::replica::transfer::{Comparison, INLINE_BYTES_MAX, Manifest, Named, Priority, Unit, WantId};

/// A holder that lacks more of one group pulls it in pieces. Its owner asks again after a pause.
pub(super) const PUSHED_BYTES_MAX: usize = 1 << 20;
const PAUSE_FOR_PULL: Duration = Duration::from_millis(500);
/// A comparison waits while its holder has so many, or repairs, in flight. Calls queue behind their CPU time.
const IN_FLIGHT_MAX: u8 = 2;
/// Most groups that one request looks at.
const GROUPS_MAX: usize = 1_024;

/// The answer to [`Request::Compare`].
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Compared {
    /// The holder's HLC time.
    pub(crate) time: u64,
    /// One for each manifest.
    pub(crate) findings: Vec<Finding>,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Finding {
    /// It has all other units.
    Lacks(BTreeSet<Unit>),
    Pulls,
    /// Its disk is behind, or it has another ring.
    Later,
    /// Like `Lacks`, but it has no room to pull them. Since 0.1.7, and only for owners that share room.
    HasNoRoom {
        lacked: BTreeSet<Unit>,
        /// The units of single entries of which it has no version at all.
        absent: BTreeSet<Unit>,
    },
}

/// How far an owner is with the comparisons of one holder.
#[derive(Debug, Default)]
pub(super) struct Comparisons {
    pub(super) in_flight: BTreeSet<u16>,
    /// The groups whose repair can be sent.
    pub(super) done: BTreeSet<u16>,
    paused_until: Instant,
}

/// The groups that a holder pulls, or has pulled (`None`). The rest is then sent, or a busy group would never be done.
#[derive(Debug, Default)]
pub(super) struct PulledRepairs(BTreeMap<(NodeId, u16), Option<WantId>>);

impl PulledRepairs {
    pub(super) fn note_arrival(&mut self, want: WantId) {
        for pull in self.0.values_mut() {
            pull.take_if(|open| *open == want);
        }
    }
}

impl Peer {
    /// Takes the next group whose repair needs no further comparison.
    pub(super) fn pop_repair(&mut self) -> Option<u16> {
        if !self.has_transfers {
            return self.repairs.pop_first();
        }
        let group = self.comparisons.done.pop_first()?;
        self.repairs.remove(&group);
        Some(group)
    }

    pub(super) fn push_compared(&mut self, group: u16) {
        self.repairs.insert(group);
        self.comparisons.done.insert(group);
    }
}

impl<W> Moving<W> {
    /// The next repair, or the comparison that has to precede it.
    pub(super) fn repair_or_comparison(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        node: NodeId,
    ) -> Option<(Sent, Vec<u8>)> {
        loop {
            if let Some(repair) = self.repair_request(now, stored, node) {
                return Some(repair);
            }
            let peer = self.peers.get(&node).filter(|peer| !peer.repairs.is_empty())?;
            if peer.in_flight(Kind::Repair) >= IN_FLIGHT_MAX {
                return None;
            }
            if now < peer.comparisons.paused_until {
                self.requests.note_ready_at(peer.comparisons.paused_until, node);
                return None;
            }
            if let Some(comparison) = self.comparison_request(now, stored, node) {
                return Some(comparison);
            }
        }
    }

    fn comparison_request(&mut self, now: Instant, stored: &Stored<W>, node: NodeId) -> Option<(Sent, Vec<u8>)> {
        let mut sent = self.sent(now, node, Kind::Repair);
        let mut manifests = Vec::new();
        let mut small = Vec::new();
        let mut bytes = 0;
        let mut entries = 0;
        while bytes < NAMED_BYTES
            && entries < NAMED_ENTRIES
            && manifests.len() + small.len() < GROUPS_MAX
            && let Some(group) = self.peers.get_mut(&node)?.repairs.pop_first()
        {
            let peer = &self.peers[&node];
            // The answer brings the group back.
            if peer.comparisons.in_flight.contains(&group) {
                continue;
            }
            let lacked = self.entries_to_repair(stored, peer, group);
            if lacked.iter().map(|entry| bytes_of(entry)).sum::<usize>() <= INLINE_BYTES_MAX {
                small.push(group);
                continue;
            }
            let cells = lacked.iter().map(|entry| stored.cell(entry.key_hash())).collect();
            let manifest = self.transfers.manifest(stored, group, cells);
            let in_unit = |entry: &&Entry| (manifest.scope.unit_of(entry), Named::of(stored, entry).version);
            sent.compared.push(lacked.iter().map(in_unit).collect());
            sent.groups.push(group);
            bytes += manifest.bytes;
            entries += lacked.len();
            manifests.push(manifest);
        }
        let peer = self.peers.get_mut(&node)?;
        peer.comparisons.in_flight.extend(&sent.groups);
        for group in small {
            peer.push_compared(group);
        }
        (!manifests.is_empty()).then(|| (sent, encode(&Request::Compare { time: stored.time(now), manifests })))
    }

    /// Without an answer that counts, all its groups are compared again.
    pub(super) fn note_findings(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        sent: &Sent,
        answer: Option<Compared>,
    ) {
        let counts_since = self.peers[&sent.to].counts_since;
        let findings = answer.filter(|answer| answer.time >= counts_since).map(|answer| answer.findings);
        let mut findings = findings.into_iter().flatten();
        for (group, entries) in sent.groups.iter().zip(&sent.compared) {
            let peer = self.peers.get_mut(&sent.to).expect("answers of former peers are dropped");
            peer.comparisons.in_flight.remove(group);
            let finding = findings.next().unwrap_or(Finding::Later);
            if finding != Finding::Later {
                for (_, version) in entries {
                    peer.unfitting.remove(&version.key);
                }
            }
            match finding {
                Finding::Lacks(lacked) => {
                    peer.push_compared(*group);
                    self.note_matched(now, stored, sent, entries, &lacked);
                }
                Finding::HasNoRoom { lacked, absent } => {
                    peer.push_compared(*group);
                    self.note_matched(now, stored, sent, entries, &lacked);
                    for (_, version) in entries.iter().filter(|(unit, _)| absent.contains(unit)) {
                        self.note_no_room(now, stored, sent.to, *version);
                    }
                }
                Finding::Pulls => self.checks.add(now + PAUSE_FOR_PULL, *group),
                Finding::Later => {
                    peer.repairs.insert(*group);
                    peer.comparisons.paused_until = now + RETRY_AFTER;
                }
            }
        }
    }

    fn note_matched(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        sent: &Sent,
        entries: &ComparedEntries,
        lacked: &BTreeSet<Unit>,
    ) {
        for (_, version) in entries.iter().filter(|(unit, _)| !lacked.contains(unit)) {
            self.note_confirmed(now, stored, *version, sent.peer);
        }
    }

    /// Like copies of the entries that this store has already.
    pub(super) fn handle_comparison(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        time: u64,
        manifests: Vec<Manifest>,
    ) -> Vec<u8> {
        let sender = self.sender(from, time).filter(|_| !self.transfers.disk.is_behind(now, stored));
        stored.clock.hear(now, time);
        let groups: BTreeSet<u16> = manifests.iter().map(|manifest| manifest.scope.group).collect();
        self.requests.void_offers(|offered| groups.contains(&offered.group));
        self.pause_offers_if_busy(now, from.node, &manifests);
        let mut findings = Vec::new();
        for manifest in manifests {
            let scope = &manifest.scope;
            let is_theirs =
                |cell| self.owner(self.config.layout.start_of_cell(scope.group.into(), cell)) == Some(from.node);
            let finding = match sender {
                Some(sender) if scope.is_valid(stored) && scope.cells.iter().all(is_theirs) => {
                    let holder = sender.counts.then_some(sender.peer);
                    let source =
                        Source { holder, apart_since: self.outages.apart_since(from.node), is_admitted: false };
                    self.examine(now, stored, from, manifest, source)
                }
                _ => Finding::Later,
            };
            findings.push(finding);
        }
        encode(&Compared { time: stored.time(now), findings })
    }

    fn examine(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        manifest: Manifest,
        source: Source,
    ) -> Finding {
        let group = manifest.scope.group;
        let pull = self.pulled_repairs.0.get(&(from.node, group)).copied();
        if pull.flatten().is_some() {
            return Finding::Pulls;
        }
        let Comparison { matched, lacked, lacked_bytes, .. } = self.compare_whole_families(now, stored, &manifest);
        // Pulled entries would stay in memory even if the store refuses them.
        let is_long = lacked_bytes > PUSHED_BYTES_MAX;
        let lacks_room = is_long && !self.transfers.has_room_to_pull(stored, lacked_bytes, Level::WholeReserve);
        if pull.is_none() && is_long && !lacks_room {
            let want = self.transfers.want(now, stored, from, manifest, Priority::Background);
            self.pulled_repairs.0.insert((from.node, group), Some(want));
            return Finding::Pulls;
        }
        self.pulled_repairs.0.remove(&(from.node, group));
        // The cells may also have entries that this node need not keep.
        self.checks.add(now + RETRY_AFTER, group);
        let has_refused = self.merge_named(now, stored, &matched, source).is_err();
        let lacked = if has_refused { manifest.units.keys().copied().collect() } else { lacked };
        let owner_shares_room = self.peers.of_process(from).is_some_and(|owner| owner.shares_room);
        if (lacks_room || has_refused) && owner_shares_room {
            self.outages.note_refused(from.node);
            return Finding::HasNoRoom { lacked, absent: manifest.absent_values(stored) };
        }
        Finding::Lacks(lacked)
    }

    /// First drops the staged entries that copies have overtaken, and those with a sibling that the owner has to send.
    fn compare_whole_families(&mut self, now: Instant, stored: &mut Stored<W>, manifest: &Manifest) -> Comparison {
        let scope = &manifest.scope;
        self.transfers.staging.retain(scope.group, |staged| {
            let held = stored.entries.find(staged.key_hash(), staged.content().key());
            !scope.covers(stored, staged) || held.is_none_or(|held| held.version() < staged.version())
        });
        loop {
            let comparison = self.transfers.compare(now, stored, manifest);
            if comparison.lacked.is_empty() {
                return comparison;
            }
            let mut bytes: BTreeMap<Family, usize> = BTreeMap::new();
            let mut torn = BTreeSet::new();
            for staged in self.transfers.staging.group(scope.group).iter().filter(|staged| scope.covers(stored, staged))
            {
                *bytes.entry(Family::of(staged)).or_default() += bytes_of(staged);
                if comparison.lacked.contains(&scope.unit_of(staged)) {
                    torn.insert(Family::of(staged));
                }
            }
            torn.retain(|family| bytes[family] <= MESSAGE_BYTES);
            if torn.is_empty() {
                return comparison;
            }
            self.transfers.staging.retain(scope.group, |staged| !torn.contains(&Family::of(staged)));
        }
    }
}

/// The entries of one manifest that an owner has asked about.
pub(super) type ComparedEntries = Vec<(Unit, VersionRef)>;
