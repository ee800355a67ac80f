//! Lists a key hash that needs several pages from a snapshot of its owner. The position of each further page names that.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use swimring_ring::KeyHash;
use swimring_values::replica::stored::entries::SNAPSHOT_KEPT_FOR;
use swimring_values::store::Store;

use super::{Listing, Part, Position};

/// Why an export has to begin again.
pub const SNAPSHOT_LOST: &str = "a large tag or database has changed its owner while it was read, or the export has paused for two minutes; export again";

/// Precedes the id at the end of a position. An owner of an earlier release takes all that for a key, and continues after it.
const MARK: &[u8] = b"\0swimring.snapshot";

/// The key with which the page begins, and the id of the snapshot.
fn split(position: &Position) -> Option<(&[u8], u64)> {
    let (rest, id) = position.1.split_last_chunk()?;
    Some((rest.strip_suffix(MARK)?, u64::from_be_bytes(*id)))
}

pub(super) fn named_in(position: &Position) -> Option<u64> {
    split(position).map(|(_, id)| id)
}

pub(super) struct Snapshots {
    store: Store,
    taken: AtomicU64,
}

impl Snapshots {
    pub(super) fn of(store: Store) -> Self {
        Self { store, taken: AtomicU64::new(0) }
    }

    /// Returns the id. `None`: the node has ended.
    pub(super) fn take(&self, key_hash: KeyHash) -> Option<u64> {
        let id = self.store.calls()?.me.life.wrapping_add(self.taken.fetch_add(1, Relaxed));
        let now = self.store.now()?;
        let mut keys = self.store.change(|replica| replica.entries_mut().begin_snapshot(now, id, key_hash));
        keys.sort_unstable();
        self.store.change(|replica| replica.entries_mut().set_snapshot_keys(id, keys));
        self.drop_when_idle();
        Some(id)
    }

    /// It is kept even after its last page, whose answer may get lost.
    pub(super) fn list(&self, id: u64, mut listing: Listing<'_>) -> Result<Part, &'static str> {
        let position = &listing.question.from;
        let from = split(position).map_or(&*position.1, |(key, _)| key);
        let now = listing.asked;
        let suffix = [MARK, &id.to_be_bytes()].concat();
        let listed = self.store.change(|replica| {
            replica.entries_mut().advance_snapshot(now, id, from);
            let all = replica.entries();
            all.snapshot(id, from).map(|entries| listing.add_some(all, now, entries, &suffix))
        });
        self.drop_when_idle();
        listed.map(|()| listing.part).ok_or(SNAPSHOT_LOST)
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
        let position = Position(1, b"key\0\0swimring.snapshot\0\0\0\0\0\0\0\x07".into());
        assert_eq!(split(&position), Some((&b"key\0"[..], 7)));
        assert_eq!(named_in(&Position(1, b"key\0".into())), None);
    }
}
