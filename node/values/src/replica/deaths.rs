//! What the death of members has cost. A value is lost if its owner and all nodes with copies died before others had copies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};
use swimring_proto::report::Toll;

use super::peer::Kind;
use super::{Replica, StoreView};

/// A member may have died so long before this node hears of it. What was copied in that time does not count.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);
/// Most entries that are looked at to estimate how many copies are missing. The store is locked meanwhile: for 1 ms with five
/// members, and for 50 ms with a thousand.
const SAMPLE_ENTRIES: usize = 2_000;

/// The owners of keys that died before all values had their copies again.
#[derive(Debug, Default)]
pub(super) struct Deaths {
    dead: BTreeMap<NodeId, Dead>,
    /// The number of zones before. No value has two copies in one zone if there are enough of them.
    zones: usize,
    last: Instant,
    /// Since when all copies exist again, as far as this node knows.
    whole_since: Option<Instant>,
}

impl Deaths {
    pub(super) fn has(&self, node: NodeId) -> bool {
        self.dead.contains_key(&node)
    }
}

#[derive(Debug)]
struct Dead {
    process: Instance,
    zone: Option<String>,
}

impl<W> Replica<W> {
    /// Notes which processes are down in a new view. Called before the store follows it.
    pub(super) fn note_deaths(&mut self, now: Instant, view: &StoreView) {
        // A process that was only cut off still has its values.
        self.deaths.dead.retain(|_, dead| !view.others.iter().any(|(other, _)| *other == dead.process));
        let was_here = |process: &&Instance| self.peers.of_process(**process).is_some();
        let mut died = view.down.iter().filter(was_here).peekable();
        if died.peek().is_none() {
            return;
        }
        let Some(before) = &self.view else { return };
        let owners = before.ring.members();
        let owner =
            |process: &Instance| Some(&owners[owners.binary_search_by_key(&process.node, |owner| owner.id).ok()?]);
        let died = died.filter_map(|process| {
            let zone = owner(process)?.zone.as_ref().map(ToString::to_string);
            Some((process.node, Dead { process: *process, zone }))
        });
        let died: Vec<(NodeId, Dead)> = died.collect();
        let is_whole = self.deaths.whole_since.take().is_some_and(|since| since + NOTICED_WITHIN <= now);
        if is_whole || self.deaths.dead.is_empty() {
            self.deaths.dead.clear();
            self.deaths.zones = owners.iter().map(|owner| &owner.zone).collect::<BTreeSet<_>>().len();
        }
        self.deaths.dead.extend(died);
        self.deaths.last = now;
    }

    /// Whether values still lack copies because a member has died.
    pub fn is_restoring(&self) -> bool {
        !self.deaths.dead.is_empty() && self.deaths.whole_since.is_none()
    }

    /// Notes when this node has restored all copies after a death.
    pub(super) fn note_restored(&mut self, now: Instant) {
        if self.is_restoring() && self.is_complete() {
            self.deaths.whole_since = Some(now);
        }
    }

    /// Notes that all members have said that they lack no copies.
    pub fn note_whole(&mut self) {
        self.deaths.whole_since = Some(Instant::ORIGIN);
    }

    /// What the last deaths have cost, if each value had so many `copies`. `None` if there was no death.
    pub fn toll(&self, now: Instant, copies: u8) -> Option<Toll> {
        let Deaths { dead, zones, last, .. } = &self.deaths;
        let needed = usize::from(copies) + 1;
        let dead_zones = dead.values().map(|dead| &dead.zone).collect::<BTreeSet<_>>().len();
        let loses_values = dead.len() >= needed && dead_zones >= needed.min(*zones);
        (!dead.is_empty()).then(|| Toll { dead: dead.len(), loses_values, for_s: now.since(*last).as_secs() })
    }

    /// About how many copies of this node's values other nodes still lack.
    pub fn missing_copies(&self) -> usize {
        let repairs = self.requests.in_flight().filter(|sent| sent.kind == Kind::Repair).flat_map(|sent| &sent.groups);
        let repairs =
            repairs.chain(self.peers.values().flat_map(|peer| &peer.repairs)).map(|group| usize::from(*group));
        let groups: BTreeSet<usize> = repairs.chain(self.checks.unchecked()).collect();
        let mut looked_at = 0;
        let mut missing = 0;
        for (done, group) in groups.iter().enumerate() {
            if looked_at >= SAMPLE_ENTRIES {
                return missing * groups.len() / done;
            }
            let entries = self.entries.group(*group);
            looked_at += entries.len();
            for entry in entries.iter().filter(|entry| !entry.is_deleted()) {
                if self.owner(entry.place()) == Some(self.config.me) {
                    let holders = self.holders(entry.place(), entry.copies());
                    missing += holders.iter().filter(|node| !entry.is_at(self.peers[*node].id)).count();
                }
            }
        }
        missing
    }
}
