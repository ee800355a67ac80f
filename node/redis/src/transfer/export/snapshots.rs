//! Lists a key hash that needs several pages from a snapshot of its owner. The position of each further page names that, and
//! its member continues even if the key hash has moved meanwhile.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use swimring_membership::NodeId;
use swimring_ring::KeyHash;
use swimring_values::replica::stored::entries::SNAPSHOT_KEPT_FOR;
use swimring_values::store::Store;

use super::{Listing, Position};

/// Why an export has to begin again.
pub const SNAPSHOT_LOST: &str = "a large tag or database was being read from a member that has gone, or the export has paused for two minutes; export again";

/// Precedes the [`SnapshotName`] at the end of a position.
const MARK: &[u8] = b"\0swimring.snapshot";

#[derive(Copy, Clone, PartialEq, Debug)]
pub(super) struct SnapshotName {
    pub(super) member: NodeId,
    id: u64,
}

/// The key with which the page begins, and its snapshot.
fn split(position: &Position) -> Option<(&[u8], SnapshotName)> {
    let (rest, id) = position.1.split_last_chunk()?;
    let (rest, member) = rest.split_last_chunk()?;
    let name = SnapshotName { member: NodeId::from_bytes(*member), id: u64::from_be_bytes(*id) };
    Some((rest.strip_suffix(MARK)?, name))
}

pub(super) fn named_in(position: &Position) -> Option<SnapshotName> {
    split(position).map(|(_, name)| name)
}

pub(super) struct Snapshots {
    store: Store,
    taken: AtomicU64,
}

impl Snapshots {
    pub(super) fn of(store: Store) -> Self {
        Self { store, taken: AtomicU64::new(0) }
    }

    /// `None`: the node has ended.
    pub(super) fn take(&self, key_hash: KeyHash) -> Option<SnapshotName> {
        let me = self.store.calls()?.me;
        let id = me.life.wrapping_add(self.taken.fetch_add(1, Relaxed));
        let now = self.store.now()?;
        let mut keys = self.store.change(|replica| replica.entries_mut().begin_snapshot(now, id, key_hash));
        keys.sort_unstable();
        self.store.change(|replica| replica.entries_mut().set_snapshot_keys(id, keys));
        self.drop_when_idle();
        Some(SnapshotName { member: me.node, id })
    }

    /// It is kept even after its last page, whose answer may get lost.
    pub(super) fn list(&self, name: SnapshotName, listing: &mut Listing<'_>) -> Result<(), &'static str> {
        let SnapshotName { member, id } = name;
        let position = &listing.question.from;
        let from = split(position).map_or(&*position.1, |(key, _)| key);
        let now = listing.asked;
        let suffix = [MARK, &member.to_bytes(), &id.to_be_bytes()].concat();
        let listed = self.store.change(|replica| {
            replica.entries_mut().advance_snapshot(now, id, from);
            let all = replica.entries();
            all.snapshot(id, from).map(|entries| listing.add_some(all, now, entries, &suffix))
        });
        self.drop_when_idle();
        listed.ok_or(SNAPSHOT_LOST)
    }

    fn drop_when_idle(&self) {
        let Some(calls) = self.store.calls() else { return };
        let store = self.store.clone();
        calls.spawn(async move {
            tokio::time::sleep(SNAPSHOT_KEPT_FOR).await;
            let now = store.now().unwrap_or_default();
            store.change(|replica| replica.entries_mut().drop_idle_snapshots(now));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_position_in_a_snapshot_stay_the_same() {
        let position = Position(1, b"key\0\0swimring.snapshot0123456789abcdef\0\0\0\0\0\0\0\x07".into());
        let name = SnapshotName { member: NodeId::from_bytes(*b"0123456789abcdef"), id: 7 };
        assert_eq!(split(&position), Some((&b"key\0"[..], name)));
        assert_eq!(named_in(&Position(1, b"key\0".into())), None);
    }
}
