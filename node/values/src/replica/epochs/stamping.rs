//! How an owner comes to serve the arcs of a group: it fetches the highest position, judges the evidence, and stamps them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use swimring_membership::Instant;

use super::Epochs;
use super::claims::{Claim, Demand, Offer};
use super::evidence::Verdict;
use super::message::Message;
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::{ArcId, Arcs};
use crate::replica::stored::lineage::Lineage;
use crate::replica::stored::positions::{Bundle, Holders, Position, PositionNote, Replacement};

impl<W> Epochs<W> {
    pub(super) fn claim(&mut self, now: Instant, stored: &mut Stored<W>, group: u16, demand: &Demand) {
        if self.claims.evidence.is_none() {
            return;
        }
        let Some(mut claim) = self.claims.open.remove(&group) else { return };
        let behind = self.fetch_higher(stored, group, &mut claim, &demand.awaited);
        // Arcs that are stamped together make fewer bundles.
        if !behind.is_empty() && demand.awaited.among(&claim.arcs).without(&behind).is_empty() {
            self.claims.open.insert(group, claim);
            return;
        }
        let proven = self.judge(now, stored, group, &claim.arcs.without(&behind));
        let has_entries = !stored.entries.group(group.into()).is_empty();
        for (holders, arcs) in self.split_by_holders(group, &proven) {
            // Their reports say what they lack.
            if !link_indices(holders).all(|link_index| self.claims.witnesses.contains(&link_index)) {
                continue;
            }
            self.drop_partial(stored, group, &arcs);
            let mut ready = arcs.clone();
            for link_index in link_indices(holders).filter(|_| has_entries) {
                let lacked = arcs.without(&self.kept_by(link_index, group, &claim.offers));
                ready.remove(&self.supply_holder(stored, link_index, group, &lacked, demand));
            }
            if ready == arcs || !ready.among(&demand.awaited).is_empty() {
                self.stamp(now, stored, group, &ready, holders, &claim.offers);
                claim.arcs.remove(&ready);
            }
        }
        if !claim.arcs.is_empty() {
            self.claims.open.insert(group, claim);
        }
        self.finish_if_served(stored);
    }

    /// Asks for the arcs of which a witness has more than this store, and returns them.
    fn fetch_higher(&mut self, stored: &mut Stored<W>, group: u16, claim: &mut Claim, awaited: &Arcs) -> Arcs {
        let mut behind = Arcs::default();
        // Of equal offers, the one that was asked stays the first.
        claim.offers.sort_by_key(|offer| Reverse(offer.position));
        for offer in &mut claim.offers {
            if !self.claims.witnesses.contains(&offer.from) {
                continue;
            }
            let higher = self.lower_than(group, offer.position, &offer.arcs.among(&claim.arcs)).without(&behind);
            let empty = higher.without(&offer.used);
            if !empty.is_empty() && offer.position.is_stamped() {
                self.make_way(stored, group, offer.position, &empty);
            }
            let wanted = higher.among(&offer.used);
            let unasked = wanted.without(&offer.fetched);
            if !unasked.is_empty() {
                offer.fetched.add(&unasked);
                self.links.send(offer.from, &Message::Fetch(group, Bundle::new(unasked, offer.position)));
            }
            self.hurry(offer.from, group, wanted.among(awaited));
            behind.add(&wanted);
        }
        behind
    }

    /// Those arcs to which this position adds something. Unstamped entries are merged, so they add to each other.
    pub(super) fn lower_than(&self, group: u16, position: Position, arcs: &Arcs) -> Arcs {
        arcs.without(&self.positions.arcs_where(group, |held| held.is_stamped() && held >= position))
    }

    /// Returns the arcs that may be served, of those at their highest position. Notes which are missing or may have lost writes.
    fn judge(&mut self, now: Instant, stored: &mut Stored<W>, group: u16, arcs: &Arcs) -> Arcs {
        let Some(evidence) = &self.claims.evidence else { return Arcs::default() };
        let start_of = |number| self.positions.scheme.division.start_of(ArcId { group, number });
        let stamp_of = |number| self.positions.of(ArcId { group, number }).stamp;
        let mut proven = Arcs::default();
        let mut lost = BTreeSet::new();
        let mut omissions = BTreeSet::new();
        self.claims.missing.remove(&group);
        for (verdict, arcs) in self.split_by_verdict(evidence, group, arcs) {
            // All groups are alike, so one arc of each soon names all members.
            let blamed = || {
                arcs.iter()
                    .take(1)
                    .flat_map(|number| evidence.blamed(start_of(number), stamp_of(number), verdict))
                    .map(String::from)
            };
            if verdict <= Verdict::MayHaveLost
                && let Some(number) = arcs.iter().next()
            {
                omissions.extend(evidence.omissions(start_of(number), stamp_of(number), self.epoch()));
            }
            match verdict {
                Verdict::Proven => proven.add(&arcs),
                Verdict::MayHaveLost => {
                    lost.extend(blamed());
                    proven.add(&arcs);
                }
                Verdict::Pending => {}
                Verdict::Missing => {
                    self.claims.awaited.extend(blamed());
                    self.claims.missing.insert(group, arcs);
                }
            }
        }
        self.hear_lineage(stored, &Lineage { omissions, ..Lineage::default() });
        if self.losses.add(now, self.epoch(), &lost) {
            self.tell_all(&Message::MayHaveLost(lost));
        }
        proven
    }

    /// The arcs of a group at which a holder has this store's position.
    fn kept_by(&self, link_index: usize, group: u16, offers: &[Offer]) -> Arcs {
        let mut kept = Arcs::default();
        for offer in offers.iter().filter(|offer| offer.from == link_index && offer.position.is_stamped()) {
            kept.add(&offer.arcs.among(&self.positions.arcs_where(group, |held| held == offer.position)));
        }
        kept
    }

    /// From now on, these arcs outrank all that earlier owners have left anywhere.
    fn stamp(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        group: u16,
        arcs: &Arcs,
        holders: Holders,
        offers: &[Offer],
    ) {
        let step = stored.durability.next_step();
        for link_index in link_indices(holders) {
            let kept = self.kept_by(link_index, group, offers).among(arcs);
            let lacking = arcs.without(&kept);
            self.links.send(link_index, &Message::Stamp { group, arcs: arcs.clone(), kept });
            self.links[link_index].outbound.note_step(step);
            self.send_entries(stored, link_index, group, &lacking);
        }
        let orphans = self.orphans_in(group, arcs);
        let position = Position { stamp: self.epoch(), count: 0 };
        self.log_position(stored, group, arcs, position);
        let bundle = self.positions.set(group, arcs, Some(position)).expect("there are arcs to stamp");
        bundle.holders = holders;
        bundle.changed_in = step;
        self.positions.scheme.division.add_cells(arcs, stored.serving.group_mut(group.into()));
        stored.clock.begin();
        stored.begin_history(now);
        self.adopt_orphans(now, stored, orphans);
    }

    /// Of unstamped arcs, the files may have other entries than the store.
    pub(super) fn log_position(&self, stored: &mut Stored<W>, group: u16, arcs: &Arcs, position: Position) {
        if !stored.entries.log.is_on() {
            return;
        }
        let stamped = self.positions.arcs_where(group, Position::is_stamped);
        let unstamped = arcs.without(&stamped).without(&self.positions.partial(group));
        let kept = arcs.without(&unstamped);
        let replacement = Replacement { group, arcs: arcs.clone(), kept, position: Some(position) };
        stored.entries.log.note(group, || PositionNote::Replaced(self.positions.scheme, replacement));
        stored.entries.log_group(group.into(), |key_hash| unstamped.has(self.positions.arc_of(key_hash).number));
    }
}

pub(super) fn link_indices(holders: Holders) -> impl Iterator<Item = usize> {
    holders.into_iter().flatten().map(usize::from)
}
