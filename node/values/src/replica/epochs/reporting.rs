//! What a store tells the owners when an epoch begins, and how it hands over the arcs that they fetch.

use std::collections::BTreeSet;

use swimring_membership::{Instant, NodeId};
use swimring_proto::epochs::Owner;
use swimring_proto::leases;

use super::Epochs;
use super::claims::Demand;
use super::message::{Message, Report};
use super::supplying::Supply;
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::{ArcId, Arcs, GROUPS};
use crate::replica::stored::durability::SavePolicy;
use crate::replica::stored::encoding::Item;
use crate::replica::stored::positions::Bundle;

impl<W> Epochs<W> {
    pub(super) fn report(&mut self, now: Instant, stored: &mut Stored<W>) {
        let is_listed = self.chosen.lists.past_and_present_owners().any(|owner| owner.process.node == self.me.node);
        let is_only_client = !is_listed && self.view.own.as_ref().is_some_and(|own| !own.has_weight);
        if is_only_client {
            return;
        }
        self.report_positions(stored);
        let report = self.own_report(now, stored);
        let orphans = Vec::from_iter(self.waiters.orphans().map(|(arc, position)| (self.owner_of(arc), arc, position)));
        let own_index = self.own_index();
        for link_index in 0..self.chosen.present.owners.len() {
            let of_owner = orphans.iter().filter(|(owner, ..)| *owner == Some(self.links[link_index].process.node));
            let report =
                Report { orphans: of_owner.map(|(_, arc, position)| (*arc, *position)).collect(), ..report.clone() };
            if Some(link_index) == own_index {
                self.claims.add_report(now, link_index, report);
            } else {
                self.links.send(link_index, &Message::Report(report));
            }
        }
    }

    /// Leaves out the arcs that this store claims itself.
    fn report_positions(&mut self, stored: &Stored<W>) {
        for group in 0..GROUPS {
            self.positions.join_equal(group);
            let used = self.positions.used(&stored.entries, group);
            let own = self.claims.open.get(&group).map(|claim| claim.arcs.clone()).unwrap_or_default();
            for held in self.positions.group(group) {
                for (link_index, arcs) in self.split_by_owner(group, &held.arcs.without(&own)) {
                    let used = used.among(&arcs);
                    let bundle = Bundle::new(arcs, held.position);
                    self.links.send(link_index.into(), &Message::Have { group, used, bundle });
                }
            }
        }
    }

    fn owner_of(&self, arc: ArcId) -> Option<NodeId> {
        self.chosen.ring.owner(self.positions.scheme.division.start_of(arc)).ok()
    }

    /// The owners from before this store's files began.
    fn owners_before_files(&self) -> impl Iterator<Item = &Owner> {
        self.chosen.lists.owners_until(self.lineage.known.began_after)
    }

    /// The ids of the processes whose confirmed writes this store has.
    pub(crate) fn vouches_for(&self, stored: &Stored<W>) -> Vec<u64> {
        let mut processes = [&stored.durability.predecessors[..], &[self.me.life]].concat();
        processes.retain(|process| self.owners_before_files().all(|owner| owner.process.life != *process));
        processes
    }

    fn own_report(&mut self, now: Instant, stored: &Stored<W>) -> Report {
        let saves = stored.durability.policy != SavePolicy::Never;
        let has_files = saves && self.owners_before_files().all(|owner| owner.directory != self.chosen.directory);
        let vouches_for = self.vouches_for(stored);
        // The earlier process may have confirmed to any owner.
        let inherited = (!stored.durability.predecessors.is_empty())
            .then(|| stored.durability.locked_at + leases::bond(leases::READ_MAX));
        self.leases.retain(|_, until| now < *until);
        let owners = self.chosen.lists.past_and_present_owners().map(|owner| owner.process.life);
        let bound_ms = owners.filter(|owner| !vouches_for.contains(owner)).filter_map(|owner| {
            let until = self.leases.get(&owner).copied().max(inherited).filter(|until| now < *until)?;
            Some((owner, until.since(now).as_millis() as u16 + 1))
        });
        Report {
            directory: self.chosen.directory,
            bound_ms: bound_ms.collect(),
            vouches_for,
            first_owned: self.first_owned,
            has_files,
            given_up_before: self.given_up_before,
            history: stored.history(now),
            orphans: BTreeSet::new(),
        }
    }

    /// Sends owners what they have fetched of a group.
    pub(super) fn hand_over(&mut self, stored: &Stored<W>, group: u16, demand: &Demand) {
        for (link_index, Bundle { arcs, position, .. }) in
            self.claims.fetched_by_others.remove(&group).unwrap_or_default()
        {
            // The owner may have got them elsewhere, and have stamped them.
            let arcs = arcs.among(&self.positions.arcs_where(group, |held| held == position));
            let Supply { inline, postponed } = self.supply(stored, link_index, group, &arcs, demand);
            if !inline.is_empty() {
                self.links.send(link_index, &Message::Fetched(group, Bundle::new(inline.clone(), position)));
                self.send_entries(stored, link_index, group, &inline);
            }
            if !postponed.is_empty() {
                self.claims
                    .fetched_by_others
                    .entry(group)
                    .or_default()
                    .push((link_index, Bundle::new(postponed, position)));
            }
        }
    }

    pub(super) fn send_entries(&mut self, stored: &Stored<W>, link_index: usize, group: u16, arcs: &Arcs) {
        if arcs.is_empty() {
            return;
        }
        for entry in stored.entries.group(group.into()) {
            if arcs.has(self.positions.arc_of(entry.key_hash()).number) {
                self.links.send(link_index, &Message::Entry(Item::with_deadline(entry, &entry.whole())));
            }
        }
    }
}
