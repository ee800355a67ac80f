//! Long values for which a holder has no room. Their owner does not send them, because both would need the memory for each try.

use std::time::Duration;

use smallvec::SmallVec;
use swimring_membership::{Instant, NodeId};

use super::Moving;
use super::comparing::PUSHED_BYTES_MAX;
use super::peer::Peer;
use super::requests::Sent;
use crate::replica::stored::encoding::bytes_of;
use crate::replica::stored::entries::{COPIES_MAX, Entry};
use crate::replica::stored::{Stored, VersionRef};

/// When the owner asks again whether the holder has room.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(1);

impl Peer {
    /// Whether it has said that it has neither a version of this entry nor room for one, and the entry is still long.
    pub(super) fn has_no_room_for<W>(&self, stored: &Stored<W>, entry: &Entry) -> bool {
        !self.unfitting.is_empty()
            && bytes_of(entry) > PUSHED_BYTES_MAX
            && self.unfitting.contains(&stored.entries.key_number(entry.content().key()))
    }
}

impl<W> Moving<W> {
    /// A holder has answered a comparison: it has no version of this entry, and no room to pull its group.
    pub(super) fn note_no_room(&mut self, now: Instant, stored: &Stored<W>, holder: NodeId, compared: VersionRef) {
        let Some(peer) = self.peers.get_mut(&holder) else { return };
        let entry = stored.entries.get_by_number(compared.group.into(), compared.key);
        if entry.is_some_and(|entry| bytes_of(entry) > PUSHED_BYTES_MAX && !entry.is_at(peer.id)) {
            peer.unfitting.insert(compared.key);
            self.checks.add(now + ASKED_AGAIN_AFTER, compared.group);
        }
    }

    /// A holder that has taken a version after all needs the later ones.
    pub(super) fn note_taken(&mut self, sent: &Sent, refused: &[u32]) {
        let Some(peer) = self.peers.get_mut(&sent.to).filter(|peer| !peer.unfitting.is_empty()) else { return };
        for (entry, _) in sent.entries.iter().zip(0..).filter(|(_, number)| !refused.contains(number)) {
            peer.unfitting.remove(&entry.key);
        }
    }

    /// Takes those out of the holders of a change that cannot have it. Under the majority rule, its caller has to wait for them.
    pub(super) fn retain_with_room(
        &self,
        now: Instant,
        stored: &Stored<W>,
        change: VersionRef,
        holders: &mut SmallVec<[NodeId; COPIES_MAX]>,
    ) {
        // This node may be a holder itself, if it writes a key that it does not own.
        let may_lack_room =
            holders.iter().filter_map(|node| self.peers.get(node)).any(|peer| !peer.unfitting.is_empty());
        if may_lack_room
            && self.majority_time(now, stored).is_none()
            && let Some(entry) = stored.entries.get_by_number(change.group.into(), change.key)
        {
            holders.retain(|node| !self.peers.get(node).is_some_and(|peer| peer.has_no_room_for(stored, entry)));
        }
    }
}
