//! How an owner passes its writes on to the holders. An expiry is such a write: no holder removes a value by itself.

use std::borrow::Cow;

use swimring_membership::{Instant, NodeId};
use swimring_ring::KeyHash;

use super::Epochs;
use super::frame::Target;
use super::message::Message;
use super::stamping::link_indices;
use crate::replica::stored::Stored;
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entries::{Change, Entry, KeyValue, SectionId, deletion_ends};
use crate::replica::stored::patch;
use crate::replica::stored::positions::PositionNote;

/// With a longer backlog to a holder, the owner refuses writes that grow. The holder is dropped long before, unless values are large.
const BACKLOG_BYTES_MAX: usize = 256 << 20;

impl<W> Epochs<W> {
    /// Sends the holders the entry of the key with this number, or the edits or the patch that have made it.
    pub(crate) fn copy(&mut self, stored: &mut Stored<W>, key_hash: KeyHash, key: u64, edits: Option<&[u8]>) {
        debug_assert!(stored.serving.has(key_hash), "only an owner writes");
        let arc = self.positions.arc_of(key_hash);
        let bundle = self.positions.bundle_mut(arc).expect("an arc that is served has a position");
        bundle.position.count += 1;
        bundle.changed_in = stored.durability.next_step();
        let count = bundle.position.count;
        stored.entries.log.note(arc.group, || PositionNote::Written(arc, count));
        let entry = stored.entries.get_by_number(arc.group.into(), key).expect("it has just been written");
        self.wanted_copies = self.wanted_copies.max(entry.demanded_copies());
        self.waiters.needed_copies = self.waiters.needed_copies.max(entry.copies().min(self.wanted_copies));
        let take_patches =
            || link_indices(bundle.holders).all(|link_index| self.view.takes_patches(self.links[link_index].process));
        let edits = edits.filter(|edits| !patch::is_patch(edits) || take_patches());
        let value = edits.map_or_else(|| entry.whole(), Cow::from);
        let write = Message::Write { count, is_edit: edits.is_some(), item: Item::with_deadline(entry, &value) };
        for link_index in link_indices(bundle.holders) {
            self.links.send_write(link_index, Target { arc, key }, &write);
            self.links[link_index].outbound.note_step(bundle.changed_in);
        }
    }

    /// The indices of the other holders of a key that this node serves.
    fn links_of_holders(&self, key_hash: KeyHash) -> impl Iterator<Item = usize> {
        self.positions
            .bundle(self.positions.arc_of(key_hash))
            .into_iter()
            .flat_map(|bundle| link_indices(bundle.holders))
    }

    pub(crate) fn is_held_by(&self, key_hash: KeyHash, node: NodeId) -> bool {
        self.links_of_holders(key_hash).any(|link_index| self.links[link_index].process.node == node)
    }

    pub(crate) fn full_holders(&self, key_hash: KeyHash) -> impl Iterator<Item = NodeId> {
        let full = self.links_of_holders(key_hash).filter(|link_index| self.links[*link_index].is_full);
        full.map(|link_index| self.links[link_index].process.node)
    }

    pub(crate) fn has_long_backlog(&self, key_hash: KeyHash) -> bool {
        self.links_of_holders(key_hash)
            .any(|link_index| self.links[link_index].outbound.backlog_bytes() >= BACKLOG_BYTES_MAX)
    }

    /// The bytes that holders still have to get.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.links.indices().map(|link_index| self.links[link_index].outbound.backlog_bytes()).sum()
    }

    /// Removes some expired entries. Returns false if there are none.
    pub(crate) fn sweep(&mut self, now: Instant, stored: &mut Stored<W>) -> bool {
        let Some(section) = stored.entries.overdue_section(now) else { return false };
        self.expire_section(now, stored, section);
        true
    }

    /// Removes all expired values of a group that this store serves.
    pub(super) fn expire_group(&mut self, now: Instant, stored: &mut Stored<W>, group: u16) {
        for section in stored.entries.sections_with_expired(now, group.into()) {
            self.expire_section(now, stored, section);
        }
    }

    /// The tombstones are needed if epochs are turned off.
    fn expire_section(&mut self, now: Instant, stored: &mut Stored<W>, section: SectionId) {
        let has_room = stored.entries.has_room_for_tombstones();
        let expires = Some(if has_room { deletion_ends(now) } else { now });
        let tombstone = |entry: &Entry| Change {
            place: entry.key_hash(),
            content: KeyValue::new(entry.content().key(), b""),
            version: entry.version(),
            expires,
            writes: 0,
            copies: entry.copies(),
            is_deleted: true,
        };
        let has_expired =
            |entry: &&Entry| !entry.is_deleted() && !entry.is_live(now) && stored.serving.has(entry.key_hash());
        let tombstones: Vec<Change> =
            stored.entries.section(section).iter().filter(has_expired).map(tombstone).collect();
        for tombstone in tombstones {
            let key_hash = tombstone.place;
            let key = stored.entries.key_number(tombstone.content.key());
            stored.entries.replace(tombstone);
            self.copy(stored, key_hash, key, None);
        }
        stored.entries.sweep_tombstones(now, section);
    }
}
