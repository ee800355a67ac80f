//! What a store tells of its contents: counts, limits and keys.

use std::sync::atomic::Ordering::Relaxed;

use serde::{Deserialize, Serialize};
use swimring_proto::report::SavingReport;

use super::{Replica, Store, stored_key};
use crate::replica::stored::entries::StoreLimits;
use crate::replica::{Access, GROUPS_LOG2, Progress};

/// How many keys are listed at once.
const KEYS_AT_ONCE: usize = 10_000;

/// How much a store keeps.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct StoredData {
    /// The number of values, including some that have just expired.
    pub entries: usize,
    /// Most values.
    pub entries_max: usize,
    /// The bytes of keys and values.
    pub bytes: usize,
    /// Most bytes of keys and values.
    pub bytes_max: usize,
    /// The groups of keys (of 4,096) that the node owns and does not serve completely yet.
    #[serde(default)]
    pub claiming: usize,
    /// The groups of keys and the single changes of which other nodes still have to get a copy.
    #[serde(default)]
    pub copying: usize,
    /// The groups of keys that other nodes own and still have to take over.
    #[serde(default)]
    pub offering: usize,
    /// The groups that are not checked yet since the members have changed.
    #[serde(default)]
    pub checking: usize,
}

impl Store {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.with(|replica| replica.entries().len()).unwrap_or(0)
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many other nodes keep a copy of each value of the key-value service.
    #[doc(hidden)]
    pub fn copies(&self) -> u8 {
        self.0.copies
    }

    /// How many entries a node that has given up its keys still keeps for others, tombstones included. 0 if no other member could
    /// take them.
    pub fn leftovers(&self) -> usize {
        self.with(Replica::leftovers).unwrap_or(0)
    }

    /// The limits.
    #[doc(hidden)]
    pub fn limits(&self) -> StoreLimits {
        self.settings().limits
    }

    /// Whether this node has once served all keys that it owns, and made all copies.
    #[doc(hidden)]
    pub fn was_complete(&self) -> bool {
        self.0.was_complete.load(Relaxed) || self.with(Replica::is_complete).unwrap_or(true)
    }

    /// How the store saves its values. `None`: it does not.
    #[doc(hidden)]
    pub fn saving_report(&self) -> Option<SavingReport> {
        Some(self.saving()?.report(self.now()?))
    }

    /// How many values the store has evicted.
    #[doc(hidden)]
    pub fn evicted(&self) -> u64 {
        self.with(Replica::evicted).unwrap_or(0)
    }

    /// What still moves.
    #[doc(hidden)]
    pub fn progress(&self) -> Progress {
        self.with(|replica| replica.progress()).unwrap_or_default()
    }

    /// The keys of a map that this node serves, from a group on, about [`KEYS_AT_ONCE`] of them. Also the group to continue with.
    pub(crate) fn keys(&self, map: &str, first: usize) -> (Vec<Vec<u8>>, Option<usize>) {
        let now = self.now().unwrap_or_default();
        let prefix = stored_key(map, b"");
        let mut keys = Vec::new();
        let mut next = first;
        // Each group by itself, so that no call waits long.
        while next < 1 << GROUPS_LOG2 {
            if keys.len() >= KEYS_AT_ONCE {
                return (keys, Some(next));
            }
            self.with(|replica| {
                let group = replica.entries().group(next).iter();
                let served =
                    group.filter(|entry| entry.is_live(now) && replica.access(entry.key_hash()) == Access::Served);
                keys.extend(served.filter_map(|entry| Some(entry.content().key().strip_prefix(&*prefix)?.to_vec())));
            });
            next += 1;
        }
        (keys, None)
    }

    /// The most bytes of keys and values that the store has had.
    #[doc(hidden)]
    pub fn peak_bytes(&self) -> usize {
        self.with(|replica| replica.entries().sums.peak_bytes).unwrap_or(0)
    }

    /// How much the store keeps, how much it may, and what still moves.
    pub fn data(&self) -> StoredData {
        let limits = self.with(Replica::limits_of_clients).unwrap_or(self.limits());
        let progress = self.progress();
        StoredData {
            entries: self.len(),
            entries_max: limits.entries_max,
            bytes: self.with(|replica| replica.entries().bytes()).unwrap_or(0),
            bytes_max: limits.bytes_max,
            claiming: progress.claiming,
            copying: progress.copying,
            offering: progress.offering,
            checking: progress.checking,
        }
    }
}
