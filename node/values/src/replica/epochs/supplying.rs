//! How a store brings another one to its position of some arcs: an owner that has fetched them, or a holder before its stamp.
//!
//! Few bytes go into the stream. For more, the stream only carries a manifest, so the writes behind it do not wait.

use std::collections::BTreeMap;

use swimring_membership::Instant;

use super::Epochs;
use super::claims::{Demand, Offer};
use super::message::Message;
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::{ArcId, Arcs};
use crate::replica::stored::encoding::bytes_of;
use crate::replica::stored::positions::Bundle;
use crate::replica::transfer::INLINE_BYTES_MAX;

/// If calls wait for so few bytes, these go into the stream, which saves round trips.
const AWAITED_INLINE_BYTES_MAX: usize = 4 << 10;
/// Arcs with so few bytes stay together even if calls wait only for some, which makes fewer bundles.
const UNDIVIDED_BYTES_MAX: usize = 16 << 10;
/// A larger arc moves by itself, so that its neighbours do not wait for it.
const SHARED_BYTES_MAX: usize = 256 << 10;
/// Turns wait while the open manifests of a link name more bytes. One counts for a quarter of that at most.
const OPEN_BYTES_MAX: usize = 4 << 20;

/// The manifests that the other store of a link has not answered yet.
#[derive(Debug, Default)]
pub(super) struct OpenManifests {
    /// By group and number, with what each adds to `bytes`.
    all: BTreeMap<(u16, u64), (Bundle, usize)>,
    bytes: usize,
    last_number: u64,
}

impl OpenManifests {
    pub(super) fn are_many(&self) -> bool {
        self.bytes > OPEN_BYTES_MAX
    }

    fn add(&mut self, group: u16, bundle: Bundle, bytes: usize) -> u64 {
        let bytes = bytes.min(OPEN_BYTES_MAX / 4);
        self.bytes += bytes;
        self.last_number += 1;
        self.all.insert((group, self.last_number), (bundle, bytes));
        self.last_number
    }

    fn remove(&mut self, group: u16, number: u64) -> Option<Bundle> {
        let (bundle, bytes) = self.all.remove(&(group, number))?;
        self.bytes -= bytes;
        Some(bundle)
    }

    fn arcs(&self, group: u16) -> Arcs {
        self.all.range((group, 0)..=(group, u64::MAX)).flat_map(|(_, (bundle, _))| bundle.arcs.iter()).collect()
    }
}

/// What has become of arcs that another store lacks. The rest is on its way by manifests.
pub(super) struct Supply {
    /// Their entries are to follow in the stream.
    pub(super) inline: Arcs,
    /// They wait for the turn of their group.
    pub(super) postponed: Arcs,
}

impl<W> Epochs<W> {
    pub(super) fn supply(
        &mut self,
        stored: &Stored<W>,
        link_index: usize,
        group: u16,
        arcs: &Arcs,
        demand: &Demand,
    ) -> Supply {
        let sizes = self.sizes_of(stored, group, arcs);
        let bytes_in = |arcs: &Arcs| arcs.iter().map(|number| sizes[&number]).sum::<usize>();
        let used: Arcs = sizes.keys().copied().collect();
        let is_divided = bytes_in(&used) > UNDIVIDED_BYTES_MAX;
        let postponed = if is_divided && !demand.has_turn { used.without(&demand.awaited) } else { Arcs::default() };
        let mut inline = arcs.without(&postponed);
        if used.is_empty() || !self.view.has_transfers(self.links[link_index].process) {
            return Supply { inline, postponed };
        }
        let parts = used.without(&postponed).split_by(|number| {
            let is_alone = sizes[&number] > SHARED_BYTES_MAX || is_divided && demand.awaited.has(number);
            (self.positions.of(ArcId { group, number }), is_alone.then_some(number))
        });
        for ((position, _), part) in parts {
            let is_awaited = !part.among(&demand.awaited).is_empty();
            let inline_bytes_max = if is_awaited { AWAITED_INLINE_BYTES_MAX } else { INLINE_BYTES_MAX };
            // Unstamped entries are merged, so no position could say that the other store has them.
            if position.is_stamped() && bytes_in(&part) > inline_bytes_max {
                inline.remove(&part);
                self.send_manifest(stored, link_index, group, Bundle::new(part, position), is_awaited);
            }
        }
        Supply { inline, postponed }
    }

    /// Returns those of the `lacked` arcs that cannot be stamped at a holder yet.
    pub(super) fn supply_holder(
        &mut self,
        stored: &Stored<W>,
        link_index: usize,
        group: u16,
        lacked: &Arcs,
        demand: &Demand,
    ) -> Arcs {
        let on_their_way = self.links[link_index].manifests.arcs(group).among(lacked);
        self.hurry(link_index, group, on_their_way.among(&demand.awaited));
        lacked.without(&self.supply(stored, link_index, group, &lacked.without(&on_their_way), demand).inline)
    }

    /// The bytes of each of these arcs that has entries.
    fn sizes_of(&self, stored: &Stored<W>, group: u16, arcs: &Arcs) -> BTreeMap<u16, usize> {
        let mut sizes = BTreeMap::new();
        if arcs.is_empty() {
            return sizes;
        }
        for entry in stored.entries.group(group.into()) {
            let number = self.positions.arc_of(entry.key_hash()).number;
            if arcs.has(number) {
                *sizes.entry(number).or_default() += bytes_of(entry);
            }
        }
        sizes
    }

    fn send_manifest(&mut self, stored: &Stored<W>, link_index: usize, group: u16, bundle: Bundle, is_awaited: bool) {
        let key_hashes = stored.entries.group(group.into()).iter().map(|entry| entry.key_hash());
        let in_bundle = key_hashes.filter(|key_hash| bundle.arcs.has(self.positions.arc_of(*key_hash).number));
        let manifest =
            self.transfers.manifest(stored, group, in_bundle.map(|key_hash| stored.cell(key_hash)).collect());
        let number = self.links[link_index].manifests.add(group, bundle.clone(), manifest.bytes);
        self.links.send(link_index, &Message::Manifest { number, bundle, is_awaited, manifest });
    }

    /// Calls wait for arcs that move between this store and another one, in either direction.
    pub(super) fn hurry(&mut self, link_index: usize, group: u16, arcs: Arcs) {
        if arcs.is_empty() {
            return;
        }
        self.hurry_pulls(group, &arcs);
        let has_transfers = self.view.has_transfers(self.links[link_index].process);
        self.links
            .send(link_index, &if has_transfers { Message::HurryArcs(group, arcs) } else { Message::Hurry(group) });
    }

    /// Another store has answered a manifest. After a failure, the claim makes a new one.
    pub(super) fn note_adoption(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: usize,
        group: u16,
        number: u64,
        has_succeeded: bool,
    ) {
        let Some(Bundle { arcs, position, .. }) = self.links[from].manifests.remove(group, number) else { return };
        let Some(claim) = self.claims.open.get_mut(&group).filter(|claim| !claim.arcs.among(&arcs).is_empty()) else {
            return;
        };
        if has_succeeded {
            claim.offers.push(Offer { from, used: arcs.clone(), arcs, position, fetched: Arcs::default() });
        }
        self.check_soon(now, stored, group);
    }
}
