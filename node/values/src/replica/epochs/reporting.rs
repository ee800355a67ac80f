//! What a store tells the owners when an epoch begins, and how it hands over the arcs that they fetch.

use std::collections::BTreeSet;

use swimring_membership::{Instant, NodeId};
use swimring_proto::epochs::{List, Owner};
use swimring_proto::leases::BOUND_FOR;

use super::Epochs;
use super::message::{Message, Report, item_of};
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::{ArcId, Arcs, GROUPS};
use crate::replica::stored::durability::SavePolicy;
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
        let own_place = self.own_place();
        for place in 0..self.chosen.present.owners.len() {
            let of_owner = orphans.iter().filter(|(owner, ..)| *owner == Some(self.links[place].process.node));
            let report =
                Report { orphans: of_owner.map(|(_, arc, position)| (*arc, *position)).collect(), ..report.clone() };
            if Some(place) == own_place {
                self.claims.add_report(now, place, report);
            } else {
                self.links.send(place, &Message::Report(report));
            }
        }
    }

    fn report_positions(&mut self, stored: &Stored<W>) {
        let own_place = self.own_place();
        for group in 0..GROUPS {
            self.positions.join_equal(group);
            let used = self.positions.used(&stored.entries, group);
            for bundle in self.positions.group(group) {
                for (owner, arcs) in bundle.arcs.split_by(|number| self.owner_of(ArcId { group, number })) {
                    if let Some(place) = owner.and_then(|owner| place_in(&self.chosen.present, owner))
                        && Some(place) != own_place
                    {
                        self.links.send(
                            place,
                            &Message::Have {
                                group,
                                used: used.among(&arcs),
                                bundle: Bundle::new(arcs, bundle.position),
                            },
                        );
                    }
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
        let inherited =
            self.active_since.filter(|_| !stored.durability.predecessors.is_empty()).map(|since| since + BOUND_FOR);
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
    pub(super) fn hand_over(&mut self, stored: &Stored<W>, group: u16) {
        for (place, Bundle { arcs, position, .. }) in self.claims.fetched_by_others.remove(&group).unwrap_or_default() {
            // The owner may have got them elsewhere, and have stamped them.
            let arcs = arcs.among(&self.positions.arcs_where(group, |held| held == position));
            self.links.send(place, &Message::Fetched(group, Bundle::new(arcs.clone(), position)));
            self.send_entries(stored, place, group, &arcs);
        }
    }

    pub(super) fn send_entries(&mut self, stored: &Stored<W>, place: usize, group: u16, arcs: &Arcs) {
        if arcs.is_empty() {
            return;
        }
        for entry in stored.entries.group(group.into()) {
            if arcs.has(self.positions.arc_of(entry.place()).number) {
                self.links.send(place, &Message::Entry(item_of(entry, &entry.whole())));
            }
        }
    }
}

pub(super) fn place_in(list: &List, node: NodeId) -> Option<usize> {
    list.owners.binary_search_by_key(&node, |owner| owner.process.node).ok()
}
