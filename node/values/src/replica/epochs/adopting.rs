//! How a store comes to the position of a manifest: it pulls what it lacks, and then *adopts* the position in one step.
//!
//! Until then, an arc keeps the entries of its position. An arc without one is *partial*: it stores and saves each piece at
//! once, so the adoption has little to write. The store never reports or serves a partial arc.

use swimring_membership::Instant;

use super::Epochs;
use super::message::Message;
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::{Arcs, GROUPS};
use crate::replica::stored::entries::Entry;
use crate::replica::stored::positions::{Bundle, Replacement};
use crate::replica::transfer::{Arrival, Named};

/// A manifest whose entries are being pulled.
#[derive(Debug)]
pub(super) struct Adoption {
    /// The index of the link.
    pub(super) from: usize,
    pub(super) number: u64,
    pub(super) group: u16,
    pub(super) bundle: Bundle,
}

impl<W> Epochs<W> {
    pub(super) fn hurry_pulls(&mut self, group: u16, arcs: &Arcs) {
        for (want, adoption) in &self.claims.adoptions {
            if adoption.group == group && !adoption.bundle.arcs.among(arcs).is_empty() {
                self.transfers.hurry(self.links[adoption.from].process, *want);
            }
        }
    }

    /// Stores those of the staged entries whose arcs have no position.
    pub(crate) fn store_partial(&mut self, now: Instant, stored: &mut Stored<W>, staged: &[Named]) {
        // After a restart, they look unstamped. That is harmless only once all arcs have had a stamp.
        if !self.is_active || self.chosen.lists.settled() == 0 {
            return;
        }
        for staged in staged.chunk_by(|one, next| one.version.group == next.version.group) {
            let group = staged[0].version.group;
            let positioned = self.positions.arcs_where(group, |_| true);
            let mut arcs = Arcs::default();
            let mut taken = Vec::new();
            for Named { version, .. } in staged {
                let arc = self.transfers.staging.get(*version).map(|entry| self.positions.arc_of(entry.key_hash()));
                if let Some(arc) = arc.filter(|arc| !positioned.has(arc.number)) {
                    arcs.insert(arc.number);
                    taken.extend(self.transfers.staging.take(*version));
                }
            }
            self.positions.add_partial(&mut stored.entries, group, &arcs);
            for entry in taken {
                self.store_pulled(now, stored, entry);
                stored.entries.log.end_step();
                stored.durability.next_step();
            }
        }
    }

    fn store_pulled(&mut self, now: Instant, stored: &mut Stored<W>, entry: Entry) {
        stored.hear_version(now, entry.version());
        self.wanted_copies = self.wanted_copies.max(entry.demanded_copies());
        stored.log_beyond_limit(|stored| stored.entries.replace_by(entry));
    }

    /// Drops the entries of those of these arcs that are partial.
    pub(super) fn drop_partial(&mut self, stored: &mut Stored<W>, group: u16, arcs: &Arcs) {
        let arcs = self.positions.partial(group).among(arcs);
        if !arcs.is_empty() {
            let replacement = Replacement { group, arcs, kept: Arcs::default(), position: None };
            self.positions.replace(&mut stored.entries, &replacement);
        }
    }

    pub(crate) fn drop_all_partial(&mut self, stored: &mut Stored<W>) {
        for group in 0..GROUPS {
            self.drop_partial(stored, group, &self.positions.partial(group));
            stored.entries.log.end_step();
        }
    }

    pub(crate) fn adopt_arrivals(&mut self, now: Instant, stored: &mut Stored<W>) {
        while let Some(Arrival { want, entries, is_exact }) = self.transfers.poll_arrival() {
            let Some(Adoption { from, number, group, bundle }) = self.claims.adoptions.remove(&want) else { continue };
            if let Some(entries) = entries.filter(|_| is_exact) {
                self.adopt(now, stored, group, &bundle, entries);
            }
            let adopted = self.positions.arcs_where(group, |position| position == bundle.position);
            let has_succeeded = bundle.arcs.without(&adopted).is_empty();
            self.links.send(from, &Message::Adopted { group, number, has_succeeded });

            let Some(claim) = self.claims.open.get_mut(&group) else { continue };
            if !claim.arcs.among(&bundle.arcs).is_empty() {
                for offer in claim.offers.iter_mut().filter(|offer| offer.from == from) {
                    offer.fetched.remove(&bundle.arcs);
                }
                self.check_soon(now, stored, group);
            }
        }
    }

    /// Gives the arcs that are behind this bundle its position, and exactly these entries.
    fn adopt(&mut self, now: Instant, stored: &mut Stored<W>, group: u16, bundle: &Bundle, entries: Vec<Named>) {
        let arcs = self.lower_than(group, bundle.position, &bundle.arcs);
        let division = self.positions.scheme.division;
        let is_adopted = |entry: &Entry| arcs.has(division.arc_of(entry.key_hash()).number);
        stored.entries.log.end_step();

        let mut keys: Vec<u64> = entries.iter().map(|named| named.version.key).collect();
        keys.sort_unstable();
        stored.entries.remove_logged(group.into(), is_adopted, |key| keys.binary_search(&key).is_ok());
        stored.log_beyond_limit(|stored| self.log_position(stored, group, &arcs, bundle.position));
        self.positions.set(group, &arcs, Some(bundle.position));
        for Named { version, .. } in entries {
            if self.transfers.staging.get(version).is_some_and(is_adopted)
                && let Some(entry) = self.transfers.staging.take(version)
            {
                self.store_pulled(now, stored, entry);
            }
        }
        stored.entries.log.end_step();
    }
}
