//! Counts the keys of all databases for `INFO` and `DBSIZE`.
//!
//! Client libraries send `INFO` with each new connection, and a count asks every member. So a node reuses a recent result.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_membership::codec;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::replica::stored::entries::KeyCounts;
use swimring_values::store::{Replica, Store};
use tokio::sync::Mutex;
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::commands::{ALL_DATABASES, DATABASES};

/// The service that answers with the [`Keyspace`] of its node. Since 0.1.3.
pub(crate) const SERVICE: &str = "swimring.redis.keyspace";

/// A count is reused for this multiple of the time that it took, so that counting takes at most 5 % of a CPU.
const REUSE_FACTOR: u32 = 20;

/// The keys of one database.
#[derive(Copy, Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct KeyCount {
    pub(crate) keys: u64,
    pub(crate) expiring: u64,
}

/// The keys of each database.
#[derive(Copy, Clone, PartialEq, Debug, Default)]
pub(crate) struct Keyspace(pub(crate) [KeyCount; ALL_DATABASES as usize]);

/// Asks for all databases. 0.1.5 sends an empty question, and knows only the sharded ones.
pub(crate) fn question() -> Bytes {
    encode(&ALL_DATABASES)
}

impl Keyspace {
    fn encode_for(&self, question: &[u8]) -> Bytes {
        let databases = if question.is_empty() { DATABASES } else { ALL_DATABASES };
        let mut bytes = Vec::new();
        for count in &self.0[..databases.into()] {
            codec::encode(count, &mut bytes);
        }
        bytes.into()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut keyspace = Self::default();
        for count in &mut keyspace.0 {
            if !bytes.is_empty() {
                (*count, bytes) = codec::decode_long_prefix(bytes).ok()?;
            }
        }
        Some(keyspace)
    }

    pub(crate) fn add(&mut self, other: Self) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            sum.keys += count.keys;
            sum.expiring += count.expiring;
        }
    }
}

/// The last count, and until when it is reused.
#[derive(Debug, Default)]
pub(crate) struct CachedKeyspace(Mutex<Option<(Keyspace, Instant)>>);

impl CachedKeyspace {
    pub(crate) async fn or_count(&self, count: impl Future<Output = Keyspace>) -> Keyspace {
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

pub(crate) fn service(store: Store) -> Entry {
    let answer = move |request: Request| {
        let store = store.clone();
        async move { Ok::<_, ServiceError>(count_own(&store).await.encode_for(&request.body)) }
    };
    Entry::new(handler(answer)).everywhere()
}

/// Counts the keys that this node serves. Does not wait for keys that are moving here.
pub(crate) async fn count_own(store: &Store) -> Keyspace {
    let count = |replica: &mut Replica| {
        let counts = replica.count_keys(store.now().unwrap_or_default());
        let of = |counts: &KeyCounts, database: usize| KeyCount {
            keys: counts[database].keys as u64,
            expiring: counts[database].expiring as u64,
        };
        Some(counts.map(|counts| Keyspace(std::array::from_fn(|database| of(&counts, database)))))
    };
    loop {
        match store.change(count) {
            None => return Keyspace::default(),
            Some(Some(keyspace)) => return keyspace,
            Some(None) => yield_now().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_the_counts_stay_the_same() {
        let mut keyspace = Keyspace::default();
        keyspace.0[1] = KeyCount { keys: 3, expiring: 2 };
        let bytes = [&[0, 0, 3, 2][..], &[0; 28]].concat();
        assert_eq!(SERVICE, "swimring.redis.keyspace");
        assert_eq!(keyspace.encode_for(b""), bytes);
        assert_eq!(Keyspace::decode(&bytes), Some(keyspace));
        assert_eq!(keyspace.encode_for(&question()), [&bytes[..], &[0; 32]].concat());
    }
}
