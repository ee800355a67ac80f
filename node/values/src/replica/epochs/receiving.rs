//! What a store does with the messages of another one, and with the arcs of its files.

use std::time::Duration;

use swimring_membership::codec::{self, Malformed};
use swimring_membership::{Instance, Instant};
use swimring_proto::leases;

use super::Epochs;
use super::adopting::Adoption;
use super::claims::{Demand, Offer};
use super::message::{Message, Receipt, Segment};
use super::stream::Inbound;
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::{ArcId, Arcs, GROUPS};
use crate::replica::stored::collection::Collection;
use crate::replica::stored::copies::demanded_copies;
use crate::replica::stored::counter::KEYS_WITH_KINDS;
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entries::{Assembled, Change, Edited, Merged, SavedEntry};
use crate::replica::stored::patch;
use crate::replica::stored::positions::{Bundle, Position, PositionNote, Positions, Replacement};
use crate::replica::transfer::Priority;

/// A frame while its messages take effect.
struct Frame {
    now: Instant,
    /// The index of its link.
    from: usize,
    /// What the sender's clock shows now, at least.
    clock: Duration,
    /// The group and the arcs whose entries follow.
    receives: (u16, Arcs),
    /// The groups of which fetched arcs have arrived.
    fetched: Vec<u16>,
}

impl Frame {
    fn expiry_of(&self, item: &Item<'_>) -> Option<Instant> {
        item.ttl_ms.map(|deadline| self.now + Duration::from_millis(deadline).saturating_sub(self.clock))
    }

    fn change_of<W>(&self, stored: &Stored<W>, item: &Item<'_>) -> Change {
        stored.change_of(item, self.expiry_of(item))
    }
}

impl<W> Epochs<W> {
    /// `None` if the segment is not for this process in its present epoch.
    pub(crate) fn handle_segment(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        body: &[u8],
    ) -> Option<Receipt> {
        let segment = Segment::decode(body)?;
        if !self.is_active || segment.epoch != self.chosen.lists.present_id() || segment.to != self.me.life {
            return None;
        }
        let behind = Duration::from_nanos(stored.time(now).saturating_sub(segment.time));
        let clock = self.clocks.hear(now, from, Duration::from_millis(segment.clock_ms), behind);
        stored.clock.hear(now, segment.time);
        let lease = self.leases.entry(from.life).or_default();
        *lease = (now + leases::bond(segment.lease)).max(*lease);
        let link_index = self.links.index_of(from);
        self.links.resume(link_index);
        self.links[link_index].lineage.was_heard = true;
        self.links[link_index].inbound.handle_segment(&segment);
        while let Some(bytes) = self.links[link_index].inbound.poll_frame() {
            let frame = Frame { now, from: link_index, clock, receives: Default::default(), fetched: Vec::new() };
            if self.apply_frame(stored, frame, &bytes).is_err() {
                // The stream has a hole now, so nothing more of it may be confirmed.
                self.links[link_index].inbound = Inbound::default();
                return None;
            }
        }
        self.assert_invariants(stored);
        let Inbound { next, last_step: step, .. } = self.links[link_index].inbound;
        let is_full = stored.is_full_holder();
        let confirms = stored.durability.may_confirm(step);
        let saved_before = self.links[link_index].inbound.follow_disk(&stored.durability);
        Some(Receipt { time: stored.time(now), next, confirms, is_full, step, saved_before })
    }

    /// A receipt for only the saved segments, in place of one that has waited for the disk in vain. Under steady writes,
    /// a slow disk never has the latest ones. `None` unless a later receipt will tell the sender what has arrived.
    pub(crate) fn partial_receipt(&self, from: Instance, receipt: Receipt) -> Option<Receipt> {
        let link = self.links.indices().map(|link_index| &self.links[link_index]).find(|link| link.process == from)?;
        (link.inbound.next > receipt.next).then_some(Receipt { next: receipt.saved_before, confirms: true, ..receipt })
    }

    fn apply_frame(&mut self, stored: &mut Stored<W>, mut frame: Frame, mut bytes: &[u8]) -> Result<(), Malformed> {
        while !bytes.is_empty() {
            let message;
            (message, bytes) = codec::decode_huge_prefix(bytes)?;
            self.apply(stored, &mut frame, message)?;
        }
        stored.entries.log.end_step();
        for group in frame.fetched {
            self.check_soon(frame.now, stored, group);
        }
        Ok(())
    }

    fn apply(&mut self, stored: &mut Stored<W>, frame: &mut Frame, message: Message<'_>) -> Result<(), Malformed> {
        let Frame { now, from, .. } = *frame;
        match message {
            Message::Write { item, .. } | Message::Entry(item) if item.key.0.len() > u16::MAX.into() => {
                return Err(Malformed::TooLong);
            }
            Message::Stamp { group, .. } | Message::Fetch(group, _) if group >= GROUPS => {
                return Err(Malformed::OutOfRange("the group"));
            }
            Message::Write { count, is_edit, item } => {
                self.apply_write(stored, frame, count, is_edit, &item).ok_or(Malformed::Body)?
            }
            Message::Overwritten { arc, count } => {
                self.bundle_before(arc, count).ok_or(Malformed::Body)?.position.count = count;
            }
            Message::Stamp { group, arcs, kept } => self.apply_stamp(stored, frame, group, arcs, kept),
            Message::Entry(item) => {
                stored.note_moved(item.key.0.len() + item.value.0.len());
                let arc = self.positions.arc_of(item.key_hash());
                if arc.group == frame.receives.0 && frame.receives.1.has(arc.number) {
                    self.merge(now, stored, frame.change_of(stored, &item));
                }
            }
            Message::Have { group, bundle: Bundle { arcs, position, .. }, used } => {
                if let Some(claim) = self.claims.open.get_mut(&group) {
                    claim.offers.push(Offer { from, arcs, position, used, fetched: Arcs::default() });
                }
            }
            Message::Report(report) => {
                stored.hear_history(now, report.history);
                self.given_up_before = self.given_up_before.max(report.given_up_before);
                self.claims.add_report(now, from, report);
                self.share_lineage();
                if self.has_missing() {
                    self.links.send(from, &Message::Awaits(self.claims.awaited.clone()));
                }
            }
            Message::Fetch(group, bundle) => {
                self.claims.fetched_by_others.entry(group).or_default().push((from, bundle));
                self.claims.due.insert(group);
            }
            Message::Hurry(group) => self.hand_over(stored, group, &Demand::of_turn()),
            Message::HurryArcs(group, awaited) => {
                self.hurry_pulls(group, &awaited);
                self.hand_over(stored, group, &Demand { has_turn: false, awaited });
            }
            Message::Manifest { manifest, .. } if !manifest.scope.is_valid(stored) => return Err(Malformed::Body),
            Message::Manifest { number, bundle, is_awaited, manifest } => {
                let group = manifest.scope.group;
                let is_awaited = is_awaited || !self.awaited_arcs(group).among(&bundle.arcs).is_empty();
                let source = self.links[from].process;
                let want = self.transfers.want(now, stored, source, manifest, Priority::urgent_if(is_awaited));
                self.claims.adoptions.insert(want, Adoption { from, number, group, bundle });
                self.adopt_arrivals(now, stored);
            }
            Message::Adopted { group, number, has_succeeded } => {
                self.note_adoption(now, stored, from, group, number, has_succeeded)
            }
            Message::Fetched(group, bundle) => self.apply_fetched(stored, frame, group, &bundle),
            Message::Claiming(groups) => _ = self.claims.claimed_by.insert(from, groups),
            Message::Awaits(members) => _ = self.claims.awaited_by.insert(from, members),
            Message::Finished => {
                self.claims.awaited_by.remove(&from);
                self.claims.finished.insert(from);
                self.claims.finished_in = stored.durability.last_step;
                if self.may_drop_leftovers() {
                    self.claims.due.extend(0..GROUPS);
                }
            }
            Message::WentOn(arc, position) => self.note_went_on(now, stored, arc, position),
            Message::MayHaveLost(members) => _ = self.losses.add(now, self.epoch(), &members),
            Message::Lineage(lineage) => {
                self.hear_lineage(stored, &lineage);
                self.links[from].lineage.has_undone_reset |= lineage.has_undone_reset;
                self.links[from].lineage.their_files_end.extend(lineage.files_end);
            }
            Message::GiveUp => self.note_given_up(now, stored),
        }
        Ok(())
    }

    /// The bundle of an arc, if the write with this count is its next one.
    fn bundle_before(&mut self, arc: ArcId, count: u64) -> Option<&mut Bundle> {
        let base = Position { stamp: self.epoch(), count: count.checked_sub(1)? };
        self.positions.bundle_mut(arc).filter(|bundle| bundle.position == base)
    }

    /// `None` if the write does not follow from what this store has.
    fn apply_write(
        &mut self,
        stored: &mut Stored<W>,
        frame: &Frame,
        count: u64,
        is_edit: bool,
        item: &Item<'_>,
    ) -> Option<()> {
        let arc = self.positions.arc_of(item.key_hash());
        let bundle = self.bundle_before(arc, count)?;
        stored.hear_version(frame.now, item.version);
        if is_edit && patch::is_patch(item.value.0) {
            let held = stored.entries.find(item.key_hash(), item.key.0)?;
            let content = held.patched(item.value.0, stored.config.allocate)?;
            stored.entries.replace_patched(item.to_change(content, frame.expiry_of(item)), item.value.0, false);
        } else if is_edit {
            let Item { version, writes, copies, key, value, .. } = *item;
            stored.entries.edit(Edited {
                key_hash: item.key_hash(),
                key: key.0,
                edits: value.0,
                version,
                expires: frame.expiry_of(item),
                writes,
                copies,
            })?;
        } else {
            stored.entries.replace(frame.change_of(stored, item));
        }
        bundle.position.count = count;
        self.wanted_copies = self.wanted_copies.max(demanded_copies(item.key.0, item.copies));
        stored.entries.log.note(arc.group, || PositionNote::Written(arc, count));
        self.links[frame.from].inbound.last_step = stored.durability.next_step();
        Some(())
    }

    fn apply_stamp(&mut self, stored: &mut Stored<W>, frame: &mut Frame, group: u16, arcs: Arcs, kept: Arcs) {
        stored.entries.log.end_step();
        frame.receives = (group, arcs.without(&kept));
        let position = Some(Position { stamp: self.epoch(), count: 0 });
        self.positions.replace(&mut stored.entries, &Replacement { group, arcs, kept, position });
        self.links[frame.from].inbound.last_step = stored.durability.next_step();
    }

    fn apply_fetched(&mut self, stored: &mut Stored<W>, frame: &mut Frame, group: u16, bundle: &Bundle) {
        stored.entries.log.end_step();
        frame.receives = Default::default();
        let Some(claim) = self.claims.open.get_mut(&group) else { return };
        // No position shows that unstamped entries have been merged.
        for offer in claim.offers.iter_mut().filter(|offer| offer.from == frame.from && !offer.position.is_stamped()) {
            offer.arcs.remove(&bundle.arcs);
        }
        let unserved = bundle.arcs.among(&claim.arcs);
        for offer in claim.offers.iter_mut().filter(|offer| offer.from == frame.from) {
            offer.fetched.remove(&bundle.arcs);
        }
        let is_last = claim
            .offers
            .iter()
            .all(|offer| offer.fetched.among(&claim.arcs).is_empty() || !self.claims.witnesses.contains(&offer.from));
        frame.receives = (group, self.make_way(stored, group, bundle.position, &unserved));
        if is_last || self.is_urgent(group) {
            frame.fetched.push(group);
        }
    }

    /// Prepares for the entries of arcs at another position. Returns the arcs whose entries it wants.
    pub(super) fn make_way(&mut self, stored: &mut Stored<W>, group: u16, position: Position, arcs: &Arcs) -> Arcs {
        let arcs = self.lower_than(group, position, arcs);
        let kept = if position.is_stamped() { Arcs::default() } else { arcs.without(&self.positions.partial(group)) };
        self.positions
            .replace(&mut stored.entries, &Replacement { group, arcs: arcs.clone(), kept, position: Some(position) });
        arcs
    }

    fn note_arrival(&mut self, now: Instant, stored: &mut Stored<W>, change: &Change) {
        stored.hear_version(now, change.version);
        self.wanted_copies = self.wanted_copies.max(demanded_copies(change.content.key(), change.copies));
    }

    /// Only in an unstamped arc can the key have an entry already.
    fn merge(&mut self, now: Instant, stored: &mut Stored<W>, change: Change) {
        self.note_arrival(now, stored, &change);
        let theirs = (change.version, change.is_deleted, change.content.value());
        if stored.entries.compare(change.place, change.content.key(), theirs) == Merged::Newer {
            // Opening it later would hold up all commands.
            let is_huge = change.content.bytes() > stored.config.message_bytes_max;
            let has_kind = change.content.key().first() == Some(&KEYS_WITH_KINDS);
            if is_huge
                && has_kind
                && let Some(collection) = Collection::decode(change.content.value())
            {
                stored.entries.replace_by(Assembled::of(collection).into_entry(change));
            } else {
                stored.entries.replace(change);
            }
        }
    }

    /// Takes one group of saved files, like arcs that it has fetched.
    pub(crate) fn take_saved(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        group: u16,
        saved: Option<&Positions>,
        entries: Vec<SavedEntry>,
    ) {
        let saved = saved.filter(|saved| saved.scheme == self.positions.scheme);
        let mut wanted = Arcs::default();
        for bundle in saved.map_or(&[][..], |saved| saved.group(group)) {
            self.note_followed(bundle.position.stamp);
            wanted.add(&self.make_way(stored, group, bundle.position, &bundle.arcs));
        }
        let unwanted = self.positions.arcs_where(group, Position::is_stamped).without(&wanted);
        for saved in entries {
            if unwanted.has(self.positions.arc_of(saved.change.place).number) {
                continue;
            }
            self.note_arrival(now, stored, &saved.change);
            if let Some(change) = stored.entries.adopt_if_large(saved) {
                self.merge(now, stored, change);
            }
        }
        self.positions.add_unstamped(&stored.entries, group);
    }
}
