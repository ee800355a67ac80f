//! Counts the keys of all databases for `INFO`.
//!
//! Client libraries send `INFO` with each new connection, and a count looks at every entry. So both the node that asks and the members
//! that answer reuse a recent result.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::replica::stored::counter::KEYS_WITH_KINDS;
use swimring_values::replica::{Access, GROUPS_LOG2};
use swimring_values::store::Store;
use tokio::sync::Mutex;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use crate::commands::DATABASES;

/// The service that answers with the [`Keyspace`] of its node. Since 0.1.3.
pub(crate) const SERVICE: &str = "swimring.redis.keyspace";

/// A count is reused for this multiple of the time that it took, so that counting takes at most 5 % of a CPU.
const REUSE_FACTOR: u32 = 20;

/// The keys of one database.
#[derive(Copy, Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct KeyCount {
    pub(super) keys: u64,
    pub(super) expiring: u64,
}

/// The keys of each database.
#[derive(Copy, Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Keyspace(pub(super) [KeyCount; DATABASES as usize]);

impl Keyspace {
    pub(super) fn add(&mut self, other: Self) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            sum.keys += count.keys;
            sum.expiring += count.expiring;
        }
    }
}

/// The last count, and until when it is reused.
#[derive(Debug, Default)]
pub(super) struct CachedKeyspace(Mutex<Option<(Keyspace, Instant)>>);

impl CachedKeyspace {
    pub(super) async fn or_count(&self, count: impl Future<Output = Keyspace>) -> Keyspace {
        let mut cache = self.0.lock().await;
        let started = Instant::now();
        if let Some((keyspace, _)) = cache.filter(|(_, until)| started < *until) {
            return keyspace;
        }
        let keyspace = count.await;
        *cache = Some((keyspace, started + started.elapsed() * REUSE_FACTOR));
        keyspace
    }
}

pub(super) fn service(store: Store, cache: Arc<CachedKeyspace>) -> Entry {
    let answer = move |_: Request| {
        let store = store.clone();
        let cache = Arc::clone(&cache);
        async move {
            // In a task of its own: with many keys the caller gives up, and then gets the result next time.
            let counted = tokio::spawn(async move { cache.or_count(count_own(&store)).await });
            Ok::<_, ServiceError>(encode(&counted.await.map_err(|_| "the node has ended")?))
        }
    };
    Entry::new(handler(answer)).everywhere()
}

/// Counts the keys that this node serves. Does not wait for keys that are moving here.
pub(super) async fn count_own(store: &Store) -> Keyspace {
    let now = store.now().unwrap_or_default();
    let mut keyspace = Keyspace::default();
    for group in 0..1 << GROUPS_LOG2 {
        store.with(|replica| {
            for entry in replica.entries().group(group).iter().filter(|entry| entry.is_live(now)) {
                if let [KEYS_WITH_KINDS, database @ ..DATABASES, ..] = entry.content().key()
                    && replica.access(entry.place()) == Access::Served
                {
                    let count = &mut keyspace.0[usize::from(*database)];
                    count.keys += 1;
                    count.expiring += u64::from(entry.expires().is_some());
                }
            }
        });
        consume_budget().await;
    }
    keyspace
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec;

    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_the_counts_stay_the_same() {
        let mut keyspace = Keyspace::default();
        keyspace.0[1] = KeyCount { keys: 3, expiring: 2 };
        let bytes = [&[0, 0, 3, 2][..], &[0; 28]].concat();
        assert_eq!(SERVICE, "swimring.redis.keyspace");
        assert_eq!(encode(&keyspace), bytes);
        assert_eq!(codec::decode(&bytes), Ok(keyspace));
    }
}
