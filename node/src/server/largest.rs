//! Finds the keys and `{tag}`s that take the most memory on this node, replicas included.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swimring_redis::commands::routing_key;
use swimring_values::replica::GROUPS_LOG2;
use swimring_values::replica::stored::counter::KEYS_WITH_KINDS;
use swimring_values::replica::stored::entity;
use swimring_values::replica::stored::entries::Entry;
use swimring_values::store::Store;
use tokio::task::coop::consume_budget;

/// How many keys are named, and how many tags.
const NAMED_MAX: usize = 5;
/// The store is locked for so many entries at a time.
const STEP_ENTRIES: usize = 4_096;

/// The keys and tags that take the most memory, the largest first.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Largest {
    /// Single keys.
    pub keys: Vec<Large>,
    /// The Redis keys that share a `{tag}`.
    pub tags: Vec<Large>,
}

/// A key, or the keys of a tag.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Large {
    /// The key or the tag, as text.
    pub name: String,
    /// The name of its map, or `redis` with the number of its database.
    pub of: String,
    /// How many keys these are.
    pub keys: usize,
    /// The memory that they take.
    pub bytes: usize,
}

/// The tags of one group of entries, by database and tag.
type Tags = BTreeMap<(u8, Vec<u8>), Large>;

impl Largest {
    pub(super) async fn of(store: &Store) -> Self {
        let mut largest = Self::default();
        for group in 0..1 << GROUPS_LOG2 {
            let mut tags = Tags::new();
            for step in 0.. {
                let added = store.with(|replica| {
                    let entries = replica.entries().group(group).chunks(STEP_ENTRIES).nth(step);
                    entries.map(|entries| largest.add(entries, &mut tags))
                });
                consume_budget().await;
                if added.flatten().is_none() {
                    break;
                }
            }
            for tag in tags.into_values().filter(|tag| tag.keys > 1) {
                keep_if_large(&mut largest.tags, tag.bytes, || tag);
            }
        }
        largest
    }

    fn add(&mut self, entries: &[Entry], tags: &mut Tags) {
        for entry in entries.iter().filter(|entry| !entry.is_deleted()) {
            let stored = entry.content().key();
            let bytes = entry.memory();
            keep_if_large(&mut self.keys, bytes, || Large { keys: 1, bytes, ..named(stored) });
            if let [KEYS_WITH_KINDS, database, key @ ..] = stored
                && routing_key(*database, key) != key
            {
                let of_tag = tags.entry((*database, routing_key(*database, key).to_vec()));
                let sum = of_tag.or_insert_with(|| Large { name: text(routing_key(*database, key)), ..named(stored) });
                sum.keys += 1;
                sum.bytes += bytes;
            }
        }
    }
}

fn keep_if_large(kept: &mut Vec<Large>, bytes: usize, large: impl FnOnce() -> Large) {
    if kept.get(NAMED_MAX - 1).is_none_or(|last| bytes > last.bytes) {
        kept.push(large());
        kept.sort_by_key(|large| Reverse(large.bytes));
        kept.truncate(NAMED_MAX);
    }
}

/// What users call the key under which a store keeps a value.
fn named(stored: &[u8]) -> Large {
    let (of, key) = match (stored, entity::split_key(stored)) {
        (_, Some((map, key))) => (map.to_owned(), key),
        ([KEYS_WITH_KINDS, database, key @ ..], _) => (format!("redis {database}"), key),
        ([length, rest @ ..], _) => {
            let (map, key) = rest.split_at_checked(usize::from(*length)).unwrap_or((b"", rest));
            (text(map), key)
        }
        ([], _) => Default::default(),
    };
    Large { name: text(key), of, ..Large::default() }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
