//! Which entries of a store another one will have to keep after a planned change.
//!
//! Each owner lists its own entries for a joiner. A leaver lists all that it has. For the entries that it does not own, it
//! refers its successors to the owner, so that several links share the transfer.

use std::collections::BTreeMap;

use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::{Ranking, RingMember};

use super::manifest::ANY_REVISION;
use super::message::{Change, Listed, Listing};
use super::{PREFILL_BYTES_MIN, Transfers};
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::Arcs;
use crate::replica::stored::entries::Entry;
use crate::replica::stored::view::ClusterView;

/// A listing ends after so many entries were looked at, or so many bytes named.
const ENTRIES_MAX: usize = 4_096;
const BYTES_MAX: usize = 4 << 20;

/// How many copies the entries of a store have.
#[derive(Copy, Clone, Debug)]
pub(crate) enum Replication {
    ByEntry,
    Uniform(u8),
}

impl Replication {
    fn holders_of(self, entry: &Entry) -> usize {
        match self {
            Self::ByEntry => usize::from(entry.copies()) + 1,
            Self::Uniform(copies) => usize::from(copies) + 1,
        }
    }
}

/// What a future holder wants to know.
pub(super) struct Question {
    pub(super) change: Change,
    /// The owners that leave at the same time. Those that join need no forecast: they only take entries from the others.
    pub(super) leavers: Vec<NodeId>,
    pub(super) first_group: u16,
}

/// The cells of a group that each node gains.
pub(super) type Receivers = BTreeMap<NodeId, CellsBySupplier>;
type CellsBySupplier = BTreeMap<NodeId, Arcs>;

/// The placement before and after a change.
struct Forecast<'a> {
    view: &'a ClusterView,
    replication: Replication,
    next: Ranking,
    next_replication: Replication,
}

impl Transfers {
    pub(super) fn list<W>(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        to: Instance,
        Question { change, leavers, first_group }: &Question,
        replication: Replication,
    ) -> Option<Listing> {
        let view = stored.view.as_ref().filter(|_| stored.entries.bytes() >= PREFILL_BYTES_MIN)?;
        let mut members = view.ring.members().to_vec();
        members.retain(|member| !leavers.contains(&member.id));
        let mut next_replication = replication;
        match change.clone() {
            Change::ReceiverJoins { weight, zone } => {
                members.retain(|member| member.id != to.node);
                members.push(RingMember { id: to.node, weight, zone });
            }
            Change::SourceLeaves => {
                members.retain(|member| member.id != stored.config.me);
                let successors = self.successors.as_mut()?;
                let others = Vec::from_iter(leavers.iter().copied().filter(|leaver| *leaver != stored.config.me));
                if successors.leavers != others {
                    successors.leavers = others;
                    successors.receivers.clear();
                }
            }
            Change::MoreCopies(copies) => next_replication = Replication::Uniform(copies),
        }
        let forecast = Forecast { view, replication, next: view.ring.ranking_of(members), next_replication };

        let mut groups = *first_group..stored.config.layout.groups() as u16;
        let mut manifests = Vec::new();
        let mut looked_at = 0;
        let mut bytes = 0;
        while looked_at < ENTRIES_MAX
            && bytes < BYTES_MAX
            && let Some(group) = groups.next()
        {
            let entries = stored.entries.group(group.into());
            looked_at += entries.len();
            let gained = if *change == Change::SourceLeaves {
                let receivers = self.successors.as_mut()?.receivers.entry(group);
                receivers.or_insert_with(|| forecast.receivers(stored, entries.iter())).get(&to.node).cloned()
            } else {
                let owned = entries.iter().filter(|entry| view.owned.has(entry.key_hash()));
                forecast.receivers(stored, owned).remove(&to.node)
            };
            for (supplier, cells) in gained.unwrap_or_default() {
                let mut manifest = self.manifest(stored, group, cells);
                if supplier != stored.config.me {
                    manifest.scope.revision = ANY_REVISION;
                }
                bytes += manifest.bytes;
                manifests.push(Listed { supplier, manifest });
            }
        }
        Some(Listing { time: stored.time(now), manifests, next_group: groups.next() })
    }
}

impl Forecast<'_> {
    /// The first entry of a cell decides for all.
    fn receivers<'a, W>(&self, stored: &Stored<W>, entries: impl Iterator<Item = &'a Entry>) -> Receivers {
        let mut receivers = Receivers::new();
        let mut seen = Arcs::default();
        for entry in entries {
            let cell = stored.cell(entry.key_hash());
            if seen.has(cell) {
                continue;
            }
            seen.insert(cell);
            let present = self.view.ring.owners(entry.key_hash(), self.replication.holders_of(entry));
            for next in self.next.owners(entry.key_hash(), self.next_replication.holders_of(entry)) {
                if present.iter().all(|replica| replica.id != next.id) {
                    // A successor is usually in the zone of the leaver, and traffic between zones is slower and costs money.
                    let near_owner = present.first().filter(|owner| owner.zone == next.zone);
                    let supplier = near_owner.map_or(stored.config.me, |owner| owner.id);
                    receivers.entry(next.id).or_default().entry(supplier).or_default().insert(cell);
                }
            }
        }
        receivers
    }
}
